//! Relays Pub/Sub messages to other nodes.
//!
//! Each peer has one queue, which is sent in batches. Only one call per peer is in flight, so that messages stay in
//! order. A call that fails is not repeated, because its messages may have arrived.

use super::Publisher;
use super::wire::{self, Batch};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_cluster::rpc::Rpc;
use weir_command::request::pubsub::Message;
use weir_env::mark;
use weir_env::time::{Duration, Instant, timeout_at};
use weir_raft::NodeId;

/// Messages are added to a batch until it has this many bytes.
const BATCH_BYTES: usize = 1 << 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// Publishers wait for a peer's count until its queue has made no progress for this long, on a fast network. A peer that
/// hangs therefore delays the first messages, not each one.
const STALL_MAX: Duration = Duration::from_secs(1);
/// The memory that a queued message is assumed to need in addition to its contents.
const OVERHEAD_BYTES: usize = 128;

/// The queues of messages for all peers.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    start: u64,
    queues: Mutex<BTreeMap<NodeId, Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<(Message, Option<CountSender>)>,
    bytes: usize,
    /// When the task that sends this queue started, or last got a reply. `None` if no task runs: it exits once the
    /// queue is empty.
    progress: Option<Instant>,
    last_batch: u64,
}

type CountSender = oneshot::Sender<usize>;

/// The number of receivers of one message on one peer, once it has replied.
pub(super) struct Receipt {
    count: oneshot::Receiver<usize>,
    deadline: Instant,
}

impl Receipt {
    pub(super) async fn receivers(self) -> usize {
        timeout_at!(self.deadline, self.count).await.ok().and_then(Result::ok).unwrap_or(0)
    }
}

impl Outbox {
    pub(super) fn new(start: u64) -> Outbox {
        Outbox { start, queues: Mutex::default() }
    }

    pub(super) fn bytes(&self) -> usize {
        self.queues.lock().values().map(|queue| queue.bytes).sum()
    }

    /// Drops the queues of removed nodes, and returns the number of messages in them.
    pub(super) fn forget(&self, removed: impl Fn(NodeId) -> bool) -> u64 {
        let mut dropped = 0;
        self.queues.lock().retain(|node, queue| {
            dropped += if removed(*node) { queue.waiting.len() as u64 } else { 0 };
            !removed(*node)
        });
        dropped
    }

    /// Takes the next batch for a peer. `None` makes the sending task exit. `replied` is whether the peer acknowledged
    /// the previous batch.
    fn next(&self, to: NodeId, replied: bool) -> Option<(Batch, Vec<Option<CountSender>>)> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&to)?;
        if replied {
            queue.progress = Some(Instant::now());
        }
        let (mut messages, mut senders, mut bytes) = (Vec::new(), Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some((message, sender)) = queue.waiting.pop_front()
        {
            bytes += bytes_of(&message);
            messages.push(message);
            senders.push(sender);
        }
        if messages.is_empty() {
            queue.progress = None;
            queue.waiting = VecDeque::new();
            return None;
        }
        queue.bytes -= bytes;
        queue.last_batch += 1;
        Some((Batch { start: self.start, number: queue.last_batch, messages }, senders))
    }
}

fn bytes_of(message: &Message) -> usize {
    OVERHEAD_BYTES + message.channel.len() + message.payload.len()
}

/// Queues a message for a peer. The message is dropped if the peer is unreachable or its queue is full.
pub(super) fn send(
    publisher: &Arc<Publisher>,
    to: NodeId,
    message: Message,
    reachable: bool,
    counted: bool,
) -> Option<Receipt> {
    let mut queues = publisher.hub.outbox.queues.lock();
    let queue = queues.entry(to).or_default();
    let bytes = queue.bytes + bytes_of(&message);
    if !reachable || bytes > publisher.settings.pubsub_peer_buffer_limit.size() && !queue.waiting.is_empty() {
        mark!("message for a peer is dropped");
        publisher.metrics.pubsub_dropped.inc();
        return None;
    }
    queue.bytes = bytes;
    let (sender, count) = counted.then(oneshot::channel).unzip();
    queue.waiting.push_back((message, sender));
    let progress = *queue.progress.get_or_insert_with(|| {
        publisher.env.spawn.spawn("publish", Box::pin(send_all(publisher.clone(), to)));
        Instant::now()
    });
    drop(queues);
    count.map(|count| Receipt { count, deadline: progress + STALL_MAX + publisher.peers.extra_latency() * 2 })
}

async fn send_all(publisher: Arc<Publisher>, to: NodeId) {
    let mut replied = false;
    while let Some((batch, senders)) = publisher.hub.outbox.next(to, replied) {
        let payload =
            weir_env::in_place_if_large(batch.messages.iter().map(bytes_of).sum(), || wire::encode(&batch));
        let rpc = if senders.iter().any(Option::is_some) { Rpc::PublishCounted } else { Rpc::Publish };
        // This avoids the connection that carries the heartbeats, which would be delayed by a large message.
        let reply = publisher.peers.call_work(to, rpc.number(), payload, CALL_TIMEOUT).await;
        replied = reply.is_ok();
        match reply {
            Ok(counts) => {
                for (sender, count) in senders.into_iter().zip(wire::decode_counts(&counts)) {
                    if let Some(sender) = sender {
                        let _ = sender.send(count);
                    }
                }
            }
            Err(error) => {
                tracing::debug!(to, %error, messages = batch.messages.len(), "Pub/Sub messages to a peer may have been dropped");
                publisher.metrics.pubsub_dropped.add(batch.messages.len() as u64);
            }
        }
    }
}
