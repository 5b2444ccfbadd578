//! Databases 1 to 15 on the plain port.

use anyhow::Result;
use weir_harness::connection::{Connection, show, words};
use weir_harness::process::Cluster;
use weir_harness::testing::{PLAIN, ask, ask_until, connect, http_get, plain, script, start, wait_for};

async fn open(cluster: &Cluster, node: usize, database: u8) -> Result<Connection> {
    let mut connection = plain(cluster, node).await;
    assert_eq!(ask(&mut connection, &format!("SELECT {database}")).await, "OK");
    Ok(connection)
}

async fn eval(connection: &mut Connection, source: &str) -> Result<String> {
    connection.send(&["EVAL", source, "0"]).await?;
    Ok(show(&connection.receive().await?))
}

/// Sends a blocking command, and returns once it waits.
async fn block(waiter: &mut Connection, other: &mut Connection, command: &str) -> Result<()> {
    waiter.send(&words(command)).await?;
    ask_until(other, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    Ok(())
}

const ONE_SERVER: &str = "
    FLUSHDB => OK
    MSET a 1 b 2 w_1 9 w_2 3 => OK
    RPUSH list 1 2 => 2
    SORT list BY w_* GET # GET w_* => [2, 3, 1, 9]
    SORT list BY w_* STORE sorted => 2
    RENAME sorted other => OK
    WATCH a b => OK
    MULTI => OK
    INCR a => QUEUED
    LMOVE other list LEFT LEFT => QUEUED
    DBSIZE => QUEUED
    KEYS oth* => QUEUED
    SCAN 0 MATCH w_1 COUNT 100 => QUEUED
    EXEC => [2, 2, 6, [other], [0, [w_1]]]
    WATCH a => OK
    INCR a => 3
    MULTI => OK
    SET b 0 => QUEUED
    EXEC => nil
    XADD s1 1-1 f v => 1-1
    XADD s2 1-1 f v => 1-1
    XREAD STREAMS s1 s2 1-1 0 => [[s2, [[1-1, [f, v]]]]]
";

/// Deletes by SCAN, with the cursor as a number.
const PURGE: &str = "for n = 1, 300 do redis.call('SET', 'tmp' .. n, n) end local cursor, deleted = 0, 0
    repeat local page = redis.call('SCAN', tostring(cursor), 'MATCH', 'tmp*') cursor = tonumber(page[1])
        for _, key in ipairs(page[2]) do deleted = deleted + redis.call('DEL', key) end
    until cursor == 0 return {deleted, redis.call('KEYS', 'w_2'), redis.call('DBSIZE'), redis.call('MGET', 'a', 'b')}";

#[tokio::test]
async fn a_numbered_database_is_one_server_through_any_node() -> Result<()> {
    let cluster = start(3, PLAIN).await;
    let mut zero = open(&cluster, 0, 0).await?;
    assert_eq!(ask(&mut zero, "SET a zero").await, "OK");
    for node in 0..3 {
        let mut c = open(&cluster, node, 1).await?;
        script(&mut c, ONE_SERVER).await;
        assert_eq!(eval(&mut c, PURGE).await?, "[300, [w_2], 8, [3, 2]]");
        assert!(ask(&mut c, "CLIENT INFO").await.contains(" db=1 "));
        script(
            &mut c,
            "SELECT 16 => -ERR DB index is out of range\nGET a => 3\nRESET => RESET\nGET a => zero",
        )
        .await;
    }
    script(&mut zero, "MULTI => OK").await;
    assert!(ask(&mut zero, "DBSIZE").await.contains("Select a database from 1 to 15"));
    script(&mut zero, "DISCARD => OK").await;
    assert!(ask(&mut zero, "SORT list BY w_*").await.contains("--plain-database 1"));
    for refused in [ask(&mut zero, "MGET a b").await, eval(&mut zero, "redis.call('MGET', 'a', 'b')").await?]
    {
        assert!(refused.contains("the same slot. This connection uses database 0"), "{refused}");
    }
    script(
        &mut connect(&cluster, 0).await,
        "SELECT 1 => -ERR SELECT is not allowed in cluster mode
         MGET a b => -CROSSSLOT Keys in request don't hash to the same slot",
    )
    .await;

    // Databases 1 and 4 are in one shard, and database 2 in another.
    let mut one = open(&cluster, 1, 1).await?;
    script(&mut one, "COPY a c DB 4 => 1\nMOVE b 4 => 1\nSWAPDB 1 4 => OK\nMGET a b c => [nil, 2, 3]").await;
    assert!(ask(&mut one, "MOVE b 2").await.contains("different shards"));
    script(&mut one, "MULTI => OK\nDEL b => QUEUED").await;
    assert!(ask(&mut one, "SWAPDB 1 4").await.contains("stays in one database"));
    assert!(ask(&mut one, "EXEC").await.starts_with("-EXECABORT"));
    assert!(ask(&mut one, "SWAPDB 0 1").await.contains("database 0 is spread"));
    script(&mut one, "MULTI => OK\nSELECT 2 => QUEUED\nSET two 2 => QUEUED\nEXEC => [OK, OK]\nGET two => 2")
        .await;
    script(&mut one, "MULTI => OK\nDEL two => QUEUED\nSELECT 1 => QUEUED\nDEL b => QUEUED").await;
    assert!(ask(&mut one, "EXEC").await.starts_with("-CROSSSLOT"));
    script(&mut zero, "DBSIZE => 1\nKEYS * => [a]\nFLUSHDB => OK\nDBSIZE => 0").await;
    script(&mut one, "RANDOMKEY => two\nFLUSHALL => OK\nRANDOMKEY => nil\nSELECT 4 => OK\nDBSIZE => 0").await;
    Ok(())
}

#[tokio::test]
async fn a_queue_moves_whole_once_both_databases_are_in_one_shard() -> Result<()> {
    let cluster = start(1, &format!("{PLAIN} --shards 3")).await;
    let (mut one, mut two) = (open(&cluster, 0, 1).await?, open(&cluster, 0, 2).await?);
    script(
        &mut one,
        "XGROUP CREATE q g 0 MKSTREAM => OK
         XGROUP POLICY q g ACKWAIT 77s => OK
         XSCHEDULE ADD q timer EVERY 2h n 2 => 1
         XSUBMIT q g later IN 3600000 FIELDS 1 n 1 => [later, added]",
    )
    .await;
    let state = async |c: &mut Connection| {
        [
            ask(c, "XJOB q IDS 1 later").await,
            ask(c, "XSCHEDULE LEN q").await,
            ask(c, "XINFO POLICY q g").await,
        ]
    };
    let before = state(&mut one).await;
    assert!(before[0].contains("scheduled") && before[2].contains("77000"), "{before:?}");
    let refusal = ask(&mut one, "MOVE q 2").await;
    assert!(refusal.contains("slots move --database") && refusal.contains("let workers drain"), "{refusal}");

    let status = cluster.wait_healthy(0).await?;
    let mut shards = status["shards"].as_array().expect("a list").iter();
    let home = shards.find(|shard| shard["databases"][0] == 1).expect("the shard of database 1");
    cluster.operate(0, &format!("slots move --database 2 --to {}", home["shard"])).await?;
    assert_eq!(ask(&mut one, "MOVE q 2").await, "1");
    assert_eq!(state(&mut two).await, before);
    Ok(())
}

#[tokio::test]
async fn with_one_shard_all_databases_combine() -> Result<()> {
    let cluster = start(1, PLAIN).await;
    let (mut c, mut other) = (open(&cluster, 0, 0).await?, open(&cluster, 0, 5).await?);
    script(&mut c, ONE_SERVER).await;
    assert_eq!(eval(&mut c, PURGE).await?, "[300, [w_2], 8, [3, 2]]");
    let hop = "redis.call('MOVE', 'b', 5) redis.call('SELECT', 5) return redis.call('KEYS', '*')";
    assert_eq!(eval(&mut c, hop).await?, "[b]");
    script(&mut c, "DBSIZE => 7\nSELECT 5 => OK\nWATCH b => OK\nSELECT 0 => OK").await;
    assert_eq!(ask(&mut other, "INCR b").await, "3");
    script(&mut c, "MULTI => OK\nEVAL return(1) 0 => QUEUED\nSELECT 7 => QUEUED\nEXEC => nil\nGET a => 3")
        .await;
    block(&mut other, &mut c, "BLPOP list 0").await?;
    script(&mut c, "SWAPDB 0 5 => OK\nKEYS * => [b]").await;
    assert_eq!(show(&other.receive().await?), "[list, 2]");
    script(&mut c, "MULTI => OK\nFLUSHALL => QUEUED\nSET x 1 => QUEUED\nEXEC => [OK, OK]").await;
    script(&mut other, "DBSIZE => 0\nSELECT 0 => OK\nKEYS * => [x]").await;
    Ok(())
}

#[tokio::test]
async fn waiters_events_and_metrics_follow_a_database_that_moves() -> Result<()> {
    let mut cluster = start(3, PLAIN).await;
    let (mut one, mut four) = (open(&cluster, 0, 1).await?, open(&cluster, 2, 4).await?);
    let (mut waiter, mut listener) = (open(&cluster, 1, 1).await?, open(&cluster, 1, 0).await?);
    script(&mut one, "CONFIG SET notify-keyspace-events Ex => OK\nXGROUP CREATE s g 0 MKSTREAM => OK").await;
    ask(&mut listener, "PSUBSCRIBE __keyevent@*").await;
    script(&mut four, "SET brief v PX 1 => OK").await;
    assert_eq!(show(&listener.receive().await?), "[pmessage, __keyevent@*, __keyevent@4__:expired, brief]");

    block(&mut waiter, &mut one, "XREADGROUP GROUP g c BLOCK 0 STREAMS s >").await?;
    script(&mut four, "XADD s 1-1 in four => 1-1").await;
    cluster.operate(0, "slots move --database 1 --to 0").await?;
    assert_eq!(
        cluster.wait_healthy(0).await?["shards"][0]["databases"],
        serde_json::json!([1, 2, 5, 7, 10, 13, 15])
    );
    script(&mut one, "XADD s 2-1 in one => 2-1").await;
    assert_eq!(show(&waiter.receive().await?), "[[s, [[2-1, [in, one]]]]]");
    wait_for("the leader exports the stream", async || {
        for node in 0..3 {
            let (_, page) = http_get(cluster.port(node) + 20_000, "/metrics").await;
            if page.contains(r#"weir_group_pending{shard="0",db="1",stream="s",group="g"} 1"#) {
                return Some(());
            }
        }
        None
    })
    .await;

    cluster.operate(0, "rebalance --shards 1").await?;
    for node in 0..3 {
        cluster.kill(node).await?;
    }
    cluster.start_all().await?;
    script(
        &mut open(&cluster, 2, 1).await?,
        "XPENDING s g => [1, 2-1, 2-1, [[c, 1]]]\nSELECT 4 => OK\nXRANGE s - + => [[1-1, [in, four]]]",
    )
    .await;
    cluster.operate(0, "verify").await?;
    Ok(())
}
