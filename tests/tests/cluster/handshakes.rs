//! What StackExchange.Redis and spark-redis send when they connect and consume, according to their source. Each reply must
//! have the shape that they read.

use std::collections::BTreeSet;
use weir_harness::connection::{Connection, show, words};
use weir_harness::slots::SLOTS;
use weir_harness::testing::{ask, connect, key_led_by, start};
use weir_resp::Value;

/// Sends all of it at once, as StackExchange.Redis does, and answers one reply a line.
async fn together(c: &mut Connection, lines: &str) -> Vec<(String, Value)> {
    let lines: Vec<&str> = lines.lines().map(str::trim).filter(|line| !line.is_empty()).collect();
    for line in &lines {
        c.send(&words(line)).await.expect("sent");
    }
    let mut replies = Vec::new();
    for line in lines {
        replies.push((line.to_owned(), c.receive().await.expect(line)));
    }
    replies
}

fn reply_to<'a>(replies: &'a [(String, Value)], line: &str) -> &'a Value {
    &replies.iter().find(|(asked, _)| asked == line).unwrap_or_else(|| panic!("{line} was not asked")).1
}

fn no_errors(replies: &[(String, Value)]) {
    for (line, reply) in replies {
        assert!(!matches!(reply, Value::Error(_)), "{line} was answered {}", show(reply));
    }
}

/// The value of a name in a map, or in a list of names and values.
fn field(reply: &Value, name: &str) -> Value {
    let found = match reply {
        Value::Map(pairs) => pairs.iter().find(|(key, _)| show(key) == name).map(|(_, value)| value),
        Value::Array(items) => items.chunks(2).find(|pair| show(&pair[0]) == name).map(|pair| &pair[1]),
        other => panic!("{}", show(other)),
    };
    found.unwrap_or_else(|| panic!("no {name} in {}", show(reply))).clone()
}

/// HELLO: what both clients take from it.
fn check_hello(reply: &Value) {
    assert!(matches!((field(reply, "id"), field(reply, "proto")), (Value::Int(_), Value::Int(3))));
    assert_eq!(show(&field(reply, "mode")), "cluster");
    assert!(["master", "replica"].contains(&&*show(&field(reply, "role"))));
    assert_eq!(
        show(&field(reply, "version")).split('.').filter(|part| part.parse::<u32>().is_ok()).count(),
        3
    );
}

/// A field of INFO, which ends at the end of its line.
fn info(reply: &Value, name: &str) -> String {
    let text = show(reply);
    let value = text.lines().find_map(|line| line.strip_prefix(name)?.strip_prefix(':'));
    value.unwrap_or_else(|| panic!("no {name} in\n{text}")).to_owned()
}

/// CLUSTER NODES, read as StackExchange.Redis reads it.
fn check_nodes(reply: &Value) {
    let text = show(reply);
    let lines: Vec<Vec<&str>> = text.lines().map(|line| line.split(' ').collect()).collect();
    let ids: BTreeSet<&str> = lines.iter().map(|line| line[0]).collect();
    assert_eq!((lines.len(), ids.len()), (3, 3), "{text}");
    let (mut myself, mut slots) = (0, BTreeSet::new());
    for line in &lines {
        let (address, bus) = line[1].split_once('@').expect("host:port@port");
        let (host, port) = address.rsplit_once(':').expect("host:port");
        assert!(!host.is_empty() && port.parse::<u16>().is_ok(), "{text}");
        assert!(bus.split(',').next().is_some_and(|port| port.parse::<u16>().is_ok()), "{text}");
        let flags: BTreeSet<&str> = line[2].split(',').collect();
        myself += usize::from(flags.contains("myself"));
        assert!(flags.contains("master") != flags.contains("slave"), "{text}");
        assert!(if flags.contains("master") { line[3] == "-" } else { ids.contains(line[3]) }, "{text}");
        assert!(line[4..7].iter().all(|number| number.parse::<i64>().is_ok()), "{text}");
        assert_eq!(line[7], "connected", "{text}");
        for range in &line[8..] {
            let (first, last) = range.split_once('-').unwrap_or((range, range));
            slots.extend(first.parse::<u16>().expect("a slot")..=last.parse().expect("a slot"));
        }
    }
    assert_eq!((myself, slots.len()), (1, usize::from(SLOTS)), "{text}");
}

