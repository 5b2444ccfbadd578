//! Client-side caching.

use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::*;
use weir_resp::Value;

async fn tracking(mut connection: Connection, options: &str) -> Connection {
    ask(&mut connection, "HELLO 3").await;
    assert_eq!(ask(&mut connection, format!("CLIENT TRACKING ON {options}").trim()).await, "OK");
    connection
}

async fn invalidates(connection: &mut Connection, key: &str) {
    assert_eq!(receive(connection).await, format!("[invalidate, [{key}]]"));
}

/// Changes are reported in order, so the first invalidation also shows that the earlier writes caused none.
#[tokio::test]
async fn each_mode_reports_the_keys_that_it_covers() {
    let cluster = start(1, PLAIN).await;
    let mut writer = plain(&cluster, 0).await;
    // A node that tracks nothing does not report a flush.
    let bystander = tracking(plain(&cluster, 0).await, "BCAST PREFIX z").await;
    for port in [cluster.port(0), cluster.plain_port(0)] {
        for (options, reads) in [
            ("", "GET b => nil\n SET a 0 => OK"),
            ("", "EVAL_RO return(1) 1 b => 1"),
            (
                "OPTIN",
                "CLIENT CACHING YES => OK\n MULTI => OK\n GET b => QUEUED\n EXEC => [nil]\n GET a => nil",
            ),
            ("OPTOUT", "CLIENT CACHING NO => OK\n GET a => nil\n GET b => nil"),
            ("BCAST PREFIX b PREFIX xy", "GET a => nil"),
            ("BCAST PREFIX b NOLOOP", "SET bb 1 => OK"),
            ("NOLOOP", "GET b => nil\n SET b 0 => OK\n PING => PONG"),
        ] {
            script(&mut writer, "FLUSHALL => OK\n GET a => nil").await;
            let mut cache = tracking(connect_to(port).await, options).await;
            script(&mut cache, reads).await;
            script(&mut writer, "SET a 1 => OK\n SET b 1 => OK").await;
            invalidates(&mut cache, "b").await;
            script(&mut writer, "FLUSHALL => OK").await;
            assert_eq!(receive(&mut cache).await, "[invalidate, nil]", "{options}");
        }
    }
    drop(bystander);
    let is_empty = |info: &str| info.contains("tracking_total_items:0\r\ntracking_total_prefixes:0");
    ask_until(&mut writer, "INFO clients", is_empty).await;

    let (mut target, mut cache) = (plain(&cluster, 0).await, plain(&cluster, 0).await);
    let id = ask(&mut target, "CLIENT ID").await;
    ask(&mut target, "SUBSCRIBE __redis__:invalidate").await;
    script(
        &mut cache,
        &format!("CLIENT TRACKING ON REDIRECT {id} => OK\n CLIENT GETREDIR => {id}\n GET a => nil"),
    )
    .await;
    script(&mut writer, "SET a 1 => OK\n ACL SETUSER narrow on nopass ~b* +@all => OK").await;
    assert_eq!(receive(&mut target).await, "[message, __redis__:invalidate, [a]]");

    let mut narrow = tracking(plain(&cluster, 0).await, "BCAST").await;
    script(&mut narrow, "AUTH narrow x => OK").await;
    script(&mut writer, "SET a 2 => OK\n SET b 1 PX 20 => OK").await;
    invalidates(&mut narrow, "b").await;
    invalidates(&mut narrow, "b").await;
    script(&mut writer, "MULTI => OK\n SET b 1 => QUEUED\n DEL b => QUEUED\n EXEC => [OK, 1]").await;
    invalidates(&mut narrow, "b").await;
    script(&mut narrow, "CLIENT TRACKING OFF => OK\n CONFIG SET tracking-table-max-keys 1 => OK").await;

    let mut full = tracking(plain(&cluster, 0).await, "").await;
    assert_eq!(ask(&mut full, "GET c").await, "nil");
    assert_eq!(ask(&mut full, "GET d").await, "[invalidate, [c]]");
}

