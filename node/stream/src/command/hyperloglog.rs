//! The HyperLogLog writes.

use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The length of a dense HyperLogLog, which is the most that one write adds.
pub(crate) const HYPERLOGLOG_BYTES: usize = 12_304;

/// A change to the HyperLogLog at the first key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum HyperLogLogEdit {
    /// PFADD.
    Add(Vec<Bytes>),
    /// PFMERGE of all keys.
    Merge,
    /// Stores the estimate in the string, as PFCOUNT does in Redis. An import that follows a Redis server
    /// replays this, so that the bytes stay equal.
    CacheCount,
}
