//! Error replies that several layers produce.

use std::borrow::Cow;
use weir_stream::{Cause, Refusal, Reply};

/// The arguments make no sense: the full error text, prefix included.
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

/// Not done: the shard has too much in hand.
pub const BUSY: &str = "BUSY too many commands are in flight here, try again";
/// Nobody can say whether it was done.
pub const UNKNOWN: &str = "UNKNOWN the command may or may not have been applied";
/// Not done: only the reserve of the disk is left.
pub const DISK_FULL: &str = "OOM disk full";

/// The reply to a write that adds data while the node is over `maxmemory`.
pub const OUT_OF_MEMORY: &str = Cause::OutOfMemory.text();

/// Follows an error on the plain port that comes from database 0 being sharded.
pub const SHARDED_REMEDIES: &str = "This connection uses database 0, which is sharded. Set the client's database to one from \
                                    1 to 15, start the nodes with --plain-database 1, or give the keys a common {hash tag}";

/// Part of the error for a command on two databases that one shard does not hold.
pub const SPANS_SHARDS: &str = "cannot involve both databases";
