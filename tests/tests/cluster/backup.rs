//! Backups, the continuous archive and restores, against real nodes.

pub(crate) mod archive;
mod databases;
mod proxy;
mod retries;
mod s3;
mod snapshots;
mod system;

use serde_json::Value;
use weir_harness::connection::Connection;
use weir_harness::operator::Output;
use weir_harness::process::Cluster;
use weir_harness::testing::{TestCluster, ask, run_weir, start};

/// Starts a cluster whose plain port reaches all keys.
async fn cluster(nodes: u16, shards: u32) -> TestCluster {
    start(nodes, &format!("--shards {shards} --plain-port {{plain-port}}")).await
}

/// Runs `weir backup COMMAND`, which must exit with `code`.
async fn run(cluster: &Cluster, command: &str, code: i32) -> Output {
    run_weir(cluster, 0, &format!("backup {command}"), code).await
}

async fn run_json(cluster: &Cluster, command: &str, code: i32) -> Value {
    run(cluster, &format!("{command} --json"), code).await.json().unwrap()
}

/// Writes a key of each type, and a stream `orders` with a group, pending entries and idempotent appends.
async fn populate(client: &mut Connection) {
    for command in [
        "SET string value PXAT 4000000000000",
        "HSET hash a 1 b 2",
        "HPEXPIREAT hash 4000000000000 FIELDS 1 a",
        "SADD set x y",
        "ZADD scores 1.5 x",
        "RPUSH list 1 2 3",
        "XADD orders IDMP shop 1 * item tea",
        "XADD orders * item rye",
        "XADD orders * item jam",
        "XGROUP CREATE orders billing 0",
        "XREADGROUP GROUP billing ann COUNT 2 STREAMS orders >",
    ] {
        let reply = ask(client, command).await;
        assert!(!reply.starts_with('-'), "{command}: {reply}");
    }
}

/// Everything that [`populate`] wrote, as clients see it.
async fn contents(client: &mut Connection) -> Vec<String> {
    let mut replies = Vec::new();
    for command in [
        "GET string",
        "PEXPIRETIME string",
        "HGETALL hash",
        "HPEXPIRETIME hash FIELDS 2 a b",
        "SMEMBERS set",
        "ZRANGE scores 0 -1 WITHSCORES",
        "LRANGE list 0 -1",
        "XRANGE orders - +",
        "XINFO GROUPS orders",
        "XPENDING orders billing",
    ] {
        replies.push(ask(client, command).await);
    }
    replies
}
