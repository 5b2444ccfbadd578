//! The Pub/Sub subscriptions of this node's clients.

use super::wire::Batch;
use crate::client::Client;
use crate::client::inbox::Delivery;
use crate::feed::Feed;
use bytes::Bytes;
use parking_lot::{Mutex, MutexGuard};
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::AtomicUsize;
use std::sync::atomic::Ordering::Relaxed;
use weir_command::request::pubsub::{Message, Scope, Subscribers, SubscriptionKind};
use weir_raft::NodeId;
use weir_stream::glob;

type Listeners = BTreeMap<Bytes, BTreeMap<u64, Arc<Client>>>;

/// The estimated memory of one subscription: its name, and its entries in the hub and in the session.
fn subscription_bytes(name: &[u8]) -> usize {
    name.len() + 256
}

/// The number of subscribers to a name. Part of a wire format.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub(super) struct Count {
    /// The position of its [`SubscriptionKind`].
    pub(super) kind: usize,
    pub(super) name: Bytes,
    pub(super) subscribers: usize,
}

/// Adds up the subscriptions that `message` reaches.
pub(super) fn sum_matching<T>(
    by_kind: &[BTreeMap<Bytes, T>; 3],
    message: &Message,
    count: fn(&T) -> usize,
) -> usize {
    let exact = |kind: SubscriptionKind| by_kind[kind as usize].get(&message.channel).map_or(0, count);
    if message.scope == Scope::Shard {
        return exact(SubscriptionKind::ShardChannel);
    }
    let patterns = by_kind[SubscriptionKind::Pattern as usize].iter();
    let matching = patterns.filter(|(pattern, _)| glob::fits_key(pattern, &message.channel));
    exact(SubscriptionKind::Channel) + matching.map(|(_, subscribers)| count(subscribers)).sum::<usize>()
}

/// The subscribers on this node. Messages are delivered under one lock, so that all subscribers see them in the same
/// order.
#[derive(Debug, Default)]
pub struct Hub {
    listeners: Mutex<[Listeners; 3]>,
    /// Estimated memory of all subscriptions.
    bytes: AtomicUsize,
    /// For each peer, the `start` and `number` of the last batch that was accepted from it.
    heard: Mutex<BTreeMap<NodeId, (u64, u64)>>,
    pub(super) outbox: super::outbox::Outbox,
    pub(super) changes: Feed<Count>,
}

impl Hub {
    /// Creates a hub without subscribers. `start` must be different for each start of this node.
    pub fn new(start: u64) -> Hub {
        Hub { outbox: super::outbox::Outbox::new(start), changes: Feed::new(start), ..Hub::default() }
    }

    /// Subscribes `client` to a channel or pattern.
    pub fn subscribe(&self, kind: SubscriptionKind, name: Bytes, client: Arc<Client>) {
        let mut all = self.listeners.lock();
        let listeners = all[kind as usize].entry(name.clone()).or_default();
        if listeners.insert(client.id, client).is_none() {
            self.bytes.fetch_add(subscription_bytes(&name), Relaxed);
            self.record(kind, &name, listeners.len());
        }
    }

    fn record(&self, kind: SubscriptionKind, name: &[u8], subscribers: usize) {
        let count = || Count { kind: kind as usize, name: Bytes::copy_from_slice(name), subscribers };
        self.changes.push(name.len(), count);
    }

    pub(super) fn counts_while(&self, mut fits: impl FnMut(&[u8]) -> bool) -> Vec<Count> {
        let all = self.listeners.lock();
        let counts = all.iter().enumerate().flat_map(|(kind, names)| {
            names.iter().map(move |(name, clients)| Count {
                kind,
                name: name.clone(),
                subscribers: clients.len(),
            })
        });
        counts.take_while(|count| fits(&count.name)).collect()
    }

    pub(super) fn subscribers_of(&self, message: &Message) -> usize {
        sum_matching(&self.listeners.lock(), message, BTreeMap::len)
    }

    /// The estimated memory of all subscriptions, if one were added for each of `names`.
    pub fn bytes_with(&self, names: &[Bytes]) -> usize {
        self.bytes.load(Relaxed) + names.iter().map(|name| subscription_bytes(name)).sum::<usize>()
    }

    /// Unsubscribes the client with this ID from a channel or pattern.
    pub fn unsubscribe(&self, kind: SubscriptionKind, name: &[u8], client: u64) {
        let mut all = self.listeners.lock();
        let of_kind = &mut all[kind as usize];
        if let Some(listeners) = of_kind.get_mut(name) {
            if listeners.remove(&client).is_some() {
                self.bytes.fetch_sub(subscription_bytes(name), Relaxed);
                self.record(kind, name, listeners.len());
            }
            if listeners.is_empty() {
                of_kind.remove(name);
            }
        }
    }

    /// Delivers a message to the local subscribers of its channel, and then to those of matching patterns. Returns the
    /// number of deliveries.
    pub(super) fn deliver(&self, message: &Message, give: impl Fn(&Client, Delivery)) -> usize {
        let all = self.listeners.lock();
        let (exact, patterns) = match message.scope {
            Scope::Cluster | Scope::Keyspace => {
                (SubscriptionKind::Channel, Some(&all[SubscriptionKind::Pattern as usize]))
            }
            Scope::Shard => (SubscriptionKind::ShardChannel, None),
        };
        let mut reached = 0;
        for client in all[exact as usize].get(&message.channel).into_iter().flat_map(BTreeMap::values) {
            give(client, Delivery::Message { message: message.clone(), pattern: None });
            reached += 1;
        }
        for (pattern, clients) in patterns.into_iter().flatten() {
            if glob::fits_key(pattern, &message.channel) {
                for client in clients.values() {
                    give(
                        client,
                        Delivery::Message { message: message.clone(), pattern: Some(pattern.clone()) },
                    );
                    reached += 1;
                }
            }
        }
        // A peer's batch locks again at once for each message, and would keep out a shard that publishes a notification.
        MutexGuard::unlock_fair(all);
        reached
    }

