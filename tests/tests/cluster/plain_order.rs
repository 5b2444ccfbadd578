//! On the plain port, a command that can wake a consumer takes effect after the earlier writes of its connection.
//!
//! Each shard has one replica, so pausing a node stalls exactly one shard.

use weir_harness::connection::Connection;
use weir_harness::testing::{
    PLAIN, TestCluster, ask, ask_until, assert_has, call, connect, http_get, key_led_by, plain, receive,
    start,
};

const REFUSED: &str = "-TRYAGAIN not executed, because an earlier write";
const PUSH_IN_SCRIPT: &str = "EVAL \"return redis.call('LPUSH', KEYS[1], 'j')\" 1";

/// Returns a cluster, and hash tags for the shards of nodes 0 and 1.
async fn start_cluster(write_timeout_ms: u64) -> (TestCluster, String, String) {
    let cluster = start(3, &format!("{PLAIN} --replicas 1 --write-timeout-ms {write_timeout_ms}")).await;
    let (here, there) = (key_led_by(&cluster, 0).await, key_led_by(&cluster, 1).await);
    ask_until(&mut plain(&cluster, 0).await, &format!("SET {there} v"), |reply| reply == "OK").await;
    (cluster, format!("{{{here}}}"), format!("{{{there}}}"))
}

/// Sends the commands, which `;` separates, in one write to node 0.
async fn send(cluster: &TestCluster, commands: &str) -> Connection {
    let mut client = plain(cluster, 0).await;
    client.send_raw((commands.replace("; ", "\r\n") + "\r\n").as_bytes()).await.unwrap();
    client
}

async fn replies(client: &mut Connection, commands: &str) -> Vec<String> {
    let mut all = Vec::new();
    for _ in commands.split("; ") {
        all.push(receive(client).await);
    }
    all
}

#[tokio::test]
async fn a_worker_finds_the_data_that_was_pipelined_ahead_of_its_job() {
    const JOBS: usize = 100;
    let (cluster, here, there) = start_cluster(30_000).await;
    let jobs = (0..JOBS).map(|n| format!("SET {there}{n} data; LPUSH {here}jobs {n}"));
    let commands = jobs.collect::<Vec<_>>().join("; ");
    let mut worker = plain(&cluster, 0).await;
    let mut producer = send(&cluster, &commands).await;
    for n in 0..JOBS {
        assert_eq!(ask(&mut worker, &format!("BRPOP {here}jobs 0")).await, format!("[{here}jobs, {n}]"));
        assert_eq!(ask(&mut worker, &format!("GET {there}{n}")).await, "data");
    }
    assert!(replies(&mut producer, &commands).await.iter().all(|reply| !reply.starts_with('-')));

    // As in Redis, an error of the command itself does not stop the pipeline.
    let commands = format!("INCR {there}0; LPUSH {here}jobs j");
    let all = replies(&mut send(&cluster, &commands).await, &commands).await;
    assert!(all[0].starts_with("-ERR") && all[1] == "1", "{all:?}");
}

#[tokio::test]
async fn writes_keep_their_order_while_a_long_script_holds_one_slot() {
    const SLOW: &str = "redis.call('GET', 'a') for i = 1, 1e7 do end return redis.call('INCR', '{a}runs')";
    let cluster = start(1, &format!("{PLAIN} --shards 1 --busy-reply-threshold 60000")).await;
    let (mut runner, mut worker) = (connect(&cluster, 0).await, plain(&cluster, 0).await);
    // A write to `a` makes the script run again with a hold. On the cluster port, that covers only the slot of `a`.
    let script = async { assert_eq!(call(&mut runner, &["EVAL", SLOW, "1", "a"]).await, "1") };
    let jobs = async {
        let mut n = 0;
        while ask(&mut worker, "EXISTS {a}runs").await == "0" {
            n += 1;
            let commands = format!("MSET a {n} b old; SET b new; LPUSH jobs {n}");
            let mut producer = send(&cluster, &commands).await;
            assert_eq!(ask(&mut worker, "BRPOP jobs 0").await, format!("[jobs, {n}]"));
            assert_eq!(ask(&mut worker, "MGET a b").await, format!("[{n}, new]"));
            replies(&mut producer, &commands).await;
        }
    };
    tokio::join!(script, jobs);
}

