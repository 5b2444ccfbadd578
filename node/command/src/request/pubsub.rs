//! Parsed Pub/Sub commands.

use bytes::Bytes;
use std::sync::Arc;
use weir_stream::Reply;

/// A parsed call.
#[derive(Debug)]
pub enum PubSubCall {
    /// SUBSCRIBE, PSUBSCRIBE, SSUBSCRIBE.
    Subscribe(SubscriptionKind, Vec<Bytes>),
    /// UNSUBSCRIBE, PUNSUBSCRIBE, SUNSUBSCRIBE; no name means all.
    Unsubscribe(SubscriptionKind, Vec<Bytes>),
    /// PUBLISH and SPUBLISH.
    Publish(Message),
    /// PUBSUB.
    Tell(Question),
}

/// PUBSUB's subcommands.
#[derive(Debug)]
pub enum Question {
    /// CHANNELS and SHARDCHANNELS, with or without a pattern.
    Names(SubscriptionKind, Option<Bytes>),
    /// NUMSUB and SHARDNUMSUB.
    Listeners(SubscriptionKind, Vec<Bytes>),
    /// NUMPAT.
    Patterns,
}

impl PubSubCall {
    /// Whether the call is routed to the leader of the channel's shard.
    pub fn is_routed(&self) -> bool {
        matches!(
            self,
            PubSubCall::Subscribe(SubscriptionKind::ShardChannel, _)
                | PubSubCall::Publish(Message { scope: Scope::Shard, .. })
        )
    }
}

/// The subscriptions on one node, as PUBSUB reports them.
pub trait Subscribers {
    /// Names that have a subscriber and match `pattern`, if one is given.
    fn names(&self, kind: SubscriptionKind, pattern: Option<&[u8]>) -> Vec<Bytes>;
    /// Number of subscribers to `name`.
    fn listeners(&self, kind: SubscriptionKind, name: &[u8]) -> usize;
    /// Number of names that have a subscriber.
    fn count(&self, kind: SubscriptionKind) -> usize;
}

impl<T: Subscribers> Subscribers for Arc<T> {
    fn names(&self, kind: SubscriptionKind, pattern: Option<&[u8]>) -> Vec<Bytes> {
        T::names(self, kind, pattern)
    }
    fn listeners(&self, kind: SubscriptionKind, name: &[u8]) -> usize {
        T::listeners(self, kind, name)
    }
    fn count(&self, kind: SubscriptionKind) -> usize {
        T::count(self, kind)
    }
}

impl Question {
    /// Returns the reply for the subscriptions on this node.
    pub fn answer(self, hub: &impl Subscribers) -> Reply {
        match self {
            Question::Names(kind, pattern) => {
                Reply::Array(hub.names(kind, pattern.as_deref()).into_iter().map(Reply::Bulk).collect())
            }
            Question::Listeners(kind, names) => {
                let pair = |name: Bytes| {
                    let count = hub.listeners(kind, &name) as i64;
                    [Reply::Bulk(name), Reply::Int(count)]
                };
                Reply::Array(names.into_iter().flat_map(pair).collect())
            }
            Question::Patterns => Reply::Int(hub.count(SubscriptionKind::Pattern) as i64),
        }
    }
}

/// Which nodes receive a message.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Scope {
    /// PUBLISH, SUBSCRIBE and PSUBSCRIBE: all nodes.
    Cluster,
    /// SPUBLISH and SSUBSCRIBE: the nodes with a replica of the channel's shard.
    Shard,
    /// Keyspace notifications. As in a Redis cluster, each node notifies its own subscribers. Clients on the plain
    /// port get the notifications of all nodes.
    Keyspace,
}

/// One message.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Message {
    /// Which nodes receive it.
    pub scope: Scope,
    /// The channel that it was published to.
    pub channel: Bytes,
    /// The content of the message.
    pub payload: Bytes,
}

/// What can be subscribed to.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum SubscriptionKind {
    /// SUBSCRIBE.
    Channel,
    /// PSUBSCRIBE.
    Pattern,
    /// SSUBSCRIBE.
    ShardChannel,
}
