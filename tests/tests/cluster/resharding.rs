//! Adding and removing shards, and moving slots between them.

mod recovery;
mod redis_interface;

use crate::membership::writer::Writer;
use anyhow::Result;
use serde_json::{Value, json};
use weir_harness::client::ClusterClient;
use weir_harness::connection::{show, words};
use weir_harness::process::Cluster;
use weir_harness::slots::slot_of;
use weir_harness::testing::{
    PATIENCE, PLAIN, ask, ask_until, column, connect, leader_of, metric, plain, script, start, wait_for,
    wait_until,
};

const FUTURE_MS: u64 = 32_503_680_000_000;

/// `%` stands for a key prefix.
const WRITES: &str = "
    XADD %s 1-1 n 1; XADD %s 2-1 n 2; XADD %s 3-1 n 3; XADD %s 4-1 n 4; XDEL %s 4-1
    XGROUP CREATE %s g 0; XREADGROUP GROUP g ann COUNT 3 STREAMS %s >; XACK %s g 1-1; XCLAIM %s g bob 0 2-1
    XCFGSET %s IDMP-DURATION 86400; XADD %s IDMP producer one * n 5
    XADD %kept $-1 n 1; XCFGSET %kept RETAIN-MAXLEN 2
    SET %ends value PXAT $; HSET %hash a 1 b 2; HPEXPIREAT %hash $ FIELDS 1 b; ZADD %zset 1 a 2 b; RPUSH %list a b";
/// The XADD is a duplicate, and returns the first one's ID.
const READS: &str = "
    XINFO GROUPS %s; XPENDING %s g; XRANGE %s - +; XADD %s IDMP producer one * n 5; XLEN %s; XINFO STREAM %kept
    PEXPIRETIME %ends; HGETALL %hash; HPEXPIRETIME %hash FIELDS 2 a b; ZRANGE %zset 0 -1 WITHSCORES; LRANGE %list 0 -1";
const PREFIXES: usize = 30;

/// Runs `commands` for every prefix, and returns the replies.
async fn for_all_prefixes(cluster: &Cluster, commands: &str) -> Vec<String> {
    let (mut client, mut replies) = (ClusterClient::new(&cluster.addresses(), PATIENCE), Vec::new());
    for prefix in (0..PREFIXES).map(|n| format!("{{{n}}}")) {
        for command in commands.trim().split([';', '\n']) {
            let command = command.replace('%', &prefix).replace('$', &FUTURE_MS.to_string());
            let reply = client.insist(&prefix, &words(&command), PATIENCE).await.expect(&command);
            replies.push(format!("{command} => {}", show(&reply)));
        }
    }
    replies
}

fn shards(status: &Value) -> &[Value] {
    status["shards"].as_array().expect("shards")
}

async fn assert_refused(cluster: &Cluster, command: &str, reason: &str) -> Result<()> {
    let output = cluster.weir(0, &format!("{command} --yes")).await?;
    assert!(!output.success() && output.stderr.contains(reason), "{command}: {output}");
    Ok(())
}

/// Stores `count` times 100 kB under one hash tag.
async fn fill(cluster: &Cluster, tag: &str, count: usize) {
    let (mut client, value) = (ClusterClient::new(&cluster.addresses(), PATIENCE), "x".repeat(100_000));
    for key in (0..count).map(|n| format!("{{{tag}}}{n}")) {
        client.insist(&key, &["SET", &key, &value], PATIENCE).await.expect("a write");
    }
}

/// Returns the status once its first operation matches.
async fn operation_where(cluster: &Cluster, node: usize, wanted: impl Fn(&Value) -> bool) -> Value {
    wait_for("the operation is in that state", async || {
        let status = cluster.weir(node, "status --json").await.ok()?.json().ok()?;
        wanted(&status["operations"][0]).then_some(status)
    })
    .await
}

