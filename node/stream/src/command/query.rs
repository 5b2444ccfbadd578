//! The read commands.

use super::{
    BitQuery, CommonPart, DeliveryQuery, HashQuery, Key, ListQuery, PendingRange, ReadId, ReadLimits,
    ScanPage, SetQuery, Sort, SortedSetQuery,
};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::{Database, EntryId, Slot};

/// A read.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum Query {
    /// XLEN.
    Xlen { key: Key },
    /// XRANGE / XREVRANGE (`reverse`). Bounds are inclusive. `count`: `Some(0)` returns a nil array if the key exists.
    Xrange { key: Key, start: EntryId, end: EntryId, count: Option<u64>, reverse: bool },
    /// XREAD. `$` and `+` are resolved against the state at the call.
    Xread { keys: Vec<(Key, ReadId)>, count: Option<u64> },
    /// XPENDING, summary or (with `range`) extended.
    Xpending { key: Key, group: Bytes, range: Option<PendingRange> },
    /// XINFO STREAM [FULL [COUNT n]]; `full`: `None` = short form, `Some(0)` = everything.
    XinfoStream { key: Key, full: Option<u64> },
    /// XINFO GROUPS.
    XinfoGroups { key: Key },
    /// XINFO CONSUMERS.
    XinfoConsumers { key: Key, group: Bytes },
    /// GET.
    Get { key: Key },
    /// EXISTS: a key given twice counts twice.
    Exists { keys: Vec<Key> },
    /// TYPE.
    Type { key: Key },
    /// TTL / PTTL / EXPIRETIME / PEXPIRETIME.
    Ttl { key: Key, seconds: bool, absolute: bool },
    /// DUMP; nil without a key.
    Dump { key: Key },
    /// CLUSTER COUNTKEYSINSLOT.
    CountKeysInSlot { slot: Slot },
    /// CLUSTER GETKEYSINSLOT.
    GetKeysInSlot { slot: Slot, count: u64 },
    /// Number of keys of the shard (part of DBSIZE).
    KeyCount,
    /// XREAD with MAXCOUNT or MAXSIZE.
    XreadWithin { keys: Vec<(Key, ReadId)>, count: Option<u64>, limits: ReadLimits },
    /// WATCH. Returns the version of each key, or 0 if it is missing. A key that was created and deleted looks unchanged.
    Versions { keys: Vec<Key> },
    /// MGET. Returns nil for a key that is missing or is not a string.
    GetMany { keys: Vec<Key> },
    /// STRLEN.
    Strlen { key: Key },
    /// GETRANGE: negative positions count from the end.
    GetRange { key: Key, start: i64, end: i64 },
    /// OBJECT ENCODING; nil without a key.
    Encoding { key: Key },
    /// OBJECT REFCOUNT; nil without a key.
    RefCount { key: Key },
    /// MEMORY USAGE in bytes, estimated; nil without a key.
    MemoryUsage { key: Key },
    /// The shard's part of SCAN. Returns the next cursor (0 at the end), then the name and type of about
    /// `count` keys, starting at `cursor`.
    Scan { cursor: u64, count: u64 },
    /// Checks that each key has the group. Returns OK, or the error that XREADGROUP would return.
    HaveGroup { keys: Vec<Key>, group: Bytes },
    /// DIGEST; nil without a key.
    Digest { key: Key },
    /// A read of a hash.
    Hash { key: Key, query: HashQuery },
    /// A read of sets.
    Sets { keys: Vec<Key>, query: SetQuery },
    /// A read of sorted sets.
    SortedSets { keys: Vec<Key>, query: SortedSetQuery },
    /// A read of a list.
    List { key: Key, query: ListQuery },
    /// SORT.
    Sort { key: Key, sort: Sort },
    /// LCS of two strings.
    Lcs { keys: (Key, Key), want: CommonPart },
    /// A random query with its seed; see [`Query::with_luck`].
    Draw { luck: u64, query: Box<Query> },
    /// The first and last slot of each range that the shard serves, as a flat array. Needs format level 3.
    OwnedSlots,
    /// An array of the replies to [`Query::OwnedSlots`] and to a query without keys. Needs format level 3.
    WithSlots(Box<Query>),
    /// GETBIT, BITCOUNT, BITPOS or BITFIELD_RO. Needs format level 4.
    Bits { key: Key, query: BitQuery },
    /// A query in a database that is stored entirely in this shard. This and all later variants need at least
    /// format level 4.
    InDatabase { database: Database, query: Box<Query> },
    /// KEYS.
    Keys { pattern: Bytes },
    /// SCAN, with the reply that the client gets.
    ScanPage(ScanPage),
    /// RANDOMKEY.
    RandomKey,
    /// MEMORY USAGE with DISK: the uncompressed size of a stream's cold entries. Needs format level 5.
    DiskUsage { key: Key },
    /// Policies and timers. Needs format level 6.
    Delivery(DeliveryQuery),
    /// PFCOUNT. Needs format level 7.
    Cardinality { keys: Vec<Key> },
}

