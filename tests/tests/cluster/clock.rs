//! Wall clock steps.
// Builds without debug assertions have no clock hook.
#![cfg(debug_assertions)]

use crate::environment::wait_for_log;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, sleep};
use weir_harness::client::ClusterClient;
use weir_harness::connection::{show, words};
use weir_harness::testing::{
    PATIENCE, TestCluster, ask, assert_has, connect, metric, prepare, script, script_eventually, wait_until,
};

const HOUR_MS: i64 = 3_600_000;
/// Longer than it takes to confirm a step.
const OBSERVATION: Duration = Duration::from_secs(4);
/// One key in each of three shards.
const KEYS: [&str; 3] = ["a", "b", "c"];

fn now_ms() -> i64 {
    SystemTime::now().duration_since(UNIX_EPOCH).unwrap().as_millis() as i64
}

struct Clocks {
    cluster: TestCluster,
    client: ClusterClient,
}

impl Clocks {
    async fn start(nodes: u16) -> Self {
        let mut cluster = prepare(nodes, "");
        for node in 0..cluster.len() {
            let file = cluster.log(node).with_extension("clock");
            cluster.set_variable(node, "WEIR_TEST_CLOCK", &file.display().to_string());
        }
        cluster.start_all().await.unwrap();
        let mut clocks = Self { client: ClusterClient::new(&cluster.addresses(), PATIENCE), cluster };
        assert_eq!(clocks.hours_ahead().await, [0; 3]);
        clocks
    }

    fn set(&self, nodes: &[usize], hours: i64) {
        for node in nodes {
            std::fs::write(self.cluster.log(*node).with_extension("clock"), (hours * HOUR_MS).to_string())
                .unwrap();
        }
    }

    async fn call(&mut self, command: &str) -> String {
        let command = words(command);
        show(&self.client.insist(&command[1], &command, PATIENCE).await.unwrap())
    }

    /// How far a new id in each shard is ahead of real time.
    async fn hours_ahead(&mut self) -> Vec<i64> {
        let mut hours = Vec::new();
        for key in KEYS {
            // An existing stream would keep its ids increasing whatever the clock does.
            self.call(&format!("DEL {key}")).await;
            let id = self.call(&format!("XADD {key} * f v")).await;
            let ms: i64 = id.split('-').next().unwrap().parse().unwrap();
            hours.push((ms - now_ms() + 60_000).div_euclid(HOUR_MS));
        }
        hours
    }

    async fn reaches(&mut self, hours: i64) {
        let deadline = Instant::now() + PATIENCE;
        while self.hours_ahead().await != [hours; 3] {
            assert!(Instant::now() < deadline, "ids did not move {hours} h ahead");
            sleep(Duration::from_millis(100)).await;
        }
    }

    async fn stays_at(&mut self, hours: i64) {
        let end = Instant::now() + OBSERVATION;
        while Instant::now() < end {
            assert_eq!(self.hours_ahead().await, [hours; 3]);
            sleep(Duration::from_millis(200)).await;
        }
    }

    /// Waits until `node` reports that cluster time is `hours` ahead of the clocks.
    async fn wait_for_offset(&self, node: usize, hours: i64) {
        wait_until("the node reports the offset", async || {
            let seconds = metric(&self.cluster, node, "weir_cluster_time_offset_seconds", &[]).await;
            seconds.is_some_and(|seconds| (seconds / 3600.0).round() as i64 == hours)
        })
        .await;
    }

    /// Leaves cluster time an hour ahead of correct clocks.
    async fn step_and_correct(&mut self) {
        let nodes = Vec::from_iter(0..self.cluster.len());
        self.set(&nodes, 1);
        self.reaches(1).await;
        self.set(&nodes, 0);
        for node in nodes {
            self.wait_for_offset(node, 1).await;
        }
    }

    async fn wait_for_alarm(&self, raised: bool) {
        let deadline = Instant::now() + PATIENCE;
        for node in 0..self.cluster.len() {
            while metric(&self.cluster, node, "weir_clock_refused_step_ms", &[]).await.map(|ms| ms > 0.0)
                != Some(raised)
            {
                assert!(Instant::now() < deadline, "node {node}: the alarm did not become {raised}");
                sleep(Duration::from_millis(100)).await;
            }
        }
    }
}

#[tokio::test]
async fn after_all_clocks_step_forward_trimming_by_age_keeps_new_entries() {
    let mut clocks = Clocks::start(3).await;
    clocks.set(&[0, 1, 2], 1);
    clocks.reaches(1).await;
    assert_eq!(clocks.call(&format!("XTRIM a MINID {}", now_ms() + HOUR_MS - 600_000)).await, "0");
}

