//! Script flags, the script cache and `busy-reply-threshold`.

use crate::connection::{Client, Server};
use crate::scripts::{ask, eval};
use weir_resp::encode_command;
use weir_script::source::sha1_hex;

async fn with_plain_port() -> (Server, Client) {
    let port = weir_harness::ports::free_ports(1);
    let server = Server::start_with(&[("plain-port", &port.to_string())]).await;
    let plain = server.connect_to(port).await;
    (server, plain)
}

#[tokio::test]
async fn flags_decide_whether_a_script_starts() {
    let (server, mut plain) = with_plain_port().await;
    let mut c = server.connect().await;
    let refused = "-ERR Can not execute a script with write flag using *_ro command.";
    for (script, reply) in
        [("#!lua\nreturn 1", refused), ("#!lua flags=no-writes\nreturn 1", "1"), ("return 1", "1")]
    {
        assert_eq!(ask(&mut c, &["EVAL_RO", script, "0"]).await, reply, "{script}");
    }
    let standalone = "#!lua flags=no-cluster\nreturn 1";
    assert_eq!(
        eval(&mut c, standalone, "k").await,
        "-ERR Can not run script on cluster, 'no-cluster' flag is set."
    );
    assert_eq!(eval(&mut plain, standalone, "k").await, "1");

    let library = "#!lua name=l\nlocal function incr(keys) return redis.call('INCR', keys[1]) end \
        redis.register_function('strict', function() return 1 end) \
        redis.register_function{function_name = 'lenient', callback = incr, flags = {'allow-oom'}}";
    assert_eq!(ask(&mut plain, &["FUNCTION", "LOAD", library]).await, "l");
    assert_eq!(ask(&mut plain, &["FUNCTION", "LOAD", library]).await, "-ERR Library 'l' already exists");
    c.ask("SET k 1").await;
    c.ask("CONFIG SET maxmemory 1").await;
    assert!(eval(&mut c, "#!lua\nreturn 1", "k").await.starts_with("-OOM "));
    assert!(c.ask("FCALL strict 1 k").await.starts_with("-OOM "));
    assert_eq!(eval(&mut c, "#!lua flags=no-writes\nreturn 1", "k").await, "1");
    assert_eq!(eval(&mut c, "#!lua flags=allow-oom\nreturn redis.call('INCR', KEYS[1])", "k").await, "2");
    assert_eq!(c.ask("FCALL lenient 1 k").await, "3");
}

#[tokio::test]
async fn only_scripts_that_compile_are_cached() {
    let server = Server::start().await;
    let mut c = server.connect().await;
    let long = format!("--{}\nreturn (", "x".repeat(20_000));
    for (script, cached) in [("return (", "[0]"), (&long, "[0]"), ("error('at run time')", "[1]")] {
        assert!(eval(&mut c, script, "k").await.starts_with("-ERR "));
        assert_eq!(ask(&mut c, &["SCRIPT", "EXISTS", &sha1_hex(script.as_bytes())]).await, cached);
    }
    assert!(ask(&mut c, &["SCRIPT", "LOAD", "if"]).await.starts_with("-ERR Error compiling script"));
    assert_eq!(ask(&mut c, &["SCRIPT", "EXISTS", &sha1_hex(b"if")]).await, "[0]");
}

#[tokio::test]
async fn the_busy_threshold_decides_whether_scripts_wait_for_a_long_one() {
    let server = Server::start().await;
    let (mut c, mut long) = (server.connect().await, server.connect().await);
    assert_eq!(c.ask("CONFIG SET lua-time-limit 1").await, "OK");
    assert_eq!(c.ask("CONFIG GET busy-reply-threshold").await, "[busy-reply-threshold 1]");
    assert_eq!(c.ask("CONFIG GET lua-time-limit").await, "[lua-time-limit 1]");
    let library = "#!lua name=l\nredis.register_function('spin', function() while true do end end)";
    ask(&mut c, &["FUNCTION", "LOAD", library]).await;
    long.send("FCALL spin 1 k").await;
    let has_run = |stats: &str| {
        stats.contains("duration_ms")
            && !["0]", "1]"].iter().any(|ms| stats.contains(&format!("duration_ms {ms}")))
    };
    c.ask_until("FUNCTION STATS", has_run).await;
    assert!(eval(&mut c, "return 1", "k").await.starts_with("-BUSY "));

    assert_eq!(c.ask("CONFIG SET busy-reply-threshold 0").await, "OK");
    let (mut waiting, mut bytes) = (server.connect().await, Vec::new());
    encode_command(["EVAL", "return 2", "1", "k"], &mut bytes);
    waiting.send_bytes(&bytes).await;
    c.ask_until("CLIENT LIST", |clients| clients.contains("cmd=eval")).await;
    assert_eq!(c.ask("FUNCTION KILL").await, "OK");
    assert_eq!(waiting.answers(1).await, ["2"]);
}
