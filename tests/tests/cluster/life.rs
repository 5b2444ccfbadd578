//! A node's and a cluster's life as an operator sees it: start, serve, hand over, stop, come back.

use std::time::{Duration, Instant};
use weir_harness::client::{ClusterClient, parse_moved, slot_map};
use weir_harness::connection::{Connection, show, words};
use weir_harness::disk::bytes_in;
use weir_harness::ports::free_ports;
use weir_harness::process::{Process, READY_WITHIN, Signal, weir_binary};
use weir_harness::slots::slot_of;
use weir_harness::testing::{
    STEADY_TIMEOUTS, TestCluster, ask, ask_until, client_without, connect, http_get, key_led_by, metric,
    start,
};

fn dev(dir: &std::path::Path, port: u16, more: &str) -> Process {
    weir_harness::resources::admit();
    let mut arguments = words("dev --port");
    arguments.push(port.to_string());
    arguments.extend(words(more));
    arguments.extend(STEADY_TIMEOUTS.map(|(setting, value)| format!("--{setting}={value}")));
    Process::spawn(&weir_binary().expect("weir"), &arguments, &dir.join("dev.log")).expect("it starts")
}

#[tokio::test]
async fn dev_is_a_whole_cluster_in_one_process() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(3);
    let mut process = dev(dir.path(), port, "");
    process.wait_ready(READY_WITHIN).await.expect("ready");
    let seeds: Vec<String> = (port..port + 3).map(|p| format!("127.0.0.1:{p}")).collect();
    let mut client = ClusterClient::new(&seeds, Duration::from_secs(6));
    for n in 0..30 {
        let key = format!("k{n}");
        // `ready` is said once every slot is served: no call may meet an outage.
        for _ in 0..2 {
            let fate = client.attempt(&key, &["XADD", &key, "*", "a", "1"]).await;
            match fate {
                weir_harness::client::Fate::Done(_) => break,
                weir_harness::client::Fate::Refused(error) if error.starts_with("MOVED") => {}
                other => panic!("{key}: {other:?}"),
            }
        }
    }
    let rows = slot_map(&seeds).await.expect("a map");
    let leaders: std::collections::BTreeSet<_> = rows.into_iter().map(|(_, _, leader)| leader).collect();
    assert_eq!(leaders.len(), 3, "leaders are spread: {leaders:?}");
    let output = process.output();
    assert!(output.lines().any(|line| line.contains("redis-cli")), "it says what to type next:\n{output}");

    process.signal(Signal::Terminate).expect("sent");
    let status = process.wait_exit(Duration::from_secs(10)).await.expect("it ends");
    assert!(status.success(), "{status}\n{}", process.tail());
}

#[tokio::test]
async fn a_second_dev_on_overlapping_ports_names_the_port() {
    let [first, second] = [(); 2].map(|()| tempfile::tempdir().expect("a directory"));
    let port = free_ports(4);
    let mut running = dev(first.path(), port, "");
    running.wait_ready(READY_WITHIN).await.expect("ready");
    let mut process = dev(second.path(), port + 1, "");
    assert!(!process.wait_exit(READY_WITHIN).await.expect("it exits").success());
    assert!(process.tail().contains(&format!(":{} is in use", port + 1)), "{}", process.tail());
}

#[tokio::test]
async fn dev_keeps_its_data_where_it_is_told() {
    let dir = tempfile::tempdir().expect("a directory");
    let port = free_ports(3);
    let data = dir.path().join("data");
    let more = format!("--dir {}", data.display());
    let seeds: Vec<String> = (port..port + 3).map(|p| format!("127.0.0.1:{p}")).collect();
    for round in 1..=3 {
        let mut process = dev(dir.path(), port, &more);
        process.wait_ready(READY_WITHIN).await.expect("ready");
        let mut client = ClusterClient::new(&seeds, Duration::from_secs(6));
        for key in ["a", "b", "c", "d"] {
            let within = Duration::from_secs(20);
            client.insist(key, &["XADD", key, "*", "a", "1"], within).await.expect("added");
            let length = client.insist(key, &["XLEN", key], within).await.expect("read");
            assert_eq!(show(&length), round.to_string());
        }
        let bytes = bytes_in(&data);
        assert!(bytes < 120 << 20, "{bytes} bytes for a few entries");
        // The last round ends without a goodbye.
        process.signal(if round == 2 { Signal::Kill } else { Signal::Terminate }).expect("sent");
        process.wait_exit(Duration::from_secs(10)).await.expect("it ends");
    }
}

