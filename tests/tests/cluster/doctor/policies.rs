//! Groups with a policy, and streams with RETAIN-UNACKED.

use super::streams::{LONG_AGO_MS, age_first, create, follow_remedy, set};
use super::{cases, doctor, found_on, run_all};
use weir_harness::testing::{ask_until, plain, start};

#[tokio::test]
async fn a_policy_silences_what_it_handles_and_has_findings_of_its_own() {
    let cluster = start(1, "--plain-port {plain-port}").await;
    let plain = &mut plain(&cluster, 0).await;
    for (key, count, policy) in [
        ("slow", 1, "ACKWAIT 86400000 MAXDELIVER 50"),
        ("waiting", 2, "BACKOFF 86400000"),
        ("ordered", 200, "ACKWAIT 86400000 MAXPENDING 1"),
        ("exhausted", 1, "MAXDELIVER 1"),
        ("blocked", 1, "MAXDELIVER 1 DEADLETTER {blocked}:dead"),
        ("dropped", 1, "ACKWAIT 1"),
    ] {
        create(plain, key, count, 1).await;
        run_all(plain, (key == "dropped").then_some("XTRIM dropped MAXLEN 0")).await;
        run_all(plain, [format!("XGROUP POLICY {key} g {policy}")]).await;
    }
    let first = format!("{LONG_AGO_MS}-1");
    run_all(plain, [age_first("slow") + " RETRYCOUNT 20", "SET {blocked}:dead text".to_owned()]).await;
    run_all(plain, ["XREADGROUP GROUP g c NOACK STREAMS waiting >"]).await;
    run_all(
        plain,
        ["waiting", "exhausted", "blocked"].map(|key| format!("XNACK {key} g FAIL IDS 1 {first}")),
    )
    .await;
    ask_until(plain, "XINFO POLICY dropped g", |policy| policy.contains("dropped, 1,")).await;
    // The second group starts after the first one's entry was dropped.
    create(plain, "queue", 1, 1).await;
    run_all(plain, ["XCFGSET queue RETAIN-UNACKED yes", &format!("XACK queue g {first}")]).await;
    run_all(plain, ["XGROUP CREATE queue late 0", "XADD queue * a 1"]).await;
    run_all(plain, ["XADD skipped * a 1", "XCFGSET skipped RETAIN-UNACKED yes", "XGROUP CREATE skipped g $"])
        .await;

    let report = doctor(&cluster, "").await;
    let lasting = ["pending-limit ordered", "dropped-entries dropped", "short-ack-wait dropped"];
    let resolved = ["skipped-entries skipped", "exhausted-entries exhausted", "exhausted-entries blocked"];
    assert_eq!(found_on(&report, "stream"), set(&[&lasting[..], &resolved].concat()), "{report:#}");
    let impatient = found_on(&doctor(&cluster, "--stale-after 1ms").await, "stream");
    assert!(
        !impatient.iter().any(|found| found.starts_with("dead-") || found.starts_with("stuck-")),
        "{impatient:?}"
    );

    run_all(plain, ["DEL {blocked}:dead", "XTRIM skipped MAXLEN 0 ACKED"]).await;
    for case in cases(&report, "exhausted-entries") {
        assert_eq!(case["severity"], if case["stream"] == "blocked" { "critical" } else { "warning" });
        follow_remedy(plain, case).await;
        let length = format!("XLEN {{{}}}:dead", case["stream"].as_str().unwrap());
        ask_until(plain, &length, |length| length == "1").await;
    }
    let moved = ["dead-letters exhausted", "dead-letters blocked"];
    assert_eq!(found_on(&doctor(&cluster, "").await, "stream"), set(&[&lasting[..], &moved].concat()));
}

#[tokio::test]
async fn a_replayed_entry_does_not_count_as_trimmed() {
    let cluster = start(1, "--plain-port {plain-port}").await;
    let plain = &mut plain(&cluster, 0).await;
    for (key, read) in [("replayed", 0), ("also-lost", 1)] {
        create(plain, key, 1, read).await;
        run_all(plain, [age_first(key), format!("XGROUP POLICY {key} g ACKWAIT 1d")]).await;
        run_all(
            plain,
            [format!("XTRIM {key} MAXLEN 0"), format!("XGROUP REPLAY {key} g {LONG_AGO_MS}-0 a 1")],
        )
        .await;
    }
    let report = doctor(&cluster, "").await;
    let [case] = cases(&report, "trimmed-pending") else { panic!("{report:#}") };
    assert_eq!(case["stream"], "also-lost");
    assert!(case["evidence"].as_str().unwrap().starts_with("at least 1 of 2 "), "{case}");
}
