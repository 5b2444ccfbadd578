//! Maps each query to the method that serves it.

use super::digest;
use crate::command::{Query, ReadLimits};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, int};

impl Machine {
    pub(super) fn dispatch_query(
        &self,
        now_ms: u64,
        query: &Query,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        match query {
            Query::Xlen { key } => self.xlen(key),
            Query::Xrange { key, start, end, count, reverse } => {
                self.xrange(key, *start, *end, *count, *reverse, meter)
            }
            Query::Xread { keys, count } => self.xread(keys, *count, ReadLimits::default(), meter),
            Query::XreadWithin { keys, count, limits } => self.xread(keys, *count, *limits, meter),
            Query::Xpending { key, group, range } => self.xpending(now_ms, key, group, range.as_ref()),
            Query::XinfoStream { key, full: None } => self.xinfo_stream(key, meter),
            Query::XinfoStream { key, full: Some(count) } => self.xinfo_stream_full(key, *count, meter),
            Query::XinfoGroups { key } => self.xinfo_groups(key),
            Query::XinfoConsumers { key, group } => self.xinfo_consumers(now_ms, key, group),
            Query::Get { key } => self.get(key, meter),
            Query::Hash { key, query } => self.read_hash(now_ms, key, query, meter),
            Query::Sets { keys, query } => self.read_sets(now_ms, keys, query, meter),
            Query::SortedSets { keys, query } => self.read_sorted_sets(now_ms, keys, query, meter),
            Query::List { key, query } => self.read_list(key, query, meter),
            Query::Draw { luck, query } if **query == Query::RandomKey => Ok(self.random_key(now_ms, *luck)),
            // A random query uses the time only as its seed.
            Query::Draw { luck, query } => self.dispatch_query(now_ms ^ luck.rotate_right(16), query, meter),
            Query::Sort { key, sort } => self.sort(now_ms, key, sort, meter),
            Query::Digest { key } => {
                let value = self.string(key)?;
                Ok(value.map_or(Reply::NilBulk, |value| Reply::Bulk(digest(&value.whole()).into())))
            }
            Query::Lcs { keys: (first, second), want } => self.lcs(first, second, *want),
            Query::GetMany { keys } => Ok(self.get_many(keys, meter)),
            Query::Strlen { key } => Ok(int(self.string(key)?.map_or(0, |value| value.len() as u64))),
            Query::GetRange { key, start, end } => self.get_range(key, *start, *end, meter),
            Query::Bits { key, query } => self.read_bits(key, query),
            Query::Cardinality { keys } => self.cardinality(keys).map(int),
            Query::Encoding { key } => Ok(self.encoding(key)),
            Query::RefCount { key } => Ok(self.keyspace.get(key).map_or(Reply::NilBulk, |_| Reply::Int(1))),
            Query::MemoryUsage { key } => Ok(self.keyspace.memory_of(key).map_or(Reply::NilBulk, int)),
            Query::DiskUsage { key } => {
                Ok(self.keyspace.get(key).map_or(Reply::NilBulk, |item| int(item.stats().cold_bytes)))
            }
            Query::Scan { cursor, count } => Ok(self.scan(now_ms, *cursor, *count)),
            Query::Exists { keys } => Ok(self.exists(keys)),
            Query::Versions { keys } => {
                let versions = keys.iter().map(|key| int(self.keyspace.version_of(key)));
                Ok(Reply::Array(versions.collect()))
            }
            Query::Type { key } => Ok(self.type_of(key)),
            Query::Ttl { key, seconds, absolute } => Ok(self.ttl(now_ms, key, *seconds, *absolute)),
            Query::Dump { key } => Ok(self.dump(key)),
            Query::CountKeysInSlot { slot } => Ok(self.count_keys_in_slot(*slot)),
            Query::GetKeysInSlot { slot, count } => Ok(self.get_keys_in_slot(*slot, *count)),
            Query::HaveGroup { keys, group } => self.have_group(keys.iter(), group).map(|()| Reply::Ok),
            Query::KeyCount => Ok(int(self.keyspace.stats().keys)),
            Query::OwnedSlots => Ok(self.owned.to_reply()),
            Query::WithSlots(query) => Ok(Reply::Array(alloc::vec![
                self.owned.to_reply(),
                self.dispatch_query(now_ms, query, meter)?
            ])),
            Query::InDatabase { database, query } => {
                self.in_database(*database).dispatch_query(now_ms, query, meter)
            }
            Query::Keys { pattern } => Ok(self.keys_matching(now_ms, pattern, meter)),
            Query::ScanPage(page) => Ok(self.scan_page(now_ms, page, meter)),
            Query::RandomKey => Ok(self.random_key(now_ms, 0)),
            Query::Delivery(query) => self.query_delivery(now_ms, query, meter),
        }
    }
}
