//! Anti-patterns of streams and groups.

use super::{cases, doctor, found_on, items, run_all};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{plain, prepare, start};

/// A time in 2020.
pub(super) const LONG_AGO_MS: u64 = 1_600_000_000_000;
/// Written as `Name` prints it.
const HOSTILE: &str = r#"a"$(b)`\x1b[2J"#;

/// Creates a stream with `count` old entries and the group `g`, whose consumer `c` reads `read` of them.
pub(super) async fn create(connection: &mut Connection, key: &str, count: u64, read: u64) {
    run_all(connection, (1..=count).map(|n| format!("XADD {key} {LONG_AGO_MS}-{n} a 1"))).await;
    run_all(connection, [format!("XGROUP CREATE {key} g 0")]).await;
    run_all(connection, (read > 0).then(|| format!("XREADGROUP GROUP g c COUNT {read} STREAMS {key} >")))
        .await;
}

/// Makes the first entry pending for an hour.
pub(super) fn age_first(key: &str) -> String {
    format!("XCLAIM {key} g c 0 {LONG_AGO_MS}-1 IDLE 3600000 JUSTID")
}

/// Types the commands of a remedy as they are printed, with values for its placeholders.
pub(super) async fn follow_remedy(connection: &mut Connection, case: &Value) {
    run_all(connection, [format!("SELECT {}", case["db"])]).await;
    let quoted = case["remedy"].as_str().unwrap().split('`').skip(1).step_by(2);
    for command in quoted.filter(|command| command.starts_with('X')) {
        let line = command.replace("MAXLEN n", "MAXLEN 100").replace(" CONSUMER ", " rescuer ");
        connection.send_raw(format!("{line}\r\n").as_bytes()).await.unwrap();
        let reply = show(&connection.receive().await.unwrap());
        assert!(!reply.starts_with('-'), "{line}: {reply}");
    }
}

pub(super) fn set(items: &[&str]) -> BTreeSet<String> {
    items.iter().map(|item| (*item).to_owned()).collect()
}

#[tokio::test]
async fn each_anti_pattern_is_named_once_and_its_remedy_works() {
    let mut cluster = prepare(3, "--plain-port {plain-port} --maxmemory 8mb");
    // Keeps the huge stream in memory, because it cannot fill half of the machine's volume.
    (0..3).for_each(|node| cluster.set_variable(node, "WEIR_TEST_CACHE", "1000000000"));
    cluster.start_all().await.unwrap();
    let plain = &mut plain(&cluster, 0).await;
    create(plain, "unread", 3, 0).await;
    create(plain, "behind", 200, 1).await;
    create(plain, "stuck", 1, 1).await;
    create(plain, "gone", 5, 5).await;
    create(plain, "skipped", 10, 2).await;
    create(plain, "names", 1, 1).await;
    run_all(plain, [age_first("stuck"), age_first("gone"), format!("XACK names g {LONG_AGO_MS}-1")]).await;
    run_all(plain, ["XTRIM gone MAXLEN 4", "XTRIM skipped MAXLEN 3"]).await;
    run_all(plain, (0..150).map(|n| format!("XGROUP CREATECONSUMER names g pod-{n}"))).await;
    // Groups with a larger backlog keep the stuck one out of the listing.
    run_all(plain, ["XADD stuck * a 1", "XADD stuck * a 1"]).await;
    for n in 0..6 {
        run_all(
            plain,
            [format!("XGROUP CREATE stuck g{n} 0"), format!("XREADGROUP GROUP g{n} c STREAMS stuck >")],
        )
        .await;
    }
    run_all(plain, ["XREADGROUP GROUP g c NOACK STREAMS stuck >"]).await;
    run_all(plain, vec![format!("XADD huge * a {}", "x".repeat(1000)); 4500]).await;
    run_all(plain, [format!("XADD blobs * a {}", "x".repeat(100_000))]).await;
    run_all(plain, ["SELECT 3"]).await;
    let hostile = HOSTILE.replace(r"\x1b", "\x1b");
    create(plain, &hostile, 1, 1).await;
    run_all(plain, [format!("XCLAIM {hostile} g c 0 {LONG_AGO_MS}-1 RETRYCOUNT 11 JUSTID")]).await;

    let report = doctor(&cluster, "").await;
    let remaining = ["growing-backlog behind", "large-entries blobs", "trimmed-unread skipped"];
    let mut expected = set(&remaining);
    expected.extend(set(&["no-consumers unread", "stuck-pending stuck", "trimmed-pending gone"]));
    expected.extend(set(&["unbounded-stream huge", "huge-stream huge", &format!("poison-entry {HOSTILE}")]));
    assert_eq!(found_on(&report, "stream"), expected, "{report:#}");
    assert_eq!((&report["ok"], &report["not_checked"]), (&json!(false), &json!([])));
    assert_eq!(report["findings"][0]["severity"], "critical");
    assert_eq!(
        cases(&report, "trimmed-unread")[0]["evidence"],
        format!("it will never receive 5 entries after {LONG_AGO_MS}-2")
    );
    assert_eq!(cases(&report, "uneven-shards").len(), 1);
    let through_plain_port = doctor(&cluster, &format!("--url 127.0.0.1:{}", cluster.plain_port(1))).await;
    assert_eq!(found_on(&through_plain_port, "stream"), expected);
    let page = cluster.weir(0, "doctor").await.unwrap().stdout;
    assert!(
        page.contains(&format!("stream {HOSTILE} in database 3, group g: ")) && !page.contains('\x1b'),
        "{page}"
    );

    let impatient = doctor(&cluster, "--stale-after 1ms").await;
    let found = found_on(&impatient, "stream");
    assert!(found.is_superset(&set(&["dead-consumer stuck", "idle-consumers names"])), "{found:?}");
    assert!(!found.contains("stuck-pending stuck") && !found.contains("dead-consumer names"), "{found:?}");
    follow_remedy(plain, &cases(&impatient, "idle-consumers")[0]).await;

    for finding in items(&report["findings"]) {
        for case in items(&finding["cases"]).iter().filter(|case| case["stream"].is_string()) {
            follow_remedy(plain, case).await;
        }
    }
    assert_eq!(found_on(&doctor(&cluster, "").await, "stream"), set(&remaining));
    run_all(plain, ["SELECT 0"]).await;
    let policy = weir_harness::testing::ask(plain, "XGROUP POLICY stuck g").await;
    assert!(policy.contains("ackwait, 300000") && policy.contains("deadletter, {stuck}:dead"), "{policy}");
}

