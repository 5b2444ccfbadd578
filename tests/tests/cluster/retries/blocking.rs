//! Blocked readers, connected to the leader or forwarded to it by another node.

use super::deliver_one;
use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{
    PATIENCE, PLAIN, ask, ask_until, connect, leader_of, plain, script, script_eventually, start,
};

/// A connection to the leader, and a reader.
struct Clients {
    leader: Connection,
    reader: Connection,
}

impl Clients {
    async fn block(&mut self, command: &str) {
        self.reader.send(&words(command)).await.expect("sent");
    }

    /// Blocks in XREADGROUP as the new consumer `bob`, which then exists.
    async fn block_in_group(&mut self, key: &str) {
        self.block(&format!("XREADGROUP GROUP g bob BLOCK 0 STREAMS {key} >")).await;
        let consumers = format!("XINFO CONSUMERS {key} g");
        ask_until(&mut self.leader, &consumers, |reply| reply.contains("name, bob")).await;
    }

    async fn woken(&mut self) -> String {
        show(&tokio::time::timeout(PATIENCE, self.reader.receive()).await.expect("woken").expect("a reply"))
    }
}

#[tokio::test]
async fn blocked_readers_wake_for_retries_timers_and_room_and_are_not_removed() {
    let cluster = start(3, &format!("--shards 1 {PLAIN}")).await;
    let leader = leader_of(&cluster, "any").await;
    let run = async |tag: &str, reader| {
        let clients = &mut Clients { leader: connect(&cluster, leader).await, reader };
        a_timeout_wakes_after_the_backoff(clients, &format!("{{{tag}}}timeout")).await;
        a_nack_wakes(clients, &format!("{{{tag}}}nack")).await;
        a_timer_wakes(clients, &format!("{{{tag}}}timer")).await;
        room_wakes(clients, &format!("{{{tag}}}room")).await;
        a_blocked_consumer_outlives_its_ttl(clients, &format!("{{{tag}}}ttl")).await;
    };
    let (direct, forwarded) = (connect(&cluster, leader).await, plain(&cluster, (leader + 1) % 3).await);
    tokio::join!(run("direct", direct), run("forwarded", forwarded));
}

async fn a_timeout_wakes_after_the_backoff(clients: &mut Clients, key: &str) {
    deliver_one(&mut clients.leader, key, "ACKWAIT 200 BACKOFF 200").await;
    clients.block_in_group(key).await;
    assert_eq!(clients.woken().await, format!("[[{key}, [[1-1, [n, 1]]]]]"));
}

async fn a_nack_wakes(clients: &mut Clients, key: &str) {
    for backoff_ms in [0, 100] {
        let key = &format!("{key}{backoff_ms}");
        deliver_one(&mut clients.leader, key, &format!("MAXDELIVER 5 BACKOFF {backoff_ms}")).await;
        clients.block_in_group(key).await;
        script(&mut clients.leader, &format!("XNACK {key} g FAIL IDS 1 1-1 => 1")).await;
        assert_eq!(clients.woken().await, format!("[[{key}, [[1-1, [n, 1]]]]]"));
        script(&mut clients.leader, &format!("XPENDING {key} g - + 9 => [[1-1, bob, ?, 2]]")).await;
    }
}

async fn a_timer_wakes(clients: &mut Clients, key: &str) {
    script(&mut clients.leader, &format!("XGROUP CREATE {key} g 0 MKSTREAM => OK")).await;
    clients.block_in_group(key).await;
    // The later timer comes first, so the leader has to move its wake-up forward.
    let timers =
        format!("XSCHEDULE ADD {key} late IN 3600000 n 0 => 1\nXSCHEDULE ADD {key} a IN 100 n 1 => 1");
    script(&mut clients.leader, &timers).await;
    assert!(clients.woken().await.ends_with(", [n, 1]]]]]"));

    let last = ask(&mut clients.leader, &format!("XADD {key} * n 2")).await;
    clients.block(&format!("XREAD BLOCK 0 STREAMS {key} {last}")).await;
    script(&mut clients.leader, &format!("XSCHEDULE ADD {key} b IN 100 n 3 => 1")).await;
    assert!(clients.woken().await.ends_with(", [n, 3]]]]]"));
}

async fn room_wakes(clients: &mut Clients, key: &str) {
    for (name, make_room) in [
        ("ack", "XACK % g 1-1 => 1"),
        ("dead", "XNACK % g FATAL IDS 1 1-1 => 1"),
        ("xdel", "XGROUP POLICY % g BACKOFF 1h => OK\nXNACK % g FAIL IDS 1 1-1 => 1\nXDEL % 1-1 => 1"),
        ("trim", "XGROUP POLICY % g BACKOFF 1h => OK\nXNACK % g FAIL IDS 1 1-1 => 1\nXTRIM % MINID 2 => 1"),
        ("raise", "XGROUP POLICY % g MAXPENDING 2 => OK"),
    ] {
        let key = &format!("{key}-{name}");
        deliver_one(&mut clients.leader, key, &format!("MAXPENDING 1 DEADLETTER {key}:dead")).await;
        script(&mut clients.leader, &format!("XADD {key} 2-1 n 2 => 2-1\nXADD {key} 3-1 n 3 => 3-1")).await;
        clients.block_in_group(key).await;
        let commands = format!("XPENDING % g => [1, 1-1, 1-1, [[ann, 1]]]\n{make_room}");
        script(&mut clients.leader, &commands.replace('%', key)).await;
        assert_eq!(clients.woken().await, format!("[[{key}, [[2-1, [n, 2]]]]]"));
    }
}

async fn a_blocked_consumer_outlives_its_ttl(clients: &mut Clients, key: &str) {
    deliver_one(&mut clients.leader, key, "BACKOFF 3600000").await;
    clients.block_in_group(key).await;
    // `cat` is younger than `bob`, so once it is removed, `bob` has been idle for longer than the TTL.
    let commands = format!(
        "XCLAIM {key} g bob 0 1-1 JUSTID => [1-1]
         XGROUP CREATECONSUMER {key} g cat => 1"
    );
    script(&mut clients.leader, &commands).await;
    script(&mut clients.leader, &format!("XGROUP POLICY {key} g CONSUMERTTL 400 => OK")).await;
    let consumers = format!("XINFO CONSUMERS {key} g");
    script_eventually(
        &mut clients.leader,
        &format!("{consumers} => [[name, bob, pending, 1, idle, ?, inactive, ?]]"),
    )
    .await;

    script(&mut clients.leader, &format!("XADD {key} 2-1 n 2 => 2-1")).await;
    assert_eq!(clients.woken().await, format!("[[{key}, [[2-1, [n, 2]]]]]"));
    script_eventually(&mut clients.leader, &format!("{consumers} => []")).await;
    let policy = ask(&mut clients.leader, &format!("XINFO POLICY {key} g")).await;
    assert!(policy.contains("waiting, 2,"), "{policy}");
}
