//! The reply to `XINFO POLICY`.

use crate::Name;
use crate::dlq::connection::{UnexpectedReply, array, field, number, number_in};
use serde::Serialize;
use weir_resp::{ErrorKind, Value};

/// A group's policy and its counters. A setting of 0 is off.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize)]
pub struct Policy {
    /// ACKWAIT.
    pub ack_wait_ms: u64,
    /// BACKOFF.
    pub backoff_ms: Vec<u64>,
    /// MAXDELIVER.
    pub max_deliver: u64,
    /// DEADLETTER.
    pub dead_letter: Option<Name>,
    /// MAXPENDING.
    pub max_pending: u64,
    /// CONSUMERTTL.
    pub consumer_ttl_ms: u64,
    /// Pending entries that will be delivered again.
    pub waiting: u64,
    /// Pending entries without attempts left.
    pub exhausted: u64,
    /// Retries since the policy was created.
    pub redelivered: u64,
    /// Dead letters since the policy was created.
    pub dead_lettered: u64,
    /// Pending entries that were trimmed or deleted, since the policy was created.
    pub dropped: u64,
}

impl Policy {
    /// `None` for a group without a policy.
    ///
    /// # Errors
    /// The reply is not that of `XINFO POLICY`.
    pub fn parse(reply: &Value) -> Result<Option<Policy>, UnexpectedReply> {
        if reply.is_nil() {
            return Ok(None);
        }
        let field = |name: &str| field(reply, name).ok_or(UnexpectedReply);
        let number = |value: &Value| number(value).ok_or(UnexpectedReply);
        Ok(Some(Policy {
            ack_wait_ms: number(field("ackwait")?)?,
            backoff_ms: array(field("backoff")?)?.iter().map(number).collect::<Result<_, _>>()?,
            max_deliver: number(field("maxdeliver")?)?,
            dead_letter: field("deadletter")?.bytes().map(|key| Name::from(&key[..])),
            max_pending: number(field("maxpending")?)?,
            consumer_ttl_ms: number(field("consumerttl")?)?,
            waiting: number(field("waiting")?)?,
            exhausted: number(field("exhausted")?)?,
            redelivered: number(field("redelivered")?)?,
            dead_lettered: number(field("dead-lettered")?)?,
            dropped: number(field("dropped")?)?,
        }))
    }

    /// Reads from the same reply how many pending entries were replayed. The group holds their contents, so they are
    /// delivered even if the stream no longer has them.
    #[doc(hidden)]
    pub fn replayed(reply: &Value) -> u64 {
        number_in(reply, "replayed").unwrap_or(0)
    }

    /// Whether an error reply to `XINFO POLICY` means that the cluster has no policies yet.
    pub fn is_unsupported(error: &str) -> bool {
        let error = error.strip_prefix("ERR ").unwrap_or(error);
        ErrorKind::of(&format!("ERR {error}")).is_unsupported()
    }
}