#[tokio::test]
async fn ordered_commands_behind_a_failed_write_are_refused() {
    let (mut cluster, here, there) = start_cluster(2000).await;
    cluster.pause(1).unwrap();
    let set = format!("SET {there}job data");
    let mut clients = Vec::new();
    for commands in [
        format!("{set}; LPUSH {here}q j"),
        format!("{set}; XADD {here}q * f v"),
        format!("{set}; ZADD {here}q 1 j"),
        format!("{set}; PUBLISH q j"),
        format!("{set}; MULTI; SET {here}q j; EXEC"),
        format!("{set}; MULTI; PUBLISH q j; EXEC"),
        format!("{set}; {PUSH_IN_SCRIPT} {here}q"),
        format!("{set}; LPUSH {here}q j; SET {here}k v; GET {here}k; LPUSH {here}q j"),
        format!("{set}; SELECT 1; LPUSH q j; SELECT 0; LPUSH {here}q j"),
        format!("{PUSH_IN_SCRIPT} {there}q; {PUSH_IN_SCRIPT} {here}q"),
        // The push is in the same slot, but too far behind to share the first call to the leader.
        format!("{set}; ") + &format!("LPUSH {there}q j; ").repeat(300) + &format!("LPUSH {there}q j"),
    ] {
        clients.push((send(&cluster, &commands).await, commands));
    }
    for (mut client, commands) in clients {
        let all = replies(&mut client, &commands).await;
        assert!(all[0].starts_with("-UNKNOWN") || all[0].starts_with("-CLUSTERDOWN"), "{all:?}");
        assert_has(all.last().unwrap(), REFUSED);
        // The client has seen the error, so its next command runs.
        assert_eq!(ask(&mut client, &format!("LPUSH {here}q j")).await, "1", "{commands}");
        assert_eq!(ask(&mut client, &format!("DEL {here}q")).await, "1");
    }
}

#[tokio::test]
async fn with_the_setting_off_a_push_does_not_depend_on_earlier_writes() {
    let (mut cluster, here, there) = start_cluster(2000).await;
    assert_eq!(ask(&mut plain(&cluster, 0).await, "CONFIG SET plain-ordered-writes no").await, "OK");
    cluster.pause(1).unwrap();
    let commands = format!("SET {there}job data; LPUSH {here}q j");
    assert_eq!(replies(&mut send(&cluster, &commands).await, &commands).await[1], "1");
}

#[tokio::test]
async fn the_pushes_of_a_pipeline_share_their_wait_and_keep_their_order() {
    const JOBS: usize = 300;
    let (cluster, here, there) = start_cluster(30_000).await;
    let log_entries = async || {
        let (_, page) = http_get(cluster.port(0) + 20_000, "/metrics").await;
        let lines = page.lines().filter(|line| line.starts_with("weir_raft_applied_index"));
        lines.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum::<f64>()
    };
    let jobs = (0..JOBS).map(|n| format!("INCR {there}n; RPUSH {here}q {n}; LPOP {here}q"));
    let commands = jobs.collect::<Vec<_>>().join("; ");
    let before = log_entries().await;
    let all = replies(&mut send(&cluster, &commands).await, &commands).await;
    for (n, job) in all.chunks(3).enumerate() {
        assert_eq!(job.join(" "), format!("{} 1 {n}", n + 1));
    }
    let entries = log_entries().await - before;
    assert!(entries < JOBS as f64 / 2.0, "{entries} log entries");
}

#[tokio::test]
async fn a_failed_write_does_not_stop_the_pushes_ahead_of_it() {
    let (mut cluster, here, there) = start_cluster(2000).await;
    let healthy = key_led_by(&cluster, 2).await;
    ask_until(&mut plain(&cluster, 0).await, &format!("SET {healthy} v"), |reply| reply == "OK").await;
    cluster.pause(1).unwrap();
    let commands = format!("SET {healthy} a; LPUSH {here}q a; SET {there} b; LPUSH {here}q b");
    let all = replies(&mut send(&cluster, &commands).await, &commands).await;
    assert_eq!(all[1], "1", "{all:?}");
    assert_has(&all[3], REFUSED);
}
