//! Stores a stream's records by their number, which rises with each submission and is never reused.
//!
//! Every index row follows from one record alone, so a copy can load the records in any order.

use super::journal::EntryEvent;
use super::part::Part;
use super::record::{ALL_NOTIFIED, JobRecord, Phase};
use crate::base::{Validity, same, same_rows};
use crate::command::{JobList, Note};
use crate::containers::{
    CowMap, HashDebris, HashIndex, NumberDebris, NumberMap, Tuple, TupleDebris, TupleSet,
};
use crate::stream::{Blocks, EntryStore, Stream};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use core::iter::successors;
use serde::{Deserialize, Serialize};
use weir_types::EntryId;

/// The settings and counters. The order of fields is part of format level 9.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Header {
    pub(super) last_number: u64,
    /// JOBS-DURATION and JOBS-BYTES, if they were set.
    pub(super) duration_s: Option<u32>,
    pub(super) bytes_max: Option<u64>,
    /// How often jobs have ended in each way.
    pub(super) totals: [u64; 5],
    pub(super) last_expired_ms: u64,
    pub(super) last_dropped_ms: u64,
    /// The entries below this ID are known to be gone from the stream.
    pub(super) trimmed_below: EntryId,
    /// The first and last entry whose jobs may have been dropped, and have yet to be checked.
    pub(super) unchecked: Option<(EntryId, EntryId)>,
}

/// The ordered indexes. The last element of each row is the number of a record.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Index {
    /// Unfinished jobs in the stream, and dead ones, by entry ID.
    Queued,
    Dead,
    /// Dropped jobs that still had their entry, by its ID.
    Skipped,
    Cancelling,
    /// Held jobs by due time, and those that wait for other jobs.
    Scheduled,
    Blocked,
    /// By the time of expiry.
    Expiries,
    /// Ended jobs that have yet to update their inputs or dependents.
    Closing,
    /// By the time of the ending.
    Ended,
    /// Records that may be evicted, by class and by the time from which retention counts.
    Evictable,
    /// Those of them that can shrink.
    Detailed,
    /// Records with values that can move to the detail store, in the order in which those are least needed in memory.
    Movable,
}

const INDEXES: usize = Index::Movable as usize + 1;

/// The classes of retention: see [`super::retention`].
pub(super) const CLASSES: usize = 3;
pub(super) const RERUN_CLASS: usize = 2;

/// The size of one record, or of all.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Sizes {
    /// The memory of the records, without the detail store.
    pub(super) bytes: u64,
    /// The evictable records and their details, by class. Both include the values in the detail store.
    pub(super) evictable: [u64; CLASSES],
    pub(super) detailed: [u64; CLASSES],
    /// The length of those values.
    pub(super) evictable_stored: u64,
    /// The values that could move to the detail store.
    pub(super) movable: u64,
    /// The number of inputs of the evictable jobs that await a replay.
    pub(super) replay_inputs: u64,
}

impl Sizes {
    fn replace(&mut self, before: &Sizes, after: &Sizes) {
        self.bytes = self.bytes + after.bytes - before.bytes;
        for class in 0..CLASSES {
            self.evictable[class] = self.evictable[class] + after.evictable[class] - before.evictable[class];
            self.detailed[class] = self.detailed[class] + after.detailed[class] - before.detailed[class];
        }
        self.evictable_stored = self.evictable_stored + after.evictable_stored - before.evictable_stored;
        self.movable = self.movable + after.movable - before.movable;
        self.replay_inputs = self.replay_inputs + after.replay_inputs - before.replay_inputs;
    }
}

/// The job records of a stream.
///
/// Invariant: of the unfinished jobs with one name, at most one is held and at most one is in the stream.
#[derive(Clone, Default)]
pub(crate) struct Records {
    pub(super) header: Header,
    pub(super) rows: NumberMap<JobRecord>,
    by_id: HashIndex,
    /// Unfinished jobs only.
    by_name: HashIndex,
    indexes: [TupleSet; INDEXES],
    /// (input, dependent, 0) for each job that pins its inputs.
    edges: TupleSet,
    /// How many rows of [`Index::Queued`] and [`Index::Dead`] name each group.
    groups: CowMap<Bytes, u64>,
    pub(super) sizes: Sizes,
    /// See [`super::details`].
    pub(crate) details: EntryStore,
    /// What has happened to the entries of records. It is empty between commands.
    pub(super) inbox: Vec<(u64, EntryEvent)>,
}