impl Query {
    /// Gives a random query, such as SRANDMEMBER, the seed `luck`. Without one, all such queries in the same millisecond
    /// would return the same members.
    pub fn with_luck(self, luck: u64) -> Query {
        match self {
            Query::InDatabase { database, mut query } => {
                *query = query.with_luck(luck);
                Query::InDatabase { database, query }
            }
            Query::RandomKey
            | Query::Sets { query: SetQuery::Draw { .. }, .. }
            | Query::SortedSets { query: SortedSetQuery::Draw { .. }, .. }
            | Query::Hash { query: HashQuery::Draw { .. }, .. } => {
                Query::Draw { luck, query: Box::new(self) }
            }
            other => other,
        }
    }

    /// If this is an XREAD, returns its keys and start IDs.
    pub fn stream_read(&self) -> Option<&[(Key, ReadId)]> {
        match self.inner() {
            Query::Xread { keys, .. } | Query::XreadWithin { keys, .. } => Some(keys),
            _ => None,
        }
    }

    /// Replaces the keys and start IDs of an XREAD.
    pub fn with_read_ids(mut self, ids: Vec<(Key, ReadId)>) -> Query {
        if let Query::Xread { keys, .. } | Query::XreadWithin { keys, .. } = self.inner_mut() {
            *keys = ids;
        }
        self
    }
}

/// Whether its duration is independent of the size of its keys' values.
pub(crate) fn is_point_read(query: &Query) -> bool {
    match query {
        Query::Xlen { .. }
        | Query::XinfoStream { .. }
        | Query::Get { .. }
        | Query::GetMany { .. }
        | Query::GetRange { .. }
        | Query::Bits { query: BitQuery::Get { .. }, .. }
        | Query::Strlen { .. }
        | Query::Exists { .. }
        | Query::Versions { .. }
        | Query::HaveGroup { .. }
        | Query::Type { .. }
        | Query::Ttl { .. }
        | Query::Encoding { .. }
        | Query::RefCount { .. }
        | Query::MemoryUsage { .. }
        | Query::DiskUsage { .. }
        | Query::CountKeysInSlot { .. }
        // The strings are compared later, when the reply is sent.
        | Query::Lcs { .. }
        | Query::KeyCount => true,
        Query::Hash { query, .. } => !matches!(
            query,
            HashQuery::All | HashQuery::Fields | HashQuery::Values | HashQuery::Scan { .. }
        ),
        Query::Sets { query, .. } => {
            matches!(query, SetQuery::Count | SetQuery::Has { .. } | SetQuery::HasEach { .. })
        }
        Query::SortedSets { query, .. } => !matches!(
            query,
            SortedSetQuery::Combined { .. }
                | SortedSetQuery::IntersectionLength { .. }
                | SortedSetQuery::Scan { .. }
        ),
        Query::List { query, .. } => !matches!(query, ListQuery::Position { .. }),
        _ => false,
    }
}
