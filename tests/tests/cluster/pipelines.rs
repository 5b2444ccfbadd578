//! Pipelines that mix writes, reads and scripts, on the leader's cluster port and through a follower's plain port.

use std::cell::Cell;
use std::time::Duration;
use tokio::time::timeout;
use weir_harness::connection::{Connection, show, words};
use weir_harness::testing::{TestCluster, ask, ask_until, connect, metric, plain, start, wait_until};
use weir_resp::encode_command;

const PATIENCE: Duration = Duration::from_secs(60);
/// The node that leads the `{q}` keys, and their shard.
pub(crate) const LEADER: usize = 2;
pub(crate) const SHARD: &str = "2";
const FOLLOWER: usize = 0;
/// Stands for an expected reply that is left open.
const ANY: &str = "?";
const INCR: &str = "return redis.call('INCR', KEYS[1])";

/// Three nodes, once leadership has stopped moving: each leads the shard with its own number.
pub(crate) async fn settled_cluster() -> TestCluster {
    let cluster = start(3, "--plain-port {plain-port}").await;
    for node in 0..3 {
        let leads = async || metric(&cluster, node, "weir_raft_is_leader", &[&node.to_string()]).await;
        wait_until("the preferred node leads", async || leads().await == Some(1.0)).await;
    }
    ask_until(&mut connect(&cluster, LEADER).await, "DEL {q}", |reply| reply == "0").await;
    ask_until(&mut plain(&cluster, FOLLOWER).await, "DEL {q}", |reply| reply == "0").await;
    cluster
}

pub(crate) async fn both_ports(cluster: &TestCluster) -> [Connection; 2] {
    [connect(cluster, LEADER).await, plain(cluster, FOLLOWER).await]
}

/// Commands with their expected replies.
#[derive(Default)]
pub(crate) struct Pipeline {
    steps: Vec<(Vec<String>, String)>,
    /// The value of `{q}n` after these commands.
    counter: usize,
}

impl Pipeline {
    pub(crate) fn command(&mut self, line: &str, reply: impl ToString) -> &mut Self {
        self.steps.push((words(line), reply.to_string()));
        self
    }

    /// `rest` holds the number of keys, the keys and the arguments.
    pub(crate) fn script(&mut self, source: &str, rest: &str, reply: impl ToString) -> &mut Self {
        let command = ["EVAL".to_owned(), source.to_owned()].into_iter().chain(words(rest));
        self.steps.push((command.collect(), reply.to_string()));
        self
    }

    /// Adds writes, reads and a script whose replies show the order in which they ran.
    fn count(&mut self) -> &mut Self {
        let n = self.counter;
        self.counter += 3;
        self.command("INCR {q}n", n + 1).command("GET {q}n", n + 1).command("INCR {q}n", n + 2);
        self.script(INCR, "1 {q}n", n + 3).command("GET {q}n", n + 3)
    }

    /// Sends all commands in one write, and checks every reply. Leaves the pipeline empty.
    pub(crate) async fn check(&mut self, c: &mut Connection) {
        let mut bytes = Vec::new();
        self.steps.iter().for_each(|(command, _)| encode_command(command, &mut bytes));
        c.send_raw(&bytes).await.expect("sent");
        for (at, (command, expected)) in self.steps.drain(..).enumerate() {
            let (command, reply) = (command.join(" "), receive(c).await);
            assert!(
                expected == ANY || reply == expected,
                "#{at} {command:.200}\n  expected {expected:.200}\n  got {reply:.200}"
            );
        }
    }
}

async fn receive(c: &mut Connection) -> String {
    show(&timeout(PATIENCE, c.receive()).await.expect("in time").expect("a reply"))
}

fn elements(count: usize, width: usize) -> Vec<String> {
    (0..count).map(|n| format!("{n:0width$}")).collect()
}

fn array(elements: &[String]) -> String {
    format!("[{}]", elements.join(", "))
}

#[tokio::test]
async fn large_replies_and_long_commands_keep_their_place() {
    let cluster = settled_cluster().await;
    let mut pipeline = Pipeline::default();
    for mut c in both_ports(&cluster).await {
        // Replies above 64 KiB, then commands on more than 4,096 elements.
        for list in [elements(100, 1000), elements(5000, 4)] {
            let (all, popped) = (list.len(), list.len() * 9 / 10);
            pipeline.count().command(&format!("RPUSH {{q}}list {}", list.join(" ")), all);
            pipeline.count().command("LRANGE {q}list 0 -1", array(&list));
            pipeline.count().check(&mut c).await;

            let long = "redis.call('INCR', KEYS[2]) return #redis.call('LRANGE', KEYS[1], 0, -1)";
            pipeline.count().script(long, "2 {q}list {q}runs", all).count();
            pipeline.command("GETDEL {q}runs", 1).check(&mut c).await;

            pipeline.count().command(&format!("LPOP {{q}}list {popped}"), array(&list[..popped]));
            pipeline.command("LLEN {q}list", all - popped).command("LPOP {q}list", &list[popped]);
            pipeline.count().command("DEL {q}list", 1).check(&mut c).await;
        }
    }
}

