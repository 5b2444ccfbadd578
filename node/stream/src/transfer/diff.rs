//! Turns keys, or the difference between two versions of them, into [`Change`]s.

use crate::cold::{BlockRef, Piece, PieceRef, Scanner};
use crate::command::fragment::{
    AppendRecord, Change, ConsumerInfo, Deduplication, ELEMENT_WEIGHT, EntryBlock, HashField, Header,
    Initial, ListRun, StreamInfo,
};
use crate::command::{JobRow, RecordRow, TimerRecord};
use crate::containers::{CowMap, Pair, differences};
use crate::keyspace::Keyspace;
use crate::stream::{
    EntryStore, Group, Idempotence, Ledger, Producer, Record, Stream, Timers, flow_changes, job_changes,
    record_changes,
};
use crate::values::{Item, List, Value};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::iter::{empty, from_fn, once};
use weir_types::EntryId;

/// A change with many elements is split when it reaches this weight.
const CHANGE_WEIGHT: usize = if cfg!(test) { 512 } else { 32 << 10 };

pub(super) type Changes<'a> = Box<dyn Iterator<Item = Change> + Send + 'a>;

/// The keys that differ, in order of slot and key.
pub(super) fn keyspace<'a>(
    old: Option<&'a Keyspace>,
    new: &'a Keyspace,
) -> impl Iterator<Item = (&'a [u8], Changes<'a>)> + Send + 'a {
    new.diff(old).filter_map(|pair| match pair {
        (Some(old), Some(new)) if old.is_shared_with(new) => None,
        (old, Some(new)) => Some((new.key(), item(old, new))),
        (old, None) => Some((old?.key(), Box::new(once(Change::Delete)) as Changes<'a>)),
    })
}

pub(super) fn item<'a>(old: Option<&'a Item>, new: &'a Item) -> Changes<'a> {
    let header = Header { deadline_ms: new.deadline_ms(), version: new.version() };
    let Some(value) = new.large_value() else {
        return Box::new(whole(header, &new.value()).collect::<Vec<_>>().into_iter());
    };
    match old.and_then(Item::large_value).and_then(|old| contents(Some(old), value)) {
        Some(changes) => Box::new(once(Change::Header(header)).chain(changes)),
        None => whole(header, value),
    }
}

fn whole(header: Header, value: &Value) -> Changes<'_> {
    let initial = match value {
        Value::String(string) => Initial::String(string.to_bytes()),
        Value::Stream(_) => Initial::Stream,
        Value::Hash(_) => Initial::Hash,
        Value::Set(_) => Initial::Set,
        Value::SortedSet(_) => Initial::SortedSet,
        Value::List(_) => Initial::List,
    };
    Box::new(once(Change::Create(header, initial)).chain(contents(None, value).into_iter().flatten()))
}

/// The changes from `old`, or from an empty value. `None` if the value has to be sent whole.
fn contents<'a>(old: Option<&'a Value>, new: &'a Value) -> Option<Changes<'a>> {
    macro_rules! same_type {
        ($variant:path) => {
            match old {
                Some($variant(old)) => Some(&**old),
                Some(_) => return None,
                None => None,
            }
        };
    }
    let copy = Bytes::copy_from_slice;
    Some(match new {
        Value::String(new) if matches!(old, Some(Value::String(old)) if old.is_shared_with(new)) => {
            Box::new(empty())
        }
        Value::String(_) => return None,
        Value::Stream(new) => stream(same_type!(Value::Stream), new),
        Value::List(new) => list(same_type!(Value::List), new)?,
        Value::Hash(new) => {
            let edits = new.differences(same_type!(Value::Hash)).map(move |(name, field)| match field {
                Some(field) => {
                    let put =
                        HashField { name: copy(name), value: copy(field.value), deadline_ms: field.end_ms };
                    Edit::Put(put, name.len() + field.value.len())
                }
                None => Edit::Remove(copy(name), name.len()),
            });
            batched(edits, Change::Remove, Change::Fields)
        }
        Value::Set(new) => {
            let old = same_type!(Value::Set).map(|old| &old.members);
            let edits = new.members.differences(old).map(move |(member, value)| match value {
                Some(_) => Edit::Put(copy(member), member.len()),
                None => Edit::Remove(copy(member), member.len()),
            });
            batched(edits, Change::Remove, Change::Members)
        }
        Value::SortedSet(new) => {
            let edits =
                new.differences(same_type!(Value::SortedSet))?.map(move |(member, score)| match score {
                    Some(score) => Edit::Put((copy(member), score), member.len()),
                    None => Edit::Remove(copy(member), member.len()),
                });
            batched(edits, Change::Remove, Change::Scores)
        }
    })
}

