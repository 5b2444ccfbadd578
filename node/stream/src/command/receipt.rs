//! Receipts name the forwarded writes in a log entry, so that the node that forwarded them can read their outcome from its
//! own replica if the leader dies. They change no state.
//!
//! The order of fields and variants is part of format level 4.

use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// Identifies one attempt at a forwarded write.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct RequestId {
    /// A random number that identifies the process that forwarded the write.
    pub origin: u64,
    /// Unique within that process.
    pub sequence: u64,
}

/// Says that a command of this batch belongs to a forwarded write.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Receipt {
    /// The command's position in the batch.
    pub command: u32,
    /// The write.
    pub request: RequestId,
    /// How to get the client's reply.
    pub reply: ReplySource,
}

/// How the reply to a forwarded write follows from the reply to its logged command.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum ReplySource {
    /// The client's reply is the command's reply.
    Command,
    /// The client's reply is the command's reply, unless one stream delivered this many entries. In that case
    /// the read continued in other log entries.
    FirstPart(u64),
    /// The command holds the writes of a script. If they were applied, the client's reply is this encoded
    /// reply. `None` means that the reply was too large to log.
    Script(Option<Bytes>),
    /// The write continued in other log entries.
    Incomplete,
}
