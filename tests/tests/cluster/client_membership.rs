//! What clients see while leaders, replicas and nodes change.

use std::future::IntoFuture;
use std::time::Duration;
use weir_client::{Client, EntryId};
use weir_harness::connection::words;
use weir_harness::testing::{
    ask, ask_until, connect, key_led_by, leader_of, metric, receive, start, wait_for, wait_until,
};

/// The values of one field in a reply to CLUSTER SHARDS.
fn fields<'a>(shards: &'a str, name: &str) -> Vec<&'a str> {
    shards.split(&format!(" {name}, ")).skip(1).filter_map(|rest| rest.split([',', ']']).next()).collect()
}

#[tokio::test]
async fn idle_and_blocked_clients_follow_a_cluster_whose_only_seed_is_removed() {
    let mut cluster = start(1, "").await;
    let idle = Client::connect(cluster.addresses()).await.unwrap();
    let reader = Client::connect(cluster.addresses()).await.unwrap();
    let read = reader.xread().after("s", EntryId::MIN).block(Duration::from_secs(120));
    let read = tokio::spawn(read.into_future());
    let (mut old, mut subscriber) = (connect(&cluster, 0).await, connect(&cluster, 0).await);
    ask_until(&mut old, "INFO clients", |info| info.contains("blocked_clients:1\r")).await;
    assert_eq!(ask(&mut subscriber, "SSUBSCRIBE news").await, "[ssubscribe, news, 1]");

    let new = cluster.join(0, "").await.unwrap();
    cluster.operate(new, "node drain n1").await.unwrap();
    assert_eq!(receive(&mut subscriber).await, "[sunsubscribe, news, 0]");
    let moved = ask(&mut subscriber, "SSUBSCRIBE news").await;
    assert!(moved.starts_with("-MOVED") && moved.ends_with(&cluster.address(new)), "{moved}");
    assert_eq!(ask(&mut old, "CLUSTER MYSHARDID").await.len(), 40);
    assert_eq!(ask(&mut old, "DBSIZE").await, "0");
    assert_eq!(ask(&mut old, "FLUSHALL").await, "OK");
    assert_eq!(metric(&cluster, 0, "weir_nodes", &["draining"]).await, Some(1.0));

    cluster.operate(new, "node remove n1").await.unwrap();
    cluster.wait_exit(0).await.unwrap();
    let follows = async || (idle.nodes() == [cluster.address(new)]).then_some(());
    wait_for("the idle client knows only the new node", follows).await;
    let id = idle.xadd("s").field("k", "v").await.unwrap();
    assert_eq!(read.await.unwrap().unwrap().0[0].1[0].id, id);
}

#[tokio::test]
async fn every_node_shows_health_and_offsets_and_a_leaving_replica_redirects_its_readers() {
    let mut cluster = start(4, "--shards 1").await;
    let client = Client::connect(cluster.addresses()).await.unwrap();
    for _ in 0..20 {
        client.xadd("s").field("k", "v").await.unwrap();
    }
    let mut outsider = connect(&cluster, 3).await;
    ask_until(&mut outsider, "CLUSTER SHARDS", |shards| {
        let offsets = fields(shards, "replication-offset");
        fields(shards, "health") == ["online"; 3]
            && offsets == [offsets[0]; 3]
            && offsets[0].parse::<u64>().unwrap() > 20
    })
    .await;
    assert_eq!(metric(&cluster, 3, "weir_shards_under_replicated", &[]).await, Some(0.0));

    let (mut reader, mut observer) = (connect(&cluster, 2).await, connect(&cluster, 2).await);
    assert_eq!(ask(&mut reader, "READONLY").await, "OK");
    ask_until(&mut reader, "XLEN s", |length| length == "20").await;
    reader.send(&words("XREAD BLOCK 0 STREAMS s $")).await.unwrap();
    ask_until(&mut observer, "INFO clients", |info| info.contains("blocked_clients:1\r")).await;
    cluster.operate(0, "node drain n3").await.unwrap();
    let reply = receive(&mut reader).await;
    assert!(reply.starts_with("-MOVED"), "{reply}");
    assert!(ask(&mut reader, "XLEN s").await.starts_with("-MOVED"));

    cluster.kill(3).await.unwrap();
    ask_until(&mut observer, "CLUSTER SHARDS", |shards| {
        let mut health = fields(shards, "health");
        health.sort_unstable();
        health == ["fail", "online", "online"]
    })
    .await;
    assert_eq!(metric(&cluster, 2, "weir_shards_under_replicated", &[]).await, Some(1.0));
}

#[tokio::test]
async fn pipelined_writes_that_meet_a_leadership_transfer_are_applied_or_redirected() {
    let cluster = start(4, "--shards 1").await;
    let old = leader_of(&cluster, "s").await;
    let mut writer = connect(&cluster, old).await;
    ask_until(&mut writer, "XLEN s", |length| length == "0").await;
    let write = async {
        let (mut applied, mut redirected) = (0, false);
        while !redirected {
            writer.send_raw("XADD s * k v\r\n".repeat(8).as_bytes()).await.unwrap();
            for _ in 0..8 {
                let reply = receive(&mut writer).await;
                redirected |= reply.starts_with('-');
                assert_eq!(reply.starts_with("-MOVED"), redirected, "{reply}");
                applied += u64::from(!redirected);
            }
        }
        applied
    };
    let drain = async { cluster.operate(3, &format!("node drain n{}", old + 1)).await.unwrap() };
    let (applied, _) = tokio::join!(write, drain);
    let client = Client::connect(cluster.addresses()).await.unwrap();
    assert_eq!(client.xlen("s").await, Ok(applied));
}

#[tokio::test]
async fn a_shard_with_a_majority_serves_after_a_restart_although_most_nodes_are_down() {
    let mut cluster = start(3, "--shards 1 --replicas 1").await;
    let key = key_led_by(&cluster, 0).await;
    let client = Client::connect([cluster.address(0)]).await.unwrap();
    client.xadd(&key).field("k", "v").await.unwrap();
    wait_until("the map is cached", async || cluster.data(0).join("map").exists()).await;
    for node in 0..3 {
        cluster.kill(node).await.unwrap();
    }
    cluster.spawn(0).unwrap();
    assert_eq!(client.xlen(&key).timeout(Duration::from_secs(30)).await, Ok(1));
}
