//! The peer port of real nodes: who may call it, and which credentials let a node join.

use bytes::Bytes;
use std::time::Duration;
use weir_auth::{Authenticator, Credentials};
use weir_env::Env;
use weir_harness::certificates::{Authority, Good};
use weir_harness::testing::{TestCluster, ask, ask_until, connect, prepare, start};
use weir_raft::{Error, PeerIdentity, Peers};

const PATIENCE: Duration = Duration::from_secs(20);
const HELLO: u16 = 1;
const JOIN: u16 = 7;
const GOSSIP: u16 = 9;

async fn assert_refused(cluster: &mut TestCluster, node: usize, arguments: &str) {
    cluster.set_arguments(node, arguments);
    cluster.spawn(node).expect("started");
    let (status, log) = cluster.wait_exit(node).await.expect("it gives up");
    assert!(!status.success() && log.contains("share no credential"), "{arguments}: {log}");
}

#[tokio::test]
async fn no_call_is_served_without_a_credential_and_no_member_call_without_a_key() {
    let cluster = start(1, "--shards 1 --requirepass password --cluster-secret secret").await;
    let address = format!("127.0.0.1:{}", cluster.port(0) + 10_000);
    let stored = std::fs::read(cluster.data(0).join("node.json")).expect("node.json");
    let stored: serde_json::Value = serde_json::from_slice(&stored).expect("JSON");
    let cluster_id = stored["founding"]["cluster_id"].as_str().expect("a cluster ID");
    let plaintext = || {
        let identity = PeerIdentity { cluster_id: cluster_id.to_owned(), node_hex: "2".repeat(40) };
        let peers = Peers::new(Env::system(), 2, identity);
        peers.set_addr(1, address.clone());
        peers
    };
    let with_secret = |secret: Option<&str>| {
        let own = Credentials {
            secret_key: [2; 32],
            cluster_secret: secret.map(str::to_owned),
            user: "default".to_owned(),
            password_hash: None,
            hosts: Vec::new(),
        };
        let peers = plaintext();
        peers.set_authenticator(Authenticator::new(Env::system().rng, own));
        peers
    };
    for kind in 1..=16 {
        let call = async |peers: Peers| peers.call_addr(&address, kind, Bytes::new(), PATIENCE).await;
        for result in [
            plaintext().call(1, kind, Bytes::new(), PATIENCE).await,
            call(plaintext()).await,
            call(with_secret(None)).await,
            call(with_secret(Some("wrong"))).await,
        ] {
            let error = result.expect_err("no reply");
            assert!(!matches!(error, Error::Remote { .. }), "call {kind} reached its handler: {error}");
            assert!(!error.to_string().contains(cluster_id), "{error}");
        }
        match (kind, call(with_secret(Some("secret"))).await) {
            (HELLO, reply) => assert!(String::from_utf8_lossy(&reply.expect("a reply")).contains(cluster_id)),
            (JOIN | GOSSIP, _) => {}
            (_, reply) => {
                let error = reply.expect_err("for members only").to_string();
                assert!(error.contains("not a member") || error.contains("unknown call"), "{kind}: {error}");
            }
        }
    }
}

#[tokio::test]
async fn joining_needs_a_current_admin_password_but_restarting_needs_none() {
    let mut cluster = prepare(1, "--shards 1");
    cluster.set_arguments(0, "--requirepass first");
    cluster.start_all().await.expect("ready");
    cluster.join(0, "--requirepass first").await.expect("joined");
    let mut admin = connect(&cluster, 0).await;
    for command in [
        "AUTH first",
        "ACL SETUSER app on >app-password ~* +@all -@admin",
        "ACL SETUSER ops on >one >two ~* +@all",
        "ACL SETUSER default resetpass >second",
    ] {
        assert_eq!(ask(&mut admin, command).await, "OK");
    }
    for node in [1, 0] {
        cluster.terminate(node).await.expect("stopped");
    }
    cluster.start_all().await.expect("ready with the old password in their settings");
    ask_until(&mut connect(&cluster, 0).await, "AUTH second", |reply| reply == "OK").await;

    let new = cluster.add(0);
    for arguments in ["", "--requirepass first", "--join-user app --requirepass app-password"] {
        assert_refused(&mut cluster, new, arguments).await;
    }
    cluster.set_arguments(new, "--join-user ops --requirepass one");
    cluster.start_node(new).await.expect("joined");
}

#[tokio::test]
async fn a_founder_with_the_wrong_secret_is_named_and_can_be_corrected() {
    let mut cluster = prepare(3, "--shards 1");
    for (node, secret) in ["right-secret", "right-secret", "wrong-secret"].into_iter().enumerate() {
        cluster.set_variable(node, "WEIR_CLUSTER_SECRET", secret);
        cluster.spawn(node).expect("started");
    }
    crate::environment::wait_for_log(&cluster.log(2), "share no credential").await;
    cluster.kill(2).await.expect("killed");
    cluster.set_variable(2, "WEIR_CLUSTER_SECRET", "right-secret");
    cluster.start_node(2).await.expect("ready");
    for file in [cluster.log(2), cluster.data(2).join("node.json")] {
        assert!(!std::fs::read_to_string(file).expect("readable").contains("right-secret"));
    }
}

#[tokio::test]
async fn a_new_host_joins_with_a_node_certificate_or_a_secret_but_not_as_a_client() {
    let files = tempfile::tempdir().expect("a directory");
    let authority = Authority::new();
    let ca = authority.write(files.path(), "ca");
    let host = |names: &[&str]| {
        let (ip, pair) = (names[0], authority.sign(files.path(), names[0], names, Good::Now));
        format!(
            "--advertise {ip} --tls-cert-file {} --tls-key-file {}",
            pair.cert.display(),
            pair.key.display()
        )
    };
    let mut cluster = prepare(1, &format!("--shards 1 --tls-cluster --tls-ca-cert-file {}", ca.display()));
    cluster.set_arguments(0, &(host(&["127.0.0.1"]) + " --cluster-secret secret"));
    cluster.start_all().await.expect("ready");

    let new = cluster.add(0);
    assert_refused(&mut cluster, new, &host(&["127.0.0.2", "app"])).await;
    cluster.set_arguments(new, &(host(&["127.0.0.2"]) + " --cluster-secret secret"));
    cluster.start_node(new).await.expect("joined with the secret");
    cluster.join(0, &host(&["127.0.0.2"])).await.expect("the host is in the map now");
    cluster.join(0, &host(&["127.0.0.3", "weir-node"])).await.expect("joined with the reserved name");
}