/// What one record contributes to the indexes and totals.
#[derive(Default)]
struct Facts {
    keys: [Option<[u64; 2]>; INDEXES],
    name_hash: Option<u32>,
    follows_group: bool,
    pins_inputs: bool,
    /// Whether any of its values is in the detail store.
    has_links: bool,
    sizes: Sizes,
}

impl Facts {
    fn of(record: &JobRecord) -> Facts {
        let (head, parts) = (&record.head, record.parts());
        let mut facts = Facts {
            follows_group: record.is_queued() || record.is_dead(),
            pins_inputs: record.pins_inputs(),
            has_links: !parts.get(Part::Links).is_empty(),
            sizes: Sizes { bytes: record.bytes(), movable: parts.movable_bytes(), ..Sizes::default() },
            ..Facts::default()
        };
        let mut set = |index: Index, is_in: bool, key| facts.keys[index as usize] = is_in.then_some(key);
        let entry = [head.entry.ms, head.entry.seq];
        let class = match head.phase {
            Phase::Ended { notify_from, .. } => {
                let is_closing =
                    record.pins_inputs() && !record.awaits_replay() || notify_from != ALL_NOTIFIED;
                let can_expire = record.is_skipped() && head.expires_ms > 0;
                set(Index::Dead, record.is_dead(), entry);
                set(Index::Skipped, record.is_skipped(), entry);
                set(Index::Expiries, can_expire || record.entry_expires(), [0, head.expires_ms]);
                set(Index::Closing, is_closing, [0, 0]);
                set(Index::Ended, true, [0, head.ended_ms]);
                let class = match record.awaits_replay() || can_expire {
                    true => RERUN_CLASS,
                    false => usize::from(record.is_dead() || head.has_dead_dependent),
                };
                (!is_closing && !head.is_pinned).then_some(class)
            }
            Phase::Alias(_) => Some(0),
            phase => {
                let can_expire = head.expires_ms > 0 && (record.is_held() || phase == Phase::Queued);
                set(Index::Queued, record.is_queued(), entry);
                set(Index::Cancelling, phase == Phase::Cancelling, entry);
                set(Index::Scheduled, record.is_scheduled(), [0, head.due_ms]);
                set(Index::Blocked, record.is_held() && !record.is_scheduled(), [0, 0]);
                set(Index::Expiries, can_expire, [0, head.expires_ms]);
                facts.name_hash =
                    Some(parts.get(Part::Name)).filter(|name| !name.is_empty()).map(HashIndex::hash);
                None
            }
        };
        let sizes = &mut facts.sizes;
        if sizes.movable > 0 {
            // The notes of a job in the stream may still change, and a job that is due soon needs its fields.
            let order = match head.phase {
                Phase::Ended { .. } => [0, 0],
                Phase::Held { .. } => [1, u64::MAX - head.due_ms],
                _ => [2, 0],
            };
            set(Index::Movable, true, order);
        }
        if let Some(class) = class {
            let inline: usize = record.details().iter().map(|part| parts.get(*part).len()).sum();
            sizes.evictable_stored = parts.stored_bytes();
            sizes.detailed[class] = (inline + parts.get(Part::Links).len()) as u64 + sizes.evictable_stored;
            sizes.evictable[class] = sizes.bytes + sizes.evictable_stored;
            sizes.replay_inputs = if record.awaits_replay() { head.input_count.into() } else { 0 };
            set(Index::Evictable, true, [class as u64, head.kept_ms]);
            set(Index::Detailed, sizes.detailed[class] > 0, [class as u64, head.kept_ms]);
        }
        facts
    }
}

/// The job records of a stream, in numbers.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct RecordStats {
    /// Held jobs that wait for their time.
    pub scheduled: u64,
    /// Held jobs that wait for other jobs.
    pub blocked: u64,
    /// Unfinished jobs in the stream.
    pub queued: u64,
    /// Ended jobs whose records are still kept.
    pub ended: u64,
    /// The memory of all records, without the values that can be on disk.
    pub bytes: u64,
    /// How many jobs have ever ended as done, dead, cancelled, expired and dropped.
    pub totals: [u64; 5],
    /// When a job last expired, in Unix milliseconds, or 0.
    pub last_expired_ms: u64,
    /// When a job was last dropped, in Unix milliseconds, or 0.
    pub last_dropped_ms: u64,
    /// When the first scheduled job is ready to enter the stream, in Unix milliseconds.
    pub next_due_ms: Option<u64>,
}

