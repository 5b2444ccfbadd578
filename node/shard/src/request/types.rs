//! Options and outcomes of a call to a shard.

use weir_env::time::Instant;
use weir_script::Runnable;
use weir_stream::{Command, Query, Reply};

/// How a command ended.
#[derive(Debug)]
pub enum Answer {
    /// Done. For a write: committed, applied, final.
    Reply {
        /// The reply.
        reply: Reply,
        /// Log index of a write, 0 for a read.
        index: u64,
    },
    /// Not done, and not going to be: this node does not lead (or cannot prove it). Route again.
    Moved,
    /// Not done: too much is in flight here.
    Busy,
    /// A read that was not done, since too many bytes of answers wait before it: here it is again.
    Later(Box<Query>),
    /// Nobody can say: the write may or may not have been applied.
    Unknown,
    /// Not done: the disk is full but for its reserve.
    OutOfSpace,
    /// Not done, and not to be tried again: it is larger than a log entry can be.
    TooLarge,
    /// A blocking XREAD whose slot is moving. This query continues it at the slot's owner without missing an entry.
    Resume(Box<Query>),
    /// A pipelined task that was not done, nor will any later one of its pipeline be. Submit it in the usual way once
    /// the earlier ones have their answers.
    Returned(Box<Pipelined>),
}

/// A command of a pipeline that mixes writes, reads and scripts.
#[derive(Debug, Clone)]
pub enum Pipelined {
    /// A script, or a transaction with scripts.
    Script(Runnable),
    /// A write that does not block, and is not a transaction.
    Write(Command),
    /// A read that does not block.
    Read(Query),
}

/// What a command does when there is nothing to answer yet (XREAD, XREADGROUP with BLOCK, BLPOP and its like).
#[derive(Debug, Clone, Copy)]
pub struct Park {
    /// When to give up with a nil array; `None` = never (BLOCK 0).
    pub deadline: Option<Instant>,
    /// Client that waits, for CLIENT UNBLOCK.
    pub client: u64,
}

/// Which state a read may be answered from.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Linearizable, from the leader.
    Leader,
    /// A committed prefix of bounded age, from any replica (READONLY connections).
    Follower,
}

/// How CLIENT UNBLOCK ends a wait.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unblock {
    /// As if the time had run out.
    Timeout,
    /// With `-UNBLOCKED`.
    Error,
}
