//! Policies that name fields of the entries: KEYFIELD, PRIORITYFIELD and FILTER.

use super::{READ_ONLY_RULES, cases, doctor, found_on, run_all};
use serde_json::{Value, json};
use weir_harness::testing::{PLAIN, ask, assert_has, plain, start};

fn text<'a>(report: &'a Value, code: &str, group: &str, part: &str) -> &'a str {
    cases(report, code).iter().find(|case| case["group"] == group).unwrap()[part].as_str().unwrap()
}

#[tokio::test]
async fn a_field_that_recent_entries_lack_is_reported_with_a_similar_one() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    run_all(c, ["XADD s * customer_id old"]).await;
    run_all(
        c,
        ["XADD s * type email customer ann prio 1 level high", "XADD s * type sms:eu phone 1 level 10"]
            .repeat(510),
    )
    .await;
    for (group, options) in [
        ("right", "KEYFIELD customer PRIORITYFIELD prio FILTER type 2 email fax"),
        ("renamed", "KEYFIELD customer_id"),
        ("unrelated", "KEYFIELD tenant PRIORITYFIELD urgency"),
        ("typos", "KEYFIELD Customer PRIORITYFIELD priority FILTER tpye 1 email"),
        ("others-have-it", "KEYFIELD customer FILTER type 1 sms:*"),
        ("words", "PRIORITYFIELD level"),
        ("rare", "KEYFIELD machine FILTER type 1 fax"),
    ] {
        run_all(
            c,
            [format!("XGROUP CREATE s {group} $"), format!("XGROUP POLICY s {group} ACKWAIT 1h {options}")],
        )
        .await;
    }
    run_all(c, [format!("ACL SETUSER doctor on nopass {READ_ONLY_RULES}")]).await;
    let report = doctor(&cluster, "--user doctor").await;
    let expected = [
        "invalid-priorities words",
        "missing-filter-field typos",
        "missing-key-field others-have-it",
        "missing-key-field renamed",
        "missing-key-field typos",
        "missing-key-field unrelated",
        "missing-priority-field typos",
        "missing-priority-field unrelated",
        "unmatched-filter rare",
    ];
    assert_eq!(Vec::from_iter(found_on(&report, "group")), expected, "{report:#}");
    assert_eq!(report["not_checked"], json!([]));
    for (code, group, part, wanted) in [
        ("missing-key-field", "renamed", "evidence", "none of 1,000 recent entries (did you mean customer?)"),
        ("missing-key-field", "renamed", "remedy", "`XGROUP POLICY s renamed KEYFIELD customer`"),
        ("missing-key-field", "typos", "remedy", "KEYFIELD customer`"),
        ("missing-key-field", "unrelated", "remedy", "make the producers add the field"),
        ("missing-priority-field", "typos", "remedy", "PRIORITYFIELD prio`"),
        ("missing-priority-field", "typos", "severity", "warning"),
        ("missing-priority-field", "unrelated", "severity", "note"),
        ("missing-filter-field", "typos", "evidence", "did you mean type?"),
        ("invalid-priorities", "words", "evidence", "10, high"),
        ("unmatched-filter", "rare", "evidence", "email, sms:eu"),
        ("unmatched-filter", "rare", "severity", "note"),
    ] {
        assert_has(text(&report, code, group, part), wanted);
    }
}

#[tokio::test]
async fn entries_that_no_filter_matched_are_reported_and_each_remedy_works() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    let steps = [
        "XGROUP CREATE ? g 0 MKSTREAM",
        "XCFGSET ? RETAIN-UNACKED yes",
        "XGROUP POLICY ? g FILTER type 1 email",
        "XADD ? 1 type email",
        "XADD ? 2 type fax",
        "XREADGROUP GROUP g c STREAMS ? >",
        "XACK ? g 1-0",
    ];
    for key in ["widened", "added", "trimmed"] {
        run_all(c, steps.map(|step| step.replace('?', key))).await;
    }
    // The filter is not blamed for matching none of the entries that are left.
    let report = doctor(&cluster, "").await;
    let expected = ["skipped-entries added", "skipped-entries trimmed", "skipped-entries widened"];
    assert_eq!(Vec::from_iter(found_on(&report, "stream")), expected, "{report:#}");
    let case = &cases(&report, "skipped-entries")[0];
    assert_has(case["evidence"].as_str().unwrap(), "keeps 1 that no group's FILTER matched");
    assert_has(case["remedy"].as_str().unwrap(), "widen a group's filter");

    run_all(c, ["XGROUP POLICY widened g FILTER type 2 email fax", "XGROUP SETID widened g 0"]).await;
    run_all(c, ["XGROUP CREATE added new 0", "XTRIM trimmed MAXLEN 0 ACKED"]).await;
    for (key, group) in [("widened", "g"), ("added", "new")] {
        assert_has(&ask(c, &format!("XREADGROUP GROUP {group} c BLOCK 10000 STREAMS {key} >")).await, "fax");
        run_all(c, [format!("XACK {key} {group} 2-0")]).await;
    }
    for key in ["widened", "added", "trimmed"] {
        assert_eq!(ask(c, &format!("XLEN {key}")).await, "0", "{key}");
    }
}

#[tokio::test]
async fn a_backlog_without_ordering_keys_is_not_mistaken_for_one_busy_key() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    for (key, options) in [("filter", "FILTER p 1 1"), ("priorities", "PRIORITYFIELD p")] {
        run_all(
            c,
            [
                format!("XGROUP CREATE {key} g 0 MKSTREAM"),
                format!("XGROUP POLICY {key} g ACKWAIT 1h {options}"),
            ],
        )
        .await;
        run_all(c, (1..=240).map(|n| format!("XADD {key} 1700000000{n:03} p {}", 1 + n % 2))).await;
        run_all(c, [format!("XREADGROUP GROUP g c COUNT 2 STREAMS {key} >")]).await;
    }
    // A silent consumer counts as working while ACKWAIT covers its entries.
    for (ack_wait, code) in [("1h", "growing-backlog"), ("0", "no-consumers")] {
        run_all(c, ["filter", "priorities"].map(|key| format!("XGROUP POLICY {key} g ACKWAIT {ack_wait}")))
            .await;
        let found = found_on(&doctor(&cluster, "--stale-after 1ms --ignore dead-consumer").await, "stream");
        assert_eq!(Vec::from_iter(found), [format!("{code} filter"), format!("{code} priorities")]);
    }
}

#[tokio::test]
async fn the_fields_of_a_drained_queue_are_noted_as_unchecked_unless_they_had_an_effect() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    for (key, field) in [("right", "customer"), ("wrong", "customer_id")] {
        let steps = [
            "XGROUP CREATE ? g 0 MKSTREAM",
            "XCFGSET ? RETAIN-UNACKED yes",
            &format!("XGROUP POLICY ? g ACKWAIT 1h KEYFIELD {field} KEYRATE 3 1h"),
            "XADD ? 1 customer ann",
            "XREADGROUP GROUP g c STREAMS ? >",
            "XACK ? g 1-0",
        ];
        run_all(c, steps.map(|step| step.replace('?', key))).await;
    }
    let report = doctor(&cluster, "").await;
    assert_eq!(Vec::from_iter(found_on(&report, "stream")), ["unchecked-fields wrong"], "{report:#}");
    assert_has(text(&report, "unchecked-fields", "g", "evidence"), "KEYFIELD customer_id");
    assert_eq!(text(&report, "unchecked-fields", "g", "severity"), "note");
}
