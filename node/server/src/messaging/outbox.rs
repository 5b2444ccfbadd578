//! Messages that wait for another node: one queue a peer, sent in batches, one call at a time so that order is kept.
//! A call that fails is not repeated, since its messages may have arrived.

use super::Publisher;
use super::wire::{self, Batch};
use parking_lot::Mutex;
use std::collections::{BTreeMap, VecDeque};
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::rpc::Rpc;
use weir_command::request::pubsub::Message;
use weir_raft::NodeId;

/// A batch takes messages until it has as many bytes.
const BATCH_BYTES: usize = 1 << 20;
const CALL_TIMEOUT: Duration = Duration::from_secs(2);
/// What a message counts for beyond its bytes.
const OVERHEAD_BYTES: usize = 128;

/// See the module.
#[derive(Debug, Default)]
pub(super) struct Outbox {
    start: u64,
    queues: Mutex<BTreeMap<NodeId, Queue>>,
}

#[derive(Debug, Default)]
struct Queue {
    waiting: VecDeque<Message>,
    bytes: usize,
    /// A task is sending; it goes on until nothing waits.
    sending: bool,
    last_batch: u64,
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

    /// Takes what goes out next; `None` ends the sending.
    fn next(&self, to: NodeId) -> Option<Batch> {
        let mut queues = self.queues.lock();
        let queue = queues.get_mut(&to)?;
        let (mut messages, mut bytes) = (Vec::new(), 0);
        while bytes < BATCH_BYTES
            && let Some(message) = queue.waiting.pop_front()
        {
            bytes += bytes_of(&message);
            messages.push(message);
        }
        if messages.is_empty() {
            queue.sending = false;
            queue.waiting = VecDeque::new();
            return None;
        }
        queue.bytes -= bytes;
        queue.last_batch += 1;
        Some(Batch { start: self.start, number: queue.last_batch, messages })
    }
}

fn bytes_of(message: &Message) -> usize {
    OVERHEAD_BYTES + message.channel.len() + message.payload.len()
}

/// Queues a message for a peer; dropped if the peer does not answer or too much waits for it.
pub(super) fn send(publisher: &Arc<Publisher>, to: NodeId, message: Message, reachable: bool) {
    let mut queues = publisher.hub.outbox.queues.lock();
    let queue = queues.entry(to).or_default();
    let bytes = queue.bytes + bytes_of(&message);
    if !reachable || bytes > publisher.settings.pubsub_peer_buffer_limit.size() && !queue.waiting.is_empty() {
        return publisher.metrics.pubsub_dropped.inc();
    }
    queue.bytes = bytes;
    queue.waiting.push_back(message);
    if !std::mem::replace(&mut queue.sending, true) {
        publisher.env.spawn.spawn("publish", Box::pin(send_all(publisher.clone(), to)));
    }
}

async fn send_all(publisher: Arc<Publisher>, to: NodeId) {
    while let Some(batch) = publisher.hub.outbox.next(to) {
        let payload =
            weir_env::in_place_if_large(batch.messages.iter().map(bytes_of).sum(), || wire::encode(&batch));
        // Not on the connection of the heartbeats, which would queue behind a large message.
        if let Err(error) = publisher.peers.call_work(to, Rpc::Publish.number(), payload, CALL_TIMEOUT).await
        {
            tracing::debug!(to, %error, messages = batch.messages.len(), "Pub/Sub messages to a peer may have been dropped");
            publisher.metrics.pubsub_dropped.add(batch.messages.len() as u64);
        }
    }
}
