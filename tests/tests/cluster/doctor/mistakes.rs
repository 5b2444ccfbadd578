//! Valid commands that do something else than their author meant.

use super::{doctor, found_on, items, run_all};
use std::collections::BTreeSet;
use weir_harness::testing::{PLAIN, assert_has, http_get, plain, start};

const LIBRARY: &str =
    "ACKWAIT 30s BACKOFF 1s,1m JITTER 20 CONSUMERTTL 1h KEYFIELD key PRIORITYFIELD priority";

#[tokio::test]
async fn missing_units_and_misplaced_options_are_named_and_intended_settings_are_not() {
    let cluster = start(1, PLAIN).await;
    let c = &mut plain(&cluster, 0).await;
    let policy = |options: &str| format!("XGROUP POLICY ? g {options}");
    let library = |options: &str, fields: &str| policy(&format!("{LIBRARY} {options}; XADD ? * {fields}"));
    let timer = |rest: &str| format!("XSCHEDULE ADD ? t {rest}");
    let cases = [
        (timer("CRON @daily timezone Europe/Berlin a 1"), "timer-option-field"),
        (timer("CRON @daily a 1 TZ Europe/Berlin"), "timer-option-field"),
        (timer("IN 1h EVERY 1d a 1"), "timer-option-field"),
        (timer("EVERY 1d at 09:00 a 1"), "timer-option-field"),
        (timer("CRON @daily TZ Europe/Berlin timezone Europe/Berlin"), ""),
        (timer("IN 1h at home timezone Asia/Tokyo"), ""),
        (timer("EVERY 3600 a 1"), "short-interval"),
        (timer("IN 1772357400000 a 1"), "distant-timer"),
        (policy("ACKWAIT 30"), "short-ack-wait"),
        (policy("CONSUMERTTL 3600"), "short-consumer-ttl"),
        (policy("BACKOFF 1,10,300"), "short-backoff"),
        (policy("RATE 100 60"), "short-rate-window"),
        (library("KEYRATE 10 1", "key a data 1"), "short-rate-window"),
        (policy("ACKWAIT 1500 BACKOFF 50,1s RATE 5 100ms CONSUMERTTL 1m"), ""),
        ("XCFGSET ? RETAIN-BYTES 50".to_owned(), "retention-unit"),
        ("XCFGSET ? RETAIN-DURATION 86400000".to_owned(), "retention-unit"),
        (policy(LIBRARY), ""),
        (library("", "data 1"), ""),
        (library("", "priority 1"), "missing-key-field"),
        (library("KEYRATE 10 1s", "data 1"), "missing-key-field"),
        (library("PERKEY 2", "data 1"), "missing-key-field"),
        (library("ONDEAD PAUSE", "data 1"), "missing-key-field"),
    ];
    let mut expected = BTreeSet::new();
    for (n, (commands, code)) in cases.iter().enumerate() {
        run_all(
            c,
            format!("XGROUP CREATE ? g 0 MKSTREAM; {commands}").replace('?', &format!("s{n}")).split(';'),
        )
        .await;
        expected.extend((!code.is_empty()).then(|| format!("{code} s{n}")));
    }
    let report = doctor(&cluster, "").await;
    assert_eq!(found_on(&report, "stream"), expected, "{report:#}");

    // The console checks a stream's page without reading the nodes' counts of timers.
    assert_has(&http_get(cluster.port(0) + 20_000, "/api/v1/findings?key=s0").await.1, "TZ Europe/Berlin");

    let all = items(&report["findings"]).iter().flat_map(|finding| items(&finding["cases"]));
    let remedies = all.filter_map(|case| case["remedy"].as_str()?.split('`').nth(1));
    run_all(
        c,
        remedies.filter(|command| command.starts_with("XGROUP POLICY") || command.starts_with("XCFGSET")),
    )
    .await;
    expected.retain(|found| ["timer", "interval", "missing"].iter().any(|word| found.contains(word)));
    assert_eq!(found_on(&doctor(&cluster, "").await, "stream"), expected);
}
