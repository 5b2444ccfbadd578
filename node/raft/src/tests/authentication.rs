use bytes::Bytes;
use weir_auth::{Admins, Authenticator, Credentials, public_key};
use weir_env::time::timeout;

use super::cluster::{CLUSTER, Cluster, GROUP, PATIENCE};
use crate::transport::grpc::method;
use crate::{Error, NodeId, PeerIdentity, Peers};

const SECRET: &str = "secret";

fn give_key(peers: &Peers, key: u64, secret: &str) {
    let own = Credentials {
        secret_key: [key as u8; 32],
        cluster_secret: Some(secret.to_owned()),
        user: String::new(),
        password_hash: None,
        hosts: Vec::new(),
    };
    let auth = Authenticator::new(weir_env::Env::system().rng, own);
    auth.set_admins(Admins::default());
    peers.set_authenticator(auth);
}

fn pin(peers: &Peers) {
    for node in 1..=4 {
        peers.set_node_key(node, public_key(&[node as u8; 32]));
    }
}

fn enforce(cluster: &Cluster) {
    for node in cluster.nodes.values() {
        give_key(&node.peers, node.id, SECRET);
        pin(&node.peers);
        node.peers.require_authentication();
    }
}

/// Knows everything that the plaintext protocol checks.
fn caller(cluster: &Cluster, number: NodeId) -> Peers {
    let identity = PeerIdentity { cluster_id: CLUSTER.to_owned(), node_hex: format!("{number:040x}") };
    let peers = Peers::new(cluster.env(2), number, identity);
    peers.set_addr(1, cluster.addr(1));
    peers
}

fn keyed_caller(cluster: &Cluster, number: NodeId, key: u64) -> Peers {
    let peers = caller(cluster, number);
    give_key(&peers, key, SECRET);
    pin(&peers);
    peers
}

async fn call(peers: &Peers) -> Result<Bytes, Error> {
    peers.call(1, 7, Bytes::new(), PATIENCE).await
}

async fn assert_cuts_open_stream(peers: &Peers, revoke: impl FnOnce()) {
    // Establishes the connection, because a stream has little time to open.
    call(peers).await.unwrap();
    let mut stream = loop {
        match peers.append_stream(1, GROUP, method::BEAT, futures_util::stream::pending(), PATIENCE).await {
            Err(Error::Timeout { .. }) => {}
            opened => break opened.unwrap(),
        }
    };
    revoke();
    assert!(!matches!(timeout(PATIENCE, stream.message()).await.expect("it ends"), Ok(Some(_))));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn no_method_is_reached_without_a_pinned_key() {
    use method::{APPEND, BEAT, CALL, PRE_VOTE, SNAPSHOT, STANDING, TRANSFER, VOTE};
    let cluster = Cluster::start().await;
    enforce(&cluster);
    // A caller that reaches a Raft method learns that this group does not exist.
    let ask = async |peers: Peers, method| {
        peers.group_call(1, weir_store::GroupId(9), method, Bytes::new(), PATIENCE).await.unwrap_err()
    };
    for method in [APPEND, BEAT, VOTE, PRE_VOTE, TRANSFER, SNAPSHOT, STANDING, CALL] {
        let member = ask(keyed_caller(&cluster, 2, 2), method).await;
        assert!(matches!(member, Error::NoGroup { .. } | Error::Remote { .. }), "{method}: {member}");
        let plaintext = ask(caller(&cluster, 2), method).await;
        assert!(matches!(plaintext, Error::Unreachable { .. }), "{method}: {plaintext}");
        for (number, key) in [(2, 9), (2, 3), (9, 9)] {
            let error = ask(keyed_caller(&cluster, number, key), method).await;
            assert!(
                matches!(&error, Error::Refused { reason, .. } if !reason.contains(CLUSTER)),
                "{method}: {error}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_credential_allows_only_small_unverified_calls() {
    let cluster = Cluster::start().await;
    enforce(&cluster);
    let ask = async |secret, bytes| {
        let peers = caller(&cluster, 2);
        give_key(&peers, 9, secret);
        peers.call_addr(&cluster.addr(1), 7, vec![0; bytes].into(), PATIENCE).await
    };
    assert_eq!(ask(SECRET, 0).await.unwrap(), "false 2 7 ");
    assert!(ask(SECRET, 2 << 20).await.is_err());
    assert!(matches!(ask("wrong", 0).await, Err(Error::Refused { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_running_group_switches_from_plaintext_to_keys() {
    let cluster = Cluster::start().await;
    give_key(&cluster.nodes[&1].peers, 1, SECRET);
    let (early, impostor) = (keyed_caller(&cluster, 2, 2), keyed_caller(&cluster, 3, 9));
    assert_eq!(call(&early).await.unwrap(), "true 2 7 ", "node 1 has not pinned the key yet");
    call(&impostor).await.unwrap();

    assert_cuts_open_stream(&caller(&cluster, 2), || enforce(&cluster)).await;
    assert!(call(&impostor).await.is_err());
    call(&early).await.unwrap();
    cluster.leader().await.propose(vec![7; 1 << 18]).await.unwrap();
    cluster.wait_items(1).await;

    let detached = cluster.nodes[&2].peers.detached();
    detached.set_addr(1, cluster.addr(1));
    assert_eq!(call(&detached).await.unwrap(), "true 2 7 ");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_removed_node_is_cut_off_and_learns_why() {
    let cluster = Cluster::start().await;
    enforce(&cluster);
    let peers = &cluster.nodes[&1].peers;
    peers.retain_members(&[1, 2, 3], 3);
    assert_cuts_open_stream(&keyed_caller(&cluster, 4, 4), || peers.retain_members(&[1, 2, 3], 4)).await;
    pin(peers);
    peers.retain_members(&[1, 2, 3, 4], 4);
    assert_eq!(call(&keyed_caller(&cluster, 4, 4)).await, Err(Error::Removed), "an old map does not undo it");

    let foreign = keyed_caller(&cluster, 4, 4);
    foreign.set_me(4, PeerIdentity { cluster_id: "beef".to_owned(), ..foreign.identity() });
    assert!(matches!(call(&foreign).await, Err(Error::Refused { .. })));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_enforcing_node_never_falls_back_to_plaintext() {
    let cluster = Cluster::start().await;
    let (peers, addr) = (caller(&cluster, 2), cluster.addr(1));
    give_key(&peers, 2, SECRET);
    assert_eq!(peers.call_addr(&addr, 7, Bytes::new(), PATIENCE).await.unwrap(), "false 2 7 ");
    peers.require_authentication();
    peers.forget_addrs();
    let error = peers.call_addr(&addr, 7, Bytes::new(), PATIENCE).await.unwrap_err();
    assert!(error.to_string().contains("weir upgrade finalize"), "{error}");
    assert!(matches!(call(&peers).await, Err(Error::NotConnected { .. })));
}
