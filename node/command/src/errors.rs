//! Error replies that several layers produce.

use std::borrow::Cow;
use weir_stream::{Cause, Refusal, Reply};

/// A command's arguments are invalid. Holds the full error text, including a prefix such as `ERR`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Refused(pub Cow<'static, str>);

impl From<&'static str> for Refused {
    fn from(text: &'static str) -> Self {
        Refused(Cow::Borrowed(text))
    }
}

impl From<String> for Refused {
    fn from(text: String) -> Self {
        Refused(Cow::Owned(text))
    }
}

/// An error reply with this text, prefix included.
pub fn error(text: impl Into<String>) -> Reply {
    Reply::Error(Refusal::Text(text.into()))
}

impl From<Refused> for Reply {
    fn from(refused: Refused) -> Reply {
        error(refused.0)
    }
}

/// The arity error of the command called `name`.
pub fn wrong_arity(name: &str) -> Refused {
    Refused::from(format!("ERR wrong number of arguments for '{name}' command"))
}

/// The command was rejected because the shard has too many commands in flight.
pub const BUSY: &str = "BUSY too many commands are in flight here, try again";
/// The outcome of the command is unknown: it may or may not have been applied.
pub const UNKNOWN: &str = "UNKNOWN the command may or may not have been applied";
/// The command was rejected because the disk has only its reserved space left.
pub const DISK_FULL: &str = "OOM disk full";

/// The reply to a write that adds data while the node is over `maxmemory`.
pub const OUT_OF_MEMORY: &str = Cause::OutOfMemory.text();

/// Advice that is appended to an error on the plain port, if the error arises because database 0 is sharded.
pub const SHARDED_REMEDIES: &str = "This connection uses database 0, which is sharded. Set the client's database to one from \
                                    1 to 15, start the nodes with --plain-database 1, or give the keys a common {hash tag}";

/// Part of the error for a command that involves two databases on different shards.
pub const SPANS_SHARDS: &str = "cannot involve both databases";
/// What to do instead of a command that moves keys between shards or servers.
pub(crate) const COPY_REMEDIES: &str = "To move a queue, add new jobs at the destination and let workers drain the old one. \
    Copy other keys with DUMP and RESTORE, which drop a queue's delayed jobs, records and policy";
