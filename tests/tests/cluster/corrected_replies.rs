//! Ranges by member and the active times of restored consumers. The expected replies are those of Redis 8.10.

use weir_harness::connection::show;
use weir_harness::testing::*;

#[tokio::test]
async fn a_range_by_member_covers_all_scores() {
    let cluster = start(1, &format!("{PLAIN} --shards 1")).await;
    let replies = "
        ZADD a 1 a1 2 a2 3 a3 3 a4 9 a5 => 5
        ZRANGE a [a2 (a3 BYLEX => [a2]
        ZRANGE a [a4 (a1 BYLEX REV LIMIT 1 2 => [a3, a2]
        ZRANGEBYLEX a (a1 + LIMIT 1 -1 => [a3, a4, a5]
        ZREVRANGEBYLEX a (a4 - => [a3, a2, a1]
        ZLEXCOUNT a (a3 [a9 => 2
        ZRANGESTORE b a [a2 (a4 BYLEX => 2
        ZRANGE b 0 -1 WITHSCORES => [a2, 2, a3, 3]
        MULTI => OK
        ZREMRANGEBYLEX a [a2 (a3 => QUEUED
        ZRANGEBYLEX a - [a3 => QUEUED
        EXEC => [1, [a1, a3]]
        EVAL return{redis.call('ZREMRANGEBYLEX','a','[a4','[a4'),redis.call('ZLEXCOUNT','a','(a1','[a5')} 1 a => [1, 2]
        ZRANGE a 0 -1 => [a1, a3, a5]
    ";
    script(&mut plain(&cluster, 0).await, replies).await;
}

#[tokio::test]
async fn a_consumer_that_never_got_an_entry_is_still_inactive_after_restore() {
    let cluster = start(1, PLAIN).await;
    let connection = &mut plain(&cluster, 0).await;
    let setup = "
        XADD s 1-1 f v => 1-1
        XGROUP CREATE s g 0 => OK
        XGROUP CREATECONSUMER s g never => 1
        XREADGROUP GROUP g busy STREAMS s > => [[s, [[1-1, [f, v]]]]]
    ";
    script(connection, setup).await;
    let payload = ask_value(connection, "DUMP s").await;
    let restore = [&b"RESTORE"[..], b"t", b"0", payload.bytes().expect("a payload")];
    assert_eq!(show(&connection.call(&restore, PATIENCE).await.unwrap()), "OK");

    let busy = "[name, busy, pending, 1, idle, ?, inactive, ?]";
    let never = "[name, never, pending, 0, idle, ?, inactive, -1]";
    script(connection, &format!("XINFO CONSUMERS t g => [{busy}, {never}]")).await;
    assert_eq!(ask(connection, "XINFO STREAM t FULL").await, ask(connection, "XINFO STREAM s FULL").await);
}
