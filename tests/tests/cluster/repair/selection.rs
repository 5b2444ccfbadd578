//! The subcommands on groups with priorities, filters and many keys.

use super::{lines, received, says};
use crate::listing::write;
use crate::upgrade::unpack;
use serde_json::json;
use weir_harness::testing::{
    PLAIN, ask, ask_until, call, column, metric, plain, prepare, run_weir, start, wait_until,
};

#[tokio::test]
async fn priorities_and_filters_are_set_shown_and_counted() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM").await;
    says(&cluster, "policy s g --filter t=a", 1, "skips the entries that do not match").await;
    says(&cluster, "policy s g --priority-field p --priority-ratio 0 --filter t=a,b* --yes", 0, "Changed")
        .await;
    write(c, "XADD s 1 t a p 5; XADD s 2 t c; XADD s 3 t bb p 1; XADD s 4 t a p 5; XADD s 5 p 1").await;
    let flow = lines(&cluster, "policy s g").await[0]["flow"].take();
    assert_eq!((&flow["queued_by_priority"], &flow["filtered"]), (&json!([1, 0, 0, 0, 2]), &json!(2)));
    let counts = "Queued by priority: 1 at 1, 0 at 2, 0 at 3, 0 at 4, 2 at 5.\nSkipped by the filter: 2.";
    says(&cluster, "policy s g", 0, counts).await;
    says(&cluster, "keys s g", 0, &format!("The policy has no key field.\n{counts}")).await;
    wait_until("the group has series", async || {
        metric(&cluster, 0, "weir_group_filtered_total", &["s", "g"]).await == Some(2.0)
    })
    .await;
    assert_eq!(metric(&cluster, 0, "weir_group_priority_queued_entries", &["s", "g", "5"]).await, Some(2.0));
    assert_eq!(received(c).await, ["1-0", "3-0", "4-0"]);

    says(&cluster, "policy s g --priority-ratio=", 0, "priority-ratio from 0 to unset").await;
    assert!(ask(c, "XGROUP POLICY s g").await.contains("priorityratio, 10"));
    says(&cluster, "policy s g --priority-field= --filter off --yes", 0, "stay skipped").await;
    assert!(!ask(c, "XGROUP POLICY s g").await.contains("filter"));
}

#[tokio::test]
async fn removing_the_dead_letter_stream_keeps_a_filter_with_any_values() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XGROUP CREATE s g 0 MKSTREAM").await;
    let filter = ["FILTER", "a=b,", "7", "", "\"\"", "x,y=z", " spaced out ", r"\x2c\", "\x1b\n*", "off"];
    let policy = ["XGROUP", "POLICY", "s", "g", "PRIORITYFIELD", "off", "PRIORITYRATIO", "0"];
    assert_eq!(call(c, &[&policy[..], &filter[..]].concat()).await, "OK");
    let before = ask(c, "XGROUP POLICY s g").await;
    write(c, "XGROUP POLICY s g DEADLETTER {s}:d").await;
    says(&cluster, "policy s g --dead-letter=", 0, "dead-letter from {s}:d to unset.").await;
    assert_eq!(ask(c, "XGROUP POLICY s g").await, before);
}

/// Below format level 8, the server has neither BLOCKED nor KEY.
#[tokio::test]
async fn blocked_keys_come_first_and_one_key_can_be_looked_up_at_any_format_level() {
    let mut cluster = prepare(1, PLAIN);
    unpack(7, cluster.dir.path()).unwrap();
    cluster.start_node(0).await.unwrap();
    let c = &mut plain(&cluster, 0).await;
    let long = "x".repeat(200);
    write(c, "XGROUP CREATE many g 0 MKSTREAM; XGROUP POLICY many g ACKWAIT 1h KEYFIELD k").await;
    write(c, &String::from_iter((1..=1100).map(|n| format!("XADD many {n} k key-{n}\n")))).await;
    write(c, &format!("XADD many 2000 k {long}; XGROUP PAUSE many g KEY key-61")).await;
    assert!(ask(c, "XINFO KEYS many g BLOCKED").await.contains("needs format level 8"));
    let keys = async |flags: &str| lines(&cluster, &format!("keys many g {flags}")).await[0].take();
    for is_old in [true, false] {
        let list = keys("-n 2").await;
        assert_eq!(
            (column(&list["keys"], "key"), &list["partial"]),
            (json!(["key-61", "key-1"]), &json!(is_old))
        );
        assert_eq!(column(&keys("--key key-1100").await["keys"], "id"), json!(["1100-0"]));
        assert_eq!(column(&keys(&format!("--key {long}")).await["keys"], "id"), json!(["2000-0"]));
        says(&cluster, "keys many g --key nobody", 0, "Key nobody has no work").await;
        says(&cluster, "keys many other", 1, "weir streams --groups").await;
        let doctor = cluster.weir(0, "doctor --json").await.unwrap().stdout;
        assert!(doctor.contains("key key-61 has a backlog of 1"), "{doctor}");
        if is_old {
            cluster.operate(0, "upgrade finalize").await.unwrap();
            ask_until(c, "XGROUP POLICY many g PRIORITYFIELD p", |reply| reply == "OK").await;
        }
    }
    write(
        c,
        "XADD many 3000 k key-1100 p 2; XGROUP RESUME many g KEY key-61; XGROUP PAUSE many g KEY key-1100",
    )
    .await;
    let table = run_weir(&cluster, 0, "keys many g -n 1", 0).await.stdout;
    let rows = Vec::from_iter(table.lines().map(str::trim_end));
    assert!(
        rows[0].ends_with("PRIORITY") && rows[1].starts_with("key-1100") && rows[1].ends_with(" 2"),
        "{table}"
    );
    assert!(
        cluster.weir(0, "doctor --json").await.unwrap().stdout.contains("key key-1100 has a backlog of 2")
    );
}
