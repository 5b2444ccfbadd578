//! The repair actions, the search, doctor's findings and the history.

use super::Http;
use crate::listing::write;
use crate::repair::received;
use serde_json::json;
use weir_harness::testing::{PLAIN, ask, assert_has, column, plain, start, wait_for};

#[tokio::test]
async fn repairs_need_permission_and_a_confirmation() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(c, "SELECT 4; XGROUP CREATE s g 0 MKSTREAM; XADD s 1 k a; XADD s 2 k a; XADD s 3 k b; XREADGROUP GROUP g stuck COUNT 1 STREAMS s >").await;
    write(c, "XSCHEDULE ADD s t EVERY 1d k c; ACL SETUSER viewer on >p +@read +select +xnack ~s; ACL SETUSER other on >p +@all ~t").await;
    let (viewer, other) = (http.log_in("viewer", "p").await, http.log_in("other", "p").await);
    let on_stream = |mut request: serde_json::Value| {
        (request["key"], request["db"]) = (json!("s"), json!(4));
        request
    };
    for (action, request, refusal) in [
        ("give-back", json!({ "group": "g", "confirm": true }), "400 no-policy"),
        ("policy", json!({ "group": "g", "settings": { "ackwait": "1s" } }), "400 invalid"),
        ("pause", json!({ "group": "g", "token": "a" }), "400 invalid"),
        ("pause", json!({ "group": "typo" }), "404 not-found"),
        ("publish", json!({ "fields": ["k"] }), "400 invalid"),
    ] {
        assert_eq!(
            http.post(&format!("actions/{action}"), &on_stream(request)).await.refusal(),
            refusal,
            "{action}"
        );
    }
    for (action, request, view) in [
        ("give-back", json!({ "group": "g", "ack_wait_ms": 3_600_000 }), "policy?group=g&"),
        ("policy", json!({ "group": "g", "settings": { "key-field": "k" } }), "settings?group=g&"),
        ("retention", json!({ "settings": { "max-length": 100 } }), "settings?"),
        ("publish", json!({ "fields": ["k=a"] }), "entries?"),
        ("cancel-timer", json!({ "token": "t" }), "timers?"),
    ] {
        let (route, request) = (format!("actions/{action}"), on_stream(request));
        let state = async || viewer.get(&format!("{view}key=s&db=4")).await.ok();
        let (before, preview) = (state().await, http.post(&route, &request).await.ok());
        assert_eq!(viewer.post(&route, &preview["request"]).await.refusal(), "403 no-permission", "{action}");
        assert_eq!(state().await, before, "{action}");
        http.post(&route, &preview["request"]).await.ok();
        assert_ne!(state().await, before, "{action}");
    }
    assert_eq!(received(c).await, ["1-0", "3-0"]);
    write(c, "XACK s g 3-0; XGROUP PAUSE s g").await;
    let moving =
        http.post("actions/set-position", &on_stream(json!({ "group": "g", "id": "2-0" }))).await.ok();
    assert_has(&moving["warnings"].to_string(), "skips up to 1 undelivered entry");
    assert_has(&moving["warnings"].to_string(), "already finished are delivered again");

    let part = viewer.get("search?key=s&db=4&find=k%3Da&count=1").await.ok();
    assert_eq!((column(&part["entries"], "id"), &part["next"]), (json!(["1-0"]), &json!("2-0")));
    assert_eq!(other.get("search?key=s&db=4&find=k%3Da").await.status, 403);

    let doctor = cluster.weir(0, "doctor --json").await.unwrap().json().unwrap();
    let paused = doctor["findings"].as_array().unwrap().iter().find(|found| found["code"] == "paused-group");
    assert_eq!(viewer.get("findings?key=s&db=4").await.ok()["findings"], json!([paused.unwrap()]));
    assert_eq!(http.get("findings").await.ok()["checked"], doctor["checked"]);
    assert_eq!(other.get("findings?key=s&db=4").await.ok()["findings"], json!([]));
}

#[tokio::test]
async fn a_repair_reports_dropped_entries_and_takes_null_for_off() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h KEYFIELD k; XADD s 1 k a; XREADGROUP GROUP g stuck STREAMS s >; XDEL s 1-0").await;
    let mut request = json!({ "key": "s", "group": "g", "confirm": true });
    let given = http.post("actions/give-back", &request).await.ok();
    assert_eq!(
        given["summary"],
        "Gave back 0 entries to group g. Dropped 1 entry that had been trimmed or deleted."
    );
    request["settings"] = json!({ "key-field": null });
    http.post("actions/policy", &request).await.ok();
    assert!(!ask(c, "XINFO POLICY s g").await.contains("keyfield"));
}

#[tokio::test]
async fn priorities_and_a_filter_survive_other_edits_and_appear_in_views() {
    let cluster = start(1, PLAIN).await;
    let (c, http) = (&mut plain(&cluster, 0).await, Http::new(&cluster, 0));
    write(c, "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h DEADLETTER {s}:d").await;
    for settings in [
        json!({ "priority-field": "p", "priority-ratio": 0, "filter": "k = a, b*" }),
        json!({ "dead-letter": "" }),
    ] {
        http.post(
            "actions/policy",
            &json!({ "key": "s", "group": "g", "settings": settings, "confirm": true }),
        )
        .await
        .ok();
        assert_has(
            &ask(c, "XGROUP POLICY s g").await,
            "priorityfield, p, priorityratio, 0, filterfield, k, filter, [a, b*]",
        );
    }
    write(c, "XADD s 1 k a; XADD s 2 k b p 1; XADD s 3 k c").await;
    let moving =
        http.post("actions/set-position", &json!({ "key": "s", "group": "g", "id": "1-0" })).await.ok();
    assert_has(&moving["warnings"].to_string(), "only those that match");
    assert!(!moving["warnings"].to_string().contains("holding their keys"), "{moving}");

    write(c, "XGROUP POLICY s g KEYFIELD k; XGROUP PAUSE s g KEY b").await;
    let list = http.get("keys?key=s&group=g").await.ok();
    assert_eq!(
        (column(&list["keys"], "key"), column(&list["keys"], "priority")),
        (json!(["b", "a"]), json!([1, 3]))
    );
    assert_eq!(list["flow"]["queued_by_priority"], json!([1, 0, 1, 0, 0]));
    assert_eq!(column(&http.get("keys?key=s&group=g&value=a").await.ok()["keys"], "id"), json!(["1-0"]));
}

#[tokio::test]
#[ignore = "system: run by `just test-system`"]
async fn a_node_keeps_the_history_of_other_nodes_streams_for_those_who_may_read_them() {
    let cluster = start(2, &format!("{PLAIN} --replicas 1")).await;
    let c = &mut plain(&cluster, 0).await;
    write(c, "XADD s 1 k a; XGROUP CREATE s g 0; ACL SETUSER other on >p +@all ~t").await;
    for http in [0, 1].map(|node| Http::new(&cluster, node)) {
        for route in ["history?key=s&group=g", "history"] {
            wait_for("a sample", async || {
                (http.get(route).await.ok()["samples"].as_array()?.last()?["lag"] == 1).then_some(())
            })
            .await;
        }
        let other = http.log_in("other", "p").await;
        assert_eq!(other.get("history?key=s&group=g").await.refusal(), "404 not-found");
        assert_eq!(other.get("history").await.ok()["samples"], json!([]));
    }
}