#[tokio::test]
async fn every_node_invalidates_with_or_without_a_replica_and_flushes_when_cut_off() {
    let mut cluster = start(4, &format!("{PLAIN} --shards 1")).await;
    let mut writer = plain(&cluster, 1).await;
    let mut caches = Vec::new();
    for node in 0..4 {
        let (mut cache, key) = (tracking(plain(&cluster, node).await, "").await, format!("k{node}"));
        // A node flushes when it starts to follow a shard, or if it is behind.
        wait_until("the key itself is invalidated", async || {
            cache.send(&words(&format!("GET {key}"))).await.unwrap();
            while matches!(cache.receive().await.unwrap(), Value::Push(_)) {}
            ask(&mut writer, &format!("INCR {key}")).await;
            receive(&mut cache).await == format!("[invalidate, [{key}]]")
        })
        .await;
        // The connection's own write is invalidated before its next command.
        let mut pushes = 0;
        for command in [format!("GET {key}"), format!("INCR {key}"), "PING".to_owned()] {
            cache.send(&words(&command)).await.unwrap();
            while matches!(cache.receive().await.unwrap(), Value::Push(_)) {
                pushes += 1;
            }
        }
        assert!(pushes > 0, "node {node}");
        caches.push(cache);
    }
    cluster.kill(0).await.unwrap();
    cluster.kill(1).await.unwrap();
    for cache in &mut caches[2..] {
        wait_within(PATIENCE, "the cache is flushed", async || {
            show(&cache.receive().await.unwrap()) == "[invalidate, nil]"
        })
        .await;
    }
}

/// A follower applies a write after the leader has served a read that saw it. Changes are reported in order, so the marker's
/// invalidation shows that the earlier writes caused none.
#[tokio::test]
async fn a_write_that_a_read_has_seen_does_not_invalidate_it() {
    let cluster = start(3, PLAIN).await;
    let key = key_led_by(&cluster, 0).await;
    let (marker, mut writer) = (format!("{{{key}}}marker"), plain(&cluster, 0).await);
    for before in ["PING", "FLUSHALL"] {
        let (started, mut lost) = (std::time::Instant::now(), 0);
        for round in 0..20 {
            let mut cache = tracking(plain(&cluster, 1 + round % 2).await, "").await;
            ask(&mut writer, before).await;
            ask(&mut writer, &format!("MSET {key} {round} {marker} 0")).await;
            cache.send(&words(&format!("MGET {key} {marker}"))).await.unwrap();
            while matches!(cache.receive().await.unwrap(), Value::Push(_)) {}
            ask(&mut writer, &format!("INCR {marker}")).await;
            if receive(&mut cache).await != format!("[invalidate, [{marker}]]") {
                lost += 1;
                continue;
            }
            ask(&mut writer, &format!("INCR {key}")).await;
            let next = receive(&mut cache).await;
            assert!(next == format!("[invalidate, [{key}]]") || next == "[invalidate, nil]", "{next}");
        }
        // Each of the two nodes flushes all caches once a second while a busy machine keeps it behind.
        assert!(lost <= 2 * (started.elapsed().as_secs() + 1), "{lost} entries were lost after {before}");
    }
}

#[tokio::test]
async fn a_write_does_not_invalidate_the_read_behind_it_in_a_pipeline() {
    let cluster = start(3, PLAIN).await;
    let key = key_led_by(&cluster, 0).await;
    let (marker, mut writer) = (format!("{{{key}}}marker"), plain(&cluster, 0).await);
    let (started, mut lost) = (std::time::Instant::now(), 0);
    for round in 0..20 {
        let mut cache = tracking(plain(&cluster, 1).await, "").await;
        cache.send_raw(format!("SET {key} {round}\r\nMGET {key} {marker}\r\n").as_bytes()).await.unwrap();
        while !matches!(cache.receive().await.unwrap(), Value::Array(_)) {}
        ask(&mut writer, &format!("INCR {marker}")).await;
        lost += u64::from(receive(&mut cache).await != format!("[invalidate, [{marker}]]"));
    }
    // The node flushes all caches once a second while a busy machine keeps it behind.
    assert!(lost <= started.elapsed().as_secs() + 1, "{lost} entries were lost");
}
