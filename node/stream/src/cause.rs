//! The errors that the server acts on, as values.

use crate::{Refusal, Reply};
use alloc::string::String;

/// An error that code tells apart from others.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Cause {
    /// The key holds another type.
    WrongType,
    /// The key does not exist.
    NoSuchKey,
    /// The node is above `maxmemory`.
    OutOfMemory,
    /// A blocked client was unblocked with an error.
    Unblocked,
    /// The reply to a read exceeds the limit.
    ReplyTooLarge,
    /// The reply to a write exceeds the limit.
    ReplyDropped,
}

impl Cause {
    const ALL: [Cause; 6] = [
        Cause::WrongType,
        Cause::NoSuchKey,
        Cause::OutOfMemory,
        Cause::Unblocked,
        Cause::ReplyTooLarge,
        Cause::ReplyDropped,
    ];

    /// The error line. It is also the cause's encoding between nodes, and so must not change.
    pub const fn text(self) -> &'static str {
        match self {
            Cause::WrongType => "WRONGTYPE Operation against a key holding the wrong kind of value",
            Cause::NoSuchKey => "ERR no such key",
            Cause::OutOfMemory => "OOM command not allowed when used memory > 'maxmemory'.",
            Cause::Unblocked => "UNBLOCKED client unblocked via CLIENT UNBLOCK",
            Cause::ReplyTooLarge => {
                "ERR reply too large: request less data per command, or raise client-output-buffer-limit"
            }
            Cause::ReplyDropped => {
                "UNKNOWN reply too large, but the command may have been applied: request less data per \
                 command, or raise client-output-buffer-limit"
            }
        }
    }
}

impl From<Cause> for Reply {
    fn from(cause: Cause) -> Reply {
        Reply::Error(Refusal::Known(cause))
    }
}

impl Refusal {
    /// Decodes an error line from another node.
    pub fn decode(line: String) -> Refusal {
        match Cause::ALL.into_iter().find(|cause| cause.text() == line) {
            Some(cause) => Refusal::Known(cause),
            None => Refusal::Text(line),
        }
    }
}
