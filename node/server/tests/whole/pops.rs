//! Blocking pops from lists and sorted sets: which client is served, with which elements, and when none is.

use crate::connection::{Client, Server, script};
use crate::waits::Cluster;
use std::time::Duration;
use weir_env::time::Instant;
use weir_harness::testing::wait_within;

/// Opens a connection for each command, and blocks them in this order.
async fn waiting<const N: usize>(server: &Server, commands: [&str; N]) -> [Client; N] {
    let mut clients = Vec::new();
    for command in commands {
        let mut client = server.connect().await;
        client.send(command).await;
        clients.push(client);
        server.parked(clients.len()).await;
    }
    clients.try_into().ok().expect("as many")
}

#[tokio::test]
async fn blocked_clients_are_served_once_each_in_order_of_arrival() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let commands = ["BLPOP k 0", "BRPOP {k}o k 0", "BLMPOP 0 1 k LEFT COUNT 2", "BLPOP k 0"];
    let [mut first, mut second, mut third, mut fourth] = waiting(&server, commands).await;
    assert_eq!(c.ask("RPUSH k 1 2 3 4 5").await, "5");
    assert_eq!(first.answer().await, "[k 1]");
    assert_eq!(second.answer().await, "[k 5]");
    assert_eq!(third.answer().await, "[k [2 3]]");
    assert_eq!(fourth.answer().await, "[k 4]");
    assert_eq!(c.ask("EXISTS k").await, "0");
}

#[tokio::test]
async fn a_woken_client_that_finds_nothing_keeps_its_position_and_deadline() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let began = Instant::now();
    let commands = ["BLMPOP 0 1 k LEFT COUNT 9", "BLPOP k 0.8", "BLPOP k 0"];
    let [mut greedy, mut hurried, mut patient] = waiting(&server, commands).await;
    // All three are woken, and the first takes everything.
    assert_eq!(c.ask("RPUSH k 1 2 3").await, "3");
    assert_eq!(greedy.answer().await, "[k [1 2 3]]");
    server.parked(2).await;
    assert_eq!(hurried.answer().await, "nil");
    let waited = began.elapsed();
    assert!((800..1500).contains(&waited.as_millis()), "{waited:?}");
    let [mut later] = waiting_behind(&server, 1, "BLPOP k 0").await;
    assert_eq!(c.ask("RPUSH k 4 5").await, "2");
    assert_eq!((patient.answer().await, later.answer().await), ("[k 4]".into(), "[k 5]".into()));
}

async fn waiting_behind(server: &Server, others: usize, command: &str) -> [Client; 1] {
    let mut client = server.connect().await;
    client.send(command).await;
    server.parked(others + 1).await;
    [client]
}

#[tokio::test]
async fn a_disconnected_client_pops_nothing() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let [gone, mut next] = waiting(&server, ["BLPOP k 0", "BLMOVE k {k}l LEFT LEFT 0"]).await;
    drop(gone);
    server.parked(1).await;
    assert_eq!(c.ask("RPUSH k 1").await, "1");
    assert_eq!(next.answer().await, "1");
    assert_eq!(c.ask("LRANGE {k}l 0 -1").await, "[1]");
}

#[tokio::test]
async fn every_command_that_adds_elements_wakes_blocked_clients() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.send("RPUSH {k}a 1\nRPUSH {k}b 2\nRPUSH {k}c 3").await;
    c.answers(3).await;
    // A move feeds the next one.
    let commands = ["BLPOP k 0", "BLMOVE {k}n k LEFT LEFT 0"];
    let [mut last, mut chained] = waiting(&server, commands).await;
    assert_eq!(c.ask("LMOVE {k}a {k}n LEFT LEFT").await, "1");
    assert_eq!((chained.answer().await, last.answer().await), ("1".into(), "[k 1]".into()));
    for (commands, answers, wanted) in [
        ("RENAME {k}b k", 1, "[k 2]"),
        ("COPY {k}c k", 1, "[k 3]"),
        ("MULTI\nRPUSH k 4\nLPOP k\nRPUSH k 5\nEXEC", 5, "[k 5]"),
    ] {
        let [mut waiter] = waiting(&server, ["BLPOP k 0"]).await;
        c.send(commands).await;
        assert_eq!(waiter.answer().await, wanted, "{commands}");
        c.answers(answers).await;
    }
}

