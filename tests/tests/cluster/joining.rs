//! How a node becomes a member: `--join`, `--replace`, `weir init`, repairs and changed addresses.

use std::fs;
use std::path::Path;
use tokio::net::TcpListener;
use tokio::time::Instant;
use weir_harness::certificates::{Authority, Good};
use weir_harness::ports::free_ports;
use weir_harness::proxy::{Action, serve};
use weir_harness::testing::{
    TestCluster, ask, ask_until, connect, leader_of, prepare, script, start, wait_for, wait_until,
};

const SMALL: &str = "--shards 1 --wal-segment-bytes 1mb";

async fn logged(cluster: &TestCluster, node: usize, text: &str) {
    let found = async || fs::read_to_string(cluster.log(node)).ok()?.contains(text).then_some(());
    wait_for(&format!("node {node} logs {text:?}"), found).await;
}

/// Starts a node that must fail, and returns its last line.
async fn refusal(cluster: &mut TestCluster, node: usize) -> String {
    cluster.spawn(node).unwrap();
    let (status, log) = cluster.wait_exit(node).await.unwrap();
    assert_eq!(status.code(), Some(1), "{log}");
    log.lines().rfind(|line| line.starts_with("weir: ")).unwrap().to_owned()
}

async fn node_id(cluster: &TestCluster, node: usize) -> String {
    ask(&mut connect(cluster, node).await, "CLUSTER MYID").await
}

async fn with_a_key(arguments: &str) -> TestCluster {
    let cluster = start(3, &format!("{SMALL} {arguments}")).await;
    wait_until("the key is written", async || {
        let mut leader = connect(&cluster, leader_of(&cluster, "k").await).await;
        ask(&mut leader, "SET k kept").await == "OK"
    })
    .await;
    cluster
}

async fn assert_has_the_key(cluster: &TestCluster, node: usize) {
    let mut replica = connect(cluster, node).await;
    ask(&mut replica, "READONLY").await;
    ask_until(&mut replica, "GET k", |reply| reply == "kept").await;
}

fn damage(file: &Path) -> Vec<u8> {
    let mut bytes = fs::read(file).unwrap();
    bytes[18] ^= 1;
    fs::write(file, &bytes).unwrap();
    bytes
}

#[tokio::test]
async fn a_node_joins_adopts_the_durability_moves_and_is_removed() {
    let mut cluster = prepare(1, SMALL);
    cluster.set_arguments(0, "--durability everysec --peer-port {plain-port}");
    cluster.start_all().await.unwrap();
    let node = cluster.join(0, "").await.unwrap();
    logged(&cluster, node, &format!("its cluster is n1={},n2={}", cluster.address(0), cluster.address(node)))
        .await;
    script(&mut connect(&cluster, node).await, "CONFIG GET durability => [durability, everysec]").await;
    let id = node_id(&cluster, node).await;

    let twin = cluster.add(0);
    cluster.set_name(twin, "n2");
    assert!(refusal(&mut cluster, twin).await.contains("--replace"));

    cluster.kill(node).await.unwrap();
    cluster.change_port(node);
    cluster.set_arguments(node, "--join= --replace --shards 7 --replicas 5");
    cluster.start_node(node).await.unwrap();
    let moved = format!("{id} {}@", cluster.address(node));
    ask_until(&mut connect(&cluster, 0).await, "CLUSTER NODES", |nodes| nodes.contains(&moved)).await;

    cluster.operate(0, "node remove n2").await.unwrap();
    assert!(cluster.wait_exit(node).await.unwrap().0.success());
    cluster.spawn(node).unwrap();
    let (status, log) = cluster.wait_exit(node).await.unwrap();
    assert!(status.success(), "{log}");
    assert_eq!(log.matches("weir: n2 was removed").count(), 2, "{log}");
}