impl Records {
    /// The number of records and aliases.
    pub(crate) fn len(&self) -> u64 {
        self.rows.len() as u64
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        const TABLES: u64 = 1024;
        TABLES + self.sizes.bytes + self.details.memory_bytes()
    }

    pub(crate) fn stats(&self) -> RecordStats {
        let Header { totals, last_expired_ms, last_dropped_ms, .. } = self.header;
        let [scheduled, blocked, queued, ended] =
            [Index::Scheduled, Index::Blocked, Index::Queued, Index::Ended]
                .map(|index| self.index(index).len());
        let (bytes, next_due_ms) = (self.sizes.bytes, self.first_ready_ms());
        RecordStats {
            scheduled,
            blocked,
            queued,
            ended,
            bytes,
            totals,
            last_expired_ms,
            last_dropped_ms,
            next_due_ms,
        }
    }

    /// See [`RecordStats::next_due_ms`]. A job that has waited for others may have no due time, or one long past. It
    /// became ready when one of them ended, so at the latest with the stream's last ending.
    fn first_ready_ms(&self) -> Option<u64> {
        let [_, due_ms, number] = self.index(Index::Scheduled).first()?;
        let record = self.get(number)?;
        let may_have_waited = record.head.input_count > 0 || !record.part(Part::Name).is_empty();
        let last_ending = self.index(Index::Ended).before([u64::MAX; 3]).filter(|_| may_have_waited);
        Some(due_ms.max(record.head.submitted_ms).max(last_ending.map_or(0, |[_, ended_ms, _]| ended_ms)))
    }

    pub(super) fn index(&self, index: Index) -> &TupleSet {
        &self.indexes[index as usize]
    }

    pub(super) fn first_ms(&self, index: Index) -> Option<u64> {
        self.index(index).first().map(|[_, at_ms, _]| at_ms)
    }

    pub(crate) fn get(&self, number: u64) -> Option<&JobRecord> {
        self.rows.get(number)
    }

    /// The number of the record or alias with this ID.
    pub(super) fn number_of(&self, id: &[u8]) -> Option<u64> {
        self.by_id
            .find(HashIndex::hash(id), |number| self.get(number).is_some_and(|one| one.part(Part::Id) == id))
    }

    /// The job that an ID or its alias names.
    pub(crate) fn find(&self, id: &[u8]) -> Option<(u64, &JobRecord)> {
        let number = self.number_of(id)?;
        let record = self.get(number)?;
        match record.head.phase {
            Phase::Alias(target) => Some((target, self.get(target)?)),
            _ => Some((number, record)),
        }
    }

    pub(crate) fn knows(&self, id: &[u8]) -> bool {
        self.find(id).is_some()
    }

    /// The unfinished job with this [`Part::Name`] that is held, or the one that is in the stream.
    pub(super) fn named(&self, name: &[u8], is_held: bool) -> Option<u64> {
        let is_wanted = |one: &JobRecord| one.is_held() == is_held && one.part(Part::Name) == name;
        let hash = (!name.is_empty()).then(|| HashIndex::hash(name))?;
        self.by_name.find(hash, |number| self.get(number).is_some_and(is_wanted))
    }

    pub(super) fn number_at(&self, index: Index, entry: EntryId) -> Option<u64> {
        self.index(index).get(entry.ms, entry.seq)
    }

    /// The unfinished or dead job of an entry, if `group` decides its outcome.
    pub(crate) fn of_entry(&self, group: &[u8], entry: EntryId) -> Option<(u64, &JobRecord)> {
        let number = self.number_at(Index::Queued, entry).or_else(|| self.number_at(Index::Dead, entry))?;
        Some((number, self.get(number).filter(|record| record.part(Part::Group) == group)?))
    }

    pub(crate) fn is_cancelling(&self, group: &[u8], entry: EntryId) -> bool {
        self.number_at(Index::Cancelling, entry).is_some() && self.of_entry(group, entry).is_some()
    }