#[tokio::test]
async fn all_state_survives_growing_shrinking_and_a_restart() -> Result<()> {
    let mut cluster = start(3, "--shards 3").await;
    let added = cluster.add(0);
    for_all_prefixes(&cluster, WRITES).await;
    let expected = for_all_prefixes(&cluster, READS).await;
    let mut writer = Writer::start(&cluster).await;
    cluster.start_node(added).await?;

    let plan = cluster.operate(0, "rebalance --shards 8 --json").await?.json()?;
    assert_eq!(column(&plan["added_shards"], "shard"), json!([3, 4, 5, 6, 7]));
    let status = cluster.wait_healthy(added).await?;
    assert!(shards(&status).iter().all(|shard| shard["keys"].as_u64() > Some(0)), "{status}");
    assert_eq!(column(&status["nodes"], "replicas"), json!([6, 6, 6, 6]));
    assert_eq!(for_all_prefixes(&cluster, READS).await, expected);
    assert_eq!(cluster.operate(1, "rebalance --shards 8 --json").await?.json()?["changes"], false);
    writer.reaches_every_shard().await;

    cluster.operate(1, "rebalance --shards 2").await?;
    assert_eq!(column(&cluster.wait_healthy(0).await?["shards"], "shard"), json!([0, 1]));
    writer.assert_nothing_lost().await;
    for node in 0..4 {
        let groups = cluster.data(node).join("groups");
        let is_deleted = |group: u32| !groups.join(group.to_string()).exists();
        wait_until("the removed shards are deleted", async || (3..=8).all(is_deleted)).await;
        assert_eq!(metric(&cluster, node, "weir_shards", &[]).await, Some(2.0));
        cluster.kill(node).await?;
    }
    cluster.start_all().await?;
    assert_eq!(for_all_prefixes(&cluster, READS).await, expected);
    cluster.operate(0, "verify").await?;

    let mut connection = connect(&cluster, leader_of(&cluster, "{1}").await).await;
    script(&mut connection, "CONFIG GET shards => [shards, 2]").await;
    // Retention trims whole blocks, and each of these entries fills one.
    let append = format!("XADD %kept * n {}", "x".repeat(5000));
    let trimmed = for_all_prefixes(&cluster, &format!("{append}; {append}; {append}; XLEN %kept")).await;
    trimmed.chunks(4).for_each(|replies| assert!(replies[3].ends_with("=> 2"), "{}", replies[3]));
    Ok(())
}

#[tokio::test]
async fn a_second_shard_needs_consent_and_one_shard_allows_cross_slot_commands_again() -> Result<()> {
    let cluster = start(1, PLAIN).await;
    let mut connection = plain(&cluster, 0).await;
    script(&mut connection, "MSET a 1 b 2 => OK").await;
    for (command, reason) in [
        ("rebalance --shards 2", "--accept-crossslot-errors"),
        ("slots move 5 --to new", "--accept-crossslot-errors"),
        ("rebalance --shards 0", "choose 1 to 1024"),
        ("rebalance --shards 1025", "choose 1 to 1024"),
        ("rebalance --shards 2 --rate fast", "such as 50mb"),
        ("rebalance --shards 2 --cancel", "cannot be used with"),
        ("rebalance --rate 1mb", "--shards"),
        ("slots move 9-5 --to 0", "from 0 to 16383"),
        ("slots move 5 --key a --to 0", "cannot be used with"),
        ("slots move 5 --to 7", "shard 7 does not exist"),
    ] {
        assert_refused(&cluster, command, reason).await?;
    }
    assert!(ask(&mut connection, "WEIR REBALANCE SHARDS 2").await.contains("add ACCEPT-CROSSSLOT-ERRORS"));
    let dry_run = cluster.operate(0, "rebalance --shards 2 --dry-run").await?;
    assert!(dry_run.stdout.contains("CROSSSLOT") && dry_run.stdout.contains("8192-16383"), "{dry_run}");
    script(&mut connection, "MGET a b => [1, 2]").await;

    cluster.operate(0, "rebalance --shards 2 --accept-crossslot-errors").await?;
    assert!(ask(&mut connection, "MGET a b").await.starts_with("-CROSSSLOT"));
    cluster.operate(0, "rebalance --shards 1").await?;
    script(&mut connection, "MGET a b => [1, 2]\n DBSIZE => 2").await;
    Ok(())
}

