//! A blocked client is served right after the command that makes its key ready, before the next command.

use std::time::Duration;
use weir_harness::connection::{Connection, show, words};
use weir_harness::process::Cluster;
use weir_harness::testing::{ask, connect, leader_of, metric, start, wait_until};

/// The setup, each blocked command with its reply, and a pipeline. `@` is a hash tag, and `;` separates commands.
type Case = (&'static str, &'static [(&'static str, &'static str)], &'static str);

const GROUP: &str = "XGROUP CREATE @k g $ MKSTREAM";
const READ: &str = "XREAD BLOCK 0 STREAMS @k $";
const READ_GROUP: &str = "XREADGROUP GROUP g c BLOCK 0 STREAMS @k >";
const ENTRY: &str = "[[@k, [[1-0, [f, v]]]]]";
const POP: &str = "BLPOP @k 0";

/// The replies are those of Redis 8.10.
const CASES: &[Case] = &[
    ("", &[(READ, ENTRY), (READ, ENTRY)], "XADD @k 1 f v; XADD @k 2 f v; DEL @k"),
    ("", &[(READ, ENTRY)], "MULTI; XADD @k 1 f v; EXEC; XTRIM @k MAXLEN 0"),
    (
        "",
        &[(READ, ENTRY)],
        "EVAL redis.call('XADD',KEYS[1],1,'f','v') 1 @k; EVAL redis.call('DEL',KEYS[1]) 1 @k",
    ),
    (GROUP, &[(READ_GROUP, ENTRY)], "XADD @k 1 f v; XDEL @k 1"),
    (GROUP, &[(READ_GROUP, ENTRY)], "MULTI; XADD @k 1 f v; EXEC; RENAME @k @o"),
    (GROUP, &[(READ_GROUP, ENTRY)], "XADD @k 0 f v; XADD @k 1 f v; XTRIM @k MAXLEN 0"),
    (GROUP, &[(READ_GROUP, "NOGROUP")], "DEL @k; XGROUP CREATE @k g $ MKSTREAM; XADD @k 1 f v"),
    ("", &[(POP, "[@k, a]")], "RPUSH @k a; LPOP @k"),
    ("", &[(POP, "[@k, a]"), ("BRPOP @o @k 0", "[@k, c]"), (POP, "[@k, b]")], "RPUSH @k a b c; DEL @k"),
    ("", &[(POP, "[@k, a]"), (POP, "[@k, b]")], "RPUSH @k a; LPUSH @k b; LTRIM @k 1 0"),
    ("", &[("BLMPOP 0 1 @k LEFT COUNT 2", "[@k, [a, b]]"), (POP, "[@k, c]")], "RPUSH @k a b c; LPOP @k"),
    ("", &[("BLMOVE @o @k LEFT LEFT 0", "a"), (POP, "[@k, a]")], "RPUSH @o a; DEL @o @k"),
    ("", &[("BLMOVEM @k @o LEFT RIGHT 0 EXACTLY 2 BULK", "[a, b]")], "RPUSH @k a; RPUSH @k b; DEL @k"),
    ("RPUSH @o a b", &[(POP, "[@k, a]"), (POP, "[@k, b]")], "RENAME @o @k; LPUSH @k c; DEL @k"),
    ("RPUSH @o 2 1", &[(POP, "[@k, 1]")], "SORT @o STORE @k; BLPOP @k 0; DEL @k"),
    (
        "",
        &[(POP, "[@k, b]"), (POP, "[@k, c]")],
        "MULTI; RPUSH @k a; DEL @k; SET @k x; EXEC; DEL @k; RPUSH @k b; RPUSH @k c; DEL @k",
    ),
    (
        "",
        &[(POP, "[@k, a]")],
        "EVAL redis.call('RPUSH',KEYS[1],'a') 1 @k; EVAL redis.call('LPOP',KEYS[1]) 1 @k",
    ),
    (
        "",
        &[("BZPOPMIN @k 0", "[@k, a, 2]"), ("BZMPOP 0 1 @k MAX", "[@k, [[b, 1]]]")],
        "ZADD @k 2 a; ZADD @k 1 b; DEL @k",
    ),
    ("ZADD @o 1 a", &[("BZPOPMAX @k 0", "[@k, a, 1]")], "ZUNIONSTORE @k 1 @o; ZPOPMIN @k"),
];

/// Sends the commands in one write and reads their replies.
async fn pipeline(connection: &mut Connection, commands: &str) {
    let commands: Vec<_> = commands.split(';').map(words).filter(|command| !command.is_empty()).collect();
    let mut bytes = Vec::new();
    commands.iter().for_each(|command| weir_resp::encode_command(command, &mut bytes));
    connection.send_raw(&bytes).await.expect("sent");
    for _ in commands {
        connection.receive().await.expect("a reply");
    }
}

/// Waits until `count` clients are blocked in the shard on `leader`.
async fn wait_blocked(cluster: &Cluster, leader: usize, count: usize) {
    wait_until("the clients are blocked", async || {
        metric(cluster, leader, "weir_waiters", &[]).await == Some(count as f64)
    })
    .await;
}

async fn run_cases(cluster: &Cluster, leader: usize, tag: &str, open: impl AsyncFn() -> Connection) {
    let tagged = |text: &str| text.replace('@', tag);
    let mut writer = open().await;
    for (setup, blocked, commands) in CASES {
        pipeline(&mut writer, &tagged(&format!("DEL @k @o; {setup}"))).await;
        let mut clients = Vec::new();
        for (command, _) in *blocked {
            let mut client = open().await;
            client.send(&words(&tagged(command))).await.expect("sent");
            clients.push(client);
            wait_blocked(cluster, leader, clients.len()).await;
        }
        pipeline(&mut writer, &tagged(commands)).await;
        for (mut client, (command, expected)) in clients.into_iter().zip(*blocked) {
            let reply = tokio::time::timeout(Duration::from_secs(30), client.receive()).await;
            let reply = reply.map(|reply| show(&reply.expect("a reply")));
            assert!(
                reply.as_ref().is_ok_and(|got| got.contains(&tagged(expected))),
                "{command} / {commands}: {reply:?}"
            );
        }
    }
    // A client that has left gets nothing.
    let mut gone = open().await;
    gone.send(&words(&tagged(POP))).await.expect("sent");
    wait_blocked(cluster, leader, 1).await;
    drop(gone);
    wait_blocked(cluster, leader, 0).await;
    pipeline(&mut writer, &tagged("RPUSH @k a")).await;
    assert_eq!(ask(&mut writer, &tagged("LPOP @k")).await, "a");
}

#[tokio::test]
async fn a_later_command_of_a_pipeline_does_not_overtake_a_blocked_client() {
    let cluster = start(3, "--shards 1 --plain-port {plain-port}").await;
    let leader = leader_of(&cluster, "k").await;
    run_cases(&cluster, leader, "{t}", async || connect(&cluster, leader).await).await;

    let address = format!("127.0.0.1:{}", cluster.plain_port((leader + 1) % 3));
    let forwarded = async || {
        let mut connection = Connection::open(&address, Duration::from_secs(30)).await.expect("connected");
        assert_eq!(ask(&mut connection, "SELECT 1").await, "OK");
        connection
    };
    run_cases(&cluster, leader, "", forwarded).await;
}

#[tokio::test]
async fn a_pipeline_that_serves_no_blocked_client_still_shares_log_entries() {
    let cluster = start(1, "").await;
    let (mut reader, mut writer) = (connect(&cluster, 0).await, connect(&cluster, 0).await);
    let create = GROUP.replace('@', "");
    assert_eq!(ask(&mut writer, &create).await, "OK");
    reader.send(&words(&READ_GROUP.replace('@', ""))).await.expect("sent");
    wait_blocked(&cluster, 0, 1).await;
    let entries = async || metric(&cluster, 0, "weir_batch_commands_count", &[]).await.expect("a metric");
    let before = entries().await;
    pipeline(&mut writer, &vec![create; 300].join(";")).await;
    let used = entries().await - before;
    assert!(used < 100.0, "{used} log entries");
}