#[tokio::test]
async fn among_many_streams_the_worst_are_inspected_and_findings_are_grouped() {
    let cluster = start(1, "--shards 2 --plain-port {plain-port}").await;
    let plain = &mut plain(&cluster, 0).await;
    run_all(plain, (0..3000).map(|n| format!("XADD {{a*}}:{n} * a {}", "x".repeat(500)))).await;
    for n in 0..8 {
        let key = format!("small-{n}");
        create(plain, &key, 1, 1).await;
        run_all(plain, [age_first(&key)]).await;
    }
    let totals: Value =
        serde_json::from_str(&weir_harness::testing::ask(plain, "WEIR STREAMS COUNT 1").await).unwrap();
    run_all(
        plain,
        [format!("CONFIG SET maxmemory {}", totals["totals"]["memory_bytes"].as_u64().unwrap() * 3 / 2)],
    )
    .await;

    let report = doctor(&cluster, "--streams 40").await;
    assert_eq!((&report["streams"], &report["streams_inspected"]), (&json!(3008), &json!(40)));
    assert_eq!(cases(&report, "stuck-pending").len(), 8, "{report:#}");
    assert_eq!(
        cases(&report, "one-hash-tag")[0]["evidence"],
        "3,000 of 3,008 streams in database 0 have the hash tag {a*}"
    );
    assert_eq!(cases(&report, "unbounded-streams").len(), 1);
    let page = cluster.weir(0, "doctor --streams 40").await.unwrap().stdout;
    assert_eq!((page.matches("stream small-").count(), page.matches("XAUTOCLAIM").count()), (5, 1), "{page}");
    assert!(page.contains("and 3 more"), "{page}");
}

#[tokio::test]
async fn trimming_is_noticed_for_a_group_that_never_read() {
    let cluster = start(1, "--plain-port {plain-port}").await;
    let plain = &mut plain(&cluster, 0).await;
    run_all(plain, ["XGROUP CREATE s g $ MKSTREAM", "XADD s MAXLEN 1 * a 1", "XADD s MAXLEN 1 * a 1"]).await;
    let report = doctor(&cluster, "").await;
    assert!(found_on(&report, "stream").contains("trimmed-unread s"), "{report:#}");
}

#[tokio::test]
async fn no_remedy_trims_a_queue_that_waits_for_its_first_worker() {
    let mut cluster = prepare(1, "--plain-port {plain-port} --maxmemory 8mb");
    cluster.set_variable(0, "WEIR_TEST_CACHE", "1000000000");
    cluster.start_all().await.unwrap();
    let plain = &mut plain(&cluster, 0).await;
    run_all(plain, vec![format!("XADD q * a {}", "x".repeat(1000)); 4500]).await;
    for signs_of_a_queue in [
        &["XCFGSET q RETAIN-UNACKED yes"][..],
        &["XCFGSET q RETAIN-UNACKED no", "XSUBMIT q g job FIELDS 1 a 1"],
    ] {
        run_all(plain, signs_of_a_queue.to_vec()).await;
        let report = doctor(&cluster, "").await;
        for code in ["huge-stream", "unbounded-stream"] {
            let remedy = cases(&report, code)[0]["remedy"].as_str().unwrap();
            assert!(remedy.contains("start its workers") && !remedy.contains("MAXLEN"), "{remedy}");
        }
    }
}