    /// The entries of the unfinished jobs before `end`, the newest first.
    pub(crate) fn queued_before(&self, end: EntryId) -> impl Iterator<Item = EntryId> + '_ {
        let queued = self.index(Index::Queued);
        let rows = successors(queued.before([end.ms, end.seq, 0]), |row| queued.before(*row));
        rows.map(|[ms, seq, _]| EntryId::new(ms, seq))
    }

    /// Whether more than `count` unfinished jobs are in the stream after `entry`.
    pub(crate) fn has_more_after(&self, entry: EntryId, count: u64) -> bool {
        self.index(Index::Queued).iter_from([entry.ms, entry.seq, u64::MAX]).nth(count as usize).is_some()
    }

    /// The highest entry ID of a job that is unfinished or may run again.
    pub(crate) fn last_entry(&self) -> Option<EntryId> {
        let last =
            [Index::Queued, Index::Dead, Index::Skipped].map(|index| self.index(index).before([u64::MAX; 3]));
        last.into_iter().flatten().map(|[ms, seq, _]| EntryId::new(ms, seq)).max()
    }

    /// Whether any record depends on what the group does.
    pub(crate) fn follows(&self, group: &[u8]) -> bool {
        self.groups.contains_key(group)
    }

    /// The jobs that pin `input`, from the number `from` on.
    pub(super) fn dependents(&self, input: u64, from: u64) -> impl Iterator<Item = u64> + '_ {
        self.edges.iter_from([input, from, 0]).take_while(move |edge| edge[0] == input).map(|edge| edge[1])
    }

    /// The jobs of a list from a cursor on, each with its own cursor.
    pub(crate) fn list(
        &self,
        list: JobList,
        from: Option<(u64, u64)>,
    ) -> impl Iterator<Item = ((u64, u64), &JobRecord)> {
        let (rows, descends) = match list {
            JobList::Scheduled => (self.index(Index::Scheduled), false),
            JobList::Blocked => (self.index(Index::Blocked), false),
            JobList::Ended => (self.index(Index::Ended), true),
        };
        let after = |[_, at_ms, number]: Tuple| [0, at_ms, number.saturating_add(1)];
        let from = from.map(|(at_ms, number)| [0, at_ms, number]);
        let first = match descends {
            true => rows.before(from.map_or([u64::MAX; 3], after)),
            false => rows.ceiling(from.unwrap_or_default()),
        };
        successors(first, move |row| if descends { rows.before(*row) } else { rows.ceiling(after(*row)) })
            .filter_map(|[_, at_ms, number]| Some(((at_ms, number), self.get(number)?)))
    }

    /// Adds a record under the next number, and returns that.
    pub(super) fn push(&mut self, record: JobRecord) -> u64 {
        self.header.last_number += 1;
        self.insert(self.header.last_number, record);
        self.header.last_number
    }

    /// Adds a record under an unused number.
    pub(super) fn insert(&mut self, number: u64, record: JobRecord) {
        let facts = Facts::of(&record);
        self.by_id.insert(HashIndex::hash(record.part(Part::Id)), number);
        self.rows.insert(number, record);
        self.reindex(number, &Facts::default(), &facts);
    }

    /// Removes a record with its values in the detail store.
    pub(super) fn remove(&mut self, number: u64) {
        let Some(old) = self.get(number).cloned() else { return };
        self.remove_row(number);
        self.delete_unlinked(number, &old);
    }

    /// Like [`Records::remove`], but leaves the detail store alone.
    pub(super) fn remove_row(&mut self, number: u64) {
        let Some(record) = self.rows.get(number) else { return };
        let facts = Facts::of(record);
        self.by_id.remove(HashIndex::hash(record.part(Part::Id)), number);
        self.reindex(number, &facts, &Facts::default());
        self.rows.remove(number);
    }

    /// Changes a record, and deletes the values to which it no longer links. `change` must keep its ID, its group, and
    /// the inputs that it pins.
    pub(super) fn update<R>(&mut self, number: u64, change: impl FnOnce(&mut JobRecord) -> R) -> Option<R> {
        let record = self.rows.get_mut(number)?;
        let before = Facts::of(record);
        let linking = before.has_links.then(|| record.clone());
        let result = change(record);
        let after = Facts::of(record);
        self.reindex(number, &before, &after);
        linking.inspect(|old| self.delete_unlinked(number, old));
        Some(result)
    }

    /// Replaces a record with a later version of it, and leaves the detail store alone.
    pub(super) fn replace_row(&mut self, number: u64, new: JobRecord) {
        let Some(record) = self.rows.get_mut(number) else { return };
        let (before, after) = (Facts::of(record), Facts::of(&new));
        *record = new;
        self.reindex(number, &before, &after);
    }

    /// Sets notes that [`JobRecord::has_room_for`] has accepted.
    pub(crate) fn set_notes(&mut self, number: u64, notes: &[Note]) {
        self.update(number, |record| record.set_notes(notes));
    }

    /// Compares the indexes and totals with those of a table that is built from the rows.
    pub(super) fn validate_indexes(&self) -> Validity {
        let mut rebuilt = Records::default();
        for (number, record) in self.rows.iter() {
            rebuilt.insert(number, record.clone());
        }
        for (stored, recounted) in self.indexes.iter().zip(&rebuilt.indexes) {
            same_rows("an index of the records", stored.iter(), recounted.iter())?;
        }
        same_rows("the index of dependents", self.edges.iter(), rebuilt.edges.iter())?;
        same_rows("the records per group", self.groups.iter(), rebuilt.groups.iter())?;
        same("the size of the records", self.sizes, rebuilt.sizes)
    }

    fn reindex(&mut self, number: u64, before: &Facts, after: &Facts) {
        for (index, (old, new)) in self.indexes.iter_mut().zip(before.keys.iter().zip(&after.keys)) {
            if old != new {
                old.inspect(|[a, b]| index.remove_front([*a, *b, number]));
                new.map(|[a, b]| index.insert([a, b, number]));
            }
        }
        if before.name_hash != after.name_hash {
            before.name_hash.inspect(|hash| self.by_name.remove(*hash, number));
            after.name_hash.inspect(|hash| self.by_name.insert(*hash, number));
        }
        self.sizes.replace(&before.sizes, &after.sizes);
        let Some(record) = self.rows.get(number) else { return };
        if before.pins_inputs != after.pins_inputs {
            record.inputs().for_each(|input| _ = self.edges.set([input, number, 0], after.pins_inputs));
        }
        if before.follows_group != after.follows_group {
            let group = record.part(Part::Group);
            match (self.groups.get_mut(group), after.follows_group) {
                (Some(count), true) => *count += 1,
                (None, true) => _ = self.groups.insert(Bytes::copy_from_slice(group), 1),
                (Some(count @ 2..), false) => *count -= 1,
                (_, false) => _ = self.groups.remove(group),
            }
        }
    }
}