fn list<'a>(old: Option<&'a List>, new: &'a List) -> Option<Changes<'a>> {
    let Some(runs) = new.elements.runs() else {
        let elements = new.elements.iter_from(0).map(Bytes::copy_from_slice);
        return old.is_none().then(|| Box::new(once(Change::Elements(elements.collect()))) as Changes<'a>);
    };
    let old = match old {
        Some(old) => Some(old.elements.runs()?),
        None => None,
    };
    let put = runs.diff(old).filter_map(|(old, new)| {
        let (position, run) = new.filter(|(_, new)| old.is_none_or(|(_, old)| !old.is_shared_with(new)))?;
        let bytes = Bytes::copy_from_slice(run.bytes());
        Some(Change::ListRun(ListRun { position: *position, count: run.count, bytes }))
    });
    // Remove runs after adding the new ones, so that the list is never empty in between.
    let removed = grouped(removed_keys(runs.diff(old)).copied(), |_| 0, Change::RemoveListRuns);
    Some(Box::new(put.chain(removed)))
}

fn stream<'a>(old: Option<&'a Stream>, new: &'a Stream) -> Changes<'a> {
    let blocks = blocks(old.map(|old| &old.entries), &new.entries);
    Box::new(blocks.chain(detail_blocks(old, new)).chain(after_blocks(old, new)))
}

fn detail_blocks<'a>(old: Option<&'a Stream>, new: &'a Stream) -> Changes<'a> {
    match (old.and_then(Stream::details), new.details()) {
        (None, None) => Box::new(empty()),
        (Some(old), None) => {
            let firsts = old.pieces().flat_map(PieceRef::blocks).map(|block| block.first());
            grouped(firsts, |_| 0, Change::RemoveDetailBlocks)
        }
        (old, Some(new)) => Box::new(blocks(old, new).map(|change| match change {
            Change::Block(block) => Change::DetailBlock(block),
            Change::RemoveBlocks(firsts) => Change::RemoveDetailBlocks(firsts),
            other => other,
        })),
    }
}

/// A whole stream, but of its entries only the blocks whose first ID is `wanted`.
pub(super) fn stream_with_blocks<'a>(
    stream: &'a Stream,
    wanted: impl Fn(EntryId) -> bool + Send + 'a,
) -> Changes<'a> {
    let (mut scanner, open) = (Scanner::default(), stream.entries.open.as_ref().map(|open| open.first));
    let blocks =
        stream.entries.pieces().flat_map(PieceRef::blocks).filter(move |block| wanted(block.first()));
    let blocks = blocks.map(move |block| put_block(block, Some(block.first()) == open, &mut scanner));
    Box::new(blocks.chain(detail_blocks(None, stream)).chain(after_blocks(None, stream)))
}

fn put_block(block: BlockRef<'_>, open: bool, scanner: &mut Scanner) -> Change {
    let block = block.load(&mut |extent| scanner.read(extent));
    Change::Block(block.map_or(EntryBlock::UNREADABLE, |block| EntryBlock::of(&block, open)))
}

/// Returns the changes for all parts of a stream except its two stores of blocks.
pub(super) fn after_blocks<'a>(old: Option<&'a Stream>, new: &'a Stream) -> Changes<'a> {
    let info = StreamInfo {
        last_id: new.entries.last_id,
        max_deleted_id: new.entries.max_deleted_id,
        entries_added: new.entries.entries_added,
        retain_entries: new.retention.maxlen,
        retain_s: new.retention.duration_s,
        version: new.version,
    };
    let groups = new.groups.diff(old.map(|old| &old.groups)).filter(is_changed).flat_map(|pair| match pair {
        (old, Some((name, one))) => group(name, old.map(|(_, old)| &**old), one, &new.entries),
        (old, None) => Box::new(old.map(|(name, _)| Change::RemoveGroup(name.clone())).into_iter()),
    });
    let deduplication =
        deduplication(old.and_then(|old| old.idempotence.as_deref()), new.idempotence.as_deref());
    let retain_bytes = (new.retention.bytes > 0).then_some(Change::RetainBytes(new.retention.bytes));
    let changes = once(Change::Stream(info)).chain(retain_bytes).chain(deduplication).chain(groups);
    let ledger = ledger(old.and_then(Stream::ledger), new.ledger());
    let records = record_changes(old.and_then(Stream::records), new.records());
    let records = grouped(records, RecordRow::bytes, Change::Records);
    Box::new(changes.chain(delivery(old, new)).chain(ledger).chain(records))
}

