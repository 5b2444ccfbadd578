//! `WEIR LOAD` and `WEIR EXPORT`.

use std::time::Duration;
use weir_harness::connection::Connection;
use weir_harness::slots::slot_of;
use weir_harness::testing::{ask, ask_value, connect, script, start};
use weir_migration::export::{Opened, decode};
use weir_resp::Value;

pub(crate) async fn open_export(connection: &mut Connection) -> Opened {
    loop {
        match ask_value(connection, "WEIR EXPORT OPEN").await {
            Value::Bulk(reply) => return decode(&reply).expect("a cut"),
            Value::Error(text) if text.starts_with(b"TRYAGAIN") => {}
            other => panic!("{other:?}"),
        }
    }
}

/// One client adds a key to each shard in turn, so in any consistent cut the counts differ by at most one, in order.
/// Some cuts start together on two nodes, and collide.
#[tokio::test]
async fn a_cut_is_consistent_across_shards() {
    let cluster = start(3, "--plain-port {plain-port} --durability os").await;
    let mut admin = connect(&cluster, 1).await;
    let first = open_export(&mut admin).await;
    let in_shard = |shard: &weir_migration::export::ShardCut| {
        let slots = shard.slots[0].first.0..=shard.slots[0].last.0;
        (0u32..).find(|tag| slots.contains(&slot_of(tag.to_string().as_bytes()))).expect("a tag")
    };
    let tags: Vec<u32> = first.cut.shards.iter().map(in_shard).collect();
    let address = format!("127.0.0.1:{}", cluster.plain_port(0));
    let writer = tokio::spawn(async move {
        let mut plain = Connection::open(&address, Duration::from_secs(5)).await.expect("a connection");
        for (number, tag) in tags.iter().cycle().enumerate() {
            assert_eq!(ask(&mut plain, &format!("SET {{{tag}}}{number} v")).await, "OK");
        }
    });
    let mut rival = connect(&cluster, 2).await;
    let (mut cuts, mut keys) = (0, 0);
    while cuts < 200 || keys < 50 {
        assert!(!writer.is_finished());
        let exports = match cuts % 10 {
            0 => <[_; 2]>::from(tokio::join!(open_export(&mut admin), open_export(&mut rival))).into(),
            _ => vec![open_export(&mut admin).await],
        };
        for opened in exports {
            let counts: Vec<u64> = opened.cut.shards.iter().map(|shard| shard.keys).collect();
            assert!(counts.is_sorted_by(|a, b| a >= b) && counts[0] <= counts[2] + 1, "{counts:?}");
            assert_eq!(ask(&mut admin, &format!("WEIR EXPORT END {}", opened.id)).await, "OK");
            (cuts, keys) = (cuts + 1, counts[0]);
        }
    }
    writer.abort();
    let read = format!("WEIR EXPORT READ {} 0 {} 0", first.id, first.holders[&0].0);
    assert_eq!(ask(&mut admin, &read).await, "nil", "the first cut is still empty");
}

#[tokio::test]
async fn a_chunk_can_be_read_again_and_open_exports_are_bounded() {
    let cluster = start(1, "--shards 1").await;
    let mut admin = connect(&cluster, 0).await;
    script(&mut admin, "SET key before => OK").await;
    let Opened { id, holders, .. } = open_export(&mut admin).await;
    script(&mut admin, "SET key after => OK").await;
    let read = |chunk| format!("WEIR EXPORT READ {id} 0 {} {chunk}", holders[&0].0);
    for (chunk, expected) in [(0, "before"), (0, "before"), (2, "in order"), (1, "nil"), (1, "nil")] {
        assert!(ask(&mut admin, &read(chunk)).await.contains(expected), "{chunk}: {expected}");
    }
    for _ in 0..3 {
        open_export(&mut admin).await;
    }
    assert!(ask(&mut admin, "WEIR EXPORT OPEN").await.contains("already running"));
    assert_eq!(ask(&mut admin, &format!("WEIR EXPORT END {id}")).await, "OK");
    assert!(ask(&mut admin, &read(1)).await.contains("is gone"));
    open_export(&mut admin).await;
}

#[tokio::test]
async fn a_load_runs_only_writes_once_and_only_for_administrators() {
    let cluster = start(1, "--shards 1 --slowlog-log-slower-than 0").await;
    let mut admin = connect(&cluster, 0).await;
    let steps = "
        WEIR LOAD OPEN 0 7 0                      => [0, 16383]
        WEIR LOAD RUN 0 7 1 * 2 INCR n 5 2 INCR n => []
        WEIR LOAD RUN 0 7 1 * 2 INCR n 5 2 INCR n => []
        GET n                                     => 2
        WEIR LOAD COUNT 0                         => 1
        WEIR LOAD RUN 0 7 2 * 2 INCR n * 2 GET n  => -ERR 'get' is not a command that writes keys
        WEIR LOAD RUN 0 7 2 * 3 INCR n            => -ERR syntax error. Usage: WEIR LOAD action shard [argument [argument ...]]
        WEIR LOAD RUN 0 7 2 * 0                   => -ERR syntax error. Usage: WEIR LOAD action shard [argument [argument ...]]
        WEIR LOAD STAGE 0 7 2 x                   => -ERR the fragments have an unknown format version: use a newer version of weir
        WEIR LOAD COUNT 1                         => -ERR there is no shard 1: `weir status` lists the shards
        CONFIG SET maxmemory 1                    => OK
        WEIR LOAD RUN 0 7 2 * 3 SET m v           => -OOM command not allowed when used memory > 'maxmemory'.
        WEIR LOAD END 0 7                         => OK
        GET n                                     => 2
        ACL SETUSER some on nopass +@all ~app:*   => OK";
    script(&mut admin, steps).await;
    assert!(!ask(&mut admin, "SLOWLOG GET 100").await.contains("LOAD"));
    assert_eq!(ask(&mut admin, "AUTH some any").await, "OK");
    for command in [
        "WEIR LOAD COUNT 0",
        "WEIR EXPORT OPEN",
        "WEIR BACKUP START file:///nowhere",
        "WEIR BACKUP SETTINGS plain-database 1",
    ] {
        assert!(ask(&mut admin, command).await.starts_with("-NOPERM"), "{command}");
    }
}
