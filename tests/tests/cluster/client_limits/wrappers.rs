//! The limits on replies and memory hold in transactions, scripts, pipelines and databases, and lose no data there.

use super::{Client, MB, Setup};
use weir_harness::connection::show;
use weir_harness::testing::start;
use weir_resp::Value;

/// Runs its arguments as a command.
const EVAL: &str = "EVAL return(redis.call(unpack(ARGV))) 1 @";

/// One node, and a client of its plain port.
async fn single(arguments: &str) -> (Setup, Client) {
    let setup = Setup { cluster: start(1, &format!("--plain-port {{plain-port}} {arguments}")).await };
    let client = setup.client(setup.cluster.plain_port(0)).await;
    (setup, client)
}

/// The number of 1 MiB values in a reply.
fn values(reply: &Value) -> usize {
    match reply {
        Value::Array(items) => items.iter().map(values).sum(),
        other => other.bytes().map_or(0, |bytes| bytes.len() / MB),
    }
}

fn numbered(count: usize, lines: &str) -> String {
    (0..count).map(|n| lines.replace('%', &n.to_string()) + "\n").collect()
}

impl Client {
    async fn pipeline(&mut self, commands: &str) -> Vec<Value> {
        self.send(commands, 1).await;
        let mut replies = Vec::new();
        for _ in commands.lines() {
            replies.push(self.receive().await);
        }
        replies
    }

    /// Asserts that values of 1.1 MB have filled a `maxmemory` of 4 MiB and stopped there, and deletes them.
    async fn expect_full(&mut self, keys_max: i64, case: &str) {
        let Value::Int(keys) = self.call("DBSIZE").await else { panic!("DBSIZE") };
        assert!((3..=keys_max).contains(&keys), "{case}: {keys} keys");
        self.expect("FLUSHALL", "OK").await;
    }
}

#[tokio::test]
async fn a_group_read_of_a_backlog_on_disk_is_bounded_and_arrives_in_every_wrapper() {
    let (_setup, mut client) = single("--shards 1 --maxmemory 8mb --client-output-buffer-limit 2mb").await;
    client.expect("SELECT 1", "OK").await;
    for n in 1..=24 {
        client.expect(&format!("XADD s {n}-1 f #{MB}"), &format!("{n}-1")).await;
    }
    let read = |options: &str| format!("XREADGROUP GROUP g w NOACK {options} STREAMS s >");
    for (commands, expected) in [
        (read(""), 16),
        (format!("MULTI\n{}\nEXEC", read("")), 16),
        (format!("WATCH k\nMULTI\n{}\nEXEC", read("")), 16),
        (format!("{EVAL} {}", read("")), 16),
        (format!("MULTI\n{}\nEXEC", read("COUNT 24")), 18),
        (format!("MULTI\n{}\nEXEC", read("MAXSIZE 1000000000")), 18),
        (format!("MULTI\n{0}\n{0}\nEXEC", read("")), 18),
        (format!("MULTI\nDUMP s\n{}\nEXEC", read("COUNT 2")), 2),
    ] {
        client.expect("XGROUP DESTROY s g\nXGROUP CREATE s g 0", "OK").await;
        assert_eq!(values(&client.call(&commands).await), expected, "{commands}");
        let groups = show(&client.call("XINFO GROUPS s").await);
        assert!(groups.contains(&format!("last-delivered-id, {expected}-1")), "{commands}: {groups}");
    }
    // Pending entries fill the reply, so the new ones have to stay.
    client.call("XREADGROUP GROUP g w COUNT 10 STREAMS s >\nXREADGROUP GROUP g w COUNT 10 STREAMS s >").await;
    assert_eq!(values(&client.call(&read("CLAIM 0 COUNT 24")).await), 16);
    client.expect("XREADGROUP GROUP g w NOACK STREAMS s s 0 >", "-ERR reply too large").await;
    client.expect("MULTI\nXREADGROUP GROUP g w NOACK STREAMS s s > 0\nEXEC", "-ERR reply too large").await;
    assert_eq!(values(&client.call(&read("")).await), 2);
}