#[tokio::test]
async fn a_forward_step_releases_no_burst_of_deliveries_or_occurrences() {
    let mut clocks = Clocks::start(1).await;
    let client = &mut connect(&clocks.cluster, 0).await;
    script(
        client,
        "XGROUP CREATE s g 0 MKSTREAM => OK
         XGROUP POLICY s g RATE 1 1h => OK
         XADD s 1-1 n 1 => 1-1
         XREADGROUP GROUP g ann STREAMS s > => [[s, [[1-1, [n, 1]]]]]
         XSCHEDULE ADD s t EVERY 2h n 2 => 1
         XSCHEDULE ADD cron t CRON @hourly n 2 => 1",
    )
    .await;
    clocks.set(&[0], 21);
    clocks.reaches(21).await;
    script_eventually(client, "XLEN s => 2\nXRANGE cron - + COUNT 1 => [[?-?, [n, 2]]]").await;
    script(client, "XREADGROUP GROUP g ann STREAMS s > => nil\nXSCHEDULE LEN cron => 1").await;
    // A full hour may pass during the test.
    assert!(["1", "2"].contains(&&*ask(client, "XLEN cron").await));
}

#[tokio::test]
async fn a_single_node_follows_its_clock_forward_but_not_back_across_a_restart() {
    let mut clocks = Clocks::start(1).await;
    clocks.set(&[0], 24);
    clocks.reaches(24).await;
    clocks.set(&[0], 0);
    clocks.cluster.kill(0).await.unwrap();
    clocks.cluster.start_all().await.unwrap();
    assert_eq!(clocks.hours_ahead().await, [24; 3]);
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_step_is_followed_once_it_reaches_a_majority_even_with_a_node_down() {
    let mut clocks = Clocks::start(3).await;
    clocks.set(&[0], 1);
    clocks.stays_at(0).await;
    clocks.cluster.kill(2).await.unwrap();
    clocks.stays_at(0).await;
    clocks.set(&[1], 1);
    clocks.reaches(1).await;
    // The third node returns with its old clock.
    clocks.cluster.start_all().await.unwrap();
    clocks.stays_at(1).await;
    clocks.set(&[0, 1, 2], -1);
    clocks.stays_at(1).await;
}

#[tokio::test]
async fn a_step_past_the_limit_raises_an_alarm_whose_remedy_works() {
    let mut clocks = Clocks::start(3).await;
    clocks.call("SET lease v EX 3600").await;
    clocks.set(&[0, 1, 2], 48);
    clocks.wait_for_alarm(true).await;
    // A node that restarts refuses the step too.
    clocks.cluster.kill(0).await.unwrap();
    clocks.cluster.start_all().await.unwrap();
    clocks.wait_for_alarm(true).await;
    assert_eq!(clocks.hours_ahead().await, [0; 3]);
    assert_eq!(clocks.call("GET lease").await, "v");
    for node in 0..3 {
        wait_for_log(&clocks.cluster.log(node), "CONFIG SET clock").await;
        let log = clocks.cluster.process(node).unwrap().output();
        let remedy = log.split('`').find(|text| text.starts_with("CONFIG SET clock")).expect("a remedy");
        assert_eq!(ask(&mut connect(&clocks.cluster, node).await, remedy).await, "OK");
    }
    clocks.reaches(48).await;
    clocks.wait_for_alarm(false).await;
    assert_eq!(clocks.call("GET lease").await, "nil");
}

#[tokio::test]
async fn a_time_that_is_ahead_of_the_clocks_is_reported_and_survives_a_rolling_restart() {
    let mut clocks = Clocks::start(3).await;
    clocks.step_and_correct().await;
    let status = clocks.cluster.weir(0, "status").await.unwrap();
    assert!(!status.success(), "{status}");
    assert_has(&status.stdout, "ahead of the nodes' clocks");
    assert_has(&clocks.cluster.weir(0, "doctor --json").await.unwrap().stdout, "cluster-time-offset");

    // Nothing is written and no key has a TTL, so only the peers know how much time passes.
    let id_ms = |id: String| id.split('-').next().unwrap().parse::<u128>().unwrap();
    let (first_ms, since) = (id_ms(clocks.call("XADD a * f v").await), Instant::now());
    sleep(OBSERVATION).await;
    for node in 0..3 {
        clocks.cluster.kill(node).await.unwrap();
        clocks.cluster.start_all().await.unwrap();
        clocks.wait_for_offset(node, 1).await;
    }
    clocks.cluster.operate(0, "status --wait").await.unwrap();
    let real_ms = since.elapsed().as_millis();
    let counted_ms = id_ms(clocks.call("XADD a * f v").await) - first_ms;
    assert!(counted_ms > real_ms / 2, "{counted_ms} ms of {real_ms} were counted");
}

#[tokio::test]
async fn a_full_restart_keeps_the_idle_time_of_a_cluster_that_is_ahead_of_its_clocks() {
    let mut clocks = Clocks::start(1).await;
    clocks.step_and_correct().await;
    clocks.call("SET lock v PX 600000").await;
    let applied = async |clocks: &Clocks| {
        let mut sum = 0.0;
        for shard in ["0", "1", "2"] {
            sum += metric(&clocks.cluster, 0, "weir_raft_applied_index", &[shard]).await.unwrap_or(0.0);
        }
        sum
    };
    // A new cluster logs a few entries of its own, which must not be mistaken for those that record the time.
    wait_until("two seconds have passed", async || {
        clocks.call("PTTL lock").await.parse::<i64>().unwrap() < 598_000
    })
    .await;
    let before = applied(&clocks).await;
    wait_until("the idle shard logs its time", async || applied(&clocks).await >= before + 3.0).await;
    clocks.cluster.kill(0).await.unwrap();
    clocks.cluster.start_all().await.unwrap();
    let left_ms: i64 = clocks.call("PTTL lock").await.parse().unwrap();
    assert!((1..598_500).contains(&left_ms), "{left_ms} ms are left");
    wait_until("time runs without a write", async || clocks.call("PTTL lock").await != left_ms.to_string())
        .await;
}

#[tokio::test]
async fn a_step_on_an_idle_shard_refills_no_rate_after_a_restart() {
    const READ: &str = "XREADGROUP GROUP g c STREAMS {b}s >";
    let mut clocks = Clocks::start(1).await;
    let setup = "XGROUP CREATE {b}s g 0 MKSTREAM => OK
        XGROUP POLICY {b}s g RATE 1 5400000 => OK
        XADD {b}s 1-1 f v => 1-1
        XADD {b}s 2-1 f v => 2-1";
    let mut client = connect(&clocks.cluster, 0).await;
    script(&mut client, setup).await;
    assert_has(&ask(&mut client, READ).await, "1-1");
    assert_eq!(ask(&mut client, "XACK {b}s g 1-1").await, "1");
    // Let the entries of a new cluster pass.
    sleep(OBSERVATION).await;
    let applied = async || metric(&clocks.cluster, 0, "weir_raft_applied_index", &["0"]).await;
    let before = applied().await;
    clocks.set(&[0], 1);
    wait_until("the idle shard logs the step", async || applied().await > before).await;

    // Only the hour of downtime counts toward the window of 90 minutes.
    clocks.cluster.kill(0).await.unwrap();
    clocks.set(&[0], 2);
    clocks.cluster.start_all().await.unwrap();
    clocks.reaches(2).await;
    assert_eq!(ask(&mut connect(&clocks.cluster, 0).await, READ).await, "nil");
}

#[tokio::test]
async fn the_first_locks_after_a_full_restart_last_although_only_one_entry_has_the_time() {
    let mut clocks = Clocks::start(3).await;
    clocks.set(&[0, 1, 2], 1);
    sleep(OBSERVATION).await;
    for node in 0..3 {
        clocks.wait_for_offset(node, 0).await;
    }
    // No later write stores the fact that this one is committed.
    clocks.call("SET a v").await;
    clocks.set(&[0, 1, 2], 0);
    for node in 0..3 {
        clocks.wait_for_offset(node, 1).await;
    }
    for node in 0..3 {
        clocks.cluster.kill(node).await.unwrap();
    }
    for node in 0..3 {
        clocks.cluster.spawn(node).unwrap();
    }
    let addresses = clocks.cluster.addresses();
    let lock = async |key: &str| {
        let (mut client, command) =
            (ClusterClient::new(&addresses, PATIENCE), words(&format!("SET {key} held EX 1800")));
        client.insist(&command[1], &command, PATIENCE).await.unwrap();
    };
    tokio::join!(lock("{a}lock"), lock("{b}lock"), lock("{c}lock"));
    clocks.reaches(1).await;
    for key in KEYS {
        assert_eq!(clocks.call(&format!("GET {{{key}}}lock")).await, "held");
    }
}
