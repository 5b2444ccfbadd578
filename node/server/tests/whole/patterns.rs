//! Common application patterns from books and articles, which combine streams with the other data types.

use crate::connection::{Client, Server, script};
use weir_resp::encode_command;

async fn eval(c: &mut Client, lua: &str, keys: &[&str], args: &[&str]) -> String {
    let count = keys.len().to_string();
    let words: Vec<&str> =
        ["EVAL", lua, &count].into_iter().chain(keys.iter().copied()).chain(args.iter().copied()).collect();
    let mut bytes = Vec::new();
    encode_command(&words, &mut bytes);
    c.send_bytes(&bytes).await;
    c.answers(1).await.remove(0)
}

#[tokio::test]
async fn related_keys_change_atomically() {
    let server = Server::start().await;
    script(
        &server,
        "
        MULTI => OK
        XADD {ann}:log 1-1 did login => QUEUED
        HSET {ann} last 1-1 => QUEUED
        EXEC => [1-1 1]
        HGET {ann} last => 1-1
        XGROUP CREATE {ann}:log g 0 => OK
        XREADGROUP GROUP g c STREAMS {ann}:log > => [[{ann}:log [[1-1 [did login]]]]]
        MULTI => OK
        XADD {ann}:dead 1-1 did login why poison => QUEUED
        XACK {ann}:log g 1-1 => QUEUED
        EXEC => [1-1 1]
        XPENDING {ann}:log g => [0 nil nil nil]
        ",
    )
    .await;
}

#[tokio::test]
async fn messages_can_be_deduplicated_in_four_ways() {
    let server = Server::start().await;
    script(
        &server,
        "
        SADD seen order-1 => 1
        SADD seen order-1 => 0
        HSETNX order-1 state paid => 1
        HSETNX order-1 state paid => 0
        HGET order-1 state => paid
        HSETNX by-number 4711 order-1 => 1
        HSETNX by-number 4711 order-2 => 0
        SET done:order-1 1 NX EX 86400 => OK
        SET done:order-1 1 NX EX 86400 => nil
        ",
    )
    .await;
}

#[tokio::test]
async fn a_due_job_moves_into_its_stream_once() {
    const MOVE: &str = "
        local due = redis.call('ZRANGE', KEYS[1], '-inf', ARGV[1], 'BYSCORE', 'LIMIT', 0, ARGV[2])
        for _, job in ipairs(due) do
            redis.call('XADD', KEYS[2], 'MAXLEN', '~', 200000, '*', 'job', job)
            redis.call('ZREM', KEYS[1], job)
        end
        return #due";
    const UNTAGGED_LOCK: &str = "streaming:mq:retry:lock:order";
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.ask("ZADD delay:{order} 10 a 20 b 30 c").await;
    let keys = ["delay:{order}", "events:{order}"];
    let mut moved = Vec::new();
    for now in ["5", "25", "25", "99"] {
        moved.push(eval(&mut c, MOVE, &keys, &[now, "100"]).await);
    }
    assert_eq!(moved, ["0", "2", "0", "1"]);
    let events = c.ask("XRANGE events:{order} - +").await;
    assert_eq!(events.matches("[job ").count(), 3, "{events}");
    // The second is a lock whose name has no tag.
    for (one, other) in [("delay:{order}", "events:{other}"), (UNTAGGED_LOCK, "events:{order}")] {
        let crossed = eval(&mut c, MOVE, &[one, other], &["99", "1"]).await;
        assert_eq!(crossed, "-CROSSSLOT Keys in request don't hash to the same slot");
    }
    let untold = eval(&mut c, "return redis.call('GET', 'b{other}')", &["a{order}"], &[]).await;
    let refused = "-ERR Script attempted to access keys that do not hash to the same slot script: ";
    assert!(untold.starts_with(refused), "{untold}");
}