#[tokio::test]
async fn pipelined_destructive_reads_arrive_beyond_the_output_limit() {
    let setup = Setup::start("--client-output-buffer-limit 2mb").await;
    for port in setup.ports() {
        let mut client = setup.client(port).await;
        for read in ["GETDEL @%".to_owned(), format!("{EVAL} GETDEL @%")] {
            client.expect(&numbered(40, &format!("SETRANGE @% {MB} x")), "1048577").await;
            let replies = client.pipeline(&numbered(40, &read)).await;
            assert_eq!(replies.iter().map(values).sum::<usize>(), 40, "{read} on {port}");
        }
    }
}

#[tokio::test]
async fn amplifying_writes_stop_at_maxmemory_in_every_wrapper() {
    let setup = Setup::start("").await;
    // The forwarding node has no limit of its own.
    let mut leader = setup.client(setup.ports()[0]).await;
    leader.expect("CONFIG SET maxmemory 4mb", "OK").await;
    for port in setup.ports() {
        let mut client = setup.client(port).await;
        for write in ["SETRANGE @% 1100000 x", "COPY @source @%"] {
            for lines in [
                write.to_owned(),
                format!("{EVAL} {write}"),
                format!("MULTI\n{write}\nEXEC"),
                format!("{EVAL} PING\n{write}\nEXISTS @"),
            ] {
                client.pipeline(&format!("SETRANGE @source 1100000 x\n{}", numbered(12, &lines))).await;
                leader.expect_full(4, &lines).await;
            }
        }
    }
}

#[tokio::test]
async fn maxmemory_holds_across_connections_and_shards() {
    let (setup, mut client) = single("--shards 3 --maxmemory 4mb").await;
    let mut writers = setup.clients(setup.cluster.port(0), 24, "").await;
    for (n, writer) in writers.iter_mut().enumerate() {
        writer.send(&format!("SETBIT @{n} 8800000 1"), 1).await;
    }
    for writer in &mut writers {
        writer.receive().await;
    }
    client.expect_full(4, "connections").await;
    // The loop makes it a long script.
    for delay in ["", "for i=1,200000 do end;"] {
        let script = format!("{delay}return redis.call('SETRANGE', KEYS[1], 1100000, 'x')");
        for n in 0..24 {
            client.connection.send(&["EVAL", &script, "1", &format!("k{n}")]).await.unwrap();
        }
        for _ in 0..24 {
            client.receive().await;
        }
        // Each shard may have a short and a long script in flight when the third value is stored.
        client.expect_full(9, &script).await;
    }
}

#[tokio::test]
async fn a_transaction_or_script_that_would_far_exceed_maxmemory_writes_nothing() {
    let (_setup, mut client) = single("--shards 1 --maxmemory 16mb").await;
    let writes = |count| numbered(count, "SETRANGE % 4194304 x");
    let script =
        format!("EVAL {} 0", numbered(24, "redis.pcall('SETRANGE',%,4194304,'x')").replace('\n', ";"));
    client.expect("SELECT 1", "OK").await;
    for commands in [
        format!("MULTI\n{}EXEC", writes(24)),
        format!("WATCH k\nMULTI\n{}{}EXEC", writes(1), numbered(24, "COPY 0 copy%")),
        format!("MULTI\n{EVAL} PING\n{}EXEC", writes(24)),
        script,
    ] {
        let reply = show(&client.call(&commands).await);
        assert!(reply.starts_with('-') && reply.contains("OOM command not allowed"), "{commands}: {reply}");
        client.expect("DBSIZE", "0").await;
    }
    client.expect(&format!("SET big #{MB}\nRPUSH list{}", " big".repeat(100)), "100").await;
    client.expect(&format!("{EVAL} SORT list BY nosort GET * STORE out"), "-OOM").await;
    client.expect(&format!("{EVAL} SORT list BY * ALPHA STORE out"), "-OOM").await;
    // Only real growth counts, and as in Redis a transaction may end somewhat above the limit.
    client.expect(&format!("MULTI\n{}EXEC", writes(1).repeat(24)), "[4194305").await;
    client.expect(&format!("MULTI\n{}EXEC", writes(6)), "[4194305").await;
}
