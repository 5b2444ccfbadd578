use std::time::Duration;

use bytes::Bytes;
use tokio::io::{AsyncReadExt, AsyncWriteExt, copy, split};

use super::cluster::{CLUSTER, Cluster, GROUP, PATIENCE};
use crate::protocol::types::{Vote, VoteRequest};
use crate::protocol::wire::mirror;
use crate::transport::grpc::method;
use crate::{Error, PeerIdentity, Peers};

const SHORT: Duration = Duration::from_secs(5);

/// Returns a client outside the cluster that claims the given identity.
fn stranger(cluster: &Cluster, me: u64, cluster_id: &str, node_hex: String) -> Peers {
    let peers = Peers::new(cluster.env(me), me, PeerIdentity { cluster_id: cluster_id.to_owned(), node_hex });
    for id in 1..=3 {
        peers.set_addr(id, cluster.addr(id));
    }
    peers
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_reaches_the_handler_and_returns_its_reply() {
    let cluster = Cluster::start().await;
    let answer = cluster.nodes[&1].peers.call(2, 7, Bytes::from_static(b"hello"), SHORT).await.unwrap();
    assert_eq!(answer, "true 1 7 hello");
    let error = cluster.nodes[&1].peers.call(2, 0, Bytes::new(), SHORT).await.unwrap_err();
    assert_eq!(error.to_string(), "peer 2 returned an error: kind 0 means nothing");
    let answer = cluster.nodes[&1].peers.call_addr(&cluster.addr(3), 9, Bytes::new(), SHORT).await.unwrap();
    assert_eq!(answer, "false 1 9 ", "a caller that names no receiver is not verified");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn another_cluster_is_refused() {
    let cluster = Cluster::start().await;
    let foreign = stranger(&cluster, 2, "beef", format!("{:040x}", 2));
    let error = foreign.call(1, 7, Bytes::new(), SHORT).await.unwrap_err();
    assert_eq!(error.to_string(), "peer 1 rejected the request: this is cluster c0ffee, not beef");
    let vote = foreign.group_call(1, GROUP, method::VOTE, Bytes::new(), SHORT).await.unwrap_err();
    assert!(matches!(vote, Error::Refused { .. }), "{vote}");
    let stream = foreign.append_stream(1, GROUP, method::APPEND, futures_util::stream::empty(), SHORT).await;
    let stream = stream.unwrap_err();
    assert!(matches!(stream, Error::Refused { .. }), "{stream}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_for_another_node_is_refused() {
    let cluster = Cluster::start().await;
    let peers = stranger(&cluster, 2, CLUSTER, format!("{:040x}", 2));
    peers.set_addr(3, cluster.addr(1));
    let error = peers.call(3, 7, Bytes::new(), SHORT).await.unwrap_err();
    assert_eq!(error.to_string(), "peer 3 rejected the request: this is node 1, not 3");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_wiped_node_under_its_old_number_is_refused() {
    let cluster = Cluster::start().await;
    let wiped = stranger(&cluster, 2, CLUSTER, "f".repeat(40));
    let error = wiped.group_call(1, GROUP, method::VOTE, Bytes::new(), SHORT).await.unwrap_err();
    assert_eq!(
        error.to_string(),
        "peer 1 rejected the request: the caller is not the node 2 of this cluster"
    );
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_to_an_unknown_group_names_the_group() {
    let cluster = Cluster::start().await;
    let peers = &cluster.nodes[&1].peers;
    let error =
        peers.group_call(2, weir_store::GroupId(9), method::VOTE, Bytes::new(), SHORT).await.unwrap_err();
    assert_eq!(error, Error::NoGroup { peer: "2".to_owned(), group: 9 });
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_call_to_a_dead_address_fails_quickly_as_not_sent() {
    let cluster = Cluster::start().await;
    let error = cluster.nodes[&1].peers.call_addr("127.0.0.1:1", 1, Bytes::new(), SHORT).await.unwrap_err();
    assert!(matches!(error, Error::NotConnected { .. }), "{error}");
    assert!(error.to_string().contains("refused"), "{error}");
    let unknown = cluster.nodes[&1].peers.call(8, 1, Bytes::new(), SHORT).await.unwrap_err();
    assert_eq!(unknown, Error::NoAddress(8));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_a_call_that_was_never_sent_fails_as_not_connected() {
    let cluster = Cluster::start().await;
    let listener = weir_env::Env::system().net.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let peers = stranger(&cluster, 9, CLUSTER, format!("{:040x}", 9));
    peers.set_addr(1, listener.local_addr().unwrap().to_string());
    // Breaks each connection after the whole request may have been read. A call that still uses the previous connection
    // does not open a new one.
    let silent = async move {
        loop {
            let (mut stream, _) = listener.accept().await.unwrap();
            let mut seen = Vec::new();
            while !seen.windows(7).any(|bytes| bytes == b"payload")
                && tokio::io::AsyncReadExt::read_buf(&mut stream, &mut seen).await.is_ok_and(|n| n > 0)
            {
            }
        }
    };
    let calls = async {
        for _ in 0..3 {
            let error = peers.call_work(1, 7, Bytes::from_static(b"payload"), SHORT).await.unwrap_err();
            assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
        }
    };
    tokio::select! {
        () = silent => {}
        () = calls => {}
    }
    // The first may still find a connection that has just broken.
    let _ = peers.call_work(1, 7, Bytes::from_static(b"payload"), SHORT).await.unwrap_err();
    for _ in 0..3 {
        let error = peers.call_work(1, 7, Bytes::from_static(b"payload"), SHORT).await.unwrap_err();
        assert!(matches!(error, Error::NotConnected { .. }), "{error:?}");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_entry_connection_is_replaced_with_megabytes_in_flight() {
    let cluster = Cluster::start().await;
    let leader = cluster.leader().await;
    cluster.net.silence_next_large(leader.id);
    leader.propose(vec![7; 8 << 20]).await.unwrap();
    cluster.wait_items(1).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_vote_gets_past_a_silent_connection_which_is_then_replaced() {
    // Only the caller's connections go silent, because it has its own place in the network.
    const PLACE: u64 = 9;
    let cluster = Cluster::start().await;
    let identity = PeerIdentity { cluster_id: CLUSTER.to_owned(), node_hex: format!("{:040x}", 2) };
    let peers = Peers::new(cluster.env(PLACE), 2, identity);
    peers.set_addr(1, cluster.addr(1));
    for _ in 0..70 {
        peers.call(1, 7, vec![7; 16 << 10].into(), PATIENCE).await.unwrap();
    }
    cluster.net.silence_next_large(PLACE);

    let request = mirror::encode(&VoteRequest::new(Vote::new(0, 2), None));
    peers.group_call(1, GROUP, method::VOTE, request, PATIENCE).await.unwrap();
    peers.call(1, 7, Bytes::new(), PATIENCE).await.unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_silent_work_connection_fails_its_calls_with_megabytes_in_flight() {
    let cluster = Cluster::start().await;
    let peers = &cluster.nodes[&1].peers;
    peers.call_work(2, 7, Bytes::new(), PATIENCE).await.unwrap();
    cluster.net.silence_next_large(1);
    let call = peers.call_work(2, 7, vec![7; 8 << 20].into(), SHORT);
    let error = tokio::time::timeout(PATIENCE, call).await.expect("the connection is closed").unwrap_err();
    assert!(matches!(error, Error::Unreachable { .. }), "{error:?}");
}

/// The request takes 10 s to arrive. It is too small for a window update, and pings queue behind it.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_slow_connection_stays_open_while_a_request_arrives() {
    let (cluster, net) = (Cluster::start().await, weir_env::Env::system().net);
    let listener = net.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
    let peers = stranger(&cluster, 2, CLUSTER, format!("{:040x}", 2));
    peers.set_addr(1, listener.local_addr().unwrap().to_string());
    let proxy = async {
        let (mut from_client, mut to_client) = split(listener.accept().await.unwrap().0);
        let (mut from_server, mut to_server) = split(net.connect(&cluster.addr(1)).await.unwrap());
        let requests = async {
            let mut chunk = vec![0; 4 << 10];
            while let Ok(bytes @ 1..) = from_client.read(&mut chunk).await {
                to_server.write_all(&chunk[..bytes]).await.unwrap();
                tokio::time::sleep(Duration::from_millis(100)).await;
            }
        };
        tokio::join!(requests, copy(&mut from_server, &mut to_client))
    };
    tokio::select! {
        _ = proxy => panic!("the connection was closed"),
        reply = peers.call_work(1, 7, vec![b'x'; 400 << 10].into(), PATIENCE) => assert_eq!(reply.err(), None),
    }
    assert!(peers.path(1).reports_progress());
}

#[tokio::test(start_paused = true)]
async fn tasks_that_started_at_any_time_tick_together() {
    let peers = crate::Peers::new(weir_env::Env::system(), 1, crate::PeerIdentity::default());
    let at = |ms| peers.made() + Duration::from_millis(ms);
    for passed in [200, 201, 299] {
        assert_eq!(peers.tick_after(at(passed), Duration::from_millis(100)), at(300));
    }
}