#[tokio::test]
async fn a_stream_is_a_history_a_queue_and_a_log() {
    let server = Server::start().await;
    script(
        &server,
        "
        XADD dev:7 1-0 t 20 => 1-0
        XADD dev:7 2-0 t 21 => 2-0
        XADD dev:7 3-0 t 22 => 3-0
        XRANGE dev:7 - + => [[1-0 [t 20]] [2-0 [t 21]] [3-0 [t 22]]]
        XRANGE dev:7 - + => [[1-0 [t 20]] [2-0 [t 21]] [3-0 [t 22]]]
        XRANGE dev:7 - 2-0 => [[1-0 [t 20]] [2-0 [t 21]]]
        XRANGE dev:7 (2-0 + => [[3-0 [t 22]]]
        XREVRANGE dev:7 + - COUNT 2 => [[3-0 [t 22]] [2-0 [t 21]]]
        XGROUP CREATE dev:7 mail 0 => OK
        XGROUP CREATE dev:7 audit 2-0 => OK
        XREADGROUP GROUP mail a STREAMS dev:7 > => [[dev:7 [[1-0 [t 20]] [2-0 [t 21]] [3-0 [t 22]]]]]
        XREADGROUP GROUP audit a STREAMS dev:7 > => [[dev:7 [[3-0 [t 22]]]]]
        ",
    )
    .await;
}

#[tokio::test]
async fn a_view_follows_the_commands_of_its_stream() {
    const FOLLOW: &str = "
        local read = redis.call('XREADGROUP', 'GROUP', 'view', 'one', 'STREAMS', KEYS[1], '>')
        if not read then return 0 end
        for _, entry in ipairs(read[1][2]) do
            redis.call('HSET', KEYS[2], unpack(entry[2]))
            redis.call('XACK', KEYS[1], 'view', entry[1])
        end
        return #read[1][2]";
    let server = Server::start().await;
    let mut c = server.connect().await;
    assert_eq!(c.ask("XGROUP CREATE log:{7} view 0 MKSTREAM").await, "OK");
    let keys = ["log:{7}", "view:{7}"];
    let steps = [("state open sum 5", "[state open sum 5]"), ("state paid", "[state paid sum 5]")];
    for (command, view) in steps {
        c.ask(&format!("XADD log:{{7}} * {command}")).await;
        assert_eq!(eval(&mut c, FOLLOW, &keys, &[]).await, "1");
        assert_eq!(c.ask("HGETALL view:{7}").await, view);
    }
    assert_eq!(eval(&mut c, FOLLOW, &keys, &[]).await, "0");
    assert_eq!(c.ask("XPENDING log:{7} view").await, "[0 nil nil nil]");
}

#[tokio::test]
async fn devices_share_a_stream_and_each_measurement_counts_once() {
    let server = Server::start().await;
    script(
        &server,
        "
        SET 7:1000 1 NX EX 60 => OK
        XADD device:events:3 1000-0 device 7 t 20 => 1000-0
        SET 11:1000 1 NX EX 60 => OK
        XADD device:events:3 1000-1 device 11 t 19 => 1000-1
        SET 7:1000 1 NX EX 60 => nil
        XRANGE device:events:3 1000 1000 => [[1000-0 [device 7 t 20]] [1000-1 [device 11 t 19]]]
        ",
    )
    .await;
}

#[tokio::test]
async fn a_script_deletes_a_consumer_only_without_pending_entries() {
    const DELETE: &str = "
        if redis.call('EXISTS', KEYS[1]) == 0 then return -1 end
        local owed = redis.call('XPENDING', KEYS[1], ARGV[1], '-', '+', 1, ARGV[2])
        if #owed > 0 then return -2 end
        redis.call('XGROUP', 'DELCONSUMER', KEYS[1], ARGV[1], ARGV[2])
        return 1";
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.send("XADD s 1-0 a 1\nXGROUP CREATE s g 0\nXREADGROUP GROUP g w STREAMS s >").await;
    c.answers(3).await;
    assert_eq!(eval(&mut c, DELETE, &["s"], &["g", "w"]).await, "-2");
    assert_eq!(c.ask("XACK s g 1-0").await, "1");
    assert_eq!(eval(&mut c, DELETE, &["s"], &["g", "w"]).await, "1");
    assert_eq!(c.ask("XINFO CONSUMERS s g").await, "[]");
    assert_eq!(eval(&mut c, DELETE, &["none"], &["g", "w"]).await, "-1");
}

#[tokio::test]
async fn a_list_is_a_queue_whose_jobs_are_gone_when_they_are_taken() {
    let server = Server::start().await;
    let (mut c, mut worker) = (server.connect().await, server.connect().await);
    worker.send("BRPOP jobs 0").await;
    c.ask_until("INFO clients", |info| info.contains("blocked_clients:1")).await;
    assert_eq!(c.ask("LPUSH jobs a b").await, "2");
    assert_eq!(worker.answers(1).await, ["[jobs a]"]);
    assert_eq!(c.ask("LRANGE jobs 0 -1").await, "[b]");
}

#[tokio::test]
async fn a_stream_is_bounded_without_a_bound_on_xadd() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for n in 1..=30 {
        c.ask(&format!("XADD s {n}-0 n {n}")).await;
    }
    assert_eq!(c.ask("XTRIM s MAXLEN 20").await, "10");
    while c.ask("XLEN s").await != "5" {
        let page = c.ask("XRANGE s - + COUNT 5").await;
        let ids: Vec<&str> = page.split(['[', ' ']).filter(|word| word.ends_with("-0")).collect();
        assert_eq!(c.ask(&format!("XDEL s {}", ids.join(" "))).await, "5");
    }
    assert_eq!(c.ask("XRANGE s - + COUNT 1").await, "[[26-0 [n 26]]]");
}

#[tokio::test]
async fn a_stream_enforces_its_retention_limits() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for _ in 0..300 {
        c.ask("XADD s * a 1").await;
    }
    assert_eq!(c.ask("XCFGSET s RETAIN-MAXLEN 100").await, "OK");
    assert_eq!(c.ask("XLEN s").await, "100");
    assert_eq!(c.ask("XCFGSET s RETAIN-DURATION 1").await, "OK");
    // Old entries expire although no client accesses the stream.
    c.ask_until("INFO stats", |info| !info.contains("\r\nexpired_keys:0\r\n")).await;
    c.ask_until("XLEN s", |length| length == "0").await;
    assert_eq!(c.ask("EXISTS s").await, "1");
}
