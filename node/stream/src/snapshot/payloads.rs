//! Writes the payloads of snapshot records.

use super::{IIDS_BYTES, ROWS_MAX};
use crate::base::varint::{put_str, put_u64};
use crate::cold::Extent;
use crate::containers::Block;
use crate::machine::Machine;
use crate::stream::{Consumer, Group, Idempotence, NOBODY, PendingRow, Producer, Retention, Stream};
use alloc::vec::Vec;
use weir_types::EntryId;

pub(super) fn put_postcard(out: &mut Vec<u8>, value: &impl serde::Serialize) {
    postcard::to_extend(value, out).expect("the state has no value that postcard rejects");
}

/// Writes up to [`ROWS_MAX`] pairs. Returns the ID at which the next record starts, if any remain.
pub(super) fn put_by_id<V: serde::Serialize>(
    out: &mut Vec<u8>,
    mut pairs: impl Iterator<Item = (EntryId, V)>,
) -> Option<EntryId> {
    put_postcard(out, &pairs.by_ref().take(ROWS_MAX).collect::<Vec<_>>());
    pairs.next().map(|(id, _)| id)
}

pub(super) fn put_option(out: &mut Vec<u8>, value: Option<u64>) {
    out.push(u8::from(value.is_some()));
    value.into_iter().for_each(|value| put_u64(out, value));
}

fn put_id(out: &mut Vec<u8>, id: EntryId) {
    put_u64(out, id.ms);
    put_u64(out, id.seq);
}

pub(super) fn put_shard(out: &mut Vec<u8>, machine: &Machine) {
    put_u64(out, machine.last_stamp_ms);
    put_u64(out, machine.settings.stream_node_max_entries.into());
    put_u64(out, machine.settings.stream_node_max_bytes.into());
    put_u64(out, machine.owned.ranges().len() as u64);
    for range in machine.owned.ranges() {
        put_u64(out, range.first.0.into());
        put_u64(out, range.last.0.into());
    }
    put_u64(out, machine.keyspace.version());
}

pub(super) fn put_stream(out: &mut Vec<u8>, stream: &Stream, key_version: u64) {
    put_id(out, stream.entries.last_id);
    put_id(out, stream.entries.max_deleted_id);
    put_u64(out, stream.entries.entries_added);
    put_u64(out, key_version);
    put_u64(out, stream.version);
    if stream.retention != Retention::default() {
        put_u64(out, stream.retention.maxlen);
        put_u64(out, stream.retention.duration_s.into());
    }
    if stream.retention.bytes > 0 {
        put_u64(out, stream.retention.bytes);
    }
}

pub(super) fn put_idempotence(out: &mut Vec<u8>, idempotence: &Idempotence) {
    put_u64(out, idempotence.duration_s.into());
    put_u64(out, idempotence.maxsize.into());
    put_u64(out, idempotence.added);
    put_u64(out, idempotence.duplicates);
}

/// Writes a producer's idempotent IDs, starting at the record number `from`. Returns the number at which to continue,
/// if some did not fit.
pub(super) fn put_iids(out: &mut Vec<u8>, name: &[u8], producer: &Producer, from: u64) -> Option<u64> {
    put_str(out, name);
    let mut records = producer.rows_from(from).peekable();
    let (mut rows, mut count) = (Vec::new(), 0);
    while rows.len() < IIDS_BYTES
        && let Some(record) = records.next()
    {
        put_str(&mut rows, &record.iid());
        put_id(&mut rows, record.id);
        put_u64(&mut rows, record.at_ms);
        count += 1;
    }
    put_u64(out, count);
    out.extend_from_slice(&rows);
    records.peek().map(|record| record.number)
}

pub(super) fn put_extent(out: &mut Vec<u8>, extent: &Extent) {
    let mut address = Vec::new();
    extent.payload().put_address(&mut address);
    put_id(out, extent.first);
    put_str(out, &address);
    put_str(out, extent.index());
}

pub(super) fn put_block(out: &mut Vec<u8>, block: &Block) {
    put_id(out, block.first);
    put_id(out, block.last);
    put_u64(out, block.count.into());
    put_u64(out, block.live.into());
    put_str(out, &block.bytes);
}

pub(super) fn put_group(out: &mut Vec<u8>, name: &[u8], group: &Group) {
    put_str(out, name);
    put_id(out, group.last_delivered_id);
    put_option(out, group.entries_read);
    put_u64(out, group.next_number().into());
}

pub(super) fn put_consumer(out: &mut Vec<u8>, name: &[u8], consumer: &Consumer) {
    put_str(out, name);
    put_u64(out, consumer.number.into());
    put_u64(out, consumer.seen_ms);
    put_option(out, consumer.active_ms);
}

/// Writes up to [`ROWS_MAX`] pending entries, starting at `from`. Returns the last ID written, or `None` if there
/// were none.
pub(super) fn put_rows(out: &mut Vec<u8>, group: Option<&Group>, from: EntryId) -> Option<EntryId> {
    let rows: Vec<(EntryId, PendingRow)> = group?.pending().iter_from(from).take(ROWS_MAX).collect();
    let (last, _) = *rows.last()?;
    put_u64(out, rows.len() as u64);
    for (id, row) in rows {
        let entry = row.to_stored(id);
        put_id(out, id);
        put_u64(out, entry.owner.unwrap_or(NOBODY).into());
        put_u64(out, entry.delivered_ms);
        put_u64(out, entry.deliveries);
    }
    Some(last)
}
