//! Format levels: data recorded at each level, and rolling upgrades from the binary of release 0.1.0.

use anyhow::{Context, Result, ensure};
use std::net::UdpSocket;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;
use weir_checker::check;
use weir_checker::history::Disturbance;
use weir_harness::client::ClusterClient;
use weir_harness::connection::{Connection, show, words};
use weir_harness::process::{Cluster, ClusterOptions, Host, weir_binary};
use weir_harness::testing::{
    STEADY_TIMEOUTS, TestCluster, ask, ask_until, connect, key_led_by, leader_of, prepare, script, wait_for,
};
use weir_tests::workload::{self, Clients, Crowd, Stage};

const RELEASE: &str = "f36dcb2";
/// The port in `tests/data/record.py`. The harness gives it to no other test.
const RECORDED_PORT: u16 = 11_431;
const NEWEST_LEVEL: u32 = 6;
const TIMEOUT: Duration = Duration::from_secs(30);

fn run(command: &mut Command) -> Result<()> {
    ensure!(command.status()?.success(), "{command:?} failed");
    Ok(())
}

/// Unpacks the node that was recorded at `level` to `dir/n1`, and returns the replies that it must give.
pub(crate) fn unpack(level: u32, dir: &Path) -> Result<String> {
    let archive = format!("{}/data/level-{level}/node.tar.gz", env!("CARGO_MANIFEST_DIR"));
    run(Command::new("tar").args(["-xzf", &archive, "-C"]).arg(dir))?;
    Ok(std::fs::read_to_string(dir.join("replies.txt"))?)
}

/// Grows a single node to three, and checks the data on the new nodes alone.
pub(crate) async fn grow_and_check(cluster: &mut Cluster, replies: &str) -> Result<()> {
    let second = cluster.join(0, "--plain-port {plain-port}").await?;
    cluster.join(0, "").await?;
    cluster.operate(0, "rebalance --replicas 3").await?;
    cluster.wait_healthy(0).await?;
    cluster.terminate(0).await?;
    let mut plain = Connection::open(&format!("127.0.0.1:{}", cluster.plain_port(second)), TIMEOUT).await?;
    wait_for("every shard has a leader", async || ask(&mut plain, "DBSIZE").await.parse::<u64>().ok()).await;
    script(&mut plain, replies).await;
    Ok(())
}

async fn assert_refused(cluster: &Cluster, command: &str, reason: &str) -> Result<()> {
    let output = cluster.weir(0, &format!("{command} --yes")).await?;
    ensure!(output.code == Some(1) && output.stderr.contains(reason), "{command}: {output}");
    Ok(())
}

async fn finalize_twice(cluster: &Cluster) -> Result<()> {
    for changes in [true, false] {
        assert_eq!(cluster.operate(0, "upgrade finalize --json").await?.json()?["changes"], changes);
    }
    assert_eq!(cluster.wait_healthy(0).await?["level"], NEWEST_LEVEL);
    Ok(())
}

/// Starts the node that the release recorded. Returns a guard of its directory and port, and its replies too.
pub(crate) async fn start_level_1(
    variables: &[(&str, &str)],
) -> Result<(impl Sized + use<>, Cluster, String)> {
    weir_harness::resources::admit();
    // The harness's kind of port lock, against a second test run on this machine.
    let port =
        wait_for("the port is free", async || UdpSocket::bind(("127.0.0.1", RECORDED_PORT)).ok()).await;
    let dir = tempfile::tempdir()?;
    let replies = unpack(1, dir.path())?;
    let (name, data) = ("127.0.0.1".into(), dir.path().join("n1"));
    let variables = variables.iter().map(|&(name, value)| (name.into(), value.into())).collect();
    let cluster = Cluster::start(ClusterOptions {
        weir: weir_binary()?,
        dir: dir.path().to_owned(),
        nodes: 1,
        arguments: STEADY_TIMEOUTS.iter().map(|(name, value)| format!("--{name}={value}")).collect(),
        hosts: vec![Host { name, port: RECORDED_PORT, data, through: Vec::new(), variables }],
    })
    .await?;
    Ok(((dir, port), cluster, replies))
}

#[tokio::test]
async fn data_of_level_1_opens_whole_and_grows_after_finalize() -> Result<()> {
    let (_guard, mut cluster, replies) = start_level_1(&[]).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    assert_eq!(cluster.wait_healthy(0).await?["level"], 1);
    for command in ["rebalance --replicas 3", "node drain n1", "node remove n1"] {
        assert_refused(&cluster, command, "weir upgrade finalize").await?;
    }
    let early = cluster.add(0);
    cluster.spawn(early)?;
    let (status, log) = cluster.wait_exit(early).await?;
    assert!(!status.success() && log.contains("weir upgrade finalize"), "{log}");

    finalize_twice(&cluster).await?;
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    grow_and_check(&mut cluster, &replies).await
}

