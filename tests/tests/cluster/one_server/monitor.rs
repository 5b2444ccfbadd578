//! What MONITOR prints for transactions and scripts.

use weir_harness::connection::Connection;
use weir_harness::testing::*;

/// Pipelines, and the lines that Redis 8.10 prints for them. `@` is a hash tag, and `;` separates commands.
const CASES: &[(&str, &str)] = &[
    ("MULTI; SET @a 1; DEL @a; EXEC; ECHO next", "MULTI; SET @a 1; DEL @a; EXEC; ECHO next"),
    ("SET @a 1 BAD; GET; EXEC", "SET @a 1 BAD; EXEC"),
    ("MULTI; SET @a 1; DISCARD", "MULTI; DISCARD"),
    ("MULTI; SET @a 1; NOSUCH; EXEC", "MULTI; EXEC"),
    ("WATCH @a; SET @a 1; MULTI; DEL @a; EXEC", "WATCH @a; SET @a 1; MULTI; EXEC"),
    (
        "EVAL redis.call('INCR',KEYS[1])redis.call('PING') 1 @a; GET @a",
        "EVAL redis.call('INCR',KEYS[1])redis.call('PING') 1 @a; lua INCR @a; lua PING; GET @a",
    ),
    (
        "MULTI; SET @a 1; EVAL redis.call('GET',KEYS[1]) 1 @a; DEL @a; EXEC",
        "MULTI; SET @a 1; EVAL redis.call('GET',KEYS[1]) 1 @a; lua GET @a; DEL @a; EXEC",
    ),
    // Weir runs these twice: the first names no key, and the second takes too long for a shared round.
    (
        "EVAL redis.call('PING')redis.call('GET','@a') 0",
        "EVAL redis.call('PING')redis.call('GET','@a') 0; lua PING; lua GET @a",
    ),
    (
        "EVAL redis.call('DEL',KEYS[1])for~i=1,1e6~do~end 1 @a",
        "EVAL redis.call('DEL',KEYS[1])for~i=1,1e6~do~end 1 @a; lua DEL @a",
    ),
];

/// Sends `pipeline`, and returns the lines of the monitor without times, addresses and quotes.
async fn shown(client: &mut Connection, monitor: &mut Connection, pipeline: &str) -> String {
    let commands = format!("{pipeline}; ECHO end");
    client.send_raw(format!("{}\r\n", inline(&commands)).as_bytes()).await.unwrap();
    while receive(client).await != "end" {}
    let mut lines = Vec::new();
    loop {
        let line = receive(monitor).await.replace('"', "");
        let (origin, command) = line.split_once("] ").expect("a line of MONITOR");
        let database = if origin.contains("[0 ") { "" } else { "db " };
        match command {
            "ECHO end" => return lines.join("; "),
            _ if origin.ends_with(" lua") => lines.push(format!("{database}lua {command}")),
            _ => lines.push(format!("{database}{command}")),
        }
    }
}

/// Inline commands with quoted arguments, in which `~` stands for a space.
fn inline(commands: &str) -> String {
    let quoted = |word: &str| format!("\"{}\"", word.replace('~', " "));
    let line = |command: &str| command.split(' ').map(quoted).collect::<Vec<_>>().join(" ");
    commands.split("; ").map(line).collect::<Vec<_>>().join("\r\n")
}

#[tokio::test]
async fn a_monitor_sees_transactions_and_scripts_as_in_redis() {
    let cluster = start(3, PLAIN).await;
    let tag = format!("{{{}}}", key_led_by(&cluster, 0).await);
    for (client_port, monitor_port) in [
        (cluster.port(0), cluster.port(0)),
        (cluster.plain_port(1), cluster.plain_port(0)),
        (cluster.plain_port(1), cluster.plain_port(1)),
    ] {
        let (mut client, mut monitor) = (connect_to(client_port).await, connect_to(monitor_port).await);
        assert_eq!(ask(&mut monitor, "MONITOR").await, "OK");
        for (pipeline, lines) in CASES {
            let printed = shown(&mut client, &mut monitor, &pipeline.replace('@', &tag)).await;
            assert_eq!(printed, lines.replace('@', &tag).replace('~', " "));
        }
        if client_port != cluster.port(0) {
            let printed = shown(&mut client, &mut monitor, "SELECT 1; EVAL redis.call('GET','a') 0").await;
            assert_eq!(printed, "db SELECT 1; db EVAL redis.call('GET','a') 0; db lua GET a");
        }
    }
}