#[tokio::test]
async fn a_script_that_exceeds_both_limits_of_a_round_finishes() {
    let cluster = settled_cluster().await;
    let (mut pipeline, mut c) = (Pipeline::default(), connect(&cluster, LEADER).await);
    for part in 0..6 {
        let members: String = (0..10_000).map(|n| format!(" {n} {part}:{n}")).collect();
        pipeline.command(&format!("ZADD {{q}}from{members}"), 10_000).check(&mut c).await;
    }
    // The one call uses up the round's time and its instructions.
    let copy = "return redis.call('ZRANGESTORE', KEYS[1], KEYS[2], 0, -1)";
    pipeline.script(copy, "2 {q}to {q}from", 60_000).check(&mut c).await;
}

#[tokio::test]
async fn commands_behind_a_long_script_keep_their_order() {
    let cluster = settled_cluster().await;
    let long = format!("for _ = 1, 5e6 do end {INCR}");
    let (mut pipeline, mut other) = (Pipeline::default(), connect(&cluster, LEADER).await);
    for mut c in both_ports(&cluster).await {
        // Another client's script: pipelines follow each other for as long as it runs.
        let ended = Cell::new(false);
        let script = async {
            Pipeline::default().script(&long, "1 {q}runs", 1).check(&mut other).await;
            ended.set(true);
        };
        let pipelines = async {
            while !ended.get() {
                pipeline.count().count().check(&mut c).await;
            }
        };
        tokio::join!(script, pipelines);

        let next = pipeline.count().counter + 1;
        pipeline.script(&long, "1 {q}n", next).counter = next;
        pipeline.count().command("GETDEL {q}runs", 1).check(&mut c).await;
    }
}

#[tokio::test]
async fn commands_succeed_in_a_pipeline_whose_script_gets_busy() {
    let cluster = settled_cluster().await;
    let (mut pipeline, mut other) = (Pipeline::default(), connect(&cluster, LEADER).await);
    assert_eq!(ask(&mut other, "CONFIG SET busy-reply-threshold 1").await, "OK");
    let (mut c, ended) = (plain(&cluster, FOLLOWER).await, Cell::new(false));
    let script = async {
        Pipeline::default().script("for _ = 1, 2e7 do end return 1", "1 {q}z", 1).check(&mut other).await;
        ended.set(true);
    };
    let pipelines = async {
        while !ended.get() {
            pipeline.command("SET {q}y 1", "OK").command("GET {q}y", 1).script(INCR, "1 {q}y", ANY);
            pipeline.check(&mut c).await;
        }
    };
    tokio::join!(script, pipelines);
}

/// Sends scripts for these slots of one shard, and checks through their messages that they ran in order.
async fn check_order_across_slots(
    cluster: &TestCluster,
    tags: &[String],
    source: impl Fn(usize) -> &'static str,
) {
    let (mut c, mut subscriber) = (connect(cluster, 0).await, connect(cluster, 0).await);
    ask(&mut subscriber, "SUBSCRIBE order").await;
    let mut pipeline = Pipeline::default();
    for (at, tag) in tags.iter().enumerate() {
        let count = tags[..=at].iter().filter(|other| *other == tag).count();
        let script = format!("{} redis.call('PUBLISH', 'order', ARGV[1]) {INCR}", source(at));
        pipeline.script(&script, &format!("2 {{{tag}}}n {{{tag}}}list {at}"), count);
    }
    pipeline.check(&mut c).await;
    for at in 0..tags.len() {
        assert_eq!(receive(&mut subscriber).await, format!("[message, order, {at}]"));
    }
}

fn alternating(prefix: &str, slots: usize, count: usize) -> Vec<String> {
    (0..count).map(|at| format!("{prefix}{}", at % slots)).collect()
}

#[tokio::test]
async fn the_scripts_of_a_connection_keep_their_order_across_the_slots_of_a_shard() {
    const LONG: &str = "for _ = 1, 1e6 do end";
    const EXPIRE: &str = "redis.call('SET', KEYS[2], 1, 'PXAT', 1) redis.call('EXISTS', KEYS[2])";
    let cluster = start(1, "--shards 1").await;
    check_order_across_slots(&cluster, &alternating("two", 2, 300), |_| "").await;
    check_order_across_slots(&cluster, &alternating("many", 50, 300), |_| "").await;
    check_order_across_slots(&cluster, &alternating("long", 3, 20), |at| if at % 7 == 1 { LONG } else { "" })
        .await;
    check_order_across_slots(&cluster, &alternating("due", 3, 20), |_| EXPIRE).await;
}