#[tokio::test]
async fn data_of_level_2_opens_whole_and_is_resharded_after_finalize() -> Result<()> {
    let mut cluster = prepare(1, "");
    let replies = unpack(2, cluster.dir.path())?;
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    assert_eq!(cluster.wait_healthy(0).await?["level"], 2);
    for command in ["rebalance --shards 3", "rebalance --cancel", "slots move 0 --to 1"] {
        assert_refused(&cluster, command, "needs format level 3").await?;
    }
    let mut connection = connect(&cluster, 0).await;
    assert!(ask(&mut connection, "CLUSTER MIGRATION IMPORT 0 0").await.contains("weir upgrade finalize"));
    script(&mut connection, "CLUSTER MIGRATION STATUS ALL => []\n CLUSTER MIGRATION CANCEL ALL => 0").await;

    finalize_twice(&cluster).await?;
    for key in ["snapshot", "log"] {
        cluster.operate(0, &format!("slots move --key {key} --to new")).await?;
    }
    cluster.kill(0).await?;
    cluster.start_node(0).await?;
    grow_and_check(&mut cluster, &replies).await
}

#[tokio::test]
async fn data_of_level_3_opens_whole_with_its_unfinished_migration_and_grows() -> Result<()> {
    let mut cluster = prepare(1, "--plain-port {plain-port}");
    let replies = unpack(3, cluster.dir.path())?;
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    let status = cluster.weir(0, "status --json").await?.json()?;
    assert!(status["level"] == 3 && status["operations"][0]["kind"] == "migrate", "{status}");
    cluster.operate(0, "rebalance --cancel").await?;
    cluster.operate(0, "slots move --key unfinished --to new").await?;
    let mut plain = connect_plain(&cluster).await?;
    assert!(ask(&mut plain, "SELECT 1").await.contains("needs format level 4"));
    finalize_twice(&cluster).await?;
    script(&mut plain, "SELECT 1 => OK\nMSET a 1 b 2 => OK\nDBSIZE => 2").await;
    grow_and_check(&mut cluster, &replies).await
}

#[tokio::test]
async fn data_of_level_4_opens_whole_with_its_databases_and_grows() -> Result<()> {
    let mut cluster = prepare(1, "--plain-port {plain-port}");
    let replies = unpack(4, cluster.dir.path())?;
    let plain_replies = std::fs::read_to_string(cluster.dir.path().join("plain-replies.txt"))?;
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    script(&mut connect_plain(&cluster).await?, &plain_replies).await;
    cluster.operate(0, "rebalance --cancel").await?;
    grow_and_check(&mut cluster, &(replies + &plain_replies)).await
}

#[tokio::test]
async fn data_of_level_5_opens_whole_with_its_block_files_and_grows() -> Result<()> {
    let mut cluster = prepare(1, "--plain-port {plain-port}");
    let replies = unpack(5, cluster.dir.path())?;
    let plain_replies = std::fs::read_to_string(cluster.dir.path().join("plain-replies.txt"))?;
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    script(&mut connect_plain(&cluster).await?, &plain_replies).await;
    let resources = &cluster.weir(0, "status --json").await?.json()?["nodes"][0]["resources"];
    assert!(
        resources["cold_bytes"].as_u64() > Some(0) && resources["damaged_block_files"] == 0,
        "{resources}"
    );
    cluster.operate(0, "rebalance --cancel").await?;
    grow_and_check(&mut cluster, &(replies + &plain_replies)).await
}

#[tokio::test]
async fn data_of_level_6_opens_whole_with_its_policies_and_timers_and_grows() -> Result<()> {
    let mut cluster = prepare(1, "--plain-port {plain-port}");
    let replies = unpack(6, cluster.dir.path())?;
    let plain_replies = std::fs::read_to_string(cluster.dir.path().join("plain-replies.txt"))?;
    cluster.start_node(0).await?;
    script(&mut connect(&cluster, 0).await, &replies).await;
    script(&mut connect_plain(&cluster).await?, &plain_replies).await;
    cluster.operate(0, "rebalance --cancel").await?;
    grow_and_check(&mut cluster, &(replies + &plain_replies)).await
}

async fn connect_plain(cluster: &Cluster) -> Result<Connection> {
    Ok(Connection::open(&format!("127.0.0.1:{}", cluster.plain_port(0)), TIMEOUT).await?)
}

/// `WEIR_RELEASE_BIN`, or a build from the git history that is kept in the target directory.
fn release_binary() -> Result<PathBuf> {
    if let Some(path) = std::env::var_os("WEIR_RELEASE_BIN") {
        return Ok(path.into());
    }
    let binary = Path::new(env!("CARGO_TARGET_TMPDIR")).join(format!("weir-{RELEASE}"));
    if !binary.exists() {
        // Outside the workspace, whose Cargo configuration would apply.
        let source = tempfile::tempdir()?;
        let in_source = |program: &str, arguments: &str| {
            run(Command::new(program).args(words(arguments)).current_dir(&source))
        };
        let root = concat!(env!("CARGO_MANIFEST_DIR"), "/..");
        run(Command::new("git")
            .args(["-C", root, "archive", RELEASE, "-o"])
            .arg(source.path().join("source.tar")))
        .context("the release is not in the git history: set WEIR_RELEASE_BIN")?;
        in_source("tar", "-xf source.tar")?;
        in_source("cargo", "build --locked --bin weir --package weir-server --target-dir target")?;
        let partial = binary.with_extension("tmp");
        std::fs::copy(source.path().join("target/debug/weir"), &partial)?;
        std::fs::rename(partial, &binary)?;
    }
    Ok(binary)
}

