//! `keyspace_hits` and `keyspace_misses`.

use super::field;
use weir_harness::connection::Connection;
use weir_harness::testing::{PLAIN, ask, call, plain, start};

const DATA: &str = "SET {t}s 1; SET {t}gone 1; HSET {t}h f 1; SADD {t}e a; ZADD {t}z 1 a; RPUSH {t}l 1 2; \
                    XADD {t}x 1-1 f v; XGROUP CREATE {t}x g 0";

/// Commands, with the hits and misses that Redis 8.8 counts. Redis counts the keys of XREAD and XREADGROUP twice.
const CASES: [(&str, u64, u64); 31] = [
    ("GET {t}s", 1, 0),
    ("GET {t}no", 0, 1),
    ("GET {t}h", 1, 0),
    ("MGET {t}s {t}no {t}h", 2, 1),
    ("EXISTS {t}s {t}no {t}s", 2, 1),
    ("TYPE {t}no", 0, 1),
    ("TTL {t}s", 1, 0),
    ("GETRANGE {t}no 0 -1", 0, 1),
    ("HGET {t}h no", 1, 0),
    ("HMGET {t}no f", 0, 1),
    ("HSCAN {t}no 0", 0, 1),
    ("HGETALL {t}h", 1, 0),
    ("LRANGE {t}l 0 -1", 1, 0),
    ("SINTER {t}no {t}e", 1, 1),
    ("XRANGE {t}no - +", 0, 1),
    ("XREAD STREAMS {t}x {t}no 0 0", 1, 1),
    ("MEMORY USAGE {t}s; WATCH {t}s; UNWATCH; DBSIZE; SCAN 0", 0, 0),
    ("SET {t}s 2; INCR {t}s; EXPIRE {t}s 100; LPOP {t}l; DEL {t}no; XADD {t}x * f v", 0, 0),
    ("SET {t}s 2 GET", 1, 0),
    ("SET {t}s 2 IFEQ 1", 1, 0),
    ("GETEX {t}no EX 10", 0, 1),
    ("GETDEL {t}gone", 1, 0),
    ("COPY {t}s {t}copy", 1, 0),
    ("SORT {t}l STORE {t}to", 1, 0),
    ("SUNIONSTORE {t}to {t}e {t}no", 1, 1),
    ("ZUNIONSTORE {t}to 2 {t}z {t}no", 1, 1),
    ("BITOP AND {t}to {t}s {t}no", 1, 1),
    ("XREADGROUP GROUP g c STREAMS {t}x >", 1, 0),
    ("XACK {t}x g 1-1", 1, 0),
    ("MULTI; GET {t}s; GET {t}no; EXEC", 1, 1),
    ("MULTI; GET {t}gone; SET {t}gone 1; GETDEL {t}gone; EXEC", 1, 1),
];

async fn run(connection: &mut Connection, commands: &str) {
    for command in commands.split(';') {
        let reply = ask(connection, command).await;
        assert!(!reply.starts_with("-ERR"), "{command}: {reply}");
    }
}

/// The counts since the last call.
async fn take_counts(connection: &mut Connection) -> (u64, u64) {
    let info = ask(connection, "INFO stats").await;
    assert_eq!(ask(connection, "CONFIG RESETSTAT").await, "OK");
    let count = |name| field(&info, name).expect("a field").parse().expect("a number");
    (count("keyspace_hits"), count("keyspace_misses"))
}

#[tokio::test]
async fn each_lookup_is_counted_once_as_redis_counts_it() {
    let cluster = start(3, PLAIN).await;
    let (mut client, mut observer) = (plain(&cluster, 0).await, plain(&cluster, 1).await);
    for database in [0, 1] {
        run(&mut client, &format!("FLUSHALL; SELECT {database}; {DATA}")).await;
        for (commands, hits, misses) in CASES {
            run(&mut client, commands).await;
            assert_eq!(take_counts(&mut observer).await, (hits, misses), "{commands} in database {database}");
        }
        // The loop makes the first attempt too long, so that the script runs twice.
        for steps in ["1", "1000000"] {
            let script = "redis.call('GET', KEYS[1]) redis.call('GETDEL', KEYS[2]) for n = 1, ARGV[1] do end";
            assert_eq!(call(&mut client, &["EVAL", script, "2", "{t}s", "{t}no", steps]).await, "nil");
            assert_eq!(take_counts(&mut observer).await, (1, 1), "a script of {steps} steps");
        }
    }
}

/// The client's node builds the reply too if it applies the write before the leader's reply arrives.
#[tokio::test]
async fn forwarded_writes_are_counted_only_by_the_leader() {
    let cluster = start(3, PLAIN).await;
    let writer = async |node| {
        let mut client = plain(&cluster, node).await;
        for _ in 0..20 {
            client.send_raw(&b"GETEX missing EX 10\r\n".repeat(10)).await.expect("sent");
            for _ in 0..10 {
                client.receive().await.expect("a reply");
            }
        }
    };
    futures_util::future::join_all((0..30).map(|n| writer(n % 3))).await;
    assert_eq!(take_counts(&mut plain(&cluster, 0).await).await, (0, 6000));
}