#[tokio::test]
async fn scripts_that_serve_blocked_clients_do_not_starve_a_pipeline_across_slots() {
    let cluster = start(1, "--shards 1").await;
    let repeat = async |request: String| {
        let mut connection = connect(&cluster, 0).await;
        loop {
            connection.call(&words(&request), PATIENCE).await.expect("a reply");
        }
    };
    let others = (0..24).flat_map(|list| {
        let pop = format!("BLPOP {{p{list}}} 0");
        [format!("EVAL redis.call('RPUSH',KEYS[1],1) 1 {{p{list}}}"), pop.clone(), pop.clone(), pop]
            .map(repeat)
    });
    let pipelines = async {
        let mut connection = connect(&cluster, 0).await;
        ask_until(&mut connection, "INFO commandstats", |info| info.contains("cmdstat_eval:")).await;
        let mut pipeline = Vec::new();
        for key in ["a", "b"] {
            encode_command(["EVAL", INCR, "1", key], &mut pipeline);
        }
        for count in 1..=100 {
            connection.send_raw(&pipeline).await.expect("sent");
            for _ in 0..2 {
                assert_eq!(receive(&mut connection).await, count.to_string());
            }
        }
    };
    tokio::select! {
        _ = futures_util::future::join_all(others) => unreachable!("they never end"),
        finished = timeout(PATIENCE, pipelines) => finished.expect("the pipelines finish"),
    }
}

#[tokio::test]
async fn a_blocked_client_is_served_between_scripts_that_alternate_between_slots() {
    const PUSH: &str = "redis.call('RPUSH', KEYS[2], 'job')";
    const EXPECT_NONE: &str = "assert(redis.call('LLEN', KEYS[2]) == 0)";
    let cluster = start(1, "--shards 1").await;
    let (mut blocked, mut observer) = (connect(&cluster, 0).await, connect(&cluster, 0).await);
    // The slot of the blocked client either recurs, or is followed only by others.
    let others = [vec!["b".to_owned()], alternating("c", 2, 8)].concat();
    for (tags, pushes_at) in [(alternating("a", 2, 8), 2), (others, 0)] {
        let list = format!("{{{}}}list", tags[pushes_at]);
        blocked.send(&words(&format!("BLPOP {list} 0"))).await.expect("sent");
        ask_until(&mut observer, "INFO clients", |info| info.contains("blocked_clients:1")).await;
        check_order_across_slots(&cluster, &tags, |at| if at == pushes_at { PUSH } else { EXPECT_NONE })
            .await;
        assert_eq!(receive(&mut blocked).await, format!("[{list}, job]"));
    }
}

#[tokio::test]
async fn a_blocked_client_is_served_before_the_rest_of_the_pipeline_that_feeds_it() {
    let cluster = settled_cluster().await;
    let (mut blocked, mut observer) = (connect(&cluster, LEADER).await, connect(&cluster, LEADER).await);
    let mut pipeline = Pipeline::default();
    for mut c in both_ports(&cluster).await {
        for (in_the_middle, in_a_script) in [(false, false), (true, false), (true, true)] {
            blocked.send(&words("BLPOP {q}list 0")).await.expect("sent");
            ask_until(&mut observer, "INFO clients", |info| info.contains("blocked_clients:1")).await;
            if in_the_middle {
                pipeline.count();
            }
            match in_a_script {
                true => pipeline.script("return redis.call('RPUSH', KEYS[1], 'job')", "1 {q}list", 1),
                false => pipeline.command("RPUSH {q}list job", 1),
            };
            pipeline.command("LLEN {q}list", "0").command("LPOP {q}list", "nil").count().check(&mut c).await;
            assert_eq!(receive(&mut blocked).await, "[{q}list, job]");
        }
    }
}

#[tokio::test]
async fn a_pipeline_sees_the_effects_of_the_blocked_move_or_group_read_that_it_feeds() {
    let cluster = settled_cluster().await;
    let (mut blocked, mut observer) = (connect(&cluster, LEADER).await, connect(&cluster, LEADER).await);
    let mut pipeline = Pipeline::default();
    for mut c in both_ports(&cluster).await {
        for (next, reply) in [("LLEN {q}active", "1"), ("LPOP {q}active", "job")] {
            blocked.send(&words("BLMOVE {q}list {q}active LEFT LEFT 0")).await.expect("sent");
            ask_until(&mut observer, "INFO clients", |info| info.contains("blocked_clients:1")).await;
            pipeline.count().command("RPUSH {q}list job", 1).command(next, reply);
            pipeline.command("DEL {q}active", ANY).check(&mut c).await;
            assert_eq!(receive(&mut blocked).await, "job");
        }

        ask(&mut observer, "XGROUP CREATE {q}s g $ MKSTREAM").await;
        blocked.send(&words("XREADGROUP GROUP g c BLOCK 0 STREAMS {q}s >")).await.expect("sent");
        ask_until(&mut observer, "INFO clients", |info| info.contains("blocked_clients:1")).await;
        pipeline.count().command("XADD {q}s 1-1 f v", "1-1");
        pipeline.command("XPENDING {q}s g", "[1, 1-1, 1-1, [[c, 1]]]").command("DEL {q}s", 1);
        pipeline.check(&mut c).await;
        assert_eq!(receive(&mut blocked).await, "[[{q}s, [[1-1, [f, v]]]]]");
    }
}