#[tokio::test]
async fn help_and_config_say_what_there_is() {
    let weir = weir_binary().expect("weir");
    let run = |arguments: &str| {
        let output = std::process::Command::new(&weir).args(words(arguments)).output().expect("it runs");
        assert!(output.status.success(), "weir {arguments}: {output:?}");
        String::from_utf8(output.stdout).expect("text")
    };
    let help = run("--help");
    for word in ["dev", "start", "config", "redis-cli"] {
        assert!(help.contains(word), "{word} is not in:\n{help}");
    }
    let help = run("start --help");
    for flag in [
        "--name",
        "--dir",
        "--port",
        "--cluster",
        "--bind",
        "--advertise",
        "--shards",
        "--durability",
        "--config",
    ] {
        assert!(help.contains(flag), "{flag} is not in:\n{help}");
    }
    let config = run("config");
    assert!(
        config.lines().any(|line| line.starts_with('#')) && config.contains("durability = \"always\""),
        "{config}"
    );
    let dir = tempfile::tempdir().expect("a directory");
    let file = dir.path().join("redis.conf");
    std::fs::write(&file, "maxclients 200\nsave 900 1\n").expect("written");
    let config = run(&format!("config --redis-conf {}", file.display()));
    assert_eq!(config, "maxclients = 200\n# save 900 1: snapshots are triggered by snapshot-log-bytes\n");
}

#[tokio::test]
async fn a_consumer_that_holds_nothing_is_deleted_from_the_command_line() {
    let cluster = start(3, "").await;
    let weir = weir_binary().expect("weir");
    // Any node will do.
    let at = cluster.address(1);
    let run = |arguments: &str| {
        let all = words(&format!("consumers {arguments} --at {at}"));
        let output = std::process::Command::new(&weir).args(all).output().expect("it runs");
        let text = |bytes| String::from_utf8(bytes).expect("text");
        (output.status.success(), text(output.stdout), text(output.stderr))
    };
    let key = key_led_by(&cluster, 0).await;
    let mut c = connect(&cluster, 0).await;
    assert_eq!(ask(&mut c, &format!("XGROUP CREATE {key} g 0 MKSTREAM")).await, "OK");
    assert_eq!(ask(&mut c, &format!("XADD {key} 1-0 n 1")).await, "1-0");
    ask(&mut c, &format!("XREADGROUP GROUP g busy STREAMS {key} >")).await;
    assert_eq!(ask(&mut c, &format!("XGROUP CREATECONSUMER {key} g idle")).await, "1");
    let (_, table, _) = run(&format!("{key} g"));
    let rows: Vec<Vec<&str>> = table.lines().map(|line| line.split_whitespace().collect()).collect();
    assert_eq!(
        (rows[0][0], &rows[1][..2], &rows[2][..2]),
        ("CONSUMER", &["busy", "1"][..], &["idle", "0"][..])
    );
    let (deleted, _, why) = run(&format!("{key} g --delete busy"));
    assert!(!deleted && why.contains("busy has 1 pending entries"), "{why}");
    assert!(run(&format!("{key} g --delete idle")).0);
    assert!(!run(&format!("{key} g --delete idle")).0, "it is gone");
    let (_, json, _) = run(&format!("{key} g --json"));
    assert!(
        json.starts_with("[{") && json.contains("\"name\":\"busy\"") && !json.contains("idle\""),
        "{json}"
    );
    assert!(run("none g").2.contains("no such key"));
}

