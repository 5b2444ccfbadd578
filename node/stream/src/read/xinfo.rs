//! XINFO STREAM, STREAM FULL, GROUPS and CONSUMERS.

use crate::cold::Found;
use crate::command::Key;
use crate::machine::Machine;
use crate::reply::{Entries, Refusal, Reply, ReplyMeter, int};
use crate::stream::{Consumer, EntryStore, Group, Idempotence, PendingRow, Retention, Stream};
use alloc::{vec, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;
use weir_types::EntryId;

impl Machine {
    fn known_stream(&self, key: &Key) -> Result<&Stream, Refusal> {
        self.keyspace.stream(key)?.ok_or_else(Refusal::no_such_key)
    }

    pub(crate) fn xinfo_stream(&self, key: &Key, meter: &ReplyMeter) -> Result<Reply, Refusal> {
        let stream = self.known_stream(key)?;
        let entries = &stream.entries;
        let mut map = counters(stream);
        map.push(field("groups", int(stream.groups.len() as u64)));
        map.push(field("first-entry", entry(entries.entry(entries.first_id), meter)));
        map.push(field("last-entry", entry(entries.last_live().and_then(|id| entries.entry(id)), meter)));
        Ok(Reply::Map(map))
    }

    /// XINFO STREAM FULL. `count` limits the entries and pending entries in the reply, and 0 means no limit.
    pub(crate) fn xinfo_stream_full(
        &self,
        key: &Key,
        count: u64,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let stream = self.known_stream(key)?;
        let count = if count == 0 { usize::MAX } else { usize::try_from(count).unwrap_or(usize::MAX) };
        let (mut list, mut left) = (Entries::new(), count);
        stream.entries.walk(EntryId::MIN, EntryId::MAX, |entry| {
            if !meter.push_entry(&mut list, &entry) {
                return ControlFlow::Break(());
            }
            left -= 1;
            if left > 0 { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
        let mut map = counters(stream);
        map.push(field("entries", Reply::Entries(list)));
        let groups =
            stream.groups.iter().map(|(name, group)| full_group(name, group, &stream.entries, count));
        map.push(field("groups", Reply::Array(groups.collect())));
        Ok(Reply::Map(map))
    }

    pub(crate) fn xinfo_groups(&self, key: &Key) -> Result<Reply, Refusal> {
        let stream = self.known_stream(key)?;
        let group = |(name, group): (&Bytes, &alloc::sync::Arc<Group>)| {
            Reply::Map(vec![
                field("name", Reply::Bulk(name.clone())),
                field("consumers", int(group.consumers().len() as u64)),
                field("pending", int(group.pending().len())),
                field("last-delivered-id", Reply::Id(group.position(&stream.entries))),
                field("entries-read", known(group.entries_delivered())),
                field("lag", known(group.lag(&stream.entries))),
            ])
        };
        Ok(Reply::Array(stream.groups.iter().map(group).collect()))
    }

    pub(crate) fn xinfo_consumers(&self, now_ms: u64, key: &Key, group: &Bytes) -> Result<Reply, Refusal> {
        let groups = &self.known_stream(key)?.groups;
        let group = groups.get(group).ok_or_else(|| Refusal::no_group_for_key(key, group))?;
        let consumer = |(name, consumer): (&Bytes, &Consumer)| {
            let age = |at_ms: u64| int(now_ms.saturating_sub(at_ms));
            Reply::Map(vec![
                field("name", Reply::Bulk(name.clone())),
                field("pending", int(consumer.pending)),
                field("idle", age(consumer.seen_ms)),
                field("inactive", consumer.active_ms.map_or(Reply::Int(-1), age)),
            ])
        };
        Ok(Reply::Array(group.consumers().iter().map(consumer).collect()))
    }
}

fn field(name: &'static str, value: Reply) -> (Reply, Reply) {
    (Reply::Bulk(Bytes::from_static(name.as_bytes())), value)
}

fn known(count: Option<u64>) -> Reply {
    count.map_or(Reply::NilBulk, int)
}

fn counters(stream: &Stream) -> Vec<(Reply, Reply)> {
    let entries = &stream.entries;
    let default = Idempotence::default();
    let idempotence = stream.idempotence.as_deref().unwrap_or(&default);
    let mut counters = vec![
        field("length", int(entries.len)),
        // Blocks take the place of the nodes in Redis' radix tree: report one key per block, and one extra node for
        // the root.
        field("radix-tree-keys", int(entries.blocks())),
        field("radix-tree-nodes", int(entries.blocks() + 1)),
        field("last-generated-id", Reply::Id(entries.last_id)),
        field("max-deleted-entry-id", Reply::Id(entries.max_deleted_id)),
        field("entries-added", int(entries.entries_added)),
        field("recorded-first-entry-id", Reply::Id(entries.first_id)),
        field("idmp-duration", int(idempotence.duration_s.into())),
        field("idmp-maxsize", int(idempotence.maxsize.into())),
        field("pids-tracked", int(idempotence.producers.len() as u64)),
        field("iids-tracked", int(idempotence.records)),
        field("iids-added", int(idempotence.added)),
        field("iids-duplicates", int(idempotence.duplicates)),
    ];
    // Redis has no retention limits, so these fields appear only for a stream that has set them.
    let retention = stream.retention;
    if retention != Retention::default() {
        counters.push(field("retain-maxlen", int(retention.maxlen)));
        counters.push(field("retain-duration", int(retention.duration_s.into())));
    }
    if retention.bytes > 0 {
        counters.push(field("retain-bytes", int(retention.bytes)));
    }
    if stream.unacked().is_some() {
        counters.push(field("retain-unacked", Reply::Int(1)));
    }
    counters
}

fn entry(entry: Option<Found<'_>>, meter: &ReplyMeter) -> Reply {
    let mut list = Entries::new();
    entry.iter().filter(|entry| meter.add_entry(entry)).for_each(|entry| list.push_found(entry));
    list.into_single()
}

fn full_group(name: &Bytes, group: &Group, entries: &EntryStore, count: usize) -> Reply {
    let row = |(id, row): (EntryId, PendingRow)| {
        let owner = Reply::Bulk(group.owner_of(row));
        let delivered_ms = row.delivered_ms().unwrap_or(0);
        Reply::Array(vec![Reply::Id(id), owner, int(delivered_ms), int(row.deliveries)])
    };
    let consumers =
        group.consumers().iter().map(|(name, consumer)| full_consumer(name, consumer, group, count));
    Reply::Map(vec![
        field("name", Reply::Bulk(name.clone())),
        field("last-delivered-id", Reply::Id(group.position(entries))),
        field("entries-read", known(group.entries_delivered())),
        field("lag", known(group.lag(entries))),
        field("pel-count", int(group.pending().len())),
        field("nacked-count", int(group.pending().released())),
        field("pending", Reply::Array(group.pending().iter().take(count).map(row).collect())),
        field("consumers", Reply::Array(consumers.collect())),
    ])
}

fn full_consumer(name: &Bytes, consumer: &Consumer, group: &Group, count: usize) -> Reply {
    let row = |(id, row): (EntryId, PendingRow)| {
        Reply::Array(vec![Reply::Id(id), int(row.delivered_ms().unwrap_or(0)), int(row.deliveries)])
    };
    let rows = group.pending().iter_owned_from(consumer.number, EntryId::MIN);
    Reply::Map(vec![
        field("name", Reply::Bulk(name.clone())),
        field("seen-time", int(consumer.seen_ms)),
        field("active-time", consumer.active_ms.map_or(Reply::Int(-1), int)),
        field("pel-count", int(consumer.pending)),
        field("pending", Reply::Array(rows.take(count).map(row).collect())),
    ])
}
