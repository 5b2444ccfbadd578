//! Nothing is popped or delivered for the plain-port clients of a node that has gone silent.

use std::time::Duration;
use tokio::time::sleep;
use weir_harness::connection::{Connection, words};
use weir_harness::process::Cluster;
use weir_harness::slow::Conditions;
use weir_harness::testing::{
    ask, assert_has, leader_of, metric, plain, prepare, receive, script, script_eventually, start, wait_until,
};

const SETTINGS: &str = "--shards 1 --plain-port {plain-port}";
/// The promised second, and an allowance for the round trips of a loaded machine.
const SILENCE: Duration = Duration::from_secs(2);

/// Sends `command` to `node`, and waits until it is blocked at `leader`.
async fn block(cluster: &Cluster, node: usize, leader: usize, command: &str) -> Connection {
    let before = metric(cluster, leader, "weir_waiters", &[]).await;
    let mut worker = plain(cluster, node).await;
    worker.send(&words(command)).await.unwrap();
    wait_until(command, async || metric(cluster, leader, "weir_waiters", &[]).await > before).await;
    worker
}

#[tokio::test]
async fn the_workers_of_a_frozen_node_are_skipped_and_keep_their_place() {
    let mut cluster = start(3, SETTINGS).await;
    let leader = leader_of(&cluster, "any").await;
    let (frozen, healthy) = ((leader + 1) % 3, (leader + 2) % 3);
    let mut producer = plain(&cluster, leader).await;
    let setup = "
        XGROUP CREATE log g 0 MKSTREAM => OK
        XGROUP CREATE timed g 0 MKSTREAM => OK
        XGROUP POLICY timed g ACKWAIT 1h => OK";
    script(&mut producer, setup).await;
    let mut workers = Vec::new();
    for command in [
        "BRPOP list 0",
        "BLMOVE {m}from {m}to LEFT LEFT 0",
        "BZPOPMIN set 0",
        "XREADGROUP GROUP g c BLOCK 0 STREAMS log >",
        "XTAKE timed g c BLOCK 0",
    ] {
        workers.push(block(&cluster, frozen, leader, command).await);
    }
    let mut first = block(&cluster, frozen, leader, "BRPOP shared 0").await;
    let mut second = block(&cluster, healthy, leader, "BRPOP shared 0").await;
    let _third = block(&cluster, leader, leader, "BRPOP shared 0").await;

    cluster.pause(frozen).unwrap();
    sleep(SILENCE).await;
    ask(&mut producer, "XSCHEDULE ADD timed t IN 1ms f job").await;
    script_eventually(&mut producer, "XLEN timed => 1").await;
    let jobs = "
        LPUSH list job => 1
        EVAL return(redis.call('LPUSH',KEYS[1],'job')) 1 {m}from => 1
        ZADD set 1 job => 1
        XADD log 1-1 f job => 1-1
        LPUSH shared a => 1
        EXISTS list => 1
        EXISTS {m}from => 1
        EXISTS set => 1
        XPENDING log g - + 1 => []
        XPENDING timed g - + 1 => []";
    script(&mut producer, jobs).await;
    assert_eq!(receive(&mut second).await, "[shared, a]");

    cluster.resume(frozen).unwrap();
    for worker in &mut workers {
        assert_has(&receive(worker).await, "job");
    }
    script(&mut producer, "LPUSH shared b => 1").await;
    assert_eq!(receive(&mut first).await, "[shared, b]");
}

#[tokio::test]
async fn late_requests_of_a_frozen_node_take_nothing() {
    let mut cluster = prepare(3, SETTINGS);
    let conditions = Conditions::attach(&mut cluster).await.unwrap();
    cluster.start_all().await.unwrap();
    let leader = leader_of(&cluster, "q").await;
    let frozen = (leader + 1) % 3;
    let mut producer = plain(&cluster, leader).await;
    let _blocked = block(&cluster, frozen, leader, "BRPOP q 0").await;

    // This also holds the reply to a probe, which must not count as a sign of life when it arrives.
    conditions.gates().hold(move |direction| direction.from == frozen);
    let mut workers = Vec::new();
    for command in ["BRPOP q 0", "RPOP q", "RPOPLPUSH q {q}to", "EVAL return(redis.call('RPOP',KEYS[1])) 1 q"]
    {
        let mut worker = plain(&cluster, frozen).await;
        worker.send(&words(command)).await.unwrap();
        workers.push(worker);
    }
    sleep(Duration::from_millis(300)).await;
    cluster.pause(frozen).unwrap();
    sleep(SILENCE).await;
    script(&mut producer, "LPUSH q job => 1").await;
    conditions.gates().open();
    for _ in 0..20 {
        script(&mut producer, "LLEN q => 1").await;
        sleep(Duration::from_millis(20)).await;
    }
    cluster.kill(frozen).await.unwrap();
    script(&mut producer, "RPOP q => job").await;
}

#[tokio::test]
async fn scripts_that_were_queued_when_their_node_froze_take_nothing() {
    let mut cluster = start(3, &format!("{SETTINGS} --busy-reply-threshold 60000")).await;
    let leader = leader_of(&cluster, "q").await;
    let frozen = (leader + 1) % 3;
    let (mut producer, mut spinner) = (plain(&cluster, leader).await, plain(&cluster, leader).await);
    let mut worker = plain(&cluster, frozen).await;
    ask(&mut worker, "RPOP q").await;
    spinner.send(&["EVAL", "while true do end", "1", "q"]).await.unwrap();
    sleep(Duration::from_millis(300)).await;
    worker.send(&words("EVAL return(redis.call('RPOP',KEYS[1])) 1 q")).await.unwrap();
    sleep(Duration::from_millis(300)).await;
    cluster.pause(frozen).unwrap();
    sleep(SILENCE).await;
    script(&mut producer, "LPUSH q job => 1").await;
    let mut operator = weir_harness::testing::connect(&cluster, leader).await;
    script_eventually(&mut operator, "SCRIPT KILL => OK").await;
    assert_has(&receive(&mut spinner).await, "killed");
    // This script runs after the worker's.
    script(&mut producer, "EVAL return(redis.call('LLEN',KEYS[1])) 1 q => 1").await;
}
