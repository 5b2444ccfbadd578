//! The facts of each [`Query`]: its keys, its format level, and what it depends on.

use super::touches::named;
use crate::command::keys::Inner;
use crate::command::{Format, Keys, Query, Touch, Visitor};
use core::ops::ControlFlow;
use weir_types::{Database, Slot};

impl Query {
    /// The keys that the query names; none for queries about slots or the whole shard.
    pub fn keys(&self) -> Keys<'_> {
        Keys(match self {
            Query::Xread { keys, .. } | Query::XreadWithin { keys, .. } => Inner::Read(keys.iter()),
            Query::Draw { query, .. } | Query::InDatabase { query, .. } => return query.keys(),
            Query::Exists { keys }
            | Query::Versions { keys }
            | Query::GetMany { keys }
            | Query::Cardinality { keys }
            | Query::Sets { keys, .. }
            | Query::SortedSets { keys, .. }
            | Query::HaveGroup { keys, .. } => Inner::Many(keys.iter()),
            Query::Delivery(query) => Inner::One(query.key()),
            Query::Lcs { keys: (first, second), .. } => Inner::Two(first, second),
            Query::Xlen { key }
            | Query::Xrange { key, .. }
            | Query::Xpending { key, .. }
            | Query::XinfoStream { key, .. }
            | Query::XinfoGroups { key }
            | Query::XinfoConsumers { key, .. }
            | Query::Bits { key, .. }
            | Query::Digest { key }
            | Query::Get { key }
            | Query::Hash { key, .. }
            | Query::List { key, .. }
            | Query::Sort { key, .. }
            | Query::Strlen { key }
            | Query::GetRange { key, .. }
            | Query::Encoding { key }
            | Query::RefCount { key }
            | Query::MemoryUsage { key }
            | Query::DiskUsage { key }
            | Query::Type { key }
            | Query::Ttl { key, .. }
            | Query::Dump { key } => Inner::One(key),
            Query::CountKeysInSlot { .. }
            | Query::GetKeysInSlot { .. }
            | Query::KeyCount
            | Query::OwnedSlots
            | Query::Keys { .. }
            | Query::ScanPage(_)
            | Query::RandomKey
            | Query::WithSlots(_)
            | Query::Scan { .. } => Inner::None,
        })
    }

    /// The format that this variant needs, and the query that it wraps, if any.
    pub(super) fn own_format(&self) -> (Format, Option<&Query>) {
        let format = match self {
            Query::Draw { query, .. } => return (Format::First, Some(query)),
            Query::WithSlots(query) => return (Format::Transfers, Some(query)),
            Query::OwnedSlots => Format::Transfers,
            Query::DiskUsage { .. } => Format::ColdStreams,
            Query::Delivery(query) => query.format(),
            Query::Bits { .. } => Format::Bits,
            Query::Cardinality { .. } => Format::Corrections,
            Query::InDatabase { query, .. } => return (Format::Databases, Some(query)),
            Query::Keys { .. } | Query::ScanPage(_) | Query::RandomKey => Format::Databases,
            Query::Xlen { .. }
            | Query::Xrange { .. }
            | Query::Xread { .. }
            | Query::Xpending { .. }
            | Query::XinfoStream { .. }
            | Query::XinfoGroups { .. }
            | Query::XinfoConsumers { .. }
            | Query::Get { .. }
            | Query::Exists { .. }
            | Query::Type { .. }
            | Query::Ttl { .. }
            | Query::Dump { .. }
            | Query::CountKeysInSlot { .. }
            | Query::GetKeysInSlot { .. }
            | Query::KeyCount
            | Query::XreadWithin { .. }
            | Query::Versions { .. }
            | Query::GetMany { .. }
            | Query::Strlen { .. }
            | Query::GetRange { .. }
            | Query::Encoding { .. }
            | Query::RefCount { .. }
            | Query::MemoryUsage { .. }
            | Query::Scan { .. }
            | Query::HaveGroup { .. }
            | Query::Digest { .. }
            | Query::Hash { .. }
            | Query::Sets { .. }
            | Query::SortedSets { .. }
            | Query::List { .. }
            | Query::Sort { .. }
            | Query::Lcs { .. } => Format::First,
        };
        (format, None)
    }

    pub(crate) fn visit<'a>(&'a self, selected: Database, visit: Visitor<'a, '_>) -> ControlFlow<Slot> {
        match self {
            Query::InDatabase { database, query } => {
                visit(Touch::Whole(*database))?;
                query.visit(*database, visit)
            }
            Query::Draw { query, .. } => query.visit(selected, visit),
            Query::KeyCount | Query::Keys { .. } | Query::ScanPage(_) | Query::RandomKey => {
                visit(Touch::AnyKey(selected))
            }
            Query::Sort { sort, .. } if sort.has_patterns() => {
                visit(Touch::AnyKey(selected))?;
                named(self.keys(), selected, visit)
            }
            Query::Xlen { .. }
            | Query::Xrange { .. }
            | Query::Xread { .. }
            | Query::Xpending { .. }
            | Query::XinfoStream { .. }
            | Query::XinfoGroups { .. }
            | Query::XinfoConsumers { .. }
            | Query::Get { .. }
            | Query::Exists { .. }
            | Query::Type { .. }
            | Query::Ttl { .. }
            | Query::Dump { .. }
            | Query::CountKeysInSlot { .. }
            | Query::GetKeysInSlot { .. }
            | Query::XreadWithin { .. }
            | Query::Versions { .. }
            | Query::GetMany { .. }
            | Query::Strlen { .. }
            | Query::GetRange { .. }
            | Query::Encoding { .. }
            | Query::RefCount { .. }
            | Query::MemoryUsage { .. }
            | Query::Scan { .. }
            | Query::HaveGroup { .. }
            | Query::Digest { .. }
            | Query::Hash { .. }
            | Query::Sets { .. }
            | Query::SortedSets { .. }
            | Query::List { .. }
            | Query::Sort { .. }
            | Query::Lcs { .. }
            | Query::OwnedSlots
            | Query::WithSlots(..)
            | Query::Bits { .. }
            | Query::Cardinality { .. }
            | Query::DiskUsage { .. }
            | Query::Delivery(..) => named(self.keys(), selected, visit),
        }
    }
}
