//! Lua scripts on one node: they are atomic despite concurrent writes, and their use of resources is bounded.

use crate::connection::{Client, Server};
use std::time::Duration;
use weir_env::time::{sleep, timeout};
use weir_resp::encode_command;

pub(crate) async fn ask(c: &mut Client, args: &[&str]) -> String {
    let mut bytes = Vec::new();
    encode_command(args, &mut bytes);
    c.send_bytes(&bytes).await;
    c.answers(1).await.remove(0)
}

pub(crate) async fn eval(c: &mut Client, script: &str, key: &str) -> String {
    ask(c, &["EVAL", script, "1", key]).await
}

const ADD: &str =
    "local v = tonumber(redis.call('GET', KEYS[1]) or 0) redis.call('SET', KEYS[1], v + 1) return v + 1";

#[tokio::test]
async fn scripts_and_plain_writes_of_one_key_are_isolated_and_none_starves() {
    let server = Server::start().await;
    let client = async |by_script: bool| {
        let mut c = server.connect().await;
        for _ in 0..50 {
            match by_script {
                true => eval(&mut c, ADD, "n").await,
                false => c.ask("INCR n").await,
            };
        }
    };
    let all = futures_util::future::join_all((0..8).map(|at| client(at % 2 == 0)));
    timeout(Duration::from_secs(60), all).await.expect("all were answered");
    assert_eq!(server.connect().await.ask("GET n").await, "400");
}

#[tokio::test]
async fn a_returned_table_is_an_array_up_to_its_first_hole_unless_it_has_a_type_field() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for (value, reply) in [
        ("{1.9, 'a', {}, {'b', -2}}", "[1 a [] [b -2]]"),
        ("{1, nil, 3}", "[1]"),
        ("{[3] = 'c', [2] = 'b', [1] = 'a'}", "[a b c]"),
        ("{['1'] = 'a'}", "[]"),
        ("{'a', name = 'b'}", "[a]"),
        ("{'a', {'b', ok = 'fine'}}", "[a fine]"),
        ("{'a', false, true}", "[a nil 1]"),
        ("{{{{{{'deep'}}}}}}", "[[[[[[deep]]]]]]"),
        ("{1, string.rep('x', 9000)}", &format!("[1 {}]", "x".repeat(9000))),
    ] {
        assert_eq!(eval(&mut c, &format!("return {value}"), "k").await, reply, "{value}");
    }
}

#[tokio::test]
async fn a_failed_script_keeps_its_earlier_writes_and_a_killed_script_keeps_none() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let failed = eval(&mut c, "redis.call('SET', KEYS[1], 1) redis.call('XADD', KEYS[1])", "a").await;
    assert!(
        failed.starts_with("-ERR Wrong number of args calling Redis command from script script: "),
        "{failed}"
    );
    assert_eq!(c.ask("GET a").await, "1");

    let mut waits = server.connect().await;
    let mut bytes = Vec::new();
    encode_command(["EVAL", "redis.call('SET', KEYS[1], 2) while true do end", "1", "a"], &mut bytes);
    waits.send_bytes(&bytes).await;
    while c.ask("SCRIPT KILL").await != "OK" {
        assert_eq!(c.ask("GET a").await, "1", "others go on");
        sleep(Duration::from_millis(1)).await;
    }
    let killed = waits.answers(1).await.remove(0);
    assert!(killed.starts_with("-ERR Script killed by user with SCRIPT KILL"), "{killed}");
    assert_eq!(c.ask("GET a").await, "1");
}

#[tokio::test]
async fn a_blocked_reader_sees_what_is_left_after_the_whole_script() {
    let server = Server::start().await;
    let (mut reads, mut c) = (server.connect().await, server.connect().await);
    reads.send("XREAD BLOCK 0 STREAMS s $").await;
    server.parked(1).await;
    eval(&mut c, "redis.call('XADD', KEYS[1], '1-1', 'a', 1) redis.call('XDEL', KEYS[1], '1-1')", "s").await;
    eval(
        &mut c,
        "redis.call('XADD', KEYS[1], '2-1', 'a', 1) redis.call('XADD', KEYS[1], '3-1', 'a', 2)",
        "s",
    )
    .await;
    assert_eq!(reads.answers(1).await, ["[[s [[2-1 [a 1]] [3-1 [a 2]]]]]"]);
}