fn delivery<'a>(old: Option<&'a Stream>, new: &'a Stream) -> impl Iterator<Item = Change> + Send + 'a {
    let unacked =
        (old.and_then(Stream::unacked) != new.unacked()).then(|| Change::RetainUnacked(new.unacked()));
    let edits = Timers::differences(old.and_then(Stream::timers), new.timers()).map(|timer| {
        let bytes = timer.as_ref().map_or_else(Bytes::len, TimerRecord::bytes);
        timer.map_or_else(|token| Edit::Remove(token, bytes), |timer| Edit::Put(timer, bytes))
    });
    let series =
        new.timers().into_iter().flat_map(move |new| new.changed_series(old.and_then(Stream::timers)));
    let series = grouped(series, |(token, _)| token.len(), Change::Series);
    unacked.into_iter().chain(batched(edits, Change::RemoveTimers, Change::Timers)).chain(series)
}

fn ledger<'a>(old: Option<&'a Ledger>, new: Option<&'a Ledger>) -> impl Iterator<Item = Change> + Send + 'a {
    let presence = (old.is_some() != new.is_some()).then_some(Change::Ledger(new.is_some()));
    presence.into_iter().chain(new.into_iter().flat_map(move |new| {
        let finished = new.finished.0.edits(old.map(|old| &old.finished.0));
        let skipped = new.skipped.0.edits(old.map(|old| &old.skipped.0));
        grouped(finished, |_| 0, Change::Finished).chain(grouped(skipped, |_| 0, Change::Skipped))
    }))
}

/// The values that differ, and `None` for those that are gone.
fn edits_by_id<'a, V: Copy + PartialEq + Send + Sync>(
    old: Option<&'a CowMap<EntryId, V>>,
    new: &'a CowMap<EntryId, V>,
) -> impl Iterator<Item = (EntryId, Option<V>)> + Send + 'a {
    new.edits(old).map(|(id, value)| (id, value.copied()))
}

fn blocks<'a>(old: Option<&'a EntryStore>, new: &'a EntryStore) -> impl Iterator<Item = Change> + Send + 'a {
    let (old_open, new_open) = match (old.and_then(|old| old.open.as_ref()), new.open.as_ref()) {
        (Some(old), Some(new)) if Arc::ptr_eq(old, new) => (None, None),
        changed => changed,
    };
    // A block that has only moved between memory and disk is not a change.
    let sealed = move || {
        let changed = move || {
            let pairs = new.sealed.diff(old.map(|old| &old.sealed));
            pairs.filter(|pair| !matches!(pair, (Some((_, old)), Some((_, new))) if old.is_shared_with(new)))
        };
        let blocks =
            |(_, piece): &'a (EntryId, Piece)| piece.view().blocks().map(|block| (block.first(), block));
        differences(
            changed().filter_map(|(old, _)| old).flat_map(blocks),
            changed().filter_map(|(_, new)| new).flat_map(blocks),
        )
    };
    let gone =
        old.into_iter().flat_map(move |_| sealed()).filter_map(|(first, new)| new.is_none().then_some(first));
    let mut scanner = Scanner::default();
    let put = move |(_, block): (EntryId, Option<BlockRef<'a>>)| Some(put_block(block?, false, &mut scanner));
    grouped(gone.chain(old_open.map(|block| block.first)), |_| 0, Change::RemoveBlocks)
        .chain(sealed().filter_map(put))
        .chain(new_open.into_iter().map(|block| Change::Block(EntryBlock::of(block, true))))
}

fn deduplication<'a>(old: Option<&'a Idempotence>, new: Option<&'a Idempotence>) -> Changes<'a> {
    let Some(new) = new else { return Box::new(old.map(|_| Change::Deduplication(None)).into_iter()) };
    let Idempotence { duration_s, maxsize, added, duplicates, .. } = *new;
    let producers =
        new.producers.diff(old.map(|old| &old.producers)).filter(is_changed).flat_map(|(old, new)| {
            let name = old.or(new).map(|(name, _)| name.clone()).unwrap_or_default();
            producer(name, old.map(|(_, old)| &**old), new.map(|(_, new)| &**new))
        });
    let settings = Change::Deduplication(Some(Deduplication { duration_s, maxsize, added, duplicates }));
    Box::new(once(settings).chain(producers))
}

fn producer(name: Bytes, old: Option<&Producer>, new: Option<&Producer>) -> Vec<Change> {
    let none = Producer::default();
    let (forget, remember) = new.unwrap_or(&none).changes_since(old.unwrap_or(&none));
    let iids = forget.into_iter().map(|row| row.to_record().iid);
    let records = remember.into_iter().map(|row| row.to_record());
    let records = records.map(|Record { iid, id, at_ms }| AppendRecord { iid, id, at_ms });
    grouped(iids, Bytes::len, |iids| Change::Forget { producer: name.clone(), iids })
        .chain(grouped(
            records,
            |record| record.iid.len(),
            |records| Change::Remember { producer: name.clone(), records },
        ))
        .collect()
}

fn group<'a>(name: &'a Bytes, old: Option<&'a Group>, new: &'a Group, entries: &EntryStore) -> Changes<'a> {
    // Pending entries name their owner by number, and a recreated group reuses the numbers. Such a group is
    // therefore removed and sent in full.
    let recreated = old.is_some_and(|old| {
        let renamed = |pair: Pair<&(u32, Bytes)>| matches!(pair, (Some(old), Some(new)) if old != new);
        new.next_number() < old.next_number() || new.names().diff(Some(old.names())).any(renamed)
    });
    let old = old.filter(|_| !recreated);
    let consumers = move || new.consumers().diff(old.map(Group::consumers));
    let removed = consumers().filter_map(|(old, new)| {
        let (name, old) = old?;
        new.is_none_or(|(_, new)| new.number != old.number).then(|| name.clone())
    });
    let put = consumers().filter(|(old, new)| old != new).filter_map(|(_, new)| {
        let (name, one) = new?;
        Some(ConsumerInfo {
            name: name.clone(),
            number: one.number,
            seen_ms: one.seen_ms,
            active_ms: one.active_ms,
        })
    });
    let pending = new.pending().differences(old.map(Group::pending)).map(|(id, row)| match row {
        Some(row) => Edit::Put(row.to_stored(id), 0),
        None => Edit::Remove(id, 0),
    });
    let ((last_delivered_id, entries_read), next_number) = (new.portable_cursor(entries), new.next_number());
    let changes = (recreated.then(|| Change::RemoveGroup(name.clone())).into_iter())
        .chain([Change::Group { name: name.clone(), last_delivered_id, entries_read, next_number }])
        .chain(grouped(removed, Bytes::len, |names| Change::RemoveConsumers { group: name.clone(), names }))
        .chain(grouped(
            put,
            |one| one.name.len(),
            |consumers| Change::Consumers { group: name.clone(), consumers },
        ))
        .chain(batched(
            pending,
            |ids| Change::RemovePending { group: name.clone(), ids },
            |entries| Change::Pending { group: name.clone(), entries },
        ));
    let policy = (old.and_then(Group::policy_state) != new.policy_state())
        .then(|| Change::Policy { group: name.clone(), state: new.policy_state().cloned() });
    let timed_out = edits_by_id(old.map(Group::timed_out), new.timed_out());
    let timed_out = grouped(timed_out, |_| 0, |rows| Change::TimedOut { group: name.clone(), rows });
    let flow = flow_changes(old, new).map(|record| Change::Flow { group: name.clone(), record });
    let jobs =
        grouped(job_changes(old, new), JobRow::bytes, |rows| Change::Jobs { group: name.clone(), rows });
    Box::new(changes.chain(policy).chain(timed_out).chain(flow).chain(jobs))
}