    /// Calls `then` to deliver a peer's batch, unless this batch or a later one has already been delivered.
    ///
    /// A call that has timed out may still arrive. Its messages are dropped, so that none is delivered out of order.
    pub(super) fn in_order(&self, from: NodeId, batch: &Batch, then: impl FnOnce()) {
        let mut heard = self.heard.lock();
        let known = heard.entry(from).or_default();
        if known.0 != batch.start {
            *known = (batch.start, 0);
        }
        if batch.number > known.1 {
            known.1 = batch.number;
            // The lock is still held, so that the next batch cannot overtake this one.
            then();
        }
    }

    /// Drops the state of removed nodes. Returns the number of messages that were queued for them.
    pub(super) fn forget_peers(&self, removed: impl Fn(NodeId) -> bool) -> u64 {
        self.heard.lock().retain(|node, _| !removed(*node));
        self.outbox.forget(removed)
    }

    pub(super) fn wake_shard_subscribers(&self) {
        let all = self.listeners.lock();
        for client in all[SubscriptionKind::ShardChannel as usize].values().flat_map(BTreeMap::values) {
            client.wake();
        }
    }

    /// The names that have a subscriber and match `pattern`.
    pub fn names(&self, kind: SubscriptionKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        let all = self.listeners.lock();
        let fits = |name: &&Bytes| pattern.is_none_or(|pattern| glob::fits_key(pattern, name));
        all[kind as usize].keys().filter(fits).cloned().collect()
    }

    /// The number of names that have a subscriber.
    pub fn count(&self, kind: SubscriptionKind) -> usize {
        self.listeners.lock()[kind as usize].len()
    }

    /// The number of clients that subscribe to this name.
    pub fn listeners(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        self.listeners.lock()[kind as usize].get(name).map_or(0, BTreeMap::len)
    }

    /// The number of clients that have at least one subscription.
    pub fn clients(&self) -> usize {
        let all = self.listeners.lock();
        all.iter().flat_map(BTreeMap::values).flat_map(BTreeMap::keys).collect::<BTreeSet<_>>().len()
    }

    /// The size of the messages that are queued for other nodes, in bytes.
    pub fn outbox_bytes(&self) -> usize {
        self.outbox.bytes()
    }
}

/// The subscriptions of one connection. Only the connection's own task changes them.
#[derive(Debug, Default)]
pub struct Subscriptions {
    names: [BTreeSet<Bytes>; 3],
    /// The generation of the user directory against which the permissions for these subscriptions were last checked.
    pub generation: u64,
    /// The epoch of the cluster map against which the shard channels were last checked.
    pub(crate) epoch: u64,
}

impl Subscriptions {
    /// Adds a name. Returns `false` if it was already subscribed.
    pub fn add(&mut self, kind: SubscriptionKind, name: Bytes) -> bool {
        self.names[kind as usize].insert(name)
    }

    /// Removes a name. Returns `false` if it was not subscribed.
    pub fn remove(&mut self, kind: SubscriptionKind, name: &[u8]) -> bool {
        self.names[kind as usize].remove(name)
    }

    /// All names of a kind.
    pub fn of(&self, kind: SubscriptionKind) -> &BTreeSet<Bytes> {
        &self.names[kind as usize]
    }

    /// The number of subscriptions of this kind, or of all kinds for `None`.
    pub fn count(&self, kind: Option<SubscriptionKind>) -> usize {
        match kind {
            Some(kind) => self.of(kind).len(),
            None => self.names.iter().map(BTreeSet::len).sum(),
        }
    }

    /// The count in the reply to a SUBSCRIBE or UNSUBSCRIBE of this kind. As in Redis, shard channels are counted
    /// separately.
    pub fn told(&self, kind: SubscriptionKind) -> usize {
        match kind {
            SubscriptionKind::ShardChannel => self.of(kind).len(),
            _ => self.of(SubscriptionKind::Channel).len() + self.of(SubscriptionKind::Pattern).len(),
        }
    }

    /// Removes and returns all subscriptions.
    pub fn take_all(&mut self) -> Vec<(SubscriptionKind, Bytes)> {
        let kinds = [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel];
        let names = std::mem::take(&mut self.names);
        kinds
            .into_iter()
            .zip(names)
            .flat_map(|(kind, names)| names.into_iter().map(move |n| (kind, n)))
            .collect()
    }
}

impl Subscribers for Hub {
    fn names(&self, kind: SubscriptionKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        Hub::names(self, kind, pattern)
    }
    fn listeners(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        Hub::listeners(self, kind, name)
    }
    fn count(&self, kind: SubscriptionKind) -> usize {
        Hub::count(self, kind)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn batch(start: u64, number: u64) -> Batch {
        Batch { start, number, messages: Vec::new() }
    }

    #[test]
    fn a_late_or_duplicate_batch_is_not_delivered() {
        let hub = Hub::new(1);
        let told = |start, number| {
            let mut told = false;
            hub.in_order(7, &batch(start, number), || told = true);
            told
        };
        assert!(told(5, 1) && told(5, 3));
        assert!(!told(5, 2) && !told(5, 3));
        assert!(told(5, 4));
        assert!(told(6, 1), "the node was started again");
    }
}
