//! CRON rules that mean something else in crontab.

use super::{cases, doctor, items, run_all};
use serde_json::json;
use weir_harness::testing::{assert_has, call, plain, start};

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
