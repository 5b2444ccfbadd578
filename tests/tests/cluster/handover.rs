//! What clients see while slots move: blocked readers, pipelines, transactions, scripts, WAIT and the plain port.

use std::cell::Cell;
use weir_harness::connection::words;
use weir_harness::slots::slot_of;
use weir_harness::testing::{
    PLAIN, TestCluster, ask, ask_until, connect, leader_of, plain, receive, start, wait_until,
};

async fn move_slots(cluster: &TestCluster, slots: impl std::fmt::Display, shard: u32) {
    cluster.operate(0, &format!("slots move {slots} --to {shard}")).await.unwrap();
}

#[tokio::test]
async fn blocked_readers_and_watched_keys_follow_their_slot() {
    let cluster = start(3, PLAIN).await;
    let source = leader_of(&cluster, "{b}").await;
    let mut writer = plain(&cluster, 0).await;
    ask(&mut writer, "XGROUP CREATE {b}s g $ MKSTREAM").await;
    ask(&mut writer, "SET {b}watched 1").await;
    let (mut untouched, mut touched) = (plain(&cluster, 1).await, plain(&cluster, 1).await);
    assert_eq!(ask(&mut untouched, "WATCH {b}watched").await, "OK");
    assert_eq!(ask(&mut touched, "WATCH {b}s").await, "OK");

    let entry = "[[{b}s, [[1-1, [f, v]]]]]";
    let mut readers = [
        (connect(&cluster, source).await, "XREAD BLOCK 0 STREAMS {b}s $", entry),
        (plain(&cluster, source).await, "XREAD BLOCK 0 STREAMS {b}s $", entry),
        (plain(&cluster, (source + 1) % 3).await, "XREAD BLOCK 0 STREAMS {b}s $", entry),
        (plain(&cluster, (source + 1) % 3).await, "XREADGROUP GROUP g c BLOCK 0 STREAMS {b}s >", entry),
        (plain(&cluster, (source + 2) % 3).await, "BLPOP {b}list 0", "[{b}list, x]"),
    ];
    for (reader, command, _) in &mut readers {
        reader.send(&words(command)).await.unwrap();
    }
    let blocked = async || weir_harness::testing::metric(&cluster, source, "weir_waiters", &["0"]).await;
    wait_until("all readers are blocked", async || blocked().await == Some(5.0)).await;

    move_slots(&cluster, slot_of(b"b"), 1).await;
    assert_eq!(ask(&mut writer, "XADD {b}s 1-1 f v").await, "1-1");
    assert_eq!(ask(&mut writer, "RPUSH {b}list x").await, "1");
    for (reader, command, expected) in &mut readers {
        assert_eq!(receive(reader).await, *expected, "{command}");
    }
    for (connection, expected) in [(&mut untouched, "[2]"), (&mut touched, "nil")] {
        ask(connection, "MULTI").await;
        ask(connection, "INCR {b}watched").await;
        assert_eq!(ask(connection, "EXEC").await, expected);
    }
}

#[tokio::test]
async fn the_plain_port_shows_no_error_no_reordering_and_every_key_while_slots_move() {
    let cluster = start(3, PLAIN).await;
    let (mut writer, mut counter) = (plain(&cluster, 0).await, plain(&cluster, 1).await);
    let script = "EVAL return(redis.call('INCR',KEYS[1])) 1 {b}script";
    for command in ["SET {b}n 0", "SET {c}n 0", "SET {b}script 0"] {
        ask(&mut writer, command).await;
    }
    let done = Cell::new(false);
    let moves = async {
        for shard in [1, 2, 0, 1] {
            move_slots(&cluster, "0-5000", shard).await;
        }
        done.set(true);
    };
    let writes = async {
        let mut count = 0;
        while !done.get() {
            writer.send_raw("INCR {b}n\r\nINCR {c}n\r\n".repeat(20).as_bytes()).await.unwrap();
            for _ in 0..20 {
                count += 1;
                assert_eq!(
                    [receive(&mut writer).await, receive(&mut writer).await],
                    [count.to_string(), count.to_string()]
                );
            }
            assert_eq!(ask(&mut writer, script).await, (count / 20).to_string());
            assert_eq!(
                ask(&mut writer, "EVAL return(redis.pcall('GET',KEYS[1])) 1 {b}n").await,
                count.to_string()
            );
        }
    };
    let counts = async {
        while !done.get() {
            assert_eq!(ask(&mut counter, "DBSIZE").await, "3");
            assert_eq!(ask(&mut counter, "KEYS *").await.matches('{').count(), 3);
        }
    };
    let statistics = async {
        let mut client = plain(&cluster, 2).await;
        while !done.get() {
            let info = ask(&mut client, "INFO stats keyspace").await;
            assert!(info.contains("db0:keys=3,") || info.matches("_not_counted:0").count() < 2, "{info}");
        }
    };
    tokio::join!(moves, writes, counts, statistics);
}

#[tokio::test]
async fn wait_counts_the_replicas_of_the_new_shard_after_the_old_one_is_removed() {
    let cluster = start(3, PLAIN).await;
    let mut writers = Vec::new();
    for key in ["a", "b", "c"] {
        for mut writer in [connect(&cluster, leader_of(&cluster, key).await).await, plain(&cluster, 0).await]
        {
            assert_eq!(ask(&mut writer, &format!("SET {key} 1")).await, "OK");
            writers.push(writer);
        }
    }
    cluster.operate(0, "rebalance --shards 1").await.unwrap();
    for writer in &mut writers {
        assert_eq!(ask(writer, "WAIT 2 20000").await, "2");
        assert_eq!(ask(writer, "WAITAOF 1 2 20000").await, "[1, 2]");
    }
}

#[tokio::test]
async fn flushall_during_a_copy_leaves_no_key_and_the_migration_finishes() {
    let cluster = start(3, PLAIN).await;
    let mut client = plain(&cluster, 0).await;
    for key in 0..50 {
        ask(&mut client, &format!("SETRANGE {{b}}{key} 10000 x")).await;
    }
    cluster.operate(0, "slots move 0-5000 --to 1 --rate 20000 --no-wait").await.unwrap();
    ask_until(&mut client, "WEIR STATUS", |status| status.contains("limited by --rate")).await;
    assert_eq!(ask(&mut client, "FLUSHALL").await, "OK");
    assert_eq!(ask(&mut client, "SET {b}after 1").await, "OK");
    cluster.wait_healthy(0).await.unwrap();
    assert_eq!(ask(&mut client, "KEYS *").await, "[{b}after]");
    assert_eq!(leader_of(&cluster, "b").await, leader_of(&cluster, "c").await);
}
