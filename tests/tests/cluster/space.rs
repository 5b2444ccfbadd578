//! Small volumes, snapshot cost and follower catch-up. Tests that mount a volume need root.

pub(crate) mod queue;

use futures_util::future::join_all;
use rand::distr::{Alphanumeric, SampleString};
use rand::{SeedableRng, rngs::StdRng};
use std::path::PathBuf;
use std::process::Command;
use std::time::Duration;
use weir_harness::client::ClusterClient;
use weir_harness::connection::{show, words};
use weir_harness::disk::bytes_in;
use weir_harness::process::Cluster;
use weir_harness::testing::{
    TestCluster, ask, connect, http_get, leader_of, metric, prepare, script, start, wait_within,
};
use weir_tests::chaos::sandbox::mount_tmpfs;

const MIB: usize = 1 << 20;
const PATIENCE: Duration = Duration::from_secs(60);
/// One key in each of three shards.
const KEYS: [&str; 3] = ["a", "b", "c"];

/// A tmpfs volume that is unmounted on drop.
pub(crate) struct Mount(PathBuf);

impl Mount {
    pub(crate) fn new(path: PathBuf, bytes: usize) -> Self {
        mount_tmpfs(&path, Some(bytes as u64)).expect("this test needs root, to mount a tmpfs");
        Self(path)
    }
}

impl Drop for Mount {
    fn drop(&mut self) {
        let _ = Command::new("umount").arg("-l").arg(&self.0).status();
    }
}

/// Three running nodes, each on a volume of its own.
async fn on_volumes(bytes: usize, arguments: &str) -> (TestCluster, Vec<Mount>) {
    let mut cluster = prepare(3, arguments);
    let mounts = mount_volumes(&cluster, bytes);
    cluster.start_all().await.expect("ready");
    (cluster, mounts)
}

fn mount_volumes(cluster: &Cluster, bytes: usize) -> Vec<Mount> {
    (0..3).map(|node| Mount::new(cluster.data(node), bytes)).collect()
}

/// A value that still takes three quarters of its size in a block file.
pub(crate) fn random_text(bytes: usize) -> String {
    Alphanumeric.sample_string(&mut StdRng::seed_from_u64(1), bytes)
}

/// Runs `command` with `count` values of `bytes`. Follows redirects; any other error, such as OOM, is returned.
async fn write(addresses: &[String], command: &str, bytes: usize, count: usize) -> Result<(), String> {
    let mut client = ClusterClient::new(addresses, PATIENCE);
    let mut command = words(command);
    command.push(random_text(bytes));
    for done in 0..count {
        let reply = client.insist(&command[1], &command, PATIENCE).await;
        reply.map_err(|error| format!("{error} after {done} of {count} writes"))?;
    }
    Ok(())
}

async fn run(cluster: &Cluster, command: &str) -> String {
    let command = words(command);
    let reply =
        ClusterClient::new(&cluster.addresses(), PATIENCE).insist(&command[1], &command, PATIENCE).await;
    show(&reply.expect("a reply"))
}

/// Appends `total` bytes from four clients per key to streams that keep `live` bytes together.
async fn churn(cluster: &Cluster, keys: &[&str], entry: usize, live: usize, total: usize) {
    let clients = keys.repeat(4);
    let (length, count) = (live / entry / keys.len(), total / entry / clients.len());
    let writers = clients.iter().map(|key| async move {
        write(&cluster.addresses(), &format!("XADD {key} MAXLEN {length} * f"), entry, count).await
    });
    join_all(writers).await.into_iter().for_each(|result| result.expect("writes never stop"));
}

async fn eventually(what: &str, condition: impl AsyncFn() -> bool) {
    wait_within(PATIENCE, what, condition).await;
}

async fn expect_probe(cluster: &Cluster, node: usize, path: &str, code: &str, text: &str) {
    eventually(&format!("{path} of node {node} says {text}"), async || {
        let (status, body) = http_get(cluster.port(node) + 20_000, path).await;
        status.contains(code) && body.starts_with(text)
    })
    .await;
}

async fn expect_all_ready(cluster: &Cluster) {
    for node in 0..3 {
        expect_probe(cluster, node, "/readyz", "200", "ready").await;
    }
}