#[tokio::test]
async fn a_pop_uses_the_first_non_empty_key_and_rejects_other_types() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let [mut both, mut exact] =
        waiting(&server, ["BLPOP {k}a {k}b 0", "BLMOVEM {k}s {k}t LEFT LEFT 0 EXACTLY 3 OBO"]).await;
    c.send("MULTI\nRPUSH {k}b 2\nRPUSH {k}a 1\nEXEC").await;
    assert_eq!(both.answer().await, "[{k}a 1]");
    c.answers(4).await;
    // There are too few elements for the first blocked client, but enough for the one after it.
    let [mut single] = waiting_behind(&server, 1, "BLPOP {k}s 0").await;
    assert_eq!(c.ask("RPUSH {k}s 1").await, "1");
    assert_eq!(single.answer().await, "[{k}s 1]");
    assert_eq!(c.ask("RPUSH {k}s 1 2 3 4").await, "4");
    assert_eq!(exact.answer().await, "[3 2 1]");
    // A string at the key does not affect a blocked client, unless the client is woken for another key.
    let [mut one, mut two] = waiting(&server, ["BLPOP {k}x 0", "BLPOP {k}x {k}y 0"]).await;
    assert_eq!(c.ask("SET {k}x v").await, "OK");
    assert_eq!(c.ask("RPUSH {k}y 1").await, "1");
    assert!(two.answer().await.starts_with("-WRONGTYPE"));
    assert_eq!(c.ask("LRANGE {k}y 0 -1").await, "[1]");
    c.send("DEL {k}x\nRPUSH {k}x 1").await;
    assert_eq!(one.answer().await, "[{k}x 1]");
}

#[tokio::test]
async fn an_empty_pop_has_the_same_reply_as_in_redis() {
    let server = Server::start().await;
    script(
        &server,
        "SET s v => OK
         BLPOP {s}n s 0 => -WRONGTYPE *
         BLPOP nn 0.01 => nil
         BLPOP nn x => -ERR timeout is not a float or out of range
         BLPOP nn -1 => -ERR timeout is negative
         BLPOP nn inf => -ERR timeout is out of range
         BLMPOP x 0 nn LEFT => -ERR numkeys should be greater than 0",
    )
    .await;
    let mut c = server.connect().await;
    c.send("MULTI\nBLPOP nn 0\nBLMOVE nn {nn}l LEFT LEFT 0\nEXEC").await;
    assert_eq!(c.answers(4).await[3], "[nil nil]");
    let mut waiter = server.connect().await;
    let id = waiter.ask("CLIENT ID").await;
    for (how, wanted) in [("TIMEOUT", "nil"), ("ERROR", "-UNBLOCKED client unblocked via CLIENT UNBLOCK")] {
        waiter.send("BLMOVE nn {nn}l LEFT LEFT 0").await;
        server.parked(1).await;
        assert_eq!(c.ask(&format!("CLIENT UNBLOCK {id} {how}")).await, "1");
        assert_eq!(waiter.answer().await, wanted);
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_plain_port_client_blocks_at_the_leader_on_any_node() {
    let cluster = Cluster::start().await;
    let (shard, key) = cluster.led().remove(0);
    let parked = async |wanted: usize| {
        wait_within(Duration::from_secs(10), "the clients are parked", async || shard.parked() == wanted)
            .await
    };
    let (mut c, mut gone, mut waiter) =
        (cluster.connect().await, cluster.connect_plain(1).await, cluster.connect_plain(2).await);
    gone.send(&format!("BLPOP {key} 0")).await;
    parked(1).await;
    waiter.send(&format!("BLPOP {key} 0")).await;
    parked(2).await;
    drop(gone);
    parked(1).await;
    assert_eq!(c.ask(&format!("RPUSH {key} 1")).await, "1");
    assert_eq!(waiter.answer().await, format!("[{key} 1]"));
    waiter.send(&format!("BLPOP {key} 0.05")).await;
    assert_eq!(waiter.next().await, Some(weir_resp::Value::NilArray));
}

#[tokio::test]
async fn sorted_set_pops_block_like_list_pops() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let commands = ["BZPOPMAX {z}o z 0", "BZMPOP 0 1 z MIN COUNT 2", "BZPOPMIN z 0", "BZPOPMIN z 0"];
    let [mut first, mut second, mut third, mut fourth] = waiting(&server, commands).await;
    assert_eq!(c.ask("ZADD z 1 a 2 b 3 c 4 d").await, "4");
    assert_eq!(first.answer().await, "[z d 4]");
    assert_eq!(second.answer().await, "[z [[a 1] [b 2]]]");
    assert_eq!(third.answer().await, "[z c 3]");
    server.parked(1).await;
    // Any other command that adds members also wakes blocked clients.
    assert_eq!(c.ask("SADD {z}s m").await, "1");
    assert_eq!(c.ask("ZUNIONSTORE z 1 {z}s WEIGHTS 1.5").await, "1");
    assert_eq!(fourth.answer().await, "[z m 1.5]");
    assert_eq!(c.ask("EXISTS z").await, "0");
    assert_eq!(c.ask("BZPOPMIN z 0.01").await, "nil");
    assert_eq!(c.ask("BZMPOP x 1 z MIDDLE").await, "-ERR syntax error");
}
