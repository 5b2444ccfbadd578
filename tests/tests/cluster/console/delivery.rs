//! Policies, timers and dead letters.

use super::Http;
use crate::dlq::{dead_letter, deny_group_replay, letter};
use crate::listing::write;
use serde_json::{Value, json};
use weir_harness::testing::{PLAIN, column, plain, script, start};

#[tokio::test]
async fn policies_and_timers_are_shown() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    dead_letter(c, "s", "{s}:dead", 2).await;
    write(c, "XGROUP CREATE s bare 0; XGROUP POLICY s g BACKOFF 5,6 MAXPENDING 7; XADD s * n 3").await;
    write(c, "XREADGROUP GROUP g c STREAMS s >").await;
    assert_eq!(http.get("policy?key=s&group=bare").await.ok(), json!({"policy": null}));
    assert_eq!(
        http.get("policy?key=s&group=g").await.ok()["policy"],
        json!({"ack_wait_ms": 0, "backoff_ms": [5, 6], "max_deliver": 1, "dead_letter": "{s}:dead", "max_pending": 7,
            "consumer_ttl_ms": 0, "waiting": 0, "exhausted": 0, "redelivered": 0, "dead_lettered": 2, "dropped": 0})
    );
    assert_eq!(http.get("policy?key=s&group=missing").await.refusal(), "404 not-found");
    let other_slot = json!({"key": "s", "group": "g", "settings": {"dead-letter": "dead"}});
    assert_eq!(http.post("actions/policy", &other_slot).await.refusal(), "400 invalid");
    let delete =
        http.post("actions/delete-consumer", &json!({"key": "s", "group": "g", "consumer": "c"})).await.ok();
    assert!(
        delete["warnings"][0].as_str().unwrap().contains("policy takes back its 1 pending entry"),
        "{delete}"
    );

    let empty = http.get("timers?key=s").await.ok();
    assert_eq!(json!([empty["timers"], empty["total"], empty["more"]]), json!([[], 0, false]));
    for n in 0..15 {
        write(c, &format!("XSCHEDULE ADD s t{n} AT {} n {}", 9_000_000_000_000u64 - n, "x".repeat(600)))
            .await;
    }
    let page = http.get("timers?key=s&count=12").await.ok();
    assert_eq!((&page["total"], page["timers"].as_array().unwrap().len()), (&json!(15), 12));
    assert_eq!(page["timers"][0]["fields"][0]["truncated"], true);
    let last = http.get("timers?key=s&from_ms=8999999999999").await.ok();
    assert_eq!(column(&last["timers"], "token"), json!(["t1", "t0"]));
}

#[tokio::test]
async fn dead_letter_actions_affect_only_what_was_previewed() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(c, "SELECT 1; ACL SETUSER viewer on >pw +@read +select ~dead").await;
    write(c, "ACL SETUSER narrow on >pw +@all ~dead").await;
    deny_group_replay(c).await;
    dead_letter(c, "s", "dead", 600).await;
    write(c, &format!("XGROUP CREATE s other $; XDEL s 2-0; {}", letter("dead", "s", "other", "9-0"))).await;

    let viewer = http.log_in("viewer", "pw").await;
    let first = viewer.get("dead-letters?key=dead&db=1&count=2").await.ok();
    assert_eq!(column(&first["letters"], "source_id"), json!(["1-0", "2-0"]));
    let next = format!("dead-letters?key=dead&db=1&count=1&min_id={}", first["next"].as_str().unwrap());
    assert_eq!(viewer.get(&next).await.ok()["letters"][0]["fields"][0]["value"], "3");
    let found = viewer.get("dead-letters?key=dead&db=1&group=other").await.ok();
    assert_eq!((column(&found["letters"], "source_id"), &found["next"]), (json!(["9-0"]), &Value::Null));
    assert_eq!(viewer.get("policy?key=s&db=1&group=g").await.refusal(), "403 no-permission");
    let confirmed = json!({"key": "dead", "db": 1, "confirm": true});
    let narrow = http.log_in("narrow", "pw").await;
    for (user, action) in
        [(&viewer, "actions/replay"), (&viewer, "actions/purge"), (&narrow, "actions/replay")]
    {
        assert_eq!(user.post(action, &confirmed).await.refusal(), "403 no-permission", "{action}");
    }

    let replay = http.post("actions/replay", &json!({"key": "dead", "db": 1, "group": "g"})).await.ok();
    assert_eq!(
        replay["summary"],
        "Replays 599 dead letters. 599 for group g of s: retried by this group only."
    );
    assert_eq!(
        replay["warnings"],
        json!(["1 for group g of s: kept: the source entry is gone or differs, so all groups would see it."])
    );
    script(c, "XLEN dead => 601").await;
    for affected in [599, 0] {
        assert_eq!(http.post("actions/replay", &replay["request"]).await.ok()["affected"], affected);
    }
    script(c, "XLEN dead => 2\nXLEN s => 599").await;

    let id = &first["letters"][1]["id"];
    let append = json!({"key": "dead", "db": 1, "ids": [id], "all_groups": true, "confirm": true});
    assert_eq!(http.post("actions/replay", &append).await.ok()["affected"], 1);
    script(c, "XREADGROUP GROUP other c STREAMS s > => [[s, [[?-?, [n, 2]]]]]").await;

    let purge = http.post("actions/purge", &json!({"key": "dead", "db": 1})).await.ok();
    write(c, &letter("dead", "s", "g", "1-0")).await;
    assert_eq!(http.post("actions/purge", &purge["request"]).await.ok()["summary"], "Deleted 1 dead letter.");
    script(c, "XLEN dead => 1").await;
}