/// Each shard's leader learns separately, and later than the probes, that the other replicas have room again.
async fn expect_writes_to_resume(cluster: &Cluster) {
    for key in KEYS {
        let set = format!("SET {{{key}}}probe");
        eventually("writes resume", async || write(&cluster.addresses(), &set, 1, 1).await.is_ok()).await;
    }
}

async fn ask_node(cluster: &Cluster, node: usize, command: &str) -> String {
    show(&connect(cluster, node).await.call(&words(command), PATIENCE).await.expect("a reply"))
}

/// The entry that deletes the data also makes a regular snapshot due, which keeps a quarter of the threshold as a tail.
#[tokio::test]
async fn deleted_data_leaves_the_log_even_if_a_regular_snapshot_comes_first() {
    let cluster = start(1, "--shards 1 --wal-segment-bytes 1048576 --snapshot-log-bytes 8000000").await;
    write(&cluster.addresses(), "RPUSH a", 100_000, 75).await.expect("written");
    let commands =
        format!("MULTI => OK\nRPUSH a {} => QUEUED\nDEL a => QUEUED\nEXEC => [76, 1]", random_text(MIB));
    script(&mut connect(&cluster, 0).await, &commands).await;
    let live_bytes = async || metric(&cluster, 0, "weir_wal_live_bytes", &[]).await.expect("a gauge");
    eventually("the log is purged", async || live_bytes().await < 10_000.0).await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn capped_streams_write_three_times_a_volume_of_1_gib() {
    let (cluster, _mounts) = on_volumes(1024 * MIB, "").await;
    churn(&cluster, &KEYS, 10_000, 3_000_000, 3072 * MIB).await;
    expect_all_ready(&cluster).await;
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn values_of_20_mb_never_fill_a_small_volume() {
    let (mut cluster, _mounts) = on_volumes(256 * MIB, "").await;
    churn(&cluster, &KEYS[..2], 20_000_000, 40_000_000, 640_000_000).await;
    cluster.assert_all_run().expect("no node ran out of space");
}

/// Appends `APPEND_MB` megabytes (default 2,000) to one stream and prints what a node wrote.
#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn bytes_written_are_linear_in_bytes_appended() {
    let megabytes = std::env::var("APPEND_MB").map_or(2000, |text| text.parse().expect("a number"));
    let appended: usize = megabytes * 1_000_000;
    let mut cluster = start(3, "--shards 1").await;
    churn(&cluster, &["a"], 100_000, appended, appended).await;
    let idle = async || ask_node(&cluster, 0, "INFO persistence").await.contains("rdb_bgsave_in_progress:0");
    eventually("the last snapshot is written", idle).await;

    let io = std::fs::read_to_string(format!("/proc/{}/io", cluster.process(0).expect("n1").pid()));
    let all = io.ok().and_then(|io| io.lines().find_map(|l| l.strip_prefix("write_bytes: ")?.parse().ok()));
    let log = metric(&cluster, 0, "weir_wal_bytes_total", &[]).await;
    let snapshots = metric(&cluster, 0, "weir_snapshot_bytes_total", &["0"]).await;
    let [all, log, snapshots] =
        [all, log, snapshots].map(|bytes| bytes.unwrap_or(f64::NAN) / appended as f64);
    println!(
        "bytes per byte appended at {megabytes} MB: log {log:.2}, snapshots {snapshots:.2}, process {all:.2}"
    );
    assert!(log + snapshots < 3.1);
}

mod system {
    mod reserve;

    use super::*;
    use weir_harness::resources::admit_heavy;

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn capped_streams_never_fill_a_small_volume() {
        admit_heavy();
        let (cluster, _mounts) = on_volumes(256 * MIB, "").await;
        churn(&cluster, &KEYS, 100_000, 50 * MIB, 400 * MIB).await;
        expect_all_ready(&cluster).await;
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn idle_shards_a_dead_follower_and_other_files_do_not_stop_writes() {
        admit_heavy();
        let (mut cluster, _mounts) = on_volumes(64 * MIB, "--shards 8").await;
        assert_eq!(run(&cluster, "SET b idle").await, "OK");
        for node in 0..3 {
            std::fs::write(cluster.data(node).join("other"), vec![1; 20 * MIB]).expect("written");
        }
        cluster.kill(2).await.expect("killed");
        churn(&cluster, &["a"], 100_000, 12 * MIB, 128 * MIB).await;
        cluster.start_all().await.expect("the follower catches up");
        expect_all_ready(&cluster).await;
        assert!(run(&cluster, "GET b").await.contains("idle"));
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_full_disk_is_reported_and_deleting_frees_it() {
        admit_heavy();
        let (cluster, _mounts) = on_volumes(64 * MIB, "--shards 1").await;
        for delete in ["DEL a", "XTRIM a MAXLEN 0", "FLUSHALL SYNC"] {
            // The first refusal may not last: a snapshot then moves entries to block files, and needs less room itself.
            eventually("a node reports the full disk", async || {
                let refusal =
                    write(&cluster.addresses(), "XADD a * f", 100_000, 1000).await.expect_err("too much");
                assert!(refusal.starts_with("OOM disk full"), "{refusal}");
                assert!(run(&cluster, "XLEN a").await.parse::<usize>().expect("a length") > 200, "{refusal}");
                let reports = (0..3).map(async |node| {
                    http_get(cluster.port(node) + 20_000, "/readyz").await.1.starts_with("disk full")
                        && ask_node(&cluster, node, "INFO persistence")
                            .await
                            .contains("aof_last_write_status:err")
                });
                join_all(reports).await.contains(&true)
            })
            .await;

            let reply = ask_node(&cluster, leader_of(&cluster, "a").await, delete).await;
            assert!(!reply.starts_with('-'), "{delete}: {reply}");
            eventually("the files shrink", async || (0..3).all(|n| bytes_in(&cluster.data(n)) < 8 << 20))
                .await;
            expect_all_ready(&cluster).await;
            expect_writes_to_resume(&cluster).await;
        }
    }

    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn deleting_frees_a_volume_that_another_program_filled_to_the_last_byte() {
        admit_heavy();
        let (mut cluster, _mounts) = on_volumes(64 * MIB, "").await;
        write(&cluster.addresses(), "XADD a * f", 100_000, 150).await.expect("it fits");
        let filler = vec![1; 64 * MIB];
        for node in 0..3 {
            // A node that sees its space shrink compacts its WAL, and then has room again.
            cluster.pause(node).expect("paused");
            std::fs::write(cluster.data(node).join("other"), &filler).expect_err("the volume fills up");
            cluster.resume(node).expect("resumed");
        }
        for node in 0..3 {
            expect_probe(&cluster, node, "/readyz", "503", "disk full").await;
            expect_probe(&cluster, node, "/readyz/node", "200", "ready").await;
        }
        assert!(ask_node(&cluster, 0, "SAVE").await.starts_with("-ERR"));
        let info = ask_node(&cluster, 0, "INFO persistence").await;
        assert_eq!(info.matches("_status:err").count(), 3, "{info}");

        assert_eq!(run(&cluster, "DEL a").await, "1");
        eventually("every node reports success again", async || {
            let infos = join_all((0..3).map(|node| ask_node(&cluster, node, "INFO persistence"))).await;
            infos.iter().all(|info| info.matches("_status:ok").count() == 3)
        })
        .await;
        expect_writes_to_resume(&cluster).await;
        churn(&cluster, &["b"], 100_000, MIB, 32 * MIB).await;
    }

    /// The planted bug, which needs debug assertions, sizes the log as releases without a disk budget did.
    #[cfg(debug_assertions)]
    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_volume_that_fixed_thresholds_filled_recovers() {
        admit_heavy();
        use weir_harness::process::{Process, weir_binary};

        let mut cluster = prepare(3, "");
        let _mounts = mount_volumes(&cluster, 256 * MIB);
        let (weir, bug) =
            (weir_binary().expect("weir"), [("WEIR_TEST_BUG".into(), "ignore-free-space".into())]);
        let spawn = |node| Process::spawn_with(&weir, &cluster.arguments(node), &bug, &cluster.log(node));
        let mut old = [0, 1, 2].map(|node| spawn(node).expect("it starts"));
        for process in &mut old {
            process.wait_ready(PATIENCE).await.expect("ready");
        }
        let refusal =
            write(&cluster.addresses(), "XADD a MAXLEN 10 * f", MIB, 256).await.expect_err("it fills");
        assert!(refusal.starts_with("OOM disk full"), "{refusal}");
        drop(old);

        cluster.start_all().await.expect("ready");
        expect_all_ready(&cluster).await;
        assert_eq!(run(&cluster, "XLEN a").await, "10");
        expect_writes_to_resume(&cluster).await;
        churn(&cluster, &KEYS, MIB, 6 * MIB, 64 * MIB).await;
    }

    /// The leader keeps writing, taking snapshots and purging while the follower receives its snapshot.
    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_follower_needs_one_snapshot_and_is_ready_only_when_caught_up() {
        admit_heavy();
        let mut cluster = start(3, "--shards 1").await;
        cluster.kill(2).await.expect("killed");
        churn(&cluster, &["a"], 500_000, 40 * MIB, 100 * MIB).await;
        for node in 0..2 {
            assert_eq!(ask_node(&cluster, node, "SAVE").await, "OK");
        }
        let committed = metric(&cluster, 0, "weir_raft_committed_index", &["0"]).await;

        let addresses = cluster.addresses();
        let mut leader = connect(&cluster, leader_of(&cluster, "a").await).await;
        let load = async {
            loop {
                write(&addresses[..2], "XADD a MAXLEN 80 * f", 500_000, 20).await.expect("writes continue");
                ask(&mut leader, "BGSAVE").await;
            }
        };
        tokio::select! {
            started = cluster.start_all() => started.expect("the follower gets ready"),
            () = load => {}
        }
        assert!(metric(&cluster, 2, "weir_raft_applied_index", &["0"]).await >= committed, "ready too early");
        expect_probe(&cluster, 0, "/safe-to-stop", "200", "safe to stop").await;
        assert_eq!(metric(&cluster, 2, "weir_snapshot_installs_total", &["0"]).await, Some(1.0));

        cluster.kill(0).await.expect("killed");
        assert_eq!(run(&cluster, "SET b 1").await, "OK");
        for node in 1..3 {
            expect_probe(&cluster, node, "/safe-to-stop", "503", "too few other replicas").await;
        }
    }

    /// Counts log entries rather than time: a fixed quota of 1,000 keys would need 60.
    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn expiry_takes_more_keys_per_round_when_it_falls_behind() {
        admit_heavy();
        let cluster = start(3, "--shards 1").await;
        let leader = leader_of(&cluster, "a").await;
        let entries =
            async || metric(&cluster, leader, "weir_raft_last_index", &["0"]).await.expect("a gauge");
        let before = entries().await;
        let pairs: String = (0..60_000).map(|n| format!("{{a}}{n} v ")).collect();
        assert_eq!(ask_node(&cluster, leader, &format!("MSETEX 60000 {pairs}PX 1")).await, "1");
        let empty =
            async || ask_node(&cluster, leader, "INFO memory").await.contains("used_memory_dataset:0");
        eventually("all keys have expired", empty).await;
        let used = entries().await - before;
        assert!(used < 40.0, "{used} log entries");
    }

    #[cfg(target_os = "linux")]
    #[tokio::test]
    #[ignore = "system: run by `just test-system`"]
    async fn a_write_that_waits_for_space_gets_busy() {
        let mut cluster = prepare(1, "--shards 1 --write-timeout-ms 1000 --wal-segment-bytes 1048576");
        let _mount = Mount::new(cluster.data(0), 64 * MIB);
        let conditions = weir_harness::slow::Conditions::attach(&mut cluster).await.expect("attached");
        cluster.start_all().await.expect("ready");
        conditions.set_sync_ms(120_000);
        let (mut c, value) = (connect(&cluster, 0).await, random_text(2 * MIB));
        for _ in 0..32 {
            let reply = show(&c.call(&["SET", "a", &value], PATIENCE / 2).await.expect("a reply"));
            assert!(reply.starts_with("-UNKNOWN") || reply.starts_with("-BUSY"), "{reply}");
            if metric(&cluster, 0, "weir_disk_wait_seconds_total", &[]).await >= Some(1.0)
                && reply.starts_with("-BUSY")
            {
                return;
            }
        }
        panic!("no write waited for space");
    }
}
