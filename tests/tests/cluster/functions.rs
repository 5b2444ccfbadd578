//! Libraries of functions belong to the whole cluster; scripts run where their keys are.

use std::collections::BTreeSet;
use std::time::Duration;
use weir_harness::client::ClusterClient;
use weir_harness::connection::show;
use weir_harness::testing::{ask, call, connect, key_led_by, plain, start, start_with_defaults};

const PATIENCE: Duration = Duration::from_secs(10);
const LIBRARY: &str = "#!lua name=lib
    redis.register_function('add', function(keys, args) return redis.call('INCRBY', keys[1], args[1]) end)";

#[tokio::test]
async fn functions_and_scripts_are_known_everywhere_and_survive_kill_9_of_all() {
    let mut cluster = start(3, "--plain-port {plain-port}").await;
    let mut first = connect(&cluster, 0).await;
    assert_eq!(call(&mut first, &["FUNCTION", "LOAD", LIBRARY]).await, "lib");
    let sha = call(&mut first, &["SCRIPT", "LOAD", "return ARGV[1]"]).await;
    let payload = first.call(&["FUNCTION", "DUMP"], PATIENCE).await.expect("an answer");
    for round in 1..=2 {
        for node in 0..3 {
            // Whatever this node leads by now.
            let mut c = plain(&cluster, node).await;
            for key in ["a", "b", "c"] {
                let sum = 5 * (3 * (round - 1) + node + 1);
                assert_eq!(ask(&mut c, &format!("FCALL add 1 {key} 5")).await, sum.to_string());
            }
            // Clients of clusters send it to a node of each shard.
            let mut c = connect(&cluster, node).await;
            assert_eq!(call(&mut c, &["FUNCTION", "LOAD", LIBRARY]).await, "lib");
            assert_eq!(ask(&mut c, &format!("EVALSHA {sha} 0 known")).await, "known");
        }
        for node in 0..3 {
            cluster.kill(node).await.expect("killed");
        }
        cluster.start_all().await.expect("back again");
    }
    for node in 0..3 {
        let mut c = connect(&cluster, node).await;
        assert_eq!(ask(&mut c, "FUNCTION DELETE lib").await, "OK");
        assert_eq!(ask(&mut c, "FCALL add 0").await, "-ERR Function not found");
        assert_eq!(ask(&mut c, "FUNCTION DELETE other").await, "-ERR Library not found");
    }
    let mut c = connect(&cluster, 1).await;
    let payload = payload.bytes().expect("a payload").to_vec();
    let restore: [&[u8]; 3] = [b"FUNCTION", b"RESTORE", &payload];
    assert_eq!(show(&c.call(&restore, PATIENCE).await.expect("an answer")), "OK");
    assert_eq!(ask(&mut c, "FUNCTION DELETE lib").await, "OK");
}

#[tokio::test]
async fn at_the_plain_port_a_script_that_names_no_key_finds_its_keys() {
    let cluster = start(3, "--plain-port {plain-port}").await;
    let mut c = plain(&cluster, 0).await;
    assert_eq!(call(&mut c, &["FUNCTION", "LOAD", LIBRARY]).await, "lib");
    assert_eq!(call(&mut c, &["FUNCTION", "LOAD", LIBRARY]).await, "-ERR Library 'lib' already exists");
    for node in 0..3 {
        let key = key_led_by(&cluster, node).await;
        let script = format!("return redis.call('INCR', '{key}')");
        assert_eq!(call(&mut c, &["EVAL", &script, "0"]).await, "1");
        assert_eq!(ask(&mut c, &format!("FCALL add 1 {key} 2")).await, "3");
        assert_eq!(ask(&mut c, "WAIT 1 5000").await.parse::<u64>().expect("a number").min(1), 1);
    }
}

/// Without a lock: a call moves its jobs or none, so one whose answer was lost may be repeated.
#[tokio::test]
async fn several_movers_move_each_job_once_while_their_leader_dies() {
    const JOBS: usize = 500;
    const OUTAGE: Duration = Duration::from_secs(20);
    const MOVE: &str = "
        local due = redis.call('ZRANGE', KEYS[1], 0, 1)
        for _, job in ipairs(due) do
            redis.call('XADD', KEYS[2], '*', 'job', job)
            redis.call('ZREM', KEYS[1], job)
        end
        return #due";
    let mut cluster = start_with_defaults(3, "").await;
    let tag = key_led_by(&cluster, 0).await;
    let (due, jobs) = (format!("{{{tag}}}:due"), format!("{{{tag}}}:jobs"));
    let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
    let mut add = vec!["ZADD".to_owned(), due.clone()];
    add.extend((0..JOBS).flat_map(|n| [n.to_string(), format!("job-{n}")]));
    client.insist(&due, &add, OUTAGE).await.expect("added");
    let movers: Vec<_> = (0..3)
        .map(|_| {
            let (due, jobs) = (due.clone(), jobs.clone());
            let mut client = ClusterClient::new(&cluster.addresses(), PATIENCE);
            tokio::spawn(async move {
                let command = ["EVAL", MOVE, "2", &due, &jobs];
                while show(&client.insist(&due, &command, OUTAGE).await.expect("moved")) != "0" {}
            })
        })
        .collect();
    let length = ["XLEN", &jobs];
    while show(&client.insist(&jobs, &length, OUTAGE).await.expect("a length")) == "0" {}
    cluster.kill(0).await.expect("killed");
    for mover in movers {
        mover.await.expect("all are moved");
    }
    let entries = client.insist(&jobs, &["XRANGE", &jobs, "-", "+"], OUTAGE).await.expect("entries");
    let entries = show(&entries);
    let moved: Vec<&str> = entries.split([' ', ']']).filter(|word| word.starts_with("job-")).collect();
    assert_eq!((moved.len(), moved.iter().collect::<BTreeSet<_>>().len()), (JOBS, JOBS));
}