#[tokio::test]
async fn with_replace_only_an_authorized_init_creates_the_cluster() {
    let mut cluster = prepare(2, &format!("{SMALL} --replace --requirepass secret"));
    cluster.spawn(0).unwrap();
    logged(&cluster, 0, "waiting for a cluster to join").await;
    let mut lobby = connect(&cluster, 0).await;
    for (command, reply) in [
        ("WEIR INIT", "-NOAUTH"),
        ("AUTH wrong", "-WRONGPASS"),
        ("AUTH secret", "OK"),
        ("GET k", "-CLUSTERDOWN"),
        ("WEIR INIT NOW", "-ERR syntax"),
        ("WEIR INIT", "-TRYAGAIN waiting for n2"),
    ] {
        let found = ask(&mut lobby, command).await;
        assert!(found.starts_with(reply), "{command}: {found}");
    }
    cluster.spawn(1).unwrap();
    ask_until(&mut lobby, "WEIR INIT DRYRUN", |plan| plan.contains("create a cluster")).await;
    assert!(fs::read_to_string(cluster.data(0).join("node.json")).unwrap().contains(r#""phase": "joining""#));
    cluster.operate(1, "init").await.unwrap();
    cluster.start_all().await.unwrap();
    assert_eq!(cluster.operate(0, "init --json").await.unwrap().json().unwrap()["changes"], false);
}

#[tokio::test]
async fn a_cluster_bootstraps_behind_a_port_mapping() {
    let outside = free_ports(1);
    let mut cluster = prepare(2, SMALL);
    let mapping = TcpListener::bind(("127.0.0.1", outside)).await.unwrap();
    let inside = cluster.address(0).parse().unwrap();
    let rules = || [|_: usize| Action::DeliverAt(Instant::now()); 2];
    tokio::spawn(async move { serve(&mapping, inside, 64, rules).await });
    let list = format!("--cluster n1=127.0.0.1:{outside},n2={}", cluster.address(1));
    cluster.set_arguments(0, &list);
    assert!(refusal(&mut cluster, 0).await.ends_with(&format!("add --advertise-port {outside}")));
    cluster.set_arguments(0, &format!("{list} --advertise-port {outside}"));
    cluster.set_arguments(1, &format!("{list} --peer-port {{plain-port}}"));
    cluster.start_all().await.unwrap();
    let mut other = connect(&cluster, 1).await;
    ask_until(&mut other, "GET k", |reply| reply == format!("-MOVED 7629 127.0.0.1:{outside}")).await;
    ask_until(&mut other, "CLUSTER SLOTS", |slots| slots.contains(&format!("127.0.0.1, {outside}"))).await;
}

#[tokio::test]
async fn a_node_finds_the_peer_port_behind_a_tls_port() {
    let (files, authority) = (tempfile::tempdir().unwrap(), Authority::new());
    authority.write(files.path(), "ca");
    authority.sign(files.path(), "node", &["127.0.0.1"], Good::Now);
    let dir = files.path().display();
    let arguments = format!(
        "{SMALL} --tls-port {{port}} --peer-port {{plain-port}} --tls-cluster --tls-cert-file {dir}/node.crt \
         --tls-key-file {dir}/node.key --tls-ca-cert-file {dir}/ca.crt"
    );
    let mut cluster = start(2, &arguments).await;
    let node = cluster.join(1, "").await.unwrap();
    logged(&cluster, node, &format!("n2={},n3={}", cluster.address(1), cluster.address(node))).await;
}

#[tokio::test]
async fn damaged_files_are_set_aside_only_after_a_majority_agrees() {
    let mut cluster = with_a_key("").await;
    let (old_id, data) = (node_id(&cluster, 2).await, cluster.data(2));
    cluster.kill(2).await.unwrap();
    cluster.kill(1).await.unwrap();
    let volume = cluster.dir.path().join("volume");
    fs::rename(data.join("wal"), &volume).unwrap();
    std::os::unix::fs::symlink(&volume, data.join("wal")).unwrap();
    let damaged = damage(&volume.join("owner"));
    assert!(refusal(&mut cluster, 2).await.contains("--replace"));

    cluster.set_arguments(2, "--replace");
    cluster.spawn(2).unwrap();
    logged(&cluster, 2, "waiting for the cluster to admit").await;
    assert!(!data.join("damaged-1").exists());
    cluster.start_all().await.unwrap();
    assert_eq!(fs::read(data.join("damaged-1/wal/owner")).unwrap(), damaged);
    assert!(data.join("wal").is_symlink());
    assert_ne!(node_id(&cluster, 2).await, old_id);
    assert_has_the_key(&cluster, 2).await;
}

#[tokio::test]
async fn replace_leaves_a_directory_that_it_cannot_rebuild() {
    let mut cluster = start(1, SMALL).await;
    cluster.terminate(0).await.unwrap();
    let file = cluster.data(0).join("node.json");
    let damaged = damage(&file);
    for (contents, arguments, expected) in [
        (&damaged[..], "--replace", "knows no other node"),
        (&damaged[..], "--replace --name n2", "holds the data of node n1"),
        (br#"{"format": 99}"#, "--replace", "data format 99"),
    ] {
        fs::write(&file, contents).unwrap();
        cluster.set_arguments(0, arguments);
        let line = refusal(&mut cluster, 0).await;
        assert!(line.contains(expected), "{line}");
        assert_eq!(fs::read(&file).unwrap(), contents);
    }
}

mod long {
    use super::*;

    #[tokio::test]
    #[ignore = "long: run by `just test-long`"]
    async fn replace_heals_every_kind_of_damage() {
        fn snapshot(data: &Path) -> Option<std::path::PathBuf> {
            let files = fs::read_dir(data.join("groups/1")).ok()?.flatten().map(|entry| entry.path());
            files.filter(|path| path.extension().is_none_or(|extension| extension != "tmp")).max()
        }
        let faults: [fn(&Path); 4] = [
            |data| {
                let file = fs::File::options().write(true).open(snapshot(data).unwrap()).unwrap();
                file.set_len(file.metadata().unwrap().len() - 1).unwrap();
            },
            |data| drop(damage(&data.join("node.json"))),
            |data| fs::remove_file(data.join("node.json")).unwrap(),
            |data| fs::remove_dir_all(data.join("wal")).unwrap(),
        ];
        let mut cluster = with_a_key("--snapshot-log-bytes 1").await;
        let data = cluster.data(2);
        wait_for("there is a snapshot", async || snapshot(&data)).await;
        cluster.set_arguments(2, "--replace --cluster=");
        for (fault, number) in faults.iter().zip(1..) {
            cluster.terminate(2).await.unwrap();
            fault(&data);
            cluster.start_node(2).await.unwrap();
            assert!(data.join(format!("damaged-{number}/map")).exists());
            assert_has_the_key(&cluster, 2).await;
        }
    }

    #[tokio::test]
    #[ignore = "long: run by `just test-long`"]
    async fn replace_never_displaces_a_live_node() {
        let mut cluster = with_a_key("").await;
        let twin = cluster.add(0);
        cluster.set_arguments(twin, "--name n3 --replace");
        assert!(refusal(&mut cluster, twin).await.starts_with("weir: n3 cannot join"));
        assert_eq!(cluster.wait_healthy(0).await.unwrap()["nodes"][2]["id"], node_id(&cluster, 2).await);
    }
}
