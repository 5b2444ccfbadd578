//! Applies [`Change`]s. They may come from a file, so nothing in them is trusted.

use super::error::FragmentError;
use crate::cold::{BlockRef, Extent, Piece, PieceRef};
use crate::command::BACKOFF_STEPS_MAX;
use crate::command::fragment::{Change, EntryBlock, Fragment, Header, Initial, PendingEntry, StreamInfo};
use crate::containers::{RangeMap, Run};
use crate::keyspace::Keyspace;
use crate::stream::{EntryStore, Group, Record, Retention, Stream};
use crate::values::{END_MS_MAX, Head, Item, StringValue, VERSION_END, Value};
use crate::write::STRING_MAX;
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

pub(super) fn apply(keyspace: &mut Keyspace, fragment: &Fragment) -> Result<(), FragmentError> {
    let mut state = keyspace
        .remove(&fragment.key)
        .map(|item| (Header { deadline_ms: item.deadline_ms(), version: item.version() }, item.into_value()));
    for change in &fragment.changes {
        match change {
            Change::Delete => state = None,
            Change::Database(_) => {}
            Change::Create(header, initial) => state = Some((*header, create(initial))),
            Change::Header(header) => state.as_mut().ok_or(FragmentError::NoKey)?.0 = *header,
            change => edit(&mut state.as_mut().ok_or(FragmentError::NoKey)?.1, change)?,
        }
    }
    let Some((Header { deadline_ms, version }, mut value)) = state else { return Ok(()) };
    check(version < VERSION_END && deadline_ms <= Some(i64::MAX as u64), FragmentError::HeaderTooLarge)?;
    if let Value::Stream(stream) = &mut value {
        Arc::make_mut(stream).find_first_entries();
    }
    keyspace.put_item(Item::new(Head { key: &fragment.key, deadline_ms, version }, value));
    Ok(())
}

fn check(holds: bool, problem: FragmentError) -> Result<(), FragmentError> {
    if holds { Ok(()) } else { Err(problem) }
}

fn create(initial: &Initial) -> Value {
    match initial {
        Initial::String(string) => Value::String(string.clone().into()),
        Initial::Stream => Value::Stream(Arc::default()),
        Initial::Hash => Value::Hash(Arc::default()),
        Initial::Set => Value::Set(Arc::default()),
        Initial::SortedSet => Value::SortedSet(Arc::default()),
        Initial::List => Value::List(Arc::default()),
    }
}

fn edit(value: &mut Value, change: &Change) -> Result<(), FragmentError> {
    match (value, change) {
        (Value::Stream(stream), change) => return edit_stream(Arc::make_mut(stream), change),
        (Value::String(string), Change::Pages { len, pages }) => return put_pages(string, *len, pages),
        (Value::Hash(hash), Change::Fields(fields)) => {
            let hash = Arc::make_mut(hash);
            for field in fields {
                check(field.deadline_ms <= Some(END_MS_MAX), FragmentError::FieldDeadlineTooLarge)?;
                hash.insert(&field.name, &field.value, field.deadline_ms.map(|ms| ms.max(1)));
            }
        }
        (Value::Hash(hash), Change::Remove(names)) => {
            names.iter().for_each(|name| _ = Arc::make_mut(hash).remove(name));
        }
        (Value::Set(set), Change::Members(members)) => {
            members.iter().for_each(|member| _ = Arc::make_mut(set).members.insert(member, &[]));
        }
        (Value::Set(set), Change::Remove(members)) => {
            members.iter().for_each(|member| _ = Arc::make_mut(set).members.remove(member));
        }
        (Value::SortedSet(set), Change::Scores(scores)) => {
            check(scores.iter().all(|(_, score)| !score.is_nan()), FragmentError::ScoreIsNan)?;
            scores.iter().for_each(|(member, score)| _ = Arc::make_mut(set).insert(member, *score));
        }
        (Value::SortedSet(set), Change::Remove(members)) => {
            members.iter().for_each(|member| _ = Arc::make_mut(set).remove(member));
        }
        (Value::List(list), Change::Elements(elements)) => {
            elements.iter().for_each(|element| Arc::make_mut(list).elements.push_back(element));
        }
        (Value::List(list), Change::ListRun(run)) => {
            let put = Arc::make_mut(list).elements.put_run(run.position, Run::new(run.count, &run.bytes));
            check(put, FragmentError::MalformedListRun)?;
        }
        (Value::List(list), Change::RemoveListRuns(positions)) => {
            positions.iter().for_each(|position| Arc::make_mut(list).elements.remove_run(*position));
        }
        _ => return Err(FragmentError::WrongType),
    }
    Ok(())
}

fn put_pages(string: &mut StringValue, len: u64, pages: &[(u64, Bytes)]) -> Result<(), FragmentError> {
    let fits = |(at, page): &(u64, Bytes)| at.saturating_add(page.len() as u64) <= len;
    check(len <= STRING_MAX && pages.iter().all(fits), FragmentError::PageOutOfRange)?;
    let mut bytes = core::mem::take(string).into_vec(len as usize);
    pages.iter().for_each(|(at, page)| bytes[*at as usize..][..page.len()].copy_from_slice(page));
    bytes.shrink_to_fit();
    *string = Bytes::from(bytes).into();
    Ok(())
}

