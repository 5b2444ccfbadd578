//! CRON rules that mean something else in crontab, and series that skip their occurrences.

use super::{cases, doctor, items, run_all};
use serde_json::json;
use weir_harness::testing::{ask_until, assert_has, call, plain, start};

#[tokio::test]
async fn a_rule_with_other_days_than_in_crontab_is_named_until_it_is_replaced() {
    let cluster = start(1, "--plain-port {plain-port}").await;
    let plain = &mut plain(&cluster, 0).await;
    run_all(plain, ["ACL SETUSER doctor on nopass ~* +@all -xschedule", "SELECT 3", "XADD jobs * a 1"]).await;
    let without_timers = doctor(&cluster, "--user doctor").await;
    assert!(items(&without_timers["checked"]).contains(&json!("cron-days")), "{without_timers:#}");

    run_all(plain, ["XSCHEDULE ADD jobs once IN 1h a 1", "XSCHEDULE ADD jobs hourly EVERY 1h a 1"]).await;
    let add = |token, rule| ["XSCHEDULE", "ADD", "jobs", token, "REPLACE", "CRON", rule, "a", "1"];
    for (token, rule) in [("odd", "0 0 */2 * MON"), ("either", "0 0 1-31/2 * MON"), ("steps", "0 0 */2 * *")]
    {
        assert_eq!(call(plain, &add(token, rule)).await, "1");
    }
    // More than a page of timers comes before the series.
    let earlier = "for n = 1, 1200 do redis.call('XSCHEDULE', 'ADD', KEYS[1], n, 'IN', 120000 + n, 'a', 1) end return 1";
    assert_eq!(call(plain, &["EVAL", earlier, "1", "jobs"]).await, "1");
    let report = doctor(&cluster, "").await;
    let [case] = cases(&report, "cron-days") else { panic!("{report:#}") };
    assert_eq!((&case["stream"], &case["db"]), (&json!("jobs"), &json!(3)));
    assert!(case["evidence"].as_str().unwrap().ends_with(r#"the series odd ("0 0 */2 * MON")"#), "{case}");
    assert_has(&doctor(&cluster, "--user doctor").await["not_checked"].to_string(), "xschedule");

    let suggested = case["remedy"].as_str().unwrap().split('"').nth(1).unwrap();
    assert_eq!(call(plain, &add("odd", suggested)).await, "1");
    assert!(cases(&doctor(&cluster, "").await, "cron-days").is_empty());
}

#[tokio::test]
async fn a_series_that_skips_shows_what_it_waits_for() {
    let cluster = start(1, "--plain-port {plain-port}").await;
    let plain = &mut plain(&cluster, 0).await;
    run_all(plain, ["XSCHEDULE ADD jobs sync NOOVERLAP EVERY 100 a 1"]).await;
    ask_until(plain, "XSCHEDULE LIST jobs WITHREPEAT", |reply| reply.contains("skipped")).await;
    assert!(cases(&doctor(&cluster, "").await, "held-timer").is_empty());

    let mut remedy = String::new();
    for (command, severity, cause) in [
        ("XSCHEDULE ADD jobs sync REPLACE NOOVERLAP EVERY 100 a 2", "warning", "has no group"),
        ("XGROUP CREATE jobs g 0", "warning", "is waiting in"),
        ("XREADGROUP GROUP g c STREAMS jobs >", "note", "is running in"),
    ] {
        run_all(plain, [command]).await;
        let report = doctor(&cluster, "--stale-after 1ms").await;
        let [case] = cases(&report, "held-timer") else { panic!("{report:#}") };
        assert_eq!(case["severity"], severity);
        assert_has(case["evidence"].as_str().unwrap(), cause);
        assert_has(&cluster.weir(0, "timers jobs").await.unwrap().stdout, cause);
        remedy = case["remedy"].to_string();
    }
    assert_eq!(call(plain, &["XLEN", "jobs"]).await, "1");
    run_all(plain, [remedy.split('`').nth(1).unwrap()]).await;
    ask_until(plain, "XRANGE jobs - +", |reply| reply.contains("[a, 2]")).await;
}