#[tokio::test]
async fn permissions_apply_inside_a_script() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    c.ask("ACL SETUSER alice on >secret ~a* +eval +get +set").await;
    assert_eq!(c.ask("AUTH alice secret").await, "OK");
    assert_eq!(
        eval(&mut c, "return redis.call('SET', KEYS[1], 1)", "{a}").await,
        "-NOPERM No permissions to access a key"
    );
    assert_eq!(eval(&mut c, "return redis.call('SET', KEYS[1], 1)", "a").await, "OK");
    let refused = eval(&mut c, "return redis.call('DEL', KEYS[1])", "a").await;
    assert!(
        refused.starts_with(
            "-ERR ACL failure in script: User alice has no permissions to run the 'del' command"
        ),
        "{refused}"
    );
    let other = eval(&mut c, "return redis.call('GET', '{a}')", "a").await;
    assert!(other.starts_with("-ERR ACL failure in script: No permissions to access a key"), "{other}");
}

#[tokio::test]
async fn a_transaction_runs_its_scripts_among_its_commands() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for args in [&["WATCH", "n"][..], &["MULTI"], &["SET", "n", "5"], &["EVAL", ADD, "1", "n"], &["GET", "n"]]
    {
        ask(&mut c, args).await;
    }
    assert_eq!(c.ask("EXEC").await, "[OK 6 6]");
    for args in [&["WATCH", "n"][..], &["SET", "n", "7"], &["MULTI"], &["EVAL", ADD, "1", "n"]] {
        ask(&mut c, args).await;
    }
    assert_eq!(c.ask("EXEC").await, "nil");
    assert_eq!(c.ask("GET n").await, "7");
}

#[tokio::test]
async fn scripts_leave_no_state_for_later_scripts() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    for script in
        ["rawset(_G, 'x', 1)", "rawset(string, 'x', 1)", "table.insert(math, 1)", "cjson.encode_max_depth(1)"]
    {
        assert_eq!(eval(&mut c, script, "a").await, "nil");
    }
    assert_eq!(
        eval(&mut c, "return {tostring(rawget(_G, 'x')), tostring(string.x), tostring(math[1])}", "a").await,
        "[nil nil nil]"
    );
    assert_eq!(eval(&mut c, "return cjson.encode({{}})", "a").await, "[{}]");
}

#[tokio::test]
async fn a_reply_that_a_script_only_reads_does_not_count_as_its_output() {
    let server = Server::start().await;
    let script = "local k = KEYS[1] redis.call('SETRANGE', k, 8000000, 'x')
        for n = 1, 29 do redis.call('COPY', k, k .. n) end
        return #redis.call('MGET', k, k, k, k)";
    assert_eq!(eval(&mut server.connect().await, script, "{k}").await, "4");
}

#[tokio::test]
async fn short_and_long_scripts_commit_while_the_fields_of_their_hash_expire() {
    const FILL: &str = "for i = 1, 500 do local n = ARGV[1] * 500 + i \
        redis.call('HSET', KEYS[1], n, 'v') redis.call('HPEXPIRE', KEYS[1], 5 * n, 'FIELDS', 1, n) end return 1";
    const COUNT: &str = "local n = redis.call('INCR', KEYS[1]) redis.call('HLEN', KEYS[2]) \
        for i = 1, tonumber(ARGV[1]) do end return n";
    let server = Server::start().await;
    let mut c = server.connect().await;
    // The fields last for 100 s, so a script that waits for the last one misses its timeout.
    for part in (0..40).rev() {
        assert_eq!(ask(&mut c, &["EVAL", FILL, "1", "{k}h", &part.to_string()]).await, "1");
    }
    for n in 1..=20 {
        sleep(Duration::from_millis(5)).await;
        let call = ["EVAL", COUNT, "2", "{k}n", "{k}h", if n % 10 == 0 { "5000000" } else { "0" }];
        assert_eq!(
            timeout(Duration::from_secs(60), ask(&mut c, &call)).await.expect("in time"),
            n.to_string()
        );
    }
}
