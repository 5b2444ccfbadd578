//! Oversized replies, long pipelines and mass disconnects.

mod freed_memory;
mod wrappers;

use std::time::Duration;
use tokio::time::{Instant, sleep, timeout};
use weir_harness::connection::{Connection, show};
use weir_harness::testing::{TestCluster, ask, ask_until, assert_has, connect, key_led_by, metric, start};
use weir_resp::{Value, encode_command};

const MB: usize = 1 << 20;
/// Only a deadlock takes this long.
const TIMEOUT: Duration = Duration::from_secs(60);

/// A hash tag in the first shard, whose preferred leader is node 0.
const TAG: &str = "{b}";

struct Setup {
    cluster: TestCluster,
}

impl Setup {
    async fn start(arguments: &str) -> Self {
        let cluster = start(3, &format!("--plain-port {{plain-port}} {arguments}")).await;
        ask_until(&mut connect(&cluster, 0).await, &format!("EXISTS {TAG}"), |reply| reply == "0").await;
        Self { cluster }
    }

    /// With `maxmemory 500mb`; a node that allocates more than 2 GiB aborts.
    async fn start_capped() -> Self {
        let mut setup = Self::start("--maxmemory 500mb").await;
        for node in 0..3 {
            let pid = setup.cluster.process(node).unwrap().pid().to_string();
            let capped =
                std::process::Command::new("prlimit").args(["--pid", &pid, "--data=2147483648"]).status();
            assert!(capped.expect("prlimit from util-linux").success());
        }
        setup
    }

    /// The leader's cluster port, and a plain port that forwards to it.
    fn ports(&self) -> [u16; 2] {
        [self.cluster.port(0), self.cluster.plain_port(1)]
    }

    async fn client(&self, port: u16) -> Client {
        let connection = Connection::open(&format!("127.0.0.1:{port}"), TIMEOUT).await.unwrap();
        Client { connection }
    }

    async fn clients(&self, port: u16, count: usize, command: &str) -> Vec<Client> {
        let mut clients = Vec::new();
        for _ in 0..count {
            let mut client = self.client(port).await;
            client.send(command, 1).await;
            clients.push(client);
        }
        clients
    }

    async fn wait_for_blocked(&self, count: usize) {
        let deadline = Instant::now() + TIMEOUT;
        loop {
            let mut blocked = 0;
            for (node, shard) in (0..3).flat_map(|node| ["0", "1", "2"].map(|shard| (node, shard))) {
                blocked += metric(&self.cluster, node, "weir_waiters", &[shard]).await.unwrap() as usize;
            }
            if blocked == count {
                return;
            }
            assert!(Instant::now() < deadline, "{blocked} blocked clients instead of {count}");
            sleep(Duration::from_millis(20)).await;
        }
    }
}

struct Client {
    connection: Connection,
}

impl Client {
    /// Sends one command per line, all `times` times. `@` stands for the hash tag and `#N` for a value of N bytes.
    async fn send(&mut self, commands: &str, times: usize) {
        let mut bytes = Vec::new();
        for line in commands.lines() {
            let expand = |word: &str| match word.strip_prefix('#') {
                Some(len) => "x".repeat(len.parse().unwrap()),
                None => word.replace('@', TAG),
            };
            encode_command(Vec::from_iter(line.split_whitespace().map(expand)), &mut bytes);
        }
        for chunk in bytes.repeat(times).chunks(64 << 10) {
            timeout(TIMEOUT, self.connection.send_raw(chunk))
                .await
                .expect("the server keeps reading")
                .unwrap();
        }
    }

    async fn receive(&mut self) -> Value {
        timeout(TIMEOUT, self.connection.receive()).await.expect("a reply").unwrap()
    }

    async fn receive_ok(&mut self) -> Value {
        let reply = self.receive().await;
        assert!(!matches!(reply, Value::Error(_)), "{}", show(&reply));
        reply
    }