#[tokio::test]
async fn the_admin_port_tells_health_and_metrics() {
    let mut cluster = start(3, "").await;
    let admin = cluster.port(0) + 20_000;
    assert!(http_get(admin, "/healthz").await.0.contains("200"));
    assert!(http_get(admin, "/readyz").await.0.contains("200"));
    assert!(http_get(admin, "/nothing").await.0.contains("404"));
    let mut client = ClusterClient::new(&cluster.addresses(), Duration::from_secs(6));
    for n in 0..30 {
        let key = format!("k{n}");
        client.insist(&key, &["XADD", &key, "*", "a", "1"], Duration::from_secs(10)).await.expect("added");
    }
    let (_, metrics) = http_get(admin, "/metrics").await;
    for name in ["command", "fsync", "term", "leader", "pending", "memory"] {
        let found = metrics
            .lines()
            .any(|line| !line.starts_with('#') && line.starts_with("weir_") && line.contains(name));
        assert!(found, "no metric about {name} in:\n{metrics}");
    }
    // Without a majority it lives, but is not ready.
    cluster.kill(1).await.expect("killed");
    cluster.kill(2).await.expect("killed");
    let deadline = Instant::now() + Duration::from_secs(15);
    while http_get(admin, "/readyz").await.0.contains("200") {
        assert!(Instant::now() < deadline, "still ready without a majority");
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    assert!(http_get(admin, "/healthz").await.0.contains("200"));
    cluster.start_all().await.expect("healed");
}

#[tokio::test]
async fn sigterm_hands_leadership_over_and_releases_blocked_readers() {
    let mut cluster = start(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let mut parked = connect(&cluster, 0).await;
    ask(&mut parked, &format!("XADD {key} * a 1")).await;
    ask(&mut parked, &format!("XGROUP CREATE {key} g $")).await;
    parked.send(&words(&format!("XREADGROUP GROUP g c BLOCK 0 STREAMS {key} >"))).await.expect("sent");
    let mut looking = connect(&cluster, 0).await;
    ask_until(&mut looking, "INFO clients", |info| info.contains("blocked_clients:1")).await;

    let before = [1, 2].map(|node| (node, cluster.process(node).expect("it runs").output().len()));
    cluster.terminate(0).await.expect("exit 0");
    // The parked reader is sent away, not left hanging: with a redirect, or by the end of the connection.
    match tokio::time::timeout(Duration::from_secs(1), parked.receive()).await.expect("an end") {
        Ok(reply) => {
            let reply = show(&reply);
            assert!(reply.starts_with("-MOVED") || reply.starts_with("-CLUSTERDOWN"), "{reply}");
        }
        Err(_closed) => {}
    }

    let mut client = client_without(&cluster, 0);
    client.insist(&key, &["XADD", &key, "*", "a", "2"], Duration::from_secs(10)).await.expect("added");
    // Without a handover, a follower would have started an election because its leader fell silent.
    for (node, offset) in before {
        let log = cluster.process(node).expect("it runs").output();
        assert!(!log[offset..].contains("leader_silent_ms"), "{log}");
    }
}

#[tokio::test]
async fn a_parked_reader_of_a_deposed_leader_is_sent_to_the_new_one() {
    let mut cluster = start(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let mut parked = connect(&cluster, 0).await;
    ask(&mut parked, &format!("XADD {key} * a 1")).await;
    parked.send(&words(&format!("XREAD BLOCK 0 STREAMS {key} $"))).await.expect("sent");
    let mut looking = connect(&cluster, 0).await;
    ask_until(&mut looking, "INFO clients", |info| info.contains("blocked_clients:1")).await;
    cluster.pause(0).expect("stopped");
    let others = [cluster.address(1), cluster.address(2)];
    let mut client = ClusterClient::new(&others, Duration::from_secs(2));
    client.insist(&key, &["XADD", &key, "*", "a", "2"], Duration::from_secs(15)).await.expect("a new leader");
    cluster.resume(0).expect("goes on");
    let reply = tokio::time::timeout(Duration::from_secs(10), parked.receive())
        .await
        .expect("an end")
        .expect("a reply");
    let reply = show(&reply);
    let moved = parse_moved(reply.trim_start_matches('-'));
    assert!(
        moved.is_some_and(|(_, to)| to != cluster.address(0)) || reply.starts_with("-CLUSTERDOWN"),
        "{reply}"
    );
}

#[tokio::test]
async fn wait_tells_the_truth() {
    let mut cluster = start(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let mut c = connect(&cluster, 0).await;
    ask(&mut c, &format!("XADD {key} * a 1")).await;
    assert_eq!(ask_until(&mut c, "WAIT 2 1000", |n| n == "2").await, "2");
    // One more than there are: never above the truth, ends at the timeout.
    let began = Instant::now();
    assert_eq!(ask(&mut c, "WAIT 3 300").await, "2");
    assert!(began.elapsed() >= Duration::from_millis(290), "{:?}", began.elapsed());
    assert_eq!(ask(&mut c, "WAIT 0 0").await, "2");
    cluster.pause(2).expect("stopped");
    ask(&mut c, &format!("XADD {key} * a 2")).await;
    assert_eq!(ask(&mut c, "WAIT 2 300").await, "1");
    cluster.resume(2).expect("goes on");
    assert_eq!(ask(&mut c, "WAIT 2 5000").await, "2");
    // Deposed while waiting for ever: it ends, with what was proven.
    cluster.pause(2).expect("stopped");
    ask(&mut c, &format!("XADD {key} * a 3")).await;
    cluster.pause(1).expect("stopped");
    let last = c.call(&["WAIT", "2", "0"], Duration::from_secs(20)).await.expect("an end");
    assert_eq!(show(&last), "1");
    cluster.resume(1).expect("goes on");
    cluster.resume(2).expect("goes on");
}

#[tokio::test]
async fn each_node_tells_what_it_holds_and_a_failover_is_in_the_log_and_the_metrics() {
    let mut cluster = start(3, "").await;
    let key = key_led_by(&cluster, 0).await;
    let mut c = connect(&cluster, 0).await;
    ask(&mut c, &format!("XADD {key} * a 1")).await;
    assert_eq!(ask(&mut c, "DBSIZE").await, "1");
    assert_eq!(ask(&mut c, &format!("CLUSTER COUNTKEYSINSLOT {}", slot_of(key.as_bytes()))).await, "1");
    assert!(ask(&mut c, "CLUSTER INFO").await.contains("cluster_state:ok"));
    assert!(ask(&mut c, "INFO keyspace").await.contains("db0:keys=1,"));
    let told = async |port: u16| {
        let (_, page) = http_get(port + 20_000, "/metrics").await;
        let sum = |name: &str| sum_in(&page, name);
        (sum("weir_streams"), sum("weir_data_bytes"), sum("weir_raft_elections_total"))
    };
    let (streams, bytes, _) = told(cluster.port(0)).await;
    assert!(streams == 1.0 && bytes > 0.0, "{streams} streams, {bytes} bytes");
    let (port, logs) = (cluster.port(1), [cluster.log(1), cluster.log(2)]);
    let taken_over = || {
        let logs = logs.iter().map(|log| std::fs::read_to_string(log).expect("a log"));
        logs.map(|log| log.matches("serving as leader").count()).sum::<usize>()
    };
    let before = (told(port).await.2, taken_over());
    cluster.kill(0).await.expect("killed");
    let mut client = client_without(&cluster, 0);
    client.insist(&key, &["XLEN", &key], Duration::from_secs(20)).await.expect("another leads");
    let deadline = Instant::now() + Duration::from_secs(15);
    loop {
        let after = (told(port).await.2, taken_over());
        if after.0 > before.0 && after.1 > before.1 {
            let has_cause = |log| std::fs::read_to_string(log).expect("a log").contains("leader_silent_ms");
            assert!(logs.iter().any(has_cause), "the election is logged with its cause");
            break;
        }
        assert!(Instant::now() < deadline, "{before:?}, then {after:?}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test]
async fn any_node_redirects_to_the_leader_and_never_to_itself() {
    let cluster = start(3, "").await;
    for leader in 0..3 {
        let key = key_led_by(&cluster, leader).await;
        for node in 0..3 {
            let mut c = connect(&cluster, node).await;
            let reply = ask(&mut c, &format!("XLEN {key}")).await;
            if node == leader {
                assert_eq!(reply, "0");
            } else {
                assert_eq!(reply, format!("-MOVED {} {}", slot_of(key.as_bytes()), cluster.address(leader)));
            }
        }
    }
}

#[tokio::test]
async fn a_node_that_was_away_long_catches_up_by_a_snapshot() {
    let mut cluster = start(3, "--snapshot-log-bytes 200000 --wal-segment-bytes 262144").await;
    let key = key_led_by(&cluster, 0).await;
    let mut c = connect(&cluster, 0).await;
    ask(&mut c, &format!("XADD {key} * a 0")).await;
    ask(&mut c, &format!("XGROUP CREATE {key} g 0")).await;
    cluster.kill(2).await.expect("killed");
    let value = "x".repeat(500);
    let mut pipeline = Vec::new();
    for _ in 0..4_000 {
        pipeline.extend_from_slice(format!("XADD {key} * f {value}\r\n").as_bytes());
    }
    c.send_raw(&pipeline).await.expect("sent");
    for _ in 0..4_000 {
        let reply = show(&c.receive().await.expect("an id"));
        assert!(!reply.starts_with('-'), "{reply}");
    }
    ask(&mut c, &format!("XREADGROUP GROUP g c COUNT 10 STREAMS {key} >")).await;
    // The log has to forget what the node lacks, or it would be sent that.
    let deadline = Instant::now() + Duration::from_secs(15);
    while metric(&cluster, 0, "weir_wal_live_bytes", &[]).await.is_none_or(|bytes| bytes > 1e6) {
        assert!(Instant::now() < deadline, "the log keeps all of it");
        ask(&mut c, "BGSAVE").await;
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    cluster.start_node(2).await.expect("ready");
    let mut follower =
        Connection::open(&cluster.address(2), Duration::from_secs(5)).await.expect("a connection");
    assert_eq!(ask(&mut follower, "READONLY").await, "OK");
    ask_until(&mut follower, &format!("XLEN {key}"), |n| n == "4001").await;
    let (_, page) = http_get(cluster.port(2) + 20_000, "/metrics").await;
    assert!(sum_in(&page, "weir_snapshot_installs_total") > 0.0, "{page}");
    // And it can carry on alone with one other.
    ask_until(&mut c, "WAIT 2 100", |n| n == "2").await;
    cluster.kill(0).await.expect("killed");
    let mut client = client_without(&cluster, 0);
    let pending =
        client.insist(&key, &["XPENDING", &key, "g"], Duration::from_secs(20)).await.expect("answered");
    assert!(show(&pending).starts_with("[10, "), "{}", show(&pending));
}

#[tokio::test]
async fn a_dead_node_takes_one_line_and_another_when_it_is_back() {
    let mut cluster = start(3, "").await;
    let lines = |cluster: &TestCluster| std::fs::read_to_string(cluster.log(0)).expect("a log");
    let count = |text: &str, what: &str| text.lines().filter(|line| line.contains(what)).count();
    // A node that starts before another may have missed it for a moment.
    let deadline = tokio::time::Instant::now() + Duration::from_secs(15);
    let settled =
        |text: &str| count(text, "peer is reachable again") == count(text, "peer stopped responding");
    while !settled(&lines(&cluster)) {
        assert!(tokio::time::Instant::now() < deadline, "a node that runs is missed");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    let before = lines(&cluster).lines().count();
    let missed = count(&lines(&cluster), "peer stopped responding");
    cluster.kill(2).await.expect("killed");
    while count(&lines(&cluster), "peer stopped responding") == missed {
        assert!(tokio::time::Instant::now() < deadline, "nobody misses it");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    // Twenty heartbeats of every group.
    tokio::time::sleep(Duration::from_secs(3)).await;
    let dead = lines(&cluster);
    assert_eq!(count(&dead, "peer stopped responding"), missed + 1, "{dead}");
    assert!(dead.lines().count() < before + 20, "{dead}");
    cluster.start_all().await.expect("back");
    while !settled(&lines(&cluster)) {
        assert!(tokio::time::Instant::now() < deadline + Duration::from_secs(30), "nobody sees it");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert_eq!(count(&lines(&cluster), "peer stopped responding"), missed + 1);
}

/// A number of each shard, all of them together.
fn sum_in(page: &str, name: &str) -> f64 {
    let lines = page.lines().filter(|line| line.starts_with(&format!("{name}{{")));
    lines.filter_map(|line| line.rsplit(' ').next()?.parse::<f64>().ok()).sum()
}

mod system {
    use super::*;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn without_a_majority_nothing_is_answered_as_done() {
        let mut cluster = start(3, "--write-timeout-ms 2000").await;
        let key = key_led_by(&cluster, 0).await;
        let mut c = connect(&cluster, 0).await;
        ask(&mut c, &format!("XADD {key} * a 1")).await;
        cluster.pause(1).expect("stopped");
        cluster.pause(2).expect("stopped");
        let refused = Duration::from_secs(20);
        let mut answers = Vec::new();
        for command in [format!("XADD {key} * a 2"), format!("XLEN {key}"), format!("XADD {key} * a 3")] {
            answers.push(show(&c.call(&words(&command), refused).await.expect("an answer")));
        }
        for answer in &answers {
            assert!(answer.starts_with("-CLUSTERDOWN") || answer.starts_with("-UNKNOWN"), "{answers:?}");
        }
        assert!(answers[2].starts_with("-CLUSTERDOWN"), "refused at once by then: {answers:?}");
        cluster.resume(1).expect("goes on");
        cluster.resume(2).expect("goes on");
        let mut client = ClusterClient::new(&cluster.addresses(), Duration::from_secs(6));
        let length = client.insist(&key, &["XLEN", &key], Duration::from_secs(20)).await.expect("healed");
        let unknown = answers.iter().filter(|a| a.starts_with("-UNKNOWN")).count();
        let length: usize = show(&length).parse().expect("a number");
        assert!((1..=1 + unknown).contains(&length), "{length} entries, {answers:?}");
    }
}