fn edit_stream(stream: &mut Stream, change: &Change) -> Result<(), FragmentError> {
    let in_group =
        |stream: &mut Stream, name: &[u8], edit: &dyn Fn(&mut Group) -> Result<(), FragmentError>| {
            stream.edit_group(name, |_, group| edit(group)).unwrap_or(Err(FragmentError::NoGroup))
        };
    match change {
        Change::Block(block) => return put_block(&mut stream.entries, block),
        Change::ExtendBlock(tail) => {
            let open = stream.entries.open.as_ref().filter(|open| open.first == tail.first);
            let bytes = [&open.ok_or(FragmentError::NoBlockToExtend)?.bytes[..], &tail.bytes].concat().into();
            return put_block(&mut stream.entries, &EntryBlock { bytes, ..tail.clone() });
        }
        Change::RemoveBlocks(ids) => remove_blocks(&mut stream.entries, ids),
        Change::DetailBlock(block) => return put_block(&mut stream.records_mut().details, block),
        Change::RemoveDetailBlocks(ids) => remove_blocks(&mut stream.records_mut().details, ids),
        Change::KeepBlocks(ranges) => {
            *stream = Stream { entries: stream.entries.only_blocks(ranges), ..Stream::default() }
        }
        Change::Stream(info) => return set_info(stream, info),
        Change::RetainBytes(bytes) => stream.retention.bytes = *bytes,
        Change::RetainUnacked(scan) => stream.delivery_mut().unacked = *scan,
        Change::Ledger(true) => _ = stream.ledger_mut(),
        Change::Ledger(false) => stream.delivery_mut().ledger = None,
        Change::Finished(ranges) => return edit_ranges(&mut stream.ledger_mut().1.finished.0, ranges),
        Change::Skipped(ranges) => return edit_ranges(&mut stream.ledger_mut().1.skipped.0, ranges),
        Change::TimedOut { group, rows } => {
            return in_group(stream, group, &|group| {
                for (id, consumer) in rows {
                    group.restore_timeout(*id, *consumer);
                }
                Ok(())
            });
        }
        Change::Timers(timers) => {
            let restored = timers.iter().all(|timer| stream.delivery_mut().timers.restore(timer));
            return check(restored, FragmentError::MalformedTimer);
        }
        Change::Series(series) => series
            .iter()
            .for_each(|(token, repeat)| stream.delivery_mut().timers.set_repeat(token, repeat.as_ref())),
        Change::Flow { group, record } => {
            return in_group(stream, group, &|group| {
                group.restore_flow(record).ok_or(FragmentError::MalformedFlow)
            });
        }
        Change::Jobs { group, rows } => {
            return in_group(stream, group, &|group| {
                group.restore_jobs(rows).ok_or(FragmentError::MalformedJobs)
            });
        }
        Change::Records(rows) => {
            return check(
                rows.iter().all(|row| stream.set_record_row(row)),
                FragmentError::MalformedJobRecord,
            );
        }
        Change::RemoveTimers(tokens) => {
            tokens.iter().for_each(|token| stream.delivery_mut().timers.remove(token))
        }
        Change::Policy { group, state } => {
            let steps = state.as_ref().map_or(0, |state| state.policy.backoff_ms.len());
            check(steps <= BACKOFF_STEPS_MAX, FragmentError::TooManyBackoffSteps)?;
            return in_group(stream, group, &|group| {
                group.restore_policy(state.clone());
                Ok(())
            });
        }
        Change::Deduplication(None) => stream.idempotence = None,
        Change::Deduplication(Some(info)) => {
            check(info.duration_s > 0 && info.maxsize > 0, FragmentError::ZeroDeduplicationSetting)?;
            let known = stream.idempotence_mut();
            (known.duration_s, known.maxsize) = (info.duration_s, info.maxsize);
            (known.added, known.duplicates) = (info.added, info.duplicates);
        }
        Change::Remember { producer, records } => {
            for record in records {
                let record = Record { iid: record.iid.clone(), id: record.id, at_ms: record.at_ms };
                let added = stream.idempotence_mut().insert(producer, record);
                check(added, FragmentError::RecordsOutOfOrder)?;
            }
        }
        Change::Forget { producer, iids } => {
            iids.iter().for_each(|iid| stream.idempotence_mut().remove(producer, iid));
        }
        Change::Group { name, last_delivered_id, entries_read, next_number } => {
            if !stream.groups.contains_key(&name[..]) {
                stream.add_group(name.clone(), Group::default());
            }
            return in_group(stream, name, &|group| {
                (group.last_delivered_id, group.entries_read) = (*last_delivered_id, *entries_read);
                group.restore_next_number(*next_number);
                Ok(())
            });
        }
        Change::RemoveGroup(name) => drop(stream.remove_group(name)),
        Change::Consumers { group, consumers } => {
            return in_group(stream, group, &|group| {
                check(
                    consumers.iter().all(|one| group.restore_consumer(one)),
                    FragmentError::DuplicateConsumer,
                )
            });
        }
        Change::RemoveConsumers { group, names } => {
            stream.edit_group(group, |_, group| group.patch_removed_consumers(names));
        }
        Change::Pending { group, entries } => {
            return in_group(stream, group, &|group| {
                entries.iter().try_for_each(|entry| check_pending(group, entry))?;
                group.patch_rows(entries);
                Ok(())
            });
        }
        Change::RemovePending { group, ids } => {
            stream.edit_group(group, |_, group| group.patch_removed_rows(ids));
        }
        _ => return Err(FragmentError::WrongType),
    }
    Ok(())
}

