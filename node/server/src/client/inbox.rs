//! The queue of push messages that have yet to be sent to one client.

use bytes::Bytes;
use parking_lot::Mutex;
use std::collections::VecDeque;
use weir_command::request::pubsub::{Message, Scope};
use weir_resp::Proto;
use weir_stream::Reply;

/// The memory that a queued message is assumed to need in addition to its contents.
const OVERHEAD_BYTES: usize = 128;

/// A push message: output for a client that is not the reply to one of its commands.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Delivery {
    /// A Pub/Sub message.
    Message {
        /// The message as it was published.
        message: Message,
        /// The pattern that matched the channel, if the client subscribed with PSUBSCRIBE.
        pattern: Option<Bytes>,
    },
    /// A line of MONITOR.
    Line(Bytes),
    /// An invalidation that another connection redirects to this one, and the protocol version of this one.
    Invalidation(Invalidation, Proto),
}

/// What a client must drop from its cache.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Invalidation {
    /// One key.
    Key(Bytes),
    /// All keys.
    Everything,
}

impl Invalidation {
    pub(crate) fn reply(self, proto: Proto) -> Reply {
        let keys = match self {
            Invalidation::Key(key) => Reply::Array(vec![Reply::Bulk(key)]),
            Invalidation::Everything => Reply::NilBulk,
        };
        Reply::Push(match proto {
            Proto::Resp2 => {
                vec![Reply::Bulk("message".into()), Reply::Bulk("__redis__:invalidate".into()), keys]
            }
            Proto::Resp3 => vec![Reply::Bulk("invalidate".into()), keys],
        })
    }
}

impl Delivery {
    /// Converts the message to the reply that is sent to the client.
    pub fn reply(self) -> Reply {
        let (message, pattern) = match self {
            Delivery::Line(line) => return Reply::Line(line),
            Delivery::Invalidation(invalidation, proto) => return invalidation.reply(proto),
            Delivery::Message { message, pattern } => (message, pattern),
        };
        let Message { scope, channel, payload } = message;
        let kind = match (&pattern, scope) {
            (Some(_), _) => "pmessage",
            (None, Scope::Cluster | Scope::Keyspace) => "message",
            (None, Scope::Shard) => "smessage",
        };
        let kind = Bytes::from_static(kind.as_bytes());
        let words = [Some(kind), pattern, Some(channel), Some(payload)];
        Reply::Push(words.into_iter().flatten().map(Reply::Bulk).collect())
    }

    fn bytes(&self) -> usize {
        OVERHEAD_BYTES
            + match self {
                Delivery::Line(text) | Delivery::Invalidation(Invalidation::Key(text), _) => text.len(),
                Delivery::Invalidation(Invalidation::Everything, _) => 0,
                Delivery::Message { message, pattern } => {
                    message.channel.len() + message.payload.len() + pattern.as_ref().map_or(0, Bytes::len)
                }
            }
    }
}

/// The push messages that are queued for one client. `pubsub-output-buffer-limit` bounds their size.
#[derive(Debug, Default)]
pub struct Inbox(Mutex<Waiting>);

#[derive(Debug, Default)]
struct Waiting {
    queue: VecDeque<Delivery>,
    bytes: usize,
    /// Set once a message has exceeded the limit. The connection is then closing, so no more messages are queued.
    has_overflowed: bool,
}

impl Inbox {
    /// Queues a message. Returns `false` if the queue would exceed `max` bytes, and for every message after that. An
    /// empty queue accepts a message of any size.
    pub fn put(&self, delivery: Delivery, max: usize) -> bool {
        let mut waiting = self.0.lock();
        let bytes = waiting.bytes + delivery.bytes();
        waiting.has_overflowed |= bytes > max && !waiting.queue.is_empty();
        if !waiting.has_overflowed {
            waiting.bytes = bytes;
            waiting.queue.push_back(delivery);
        }
        !waiting.has_overflowed
    }

    /// Removes and returns the oldest message.
    pub fn take(&self) -> Option<Delivery> {
        let mut waiting = self.0.lock();
        let next = waiting.queue.pop_front()?;
        waiting.bytes -= next.bytes();
        if waiting.queue.is_empty() {
            waiting.queue = VecDeque::new();
        }
        Some(next)
    }

    /// The size of the queued messages, in bytes.
    pub fn bytes(&self) -> usize {
        self.0.lock().bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn delivery(bytes: usize) -> Delivery {
        let payload = Bytes::from(vec![b'x'; bytes]);
        Delivery::Message {
            message: Message { scope: Scope::Cluster, channel: Bytes::from_static(b"c"), payload },
            pattern: None,
        }
    }

    #[test]
    fn a_full_inbox_rejects_all_further_messages() {
        let inbox = Inbox::default();
        assert!(inbox.put(delivery(5000), 1000), "one alone");
        assert!(!inbox.put(delivery(1), 1000));
        assert!(inbox.take().is_some());
        assert!(!inbox.put(delivery(1), 1000), "there is a gap now");
        assert_eq!((inbox.take(), inbox.bytes()), (None, 0));
    }
}