#[tokio::test]
async fn letters_are_selected_by_contents_and_replayed_without_their_source_entries() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(c, "XADD s MAXLEN 0 9-0 n 0; XGROUP CREATE s g $; XGROUP CREATE s other $").await;
    write(c, "XGROUP POLICY s g ACKWAIT 1h KEYFIELD k").await;
    for (group, id, fields) in [
        ("missing", "1-0", "k a dead-error declined"),
        ("g", "2-0", "k a dead-error timeout"),
        ("g", "3-0", "k b dead-error declined"),
        ("g", "4-0", "k a dead-error declined"),
    ] {
        write(c, &letter("{s}:dead", "s", group, id).replace("n 0", fields)).await;
    }
    let found = http.get("dead-letters?key=%7Bs%7D:dead&ordering_key=a").await.ok();
    assert_eq!(column(&found["letters"], "error"), json!(["timeout", "declined"]));
    assert_eq!(column(&found["letters"][0]["fields"], "name"), json!(["k"]));

    let selection = json!({"key": "{s}:dead", "ordering_key": "a", "error": "clin"});
    let replay = http.post("actions/replay", &selection).await.ok();
    assert_eq!(http.post("actions/replay", &replay["request"]).await.ok()["affected"], 1);
    let read = "XREADGROUP GROUP g c STREAMS s > => [[s, [[4-0, [k, a]]]]]";
    script(c, &format!("{read}\nXLEN s => 0")).await;

    let give_back =
        http.post("actions/give-back", &json!({"key": "s", "group": "g", "ids": ["4-0"]})).await.ok();
    assert!(!give_back["warnings"].to_string().contains("left the stream"), "{give_back}");
    assert_eq!(http.post("actions/give-back", &give_back["request"]).await.ok()["affected"], 1);
    script(c, read).await;
}

#[tokio::test]
async fn pages_reach_every_timer_of_one_millisecond() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    let add = |n| format!("XSCHEDULE ADD s t{n} AT 9000000000000 n {}", "x".repeat(200));
    write(c, &Vec::from_iter((0..500).map(add)).join(";")).await;
    for (skip, tokens, more) in
        [(300, json!(["t300", "t301"]), true), (498, json!(["t498", "t499"]), false), (600, json!([]), false)]
    {
        let page = http.get(&format!("timers?key=s&from_ms=9000000000000&skip={skip}&count=2")).await.ok();
        assert_eq!((column(&page["timers"], "token"), &page["more"]), (tokens, &json!(more)));
    }
}

#[tokio::test]
async fn a_letter_is_kept_for_its_callback() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    dead_letter(c, "s", "{s}:dead", 3).await;
    write(c, "XGROUP CREATE {s}:dead on-dead:g 0").await;
    for action in ["actions/replay", "actions/purge"] {
        write(c, "XREADGROUP GROUP on-dead:g c COUNT 1 NOACK STREAMS {s}:dead >").await;
        let result = http.post(action, &json!({"key": "{s}:dead", "confirm": true})).await.ok();
        assert_eq!(result["affected"], 1, "{result}");
        assert!(result["warnings"].to_string().contains("on_dead_job"), "{result}");
    }
    script(c, "XLEN {s}:dead => 1").await;
}
