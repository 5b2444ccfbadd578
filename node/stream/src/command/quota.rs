//! The bounds that a leader gives a group while memory is short. The order of fields is part of format level 9.

use serde::{Deserialize, Serialize};

/// The most bookkeeping that one group may keep. The leader derives it from `maxmemory`, which apply must not read.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// First deliveries wait at this many pending entries. Replayed entries do not count, and retries continue.
    pub pending_max: u64,
    /// The lower bound at which first deliveries wait if their ordering key is [failing](Quota::FAILING_KEY_ENTRIES).
    pub failing_keys_pending_max: u64,
    /// Once the index has this many queued entries and ordering keys, new entries are left for the leader to index.
    pub indexed_max: u64,
    /// The most error texts that keep more than their first line.
    pub long_errors_max: u64,
    /// The most memory of all error texts.
    pub error_bytes_max: u64,
    /// The most settled receipts that are remembered.
    pub settled_max: u64,
}

impl Quota {
    /// An ordering key is *failing* from this many failed entries on. A healthy key may well have a few.
    pub const FAILING_KEY_ENTRIES: u64 = 64;
}