/// Removed [`Records`] that are being freed incrementally.
pub(crate) struct RecordDebris {
    rows: NumberDebris<JobRecord>,
    hashes: [HashDebris; 2],
    tuples: Vec<TupleDebris>,
}

impl RecordDebris {
    /// Frees rows until `budget` is used up, and returns whether any remain.
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        self.rows.drop_slice(budget)
            || self.hashes.iter_mut().any(|debris| debris.drop_slice(budget, drop))
            || self.tuples.iter_mut().any(|debris| debris.drop_slice(budget, drop))
    }
}

impl Stream {
    pub(crate) fn records(&self) -> Option<&Records> {
        self.delivery.as_ref()?.records.as_deref()
    }

    /// The records, for reading while a group is being changed.
    pub(crate) fn shared_records(&self) -> Option<Arc<Records>> {
        self.delivery.as_ref()?.records.clone()
    }

    /// Returns the records, and creates their table if necessary.
    pub(crate) fn records_mut(&mut self) -> &mut Records {
        Arc::make_mut(self.delivery_mut().records.get_or_insert_default())
    }

    /// Removes all records, without ending them. Returns them, and the blocks of their detail store.
    pub(crate) fn take_records(&mut self) -> Option<(RecordDebris, Blocks)> {
        self.records()?;
        let Records { rows, by_id, by_name, indexes, edges, details, .. } =
            Arc::unwrap_or_clone(self.delivery_mut().records.take()?);
        let debris = RecordDebris {
            rows: rows.into_debris(),
            hashes: [by_id, by_name].map(HashIndex::into_debris),
            tuples: indexes.into_iter().chain([edges]).map(TupleSet::into_debris).collect(),
        };
        Some((debris, details.sealed))
    }
}