fn edit_ranges(ranges: &mut RangeMap, edits: &[(EntryId, Option<EntryId>)]) -> Result<(), FragmentError> {
    let ascend = edits.iter().all(|(first, last)| last.is_none_or(|last| *first <= last));
    check(ascend, FragmentError::ReversedRange)?;
    for &(first, last) in edits {
        match last {
            Some(last) => ranges.insert(first, last),
            None => ranges.remove(first),
        };
    }
    Ok(())
}

fn put_block(entries: &mut EntryStore, packed: &EntryBlock) -> Result<(), FragmentError> {
    let block = packed.unpack().ok_or(FragmentError::MalformedBlock)?;
    if entries.open.as_ref().is_some_and(|open| open.first <= block.last) {
        entries.seal();
    }
    let overlapped = entries.blocks_from(block.first).take_while(|old| old.first() <= block.last);
    let overlapped: Vec<_> =
        overlapped.filter(|old| old.last() >= block.first).map(|old| old.first()).collect();
    overlapped.into_iter().for_each(|first| remove_block(entries, first));
    // An extent may still span the new block's IDs without having a block there. Split it to make room.
    if let Some(PieceRef::Extent(extent)) =
        entries.piece_of(block.last).filter(|old| old.last() >= block.first)
    {
        split_extent(entries, &extent.clone(), block.first);
    }
    let is_last = last_block_id(entries) < Some(block.first);
    entries.len += u64::from(block.live);
    entries.last_id = entries.last_id.max(block.last);
    if packed.open && is_last {
        entries.block_bytes += block.memory_bytes();
        entries.open = Some(Arc::new(block));
    } else {
        entries.insert_piece(Piece::Block(Arc::new(block)));
    }
    Ok(())
}

/// Removes the blocks that start with the IDs in `firsts`. Each extent is rebuilt only once, however many of
/// its blocks are removed.
fn remove_blocks(entries: &mut EntryStore, mut firsts: &[EntryId]) {
    while let Some(&first) = firsts.first() {
        let mut count = 1;
        match entries.piece_of(first) {
            Some(PieceRef::Extent(extent)) if first <= extent.last => {
                let extent = extent.clone();
                count = firsts.iter().take_while(|one| (first..=extent.last).contains(one)).count();
                entries.remove_piece(extent.first);
                entries.len -= u64::from(extent.live);
                if let Some(left) = extent.filter(|block| !firsts[..count].contains(&block)) {
                    entries.len += u64::from(left.live);
                    entries.insert_piece(Piece::Extent(left));
                }
            }
            _ => remove_block(entries, first),
        }
        firsts = &firsts[count..];
    }
}

fn remove_block(entries: &mut EntryStore, first: EntryId) {
    let Some(block) = entries.blocks_from(first).next().filter(|block| block.first() == first) else {
        return;
    };
    let live = block.live();
    match block {
        BlockRef::Resident(_) => entries.remove_piece(first),
        BlockRef::Cold(extent, _) => split_extent(entries, &extent.clone(), first),
    }
    entries.len -= live;
}

/// Replaces an extent with its blocks before `first` and those after it.
fn split_extent(entries: &mut EntryStore, extent: &Extent, first: EntryId) {
    entries.remove_piece(extent.first);
    extent.split_around(first).for_each(|half| entries.insert_piece(Piece::Extent(half)));
}

fn last_block_id(entries: &EntryStore) -> Option<EntryId> {
    entries.last_piece().map(PieceRef::last)
}

fn set_info(stream: &mut Stream, info: &StreamInfo) -> Result<(), FragmentError> {
    check(last_block_id(&stream.entries) <= Some(info.last_id), FragmentError::LastIdTooLow)?;
    check(info.version < VERSION_END, FragmentError::StreamVersionTooLarge)?;
    stream.entries.last_id = info.last_id;
    stream.entries.max_deleted_id = info.max_deleted_id;
    stream.entries.entries_added = info.entries_added;
    stream.retention = Retention { maxlen: info.retain_entries, duration_s: info.retain_s, bytes: 0 };
    stream.version = info.version;
    stream.drop_scans();
    Ok(())
}

fn check_pending(group: &Group, entry: &PendingEntry) -> Result<(), FragmentError> {
    check(i64::try_from(entry.delivered_ms).is_ok(), FragmentError::DeliveryTimeTooLarge)?;
    check(entry.owner.is_none_or(|owner| group.name_of(owner).is_some()), FragmentError::NoConsumer)
}