async fn start_release(release: &Path) -> Result<TestCluster> {
    // With frequent snapshots, each version also reads and receives those of the other.
    let mut cluster = prepare(3, "--snapshot-log-bytes 16kb");
    (0..3).for_each(|node| cluster.set_binary(node, release));
    cluster.start_all().await?;
    Ok(cluster)
}

/// Waits until a new write is on all three replicas of each shard. The release has no `weir status`.
async fn wait_replicated(cluster: &Cluster) {
    // One key per shard.
    for key in ["a", "b", "c"] {
        wait_for("all replicas have a write", async || {
            let mut leader = connect(cluster, leader_of(cluster, key).await).await;
            let written = ask(&mut leader, &format!("SET {key} 1")).await == "OK";
            (written && ask(&mut leader, "WAIT 2 1000").await == "2").then_some(())
        })
        .await;
    }
}

async fn restart_with(cluster: &mut Cluster, node: usize, binary: &Path) -> Result<()> {
    wait_replicated(cluster).await;
    cluster.terminate(node).await?;
    cluster.set_binary(node, binary);
    cluster.start_node(node).await
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
#[ignore = "long: run by `just test-long`"]
async fn a_rolling_upgrade_with_a_rollback_loses_and_repeats_nothing() -> Result<()> {
    let (old, new) = (release_binary()?, weir_binary()?);
    let mut cluster = start_release(&old).await?;
    let crowd = Crowd {
        keys_per_shard: 2,
        producers: 6,
        consumers: 6,
        readers: 2,
        waiters: 0,
        stubborn: 0,
        rate: 500,
    };
    let stage = Stage::set(cluster.addresses(), &crowd, 1).await?;
    let clients = Clients::start(&stage, &crowd);
    let steps = [(0, &new), (1, &new), (2, &new), (1, &old), (1, &new)];
    for (step, (node, binary)) in steps.into_iter().enumerate() {
        restart_with(&mut cluster, node, binary).await?;
        let change_map = format!("ACL SETUSER step{step}");
        ask_until(&mut connect(&cluster, node).await, &change_map, |reply| reply == "OK").await;
        // Each mix of versions serves for a while, including the return of leaders to the restarted node.
        key_led_by(&cluster, node).await;
        tokio::time::sleep(Duration::from_secs(2)).await;
        if step == 0 || *binary == old {
            assert_refused(&cluster, "upgrade finalize", "supports only format level 1").await?;
        }
    }
    assert_eq!(cluster.wait_healthy(0).await?["level"], 1);
    finalize_twice(&cluster).await?;

    let refusal = restart_with(&mut cluster, 2, &old).await.expect_err("the release refuses a later level");
    assert!(format!("{refusal:#}").contains(&format!("format {}", NEWEST_LEVEL + 1)), "{refusal:#}");
    cluster.set_binary(2, &new);
    cluster.start_node(2).await?;
    cluster.wait_healthy(2).await?;
    script(&mut connect(&cluster, 2).await, "ACL USERS => [default, step0, step1, step2, step3, step4]")
        .await;

    clients.stop().await?;
    let last = workload::read_back(&stage).await?;
    assert!(last.iter().all(|stream| !stream.entries.is_empty()));
    let (ops, outages, _) = stage.recorder.take();
    println!("checking {} calls", ops.len());
    let mut history = workload::history(&stage, ops, outages, last);
    history.disturbances = vec![Disturbance { from: 0, to: stage.recorder.now() }];
    assert_eq!(check::check(&history), []);
    let verified = cluster.weir(0, "verify").await?;
    ensure!(verified.success(), "{verified}");
    cluster.assert_all_run()
}

#[tokio::test]
#[ignore = "long: run by `just test-long`"]
async fn a_node_that_died_before_the_upgrade_is_left_out_and_replaced() -> Result<()> {
    let (old, new) = (release_binary()?, weir_binary()?);
    let mut cluster = start_release(&old).await?;
    for node in [0, 1] {
        restart_with(&mut cluster, node, &new).await?;
    }
    cluster.kill(2).await?;
    assert_refused(&cluster, "upgrade finalize", "--without").await?;
    cluster.operate(0, "upgrade finalize --without n3").await?;

    cluster.wipe(2)?;
    cluster.set_binary(2, &new);
    cluster.set_arguments(2, "--replace");
    cluster.start_node(2).await?;
    assert_eq!(cluster.wait_healthy(2).await?["level"], NEWEST_LEVEL);
    cluster.kill(0).await?;
    let mut client = ClusterClient::new(&cluster.addresses(), TIMEOUT);
    for key in ["a", "b", "c"] {
        assert_eq!(
            client.insist(key, &["GET", key], TIMEOUT).await.map(|value| show(&value)),
            Ok("1".into())
        );
    }
    Ok(())
}
