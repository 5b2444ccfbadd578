//! The counters of XSETTLE and of guards.

use crate::dlq::take;
use crate::listing::write;
use weir_harness::testing::{PLAIN, ask, assert_has, call, leader_of, metric, plain, script, start};

#[tokio::test]
async fn results_and_refused_guards_are_counted_once_on_the_node_of_the_client() {
    let cluster = start(2, &format!("{PLAIN} --replicas 1")).await;
    let leader = leader_of(&cluster, "s").await;
    let c = &mut plain(&cluster, 1 - leader).await;
    write(c, "CONFIG SET slowlog-log-slower-than -1").await;
    write(
        c,
        "XGROUP CREATE s g 0 MKSTREAM; XGROUP POLICY s g ACKWAIT 1h; XADD s 1-0 n 1; RPUSH {s}:words ok",
    )
    .await;
    let receipt = take(c).await;
    for expected in ["[[ok], [ok]]", "-SETTLED"] {
        write(c, &format!("MULTI; XSETTLE s g GUARD DONE RECEIPTS 1 {receipt}; LRANGE {{s}}:words 0 0"))
            .await;
        assert_has(&ask(c, "EXEC").await, expected);
    }
    script(c, &format!("XSETTLE s g DONE RECEIPTS 3 {receipt} 1-0:1 2-0:1 => [repeat, stale, stale]")).await;
    let guard = "redis.call('XSETTLE', KEYS[1], 'g', 'GUARD', 'DONE', 'RECEIPTS', 1, '1-0:1')";
    assert_has(&call(c, &["EVAL", guard, "1", "s"]).await, "-STALE");
    for (name, label, count) in [
        ("weir_settle_results_total", "ok", 1.0),
        ("weir_settle_results_total", "repeat", 1.0),
        ("weir_settle_results_total", "stale", 2.0),
        ("weir_guard_refusals_total", "settled", 1.0),
        ("weir_guard_refusals_total", "stale", 1.0),
    ] {
        assert_eq!(metric(&cluster, 1 - leader, name, &[label]).await, Some(count), "{name} {label}");
        assert_eq!(metric(&cluster, leader, name, &[label]).await, Some(0.0), "{name} {label}");
    }
}
