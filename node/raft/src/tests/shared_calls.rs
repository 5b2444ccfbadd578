//! [`Peers::call_shared`] between two nodes, on a paused clock.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use weir_env::Env;
use weir_env::time::sleep;

use super::cluster::{CLUSTER, PATIENCE};
use super::net::{Cut, Loopback};
use super::paused::{self, MemoryNet};
use crate::transport::shared_calls::PART_BYTES_MAX;
use crate::{CallFrom, Error, PeerHandler, PeerIdentity, Peers, Registry, serve_peers};

const FAIL: u16 = 0;
const ECHO: u16 = 1;
/// Replies at once with [`numbers`] of the length that the payload names.
const NUMBERS: u16 = u16::MAX;

/// Any other kind is the time in milliseconds after which the payload is echoed.
struct Handler;

#[async_trait::async_trait]
impl PeerHandler for Handler {
    async fn call(&self, from: CallFrom, kind: u16, payload: Bytes) -> Result<Bytes, String> {
        assert!(from.verified && from.node == 1);
        match kind {
            FAIL => Err("it failed".to_owned()),
            NUMBERS => Ok(numbers(std::str::from_utf8(&payload).unwrap().parse().unwrap())),
            millis => {
                sleep(Duration::from_millis(millis.into())).await;
                Ok(payload)
            }
        }
    }
}

/// Bytes that differ between any two parts, and between replies of different lengths.
fn numbers(length: usize) -> Bytes {
    (length as u32..).flat_map(u32::to_le_bytes).take(length).collect()
}

/// Node 1, with an open stream to node 2.
struct Caller {
    peers: Peers,
    net: MemoryNet,
    links: Loopback,
    addr: String,
}

impl Caller {
    async fn start() -> Caller {
        let net = MemoryNet::default();
        let env = paused::env(&net);
        let links = Loopback::new(env.net.clone());
        let listener = env.net.bind("127.0.0.1:0".parse().unwrap()).await.unwrap();
        let addr = listener.local_addr().unwrap().to_string();
        links.place(2, addr.clone());
        let [peers, server] = [1, 2].map(|id| {
            let identity = PeerIdentity { cluster_id: CLUSTER.to_owned(), node_hex: format!("{id:040x}") };
            let peers = Peers::new(Env { net: links.of(id), ..env.clone() }, id, identity);
            (1..=2).for_each(|peer| peers.set_node_hex(peer, format!("{peer:040x}")));
            peers
        });
        peers.set_addr(2, addr.clone());
        let serve = serve_peers(
            env.clone(),
            listener,
            server,
            Registry::new(),
            Arc::new(Handler),
            std::future::pending(),
        );
        env.spawn.spawn("peers", Box::pin(serve));
        let caller = Caller { peers, net, links, addr };
        assert_eq!(caller.call(ECHO, "opens the stream").await.unwrap(), "opens the stream");
        caller.assert_shares_a_stream().await;
        caller
    }

    async fn call(&self, kind: u16, payload: impl ToString) -> Result<Bytes, Error> {
        self.peers.call_shared(2, kind, payload.to_string().into(), PATIENCE).await
    }

    /// The number of streams that have carried a request.
    fn streams(&self) -> usize {
        self.net.streams_to(&self.addr).len()
    }

    async fn assert_shares_a_stream(&self) {
        assert_eq!(self.call(ECHO, "first").await.unwrap(), "first");
        let streams = self.streams();
        assert_eq!(self.call(ECHO, "second").await.unwrap(), "second");
        assert_eq!(self.streams(), streams);
    }
}

#[tokio::test(start_paused = true)]
async fn concurrent_calls_get_their_own_replies_as_they_finish() {
    let caller = Caller::start().await;
    let streams = caller.streams();
    // More than fit into one message, and the first takes longest.
    let call = async |millis: u16| (millis, caller.call(millis, millis).await.unwrap());
    let calls: FuturesUnordered<_> = (1..=300).rev().map(call).collect();
    let expected: Vec<_> = (1..=300u16).map(|millis| (millis, Bytes::from(millis.to_string()))).collect();
    assert_eq!(calls.collect::<Vec<_>>().await, expected);
    assert_eq!(caller.streams(), streams);
}

#[tokio::test(start_paused = true)]
async fn large_replies_arrive_whole_and_let_small_ones_pass() {
    let caller = Caller::start().await;
    let lengths = [1 << 20, (1 << 20) + 1, 2 * PART_BYTES_MAX, PART_BYTES_MAX + 1, PART_BYTES_MAX, 0];
    let call = async |length: usize| {
        assert!(caller.call(NUMBERS, length).await.unwrap() == numbers(length), "{length} bytes");
        length
    };
    let finished: Vec<_> = lengths.into_iter().map(call).collect::<FuturesUnordered<_>>().collect().await;
    assert!(finished[4..].iter().all(|length| *length >= 1 << 20), "{finished:?}");

    let large_request = "x".repeat(PART_BYTES_MAX + 1);
    assert!(caller.call(ECHO, &large_request).await.unwrap() == large_request);
}

#[tokio::test(start_paused = true)]
async fn a_handler_error_or_a_timeout_ends_only_its_own_call() {
    let caller = Caller::start().await;
    let streams = caller.streams();
    let impatient = caller.peers.call_shared(2, 2000, Bytes::new(), Duration::from_millis(10));
    let (slow, failed, late) = tokio::join!(caller.call(3000, "slow"), caller.call(FAIL, ""), impatient);
    assert_eq!(slow.unwrap(), "slow");
    assert_eq!(failed.unwrap_err().to_string(), "peer 2 returned an error: it failed");
    assert!(matches!(late, Err(Error::Timeout { .. })), "{late:?}");
    assert_eq!(caller.call(ECHO, "next").await.unwrap(), "next");
    assert_eq!(caller.streams(), streams);
}

#[tokio::test(start_paused = true)]
async fn a_broken_connection_fails_its_calls_and_the_stream_is_opened_again() {
    let caller = Caller::start().await;
    let cut = async {
        sleep(Duration::from_millis(10)).await;
        caller.links.cut(1, 2, Cut::Reset);
    };
    let (one, other, ()) = tokio::join!(caller.call(100, "one"), caller.call(200, "other"), cut);
    // Not `NotConnected`, which would allow the caller to repeat a write that the peer has received.
    for outcome in [one, other] {
        assert!(matches!(outcome, Err(Error::Unreachable { .. })), "{outcome:?}");
    }
    caller.links.mend();
    assert_eq!(caller.call(ECHO, "at once").await.unwrap(), "at once");
    sleep(Duration::from_secs(1)).await;
    assert_eq!(caller.call(ECHO, "opens the stream").await.unwrap(), "opens the stream");
    caller.assert_shares_a_stream().await;
}