#[tokio::test]
async fn stackexchange_connects() {
    let cluster = start(3, "").await;
    for node in 0..3 {
        let mut c = connect(&cluster, node).await;
        let replies = together(
            &mut c,
            "
            HELLO 3
            CLIENT SETNAME worker
            CLIENT SETINFO lib-name SE.Redis
            CLIENT SETINFO lib-ver 3.0.0
            CLIENT ID
            CONFIG GET timeout
            CONFIG GET replica-read-only
            CONFIG GET databases
            INFO replication
            INFO server
            CLUSTER NODES
            ECHO 5d2c
            ",
        )
        .await;
        no_errors(&replies);
        let reply = |line| reply_to(&replies, line);
        check_hello(reply("HELLO 3"));
        assert!(matches!(reply("CLIENT ID"), Value::Int(_)));
        for (name, value) in [("timeout", "0"), ("replica-read-only", "yes"), ("databases", "1")] {
            assert_eq!(show(&field(reply_to(&replies, &format!("CONFIG GET {name}")), name)), value);
        }
        let (replication, server) = (reply("INFO replication"), reply("INFO server"));
        match &*info(replication, "role") {
            "master" => {}
            "slave" => assert!(info(replication, "master_port").parse::<u16>().is_ok()),
            other => panic!("{other}"),
        }
        assert_eq!(info(server, "redis_mode"), "cluster");
        assert!(info(server, "redis_version").starts_with("8.") && !info(server, "run_id").is_empty());
        check_nodes(reply("CLUSTER NODES"));
        assert_eq!(show(reply("ECHO 5d2c")), "5d2c", "the connection counts as made when this comes back");
        // Anything but an error would make it a sentinel; the key that breaks ties may lie elsewhere.
        assert!(ask(&mut c, "SENTINEL MASTERS").await.starts_with("-ERR unknown command"));
        let tie_breaker = ask(&mut c, "GET __Booksleeve_TieBreak").await;
        assert!(tie_breaker == "nil" || tie_breaker.starts_with("-MOVED "), "{tie_breaker}");
        let mut subscriptions = connect(&cluster, node).await;
        let replies = together(&mut subscriptions, "HELLO 3\nECHO 5d2c").await;
        no_errors(&replies);
        let channel = "__Booksleeve_MasterChanged";
        assert_eq!(
            ask(&mut subscriptions, &format!("SUBSCRIBE {channel}")).await,
            format!("[subscribe, {channel}, 1]")
        );
        assert_eq!(ask(&mut subscriptions, "PING").await, "PONG");
    }
}

