//! Options and outcomes of a call to a shard.

use weir_env::time::Instant;
use weir_script::Runnable;
use weir_stream::{Command, Query, Reply};

/// The outcome of a request.
#[derive(Debug)]
pub enum Answer {
    /// The command has run. A write is committed and applied.
    Reply {
        /// The reply.
        reply: Reply,
        /// The log index of a write, or 0 for a read.
        index: u64,
    },
    /// The command was rejected because this node is not the leader, or cannot confirm that it is. Route the
    /// command again.
    Moved,
    /// The command was rejected because the shard has too much work in flight.
    Busy,
    /// The read was deferred because the connection has too many bytes of unsent replies. Submit this query
    /// again later.
    Later(Box<Query>),
    /// The write may or may not have been applied.
    Unknown,
    /// The write was rejected because the disk is full except for its reserve.
    OutOfSpace,
    /// The write was rejected because it is larger than a log entry can be. Retrying does not help.
    TooLarge,
    /// A blocking XREAD whose slot is moving. This query continues it at the slot's owner without missing an entry.
    Resume(Box<Query>),
    /// The pipelined command did not run, and neither will the later commands of its pipeline. Submit it in
    /// the usual way once the earlier commands have their replies.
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

/// The options of a blocking command, such as BLPOP, or XREAD and XREADGROUP with BLOCK.
#[derive(Debug, Clone, Copy)]
pub struct Park {
    /// When the command times out with a nil array. `None` means never, as for BLOCK 0.
    pub deadline: Option<Instant>,
    /// The ID of the blocked client, for CLIENT UNBLOCK.
    pub client: u64,
}

/// Which replicas may serve a read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum ReadMode {
    /// Only the leader serves the read, which is linearizable.
    Leader,
    /// Any replica serves the read, from committed state of a bounded age. READONLY connections use this
    /// mode.
    Follower,
}

/// How CLIENT UNBLOCK replies to the blocked client.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Unblock {
    /// With nil, as if the command had timed out.
    Timeout,
    /// With the error `-UNBLOCKED`.
    Error,
}