fn is_changed<K, V>(pair: &Pair<&(K, Arc<V>)>) -> bool {
    !matches!(pair, (Some((_, old)), Some((_, new))) if Arc::ptr_eq(old, new))
}

fn removed_keys<'a, K: 'a, V: 'a>(
    diff: impl Iterator<Item = Pair<&'a (K, V)>>,
) -> impl Iterator<Item = &'a K> {
    diff.filter_map(|(old, new)| old.filter(|_| new.is_none()).map(|(key, _)| key))
}

/// An element to set or remove, and its size.
enum Edit<P, R> {
    Put(P, usize),
    Remove(R, usize),
}

/// Collects edits of distinct elements into changes of bounded weight.
fn batched<'a, P, R>(
    mut edits: impl Iterator<Item = Edit<P, R>> + Send + 'a,
    remove: impl Fn(Vec<R>) -> Change + Send + 'a,
    put: impl Fn(Vec<P>) -> Change + Send + 'a,
) -> Changes<'a> {
    let batches = from_fn(move || {
        let (mut removed, mut added, mut weight) = (Vec::new(), Vec::new(), 0);
        while weight < CHANGE_WEIGHT
            && let Some(edit) = edits.next()
        {
            let (Edit::Put(_, bytes) | Edit::Remove(_, bytes)) = edit;
            weight += ELEMENT_WEIGHT + bytes;
            match edit {
                Edit::Put(element, _) => added.push(element),
                Edit::Remove(element, _) => removed.push(element),
            }
        }
        let changes =
            [(!removed.is_empty()).then(|| remove(removed)), (!added.is_empty()).then(|| put(added))];
        (weight > 0).then_some(changes)
    });
    Box::new(batches.flatten().flatten())
}

/// [`batched`] for one kind of change.
pub(super) fn grouped<'a, T>(
    elements: impl Iterator<Item = T> + Send + 'a,
    bytes: impl Fn(&T) -> usize + Send + 'a,
    change: impl Fn(Vec<T>) -> Change + Send + Copy + 'a,
) -> Changes<'a> {
    let edits = elements.map(move |element| {
        let bytes = bytes(&element);
        Edit::Put(element, bytes)
    });
    batched(edits, change, change)
}