/// Main loop and janitor, in the protocol of older and of newer versions: no BLOCK, since all share a connection.
#[tokio::test]
async fn stackexchange_consumes_and_sweeps() {
    let cluster = start(3, "").await;
    let mut c = connect(&cluster, 0).await;
    for (protocol, key) in [(2, "2"), (3, "3")] {
        let key = format!("{{{}}}{key}", key_led_by(&cluster, 0).await);
        ask(&mut c, &format!("HELLO {protocol}")).await;
        let streams = |entries: &str| match protocol {
            2 => format!("[[{key}, {entries}]]"),
            _ => format!("{{{key}: {entries}}}"),
        };
        let create = format!("XGROUP CREATE {key} order-group $ MKSTREAM");
        assert_eq!(ask(&mut c, &create).await, "OK");
        assert!(ask(&mut c, &create).await.contains("BUSYGROUP"));
        let read = |from: &str| format!("XREADGROUP GROUP order-group w-1 COUNT 10 STREAMS {key} {from}");
        assert_eq!(ask(&mut c, &read(">")).await, "nil", "no entries: it pauses");
        for n in 1..=3 {
            ask(&mut c, &format!("XADD {key} {n}-0 eventId e{n}")).await;
        }
        let all = "[[1-0, [eventId, e1]], [2-0, [eventId, e2]], [3-0, [eventId, e3]]]";
        assert_eq!(ask(&mut c, &read(">")).await, streams(all));
        assert_eq!(ask(&mut c, &format!("XACK {key} order-group 1-0")).await, "1");
        assert_eq!(ask(&mut c, &format!("XDEL {key} 2-0")).await, "1");
        assert_eq!(
            ask(&mut c, &read("0-0")).await,
            streams("[[2-0, nil], [3-0, [eventId, e3]]]"),
            "an entry without values"
        );
        let pending = format!("XPENDING {key} order-group 3-0 3-0 1");
        assert!(ask(&mut c, &pending).await.starts_with("[[3-0, w-1, "), "whoever has it");
        let sweep = |idle: u64, cursor: &str| {
            format!("XAUTOCLAIM {key} order-group janitor-1 {idle} {cursor} COUNT 50")
        };
        assert_eq!(ask(&mut c, &sweep(60_000, "0-0")).await, "[0-0, [], [2-0]]", "a ghost is told once");
        assert_eq!(ask(&mut c, &sweep(0, "0-0")).await, "[0-0, [[3-0, [eventId, e3]]], []]");
        // What it gives up goes to the dead letters, and its failures are counted apart.
        let dead = ask(&mut c, &format!("XADD {key}:dead MAXLEN ~ 100000 * originalId 3-0")).await;
        assert!(!dead.starts_with('-'), "{dead}");
        assert_eq!(ask(&mut c, &format!("INCR {key}:fail")).await, "1");
        assert_eq!(ask(&mut c, &format!("EXPIRE {key}:fail 604800")).await, "1");
        assert_eq!(ask(&mut c, &format!("UNLINK {key}:fail")).await, "1");
    }
}

/// Spark's connector, on Jedis: it knows itself where it stopped, and sets its group back to read a batch once more.
#[tokio::test]
async fn spark_redis_reads_a_batch_again() {
    let cluster = start(3, "").await;
    let key = key_led_by(&cluster, 2).await;
    let mut c = connect(&cluster, 2).await;
    let replies = together(&mut c, "INFO cluster\nCLUSTER SLOTS").await;
    no_errors(&replies);
    assert_eq!(info(reply_to(&replies, "INFO cluster"), "cluster_enabled"), "1");
    let about = format!("XINFO STREAM {key}");
    assert_eq!(ask(&mut c, &about).await, "-ERR no such key", "it takes 0-0 then");
    let create = format!("XGROUP CREATE {key} spark-source $ MKSTREAM");
    assert_eq!(ask(&mut c, &create).await, "OK");
    assert!(ask(&mut c, &create).await.contains("already exists"), "it looks for these words");
    for n in 1..=3 {
        assert_eq!(ask(&mut c, &format!("XADD {key} {n}-0 n {n}")).await, format!("{n}-0"));
    }
    let replies = together(&mut c, &about).await;
    assert_eq!(show(&field(reply_to(&replies, &about), "last-generated-id")), "3-0", "where a batch ends");
    let read = format!("XREADGROUP GROUP spark-source w-1 COUNT 100 BLOCK 500 NOACK STREAMS {key} >");
    let batch = format!("[[{key}, [[1-0, [n, 1]], [2-0, [n, 2]], [3-0, [n, 3]]]]]");
    for _ in 0..2 {
        assert_eq!(ask(&mut c, &format!("XGROUP SETID {key} spark-source 0-0")).await, "OK");
        assert_eq!(ask(&mut c, &read).await, batch);
    }
    assert_eq!(ask(&mut c, &read).await, "nil");
    assert_eq!(ask(&mut c, &format!("XPENDING {key} spark-source")).await, "[0, nil, nil, nil]");
}
