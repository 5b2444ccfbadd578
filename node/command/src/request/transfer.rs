//! Parsed `WEIR LOAD` and `WEIR EXPORT` commands.

use bytes::Bytes;
use weir_stream::Database;
use weir_stream::transfer::{Following, StreamNames};

/// `WEIR LOAD`, for one shard.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum LoadCall {
    /// A step of the load `id`. `sequence` counts from 0, and a repeat does nothing.
    Step { id: u64, sequence: u64, step: Step },
    /// END.
    End { id: u64 },
    /// SLOTS: the slots that the shard serves.
    Slots,
    /// COUNT: the number of its keys.
    Count,
    /// DIGEST, ignoring what expires by `horizon_ms`.
    Digest { horizon_ms: u64, keys: Vec<Bytes> },
    /// DIGESTDB: the same for keys of `database`.
    DigestIn { database: Database, horizon_ms: u64, keys: Vec<Bytes> },
    /// VERSIONS: the version of each key, or 0 if it does not exist.
    Versions { database: Database, keys: Vec<Bytes> },
}

/// A step of a load, with its payload still encoded.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the options of the command")]
pub enum Step {
    /// OPEN.
    Open { pause_expiry: bool },
    /// STAGE, with encoded fragments.
    Stage(Bytes),
    /// MERGE.
    Merge { replace: bool },
    /// RUN, with each command's time in Unix milliseconds and its arguments. A SELECT applies to the rest of the step.
    Run(Vec<(Option<u64>, Vec<Bytes>)>),
    /// FOLLOW.
    Follow(Following),
    /// OPEN STREAMS.
    OpenFor(StreamNames),
}

/// `WEIR EXPORT`.
#[derive(Debug, PartialEq, Eq)]
#[expect(missing_docs, reason = "the arguments of the command")]
pub enum ExportCall {
    /// OPEN.
    Open,
    /// READ, from the node that has the shard's clone.
    Read { id: u64, shard: u32, node: u64, chunk: u64 },
    /// TOUCH.
    Touch { id: u64 },
    /// END.
    End { id: u64 },
    /// SAVED: the caller has stored a complete backup of the cut made at this Unix time.
    Saved { time_ms: u64 },
    /// OPEN UNREPLICATED: only the keys that a replaced primary changed after its standby got them.
    OpenUnreplicated,
}