    /// Returns the last reply; the others must not be errors.
    async fn call(&mut self, commands: &str) -> Value {
        self.send(commands, 1).await;
        for _ in 1..commands.lines().count() {
            self.receive_ok().await;
        }
        self.receive().await
    }

    async fn expect(&mut self, commands: &str, prefix: &str) {
        let reply = show(&self.call(commands).await);
        assert!(reply.starts_with(prefix), "{commands:.60} => {reply:.200}");
    }
}

fn many(words: &str) -> String {
    words.repeat(3000)
}

const LARGE_VALUES: &str = "SET @k #1048576
    HSET @h f #1048576
    SADD @set #1048576
    ZADD @z 1 #1048576
    XADD @s 1-1 f #1048576
    XGROUP CREATE @s g 0
    XREADGROUP GROUP g c STREAMS @s >
    PING";

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn concurrent_oversized_reads_do_not_add_up() {
    let mut setup = Setup::start_capped().await;
    setup.client(setup.ports()[0]).await.expect(LARGE_VALUES, "PONG").await;
    for mut client in setup.clients(setup.ports()[0], 30, "ZRANDMEMBER @z -3000").await {
        assert!(show(&client.receive().await).starts_with("-ERR reply too large"));
    }
    // Each of these fits, but nobody reads until all are built.
    for port in setup.ports() {
        let clients = setup.clients(port, 30, "ZRANDMEMBER @z -100").await;
        let mut refused = 0;
        for mut client in clients.into_iter().rev() {
            match client.receive().await {
                Value::Array(members) => assert_eq!(members.len(), 100),
                error => refused += usize::from(show(&error).starts_with("-OOM client buffers")),
            }
        }
        assert!((1..30).contains(&refused), "{refused} refused");
    }
    setup.cluster.assert_all_run().unwrap();
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn one_value_above_the_output_limit_is_delivered() {
    let setup = Setup::start("").await;
    setup.client(setup.ports()[1]).await.expect("SET @small #5000\nSET @k #314572800", "OK").await;
    for port in setup.ports() {
        let reply = setup.client(port).await.call("GET @small\nGET @k").await;
        assert_eq!(reply.bytes().unwrap().len(), 300 * MB);
    }
}

/// Sends `commands`, which add `entries` to `@s` in total, before reading any reply.
async fn pipeline(commands: &str, times: usize, entries: usize) {
    let setup = Setup::start("").await;
    for port in setup.ports() {
        let mut client = setup.client(port).await;
        client.send(commands, times).await;
        for _ in 0..times * commands.lines().count() {
            client.receive_ok().await;
        }
        assert_eq!(client.call("XLEN @s").await, Value::Int(entries as i64));
        client.expect("DEL @s", "1").await;
    }
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn five_million_commands_sent_before_the_first_read_all_get_replies() {
    pipeline("XADD @s * field value", 5_000_000, 5_000_000).await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_pipeline_past_the_limits_ends_with_an_error_after_the_last_executed_command() {
    let setup = Setup::start("--client-query-buffer-limit 2mb --client-output-buffer-limit 2mb").await;
    let mut client = setup.client(setup.ports()[0]).await;
    client.send("INCR @n\nECHO #10000", 10_000).await;
    let mut last = 0;
    let error = loop {
        match client.receive().await {
            Value::Int(count) => last = count,
            Value::Bulk(_) => {}
            other => break show(&other),
        }
    };
    assert!(error.starts_with("-ERR pipeline too long"), "{error}");
    assert!(client.connection.receive().await.is_err());
    assert_eq!(show(&setup.client(setup.ports()[0]).await.call("GET @n").await), last.to_string());
}

async fn disconnect_during_a_pause(count: usize) {
    let mut setup = Setup::start("").await;
    let [_, port] = setup.ports();
    let mut bystanders = setup.clients(port, 10, "BLPOP @jobs 0").await;
    let mut leaving = setup.clients(port, count, "BLPOP @other 0").await;
    setup.wait_for_blocked(count + 10).await;
    let mut late = setup.clients(port, count, "").await;
    let mut observer = setup.client(port).await.connection;
    assert_eq!(ask(&mut observer, "PING").await, "PONG");
    setup.cluster.pause(0).unwrap();
    // The leader sees these calls only after they have been cancelled.
    for client in &mut late {
        client.send("BLPOP @other 0", 1).await;
    }
    sleep(Duration::from_millis(50)).await;
    late.clear();
    leaving.clear();
    sleep(Duration::from_millis(50)).await;
    setup.cluster.resume(0).unwrap();
    ask_until(&mut observer, "INFO clients", |info| info.contains("connected_clients:11\r")).await;
    setup.client(port).await.expect(&format!("RPUSH @jobs{}", " job".repeat(10)), "10").await;
    for bystander in &mut bystanders {
        assert!(show(&bystander.receive_ok().await).ends_with("job]"));
    }
    setup.wait_for_blocked(0).await;
}

#[tokio::test]
async fn blocked_clients_that_disconnect_during_a_leader_pause_do_not_affect_others() {
    disconnect_during_a_pause(100).await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn thousands_of_blocked_clients_that_disconnect_do_not_affect_others() {
    weir_harness::resources::require_open_files(5000);
    disconnect_during_a_pause(2000).await;
}

#[tokio::test]
async fn at_the_limit_of_blocked_clients_a_node_redirects_or_asks_for_a_retry() {
    let cluster = start(3, "--blocked-clients-max 1").await;
    let (own, other) = (key_led_by(&cluster, 0).await, key_led_by(&cluster, 1).await);
    let (mut blocked, mut client) = (connect(&cluster, 0).await, connect(&cluster, 0).await);
    blocked.send_raw(format!("BLPOP {own} 0\r\n").as_bytes()).await.unwrap();
    ask_until(&mut client, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    assert_has(&ask(&mut client, &format!("BLPOP {own} 0")).await, "-BUSY too many blocked clients");
    assert_has(&ask(&mut client, &format!("BLPOP {other} 0")).await, "-MOVED");
}

#[tokio::test]
async fn a_pipeline_of_small_commands_that_store_much_stops_at_maxmemory() {
    let setup = Setup::start("--maxmemory 20mb").await;
    let mut client = setup.client(setup.ports()[0]).await;
    let commands: String = (0..100).map(|n| format!("SETRANGE @{n} {MB} x\n")).collect();
    client.send(&commands, 1).await;
    let mut stored = 0;
    for _ in 0..100 {
        stored += usize::from(!show(&client.receive().await).starts_with("-OOM"));
    }
    assert!((1..=21).contains(&stored), "{stored} MB stored");
}

mod system {
    use super::*;
    use weir_harness::resources::admit_heavy;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_read_that_repeats_a_large_value_gets_an_error() {
        admit_heavy();
        let mut setup = Setup::start_capped().await;
        let mut client = setup.client(setup.ports()[1]).await;
        client.expect(LARGE_VALUES, "PONG").await;
        client.expect(&format!("RPUSH @l{}", many(" h")), "3000").await;
        for port in setup.ports() {
            let mut client = setup.client(port).await;
            for command in [
                format!("MGET{}", many(" @k")),
                format!("HMGET @h{}", many(" f")),
                format!("XREAD STREAMS{}{}", many(" @s"), many(" 0")),
                "SRANDMEMBER @set -3000".into(),
                "HRANDFIELD @h -3000 WITHVALUES".into(),
                "ZRANDMEMBER @z -3000".into(),
                "SORT @l BY nosort GET @*->f".into(),
                "SORT @l BY @*->f ALPHA".into(),
                format!("MULTI\n{}EXEC", many("GET @k\n")),
                format!("MULTI\n{}EXEC", many("DUMP @h\n")),
                format!("MULTI\n{}EXEC", many("XRANGE @s - +\n")),
                format!("COMMAND DOCS{}", many(" client")),
            ] {
                client.expect(&command, "-ERR reply too large").await;
            }
            client.expect("SORT @l BY nosort GET @*->f STORE @out", "-OOM").await;
            // Large enough to be measured first, and within the limit.
            for command in [
                format!("HMGET @h{}", " f".repeat(20)),
                format!("XREAD STREAMS{}{}", " @s".repeat(20), " 0".repeat(20)),
                "SORT @l BY nosort LIMIT 0 20 GET @*->f".into(),
            ] {
                assert_eq!(show(&client.call(&command).await).len() / MB, 20, "{command}");
            }
        }
        setup.cluster.assert_all_run().unwrap();
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_write_with_an_oversized_reply_is_applied_and_reported_as_unknown() {
        admit_heavy();
        let mut setup = Setup::start_capped().await;
        let mut client = setup.client(setup.ports()[1]).await;
        client.expect(LARGE_VALUES, "PONG").await;
        let unknown = "-UNKNOWN reply too large";
        client.expect(&format!("HGETEX @h EXAT 9999999999 FIELDS 3000{}", many(" f")), unknown).await;
        client.expect("HEXPIRETIME @h FIELDS 1 f", "[9999999999]").await;
        client.expect(&format!("XREADGROUP GROUP g c STREAMS{}{}", many(" @s"), many(" 0")), unknown).await;
        assert!(show(&client.call("XPENDING @s g - + 1").await).ends_with(" 3001]]"));
        client.expect(&format!("XCLAIM @s g other 0{}", many(" 1-1")), unknown).await;
        let exec = client
            .call(&format!("MULTI\n{}GETEX @k PERSIST\nINCR @n\nGETDEL @k\nEXEC", many("GET @k\n")))
            .await;
        let Value::Array(replies) = exec else { panic!("{}", show(&exec)) };
        assert_eq!(replies[0].bytes().unwrap().len(), MB);
        assert!(show(&replies[2999]).starts_with("-ERR reply too large"));
        assert!(show(&replies[3000]).starts_with(unknown));
        assert_eq!(replies[3001], Value::Int(1));
        assert_eq!(replies[3002].bytes().unwrap().len(), MB);
        client.expect("EXISTS @k", "0").await;
        setup.cluster.assert_all_run().unwrap();
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_large_value_for_many_clients_is_not_copied_for_each() {
        admit_heavy();
        let mut setup = Setup::start_capped().await;
        let [port, _] = setup.ports();
        let mut subscribers = setup.clients(port, 300, "SUBSCRIBE news").await;
        for subscriber in &mut subscribers {
            subscriber.receive_ok().await;
        }
        let mut readers = setup.clients(port, 300, "XREAD BLOCK 0 STREAMS @s $").await;
        setup.wait_for_blocked(300).await;
        let mut writer = setup.client(port).await;
        writer.expect("XADD @s 1-1 f #10485760", "1-1").await;
        writer.expect("PUBLISH news #10485760", "300").await;
        for client in [&mut subscribers[299], &mut readers[299]] {
            assert!(show(&client.receive_ok().await).len() > 10 * MB);
        }
        setup.cluster.assert_all_run().unwrap();
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn half_a_million_commands_sent_before_the_first_read_all_get_replies() {
        admit_heavy();
        pipeline("XADD @s * field #64", 500_000, 500_000).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn an_unread_pipeline_may_mix_reads_transactions_scripts_and_blocking_commands() {
        admit_heavy();
        let commands = "MULTI
            XADD @s * f #100000
            EXEC
            XRANGE @s - + COUNT 3
            EVAL return(ARGV[1]) 1 @s #100000
            XREAD COUNT 1 BLOCK 0 STREAMS @s 0
            ECHO #800000";
        pipeline(commands, 60, 60).await;
    }
}