#[tokio::test]
async fn a_mixed_pipeline_pauses_while_its_large_replies_are_unread() {
    const PAIRS: usize = 100;
    let cluster = settled_cluster().await;
    let mut observer = connect(&cluster, LEADER).await;
    let mut bytes = Vec::new();
    for _ in 0..PAIRS {
        encode_command(["INCR", "{q}n"], &mut bytes);
        encode_command(["GET", "{q}large"], &mut bytes);
    }
    assert_eq!(ask(&mut observer, "SETRANGE {q}large 999999 x").await, "1000000");
    for mut c in both_ports(&cluster).await {
        ask(&mut observer, "SET {q}n 0").await;
        c.send_raw(&bytes).await.expect("sent");
        let mut done = ask_until(&mut observer, "GET {q}n", |n| n != "0").await;
        loop {
            tokio::time::sleep(Duration::from_millis(300)).await;
            if std::mem::replace(&mut done, ask(&mut observer, "GET {q}n").await) == done {
                break;
            }
        }
        // 8 MiB in the server, and a few in the sockets.
        assert!(done.parse::<usize>().expect("a number") < PAIRS / 2, "{done} MB of replies");
        for n in 1..=PAIRS {
            assert_eq!(receive(&mut c).await, n.to_string());
            timeout(PATIENCE, c.receive()).await.expect("in time").expect("the value");
        }
    }
}

#[tokio::test]
async fn a_follower_forwards_new_scripts_and_large_replies() {
    let cluster = settled_cluster().await;
    let (mut c, mut other) = (plain(&cluster, FOLLOWER).await, plain(&cluster, FOLLOWER).await);
    let mut pipeline = Pipeline::default();
    // The leader meets each script once by itself or in a pipeline, and then knows it.
    for (alone, text) in [(true, "a"), (true, "a"), (false, "b"), (false, "b")] {
        let script = format!("redis.call('INCR', KEYS[1]) return '{text}'");
        if !alone {
            pipeline.count();
        }
        pipeline.script(&script, "1 {q}runs", text).check(&mut c).await;
        assert_eq!(ask(&mut c, "GETDEL {q}runs").await, "1");
    }

    let value = elements(500_000, 8).concat();
    pipeline.command(&format!("SET {{q}}large {value}"), "OK").check(&mut c).await;
    let ended = Cell::new(false);
    let large = async {
        pipeline.command("GET {q}large", &value).count().command("GET {q}large", &value).count();
        pipeline.check(&mut c).await;
        ended.set(true);
    };
    let small = async {
        for n in (1..).take_while(|_| !ended.get()) {
            assert_eq!(ask(&mut other, "INCR {q}small").await, n.to_string());
        }
    };
    tokio::join!(large, small);
}

#[tokio::test]
async fn redis_call_passes_arguments_of_any_number_size_and_type() {
    let cluster = start(1, "").await;
    let mut pipeline = Pipeline::default();
    let push = "redis.call('RPUSH', KEYS[1], unpack(ARGV)) return redis.call('LPOP', KEYS[1], #ARGV)";
    // With `RPUSH` and the key, these are on both sides of 64 arguments and of 16 KiB.
    for (count, width) in [(62, 2), (63, 2), (500, 3), (2, 8189), (2, 8190), (1, 40_000), (1, 1)] {
        let list = elements(count, width);
        pipeline.script(push, &format!("1 k {}", list.join(" ")), array(&list));
    }
    let numbers = "redis.call('RPUSH', KEYS[1], 7, -3, 0.5, '', 2^40) return redis.call('LPOP', KEYS[1], 9)";
    pipeline.script(numbers, "1 k", "[7, -3, 0.5, , 1099511627776]");
    for bad in ["{}", "true", "nil"] {
        let script = format!("return redis.pcall('RPUSH', KEYS[1], 'a', {bad}).err");
        pipeline.script(&script, "1 k", "ERR Lua redis lib command arguments must be strings or integers");
        // Nothing is left of the arguments before the bad one.
        pipeline.script(
            "return redis.pcall().err",
            "0",
            "ERR Please specify at least one argument for this redis lib call",
        );
        pipeline.command("EXISTS k", 0);
    }
    pipeline.check(&mut connect(&cluster, 0).await).await;
}