#[tokio::test]
async fn shards_are_balanced_by_bytes_within_the_memory_limit() -> Result<()> {
    let cluster = start(1, "--shards 2").await;
    // Slots 3300 and 7365 are both in shard 0.
    fill(&cluster, "b", 30).await;
    fill(&cluster, "c", 30).await;
    let mut connection = connect(&cluster, 0).await;
    script(&mut connection, "CONFIG SET maxmemory 7mb => OK").await;
    assert_refused(&cluster, "rebalance --shards 2", "MiB of memory").await?;
    script(&mut connection, "CONFIG SET maxmemory 0 => OK").await;

    let plan = cluster.operate(0, "rebalance --shards 2 --json").await?.json()?;
    assert!(plan["migrations"][0]["bytes"].as_u64() >= Some(3_000_000), "{plan}");
    assert_eq!(column(&cluster.wait_healthy(0).await?["shards"], "keys"), json!([30, 30]));
    Ok(())
}

#[tokio::test]
async fn a_hot_stream_gets_its_own_shard_and_its_subscribers_are_told() -> Result<()> {
    let cluster = start(3, "--shards 2 --replicas 1").await;
    let (slot, before) = (slot_of(b"hot"), leader_of(&cluster, "hot").await);
    let (mut connection, mut subscriber) = (connect(&cluster, before).await, connect(&cluster, before).await);
    script(&mut connection, "XADD hot 1-1 n 1 => 1-1").await;
    script(&mut subscriber, "SSUBSCRIBE hot => [ssubscribe, hot, 1]").await;
    for changes in [true, false] {
        let plan = cluster.operate(0, "slots move --key hot --to new --json").await?.json()?;
        assert_eq!(plan["changes"], changes);
    }
    let status = cluster.wait_healthy(0).await?;
    assert_eq!(
        (&shards(&status)[2]["slots"], &shards(&status)[2]["leader"]),
        (&json!([[slot, slot]]), &json!("n3"))
    );
    script(&mut connection, &format!("XLEN hot => -MOVED {slot} {}", cluster.address(2))).await;
    script(&mut connect(&cluster, 2).await, "XLEN hot => 1").await;
    assert_eq!(show(&tokio::time::timeout(PATIENCE, subscriber.receive()).await??), "[sunsubscribe, hot, 0]");

    cluster.operate(0, &format!("slots move {slot} --to {before}")).await?;
    let status = cluster.wait_healthy(0).await?;
    assert!(column(&status["warnings"], "code").to_string().contains("empty-shard"), "{status}");
    ask_until(&mut connection, "XLEN hot", |reply| reply == "1").await;
    Ok(())
}

#[tokio::test]
async fn a_slow_migration_shows_its_progress_and_what_blocks_it_and_can_be_cancelled() -> Result<()> {
    let mut cluster = start(3, "--shards 2 --replicas 1").await;
    fill(&cluster, "b", 30).await;
    let before = column(&cluster.wait_healthy(0).await?["shards"], "slots");
    cluster.operate(0, "slots move 0-9000 --to new --rate 20kb --no-wait").await?;
    let status = operation_where(&cluster, 1, |first| first["bytes"].as_u64() >= Some(3_000_000)).await;
    assert_eq!(column(&status["operations"], "kind"), json!(["migrate", "migrate"]));
    assert_eq!((&status["healthy"], &status["operations"][0]["blocked"]), (&json!(false), &json!(false)));
    assert_eq!(metric(&cluster, 2, "weir_migrations", &[]).await, Some(2.0));
    assert_eq!(
        cluster.operate(0, "slots move 0-9000 --to new --no-wait --json").await?.json()?["changes"],
        false
    );
    assert_refused(&cluster, "rebalance --shards 5", "weir rebalance --cancel").await?;

    cluster.kill(2).await?;
    operation_where(&cluster, 0, |first| first["blocked"] == true).await;
    let text = cluster.weir(0, "status").await?.stdout;
    assert!(text.contains("move slots 0-8191 from shard 0 to 2") && text.contains("start n3"), "{text}");
    cluster.start_node(2).await?;

    let cancelled = cluster.operate(0, "rebalance --cancel").await?;
    assert!(cancelled.stdout.contains("has 2 shards"), "{cancelled}");
    let status = cluster.wait_healthy(0).await?;
    assert_eq!(
        (column(&status["shards"], "slots"), column(&status["shards"], "keys")),
        (before, json!([30, 0]))
    );
    Ok(())
}
