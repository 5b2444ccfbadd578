//! The portable form of keys and of changes to them.
//!
//! Fragments are stored in logs and backups. The order of fields and variants is part of format level 3.

use super::format::newest;
use super::{
    FlowRecord, FlowTable, Format, JobRow, Key, PolicyState, RecordRow, Repeat, TimerRecord, UnackedScan,
};
use crate::containers::{Block, Run};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_types::{Database, EntryId, Slot};

/// Changes to one key, in order.
///
/// A whole key is a fragment that starts with [`Change::Create`], followed by any number of fragments that add to it.
/// Each fragment of a key outside database 0 ends with [`Change::Database`].
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Fragment {
    /// The key.
    pub key: Key,
    /// Applied in order.
    pub changes: Vec<Change>,
}

/// One step in building or updating a key. The key is valid after every step.
///
/// A whole stream is `Create`, its blocks in ascending order, any `DetailBlock`s, `Stream`, `Deduplication` and `Remember` if it has any,
/// then for each group `Group`, `Consumers`, `Pending`, `Policy`, `TimedOut` and `Flow`, and last `RetainUnacked`,
/// `Timers`, `Series`, `Ledger`, `Finished`, `Skipped` and `Records`.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum Change {
    /// Replaces the key with a string or an empty value.
    Create(Header, Initial),
    /// Replaces the header and keeps the value.
    Header(Header),
    /// Deletes the key.
    Delete,
    /// Sets fields of a hash.
    Fields(Vec<HashField>),
    /// Adds members to a set.
    Members(Vec<Bytes>),
    /// Sets scores in a sorted set.
    Scores(Vec<(Bytes, f64)>),
    /// Removes fields of a hash, or members of a set or sorted set.
    Remove(Vec<Bytes>),
    /// Appends to a list.
    Elements(Vec<Bytes>),
    /// Adds or replaces a run of a list.
    ListRun(ListRun),
    /// Removes the runs of a list at these positions.
    RemoveListRuns(Vec<i64>),
    /// Adds a block to a stream, in place of those that it overlaps.
    Block(EntryBlock),
    /// Removes the blocks that start with these IDs.
    RemoveBlocks(Vec<EntryId>),
    /// Sets the counters and retention of a stream.
    Stream(StreamInfo),
    /// Sets the settings and counters of idempotent appends. `None` also removes all records.
    Deduplication(Option<Deduplication>),
    /// Appends records of a producer, oldest first.
    Remember { producer: Bytes, records: Vec<AppendRecord> },
    /// Removes records of a producer.
    Forget { producer: Bytes, iids: Vec<Bytes> },
    /// Creates a consumer group or moves its cursor. Consumer numbers stay below `next_number`.
    Group { name: Bytes, last_delivered_id: EntryId, entries_read: Option<u64>, next_number: u32 },
    /// Removes a consumer group.
    RemoveGroup(Bytes),
    /// Adds or updates consumers.
    Consumers { group: Bytes, consumers: Vec<ConsumerInfo> },
    /// Removes consumers with their pending entries.
    RemoveConsumers { group: Bytes, names: Vec<Bytes> },
    /// Adds or replaces pending entries. Their owners must exist.
    Pending { group: Bytes, entries: Vec<PendingEntry> },
    /// Removes pending entries.
    RemovePending { group: Bytes, ids: Vec<EntryId> },
    /// Changes nothing. As the last change, it names the fragment's database. Needs format level 4.
    Database(Database),
    /// Sets the retention by size of a stream, which [`Change::Stream`] clears. Needs format level 5.
    RetainBytes(u64),
    /// Sets or removes the policy of a group. This and the next three variants need format level 6.
    Policy { group: Bytes, state: Option<PolicyState> },
    /// Adds or replaces timers.
    Timers(Vec<TimerRecord>),
    /// Removes the timers with these tokens.
    RemoveTimers(Vec<Bytes>),
    /// Turns RETAIN-UNACKED on or off.
    RetainUnacked(Option<UnackedScan>),
    /// Creates or removes a stream's record of finished and skipped entries. This and all later variants need format
    /// level 7.
    Ledger(bool),
    /// Sets ranges of finished entries by their first and last ID. `None` removes the range.
    Finished(Vec<(EntryId, Option<EntryId>)>),
    /// Sets or removes ranges of skipped entries, in the same form as `Finished`.
    Skipped(Vec<(EntryId, Option<EntryId>)>),
    /// Sets or clears the number of the consumer at which each waiting entry timed out.
    TimedOut { group: Bytes, rows: Vec<(EntryId, Option<u32>)> },
    /// Changes the ordering keys, rates and pauses of a group. If this change is left out, the cursor from
    /// [`Change::Group`] still skips no undelivered entry.
    Flow { group: Bytes, record: FlowRecord },
    /// Sets or clears how the timers with these tokens repeat.
    Series(Vec<(Bytes, Option<Repeat>)>),
    /// Cuts a string, or pads it with zeros, to `len` bytes. Then overwrites it at each offset. Only a standby is sent
    /// this and the next two variants.
    Pages { len: u64, pages: Vec<(u64, Bytes)> },
    /// Extends the open block of a stream. The block's `bytes` are only those to append, and its other fields
    /// describe the result.
    ExtendBlock(EntryBlock),
    /// Empties a stream, but keeps the blocks whose first ID is in one of these ascending, inclusive ranges.
    KeepBlocks(Vec<(EntryId, EntryId)>),
    /// Changes a group's receipts, error texts, jitter or held payloads. Needs format level 8.
    Jobs { group: Bytes, rows: Vec<JobRow> },
    /// Sets or removes job records. Needs format level 9.
    Records(Vec<RecordRow>),
    /// Like `Block`, for the detail store of the job records. This and the next variant need format level 10.
    DetailBlock(EntryBlock),
    /// Like `RemoveBlocks`, for that store.
    RemoveDetailBlocks(Vec<EntryId>),
}

/// What every key has besides its value.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    /// When the key expires, in Unix milliseconds.
    pub deadline_ms: Option<u64>,
    /// The version that WATCH compares. A slot migration keeps it; a load assigns a new one.
    pub version: u64,
}

/// The value that [`Change::Create`] starts with.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the types of Redis")]
pub enum Initial {
    String(Bytes),
    Stream,
    Hash,
    Set,
    SortedSet,
    List,
}

/// A field of a hash.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct HashField {
    /// Its name.
    pub name: Bytes,
    /// Its value.
    pub value: Bytes,
    /// When it expires, in Unix milliseconds.
    pub deadline_ms: Option<u64>,
}

/// Consecutive elements of a list.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ListRun {
    /// Orders the runs of a list.
    pub position: i64,
    /// The number of elements.
    pub count: u32,
    /// The elements, each preceded by its length.
    pub(crate) bytes: Bytes,
}

impl ListRun {
    /// The elements, or `None` if the run is malformed.
    pub fn elements(&self) -> Option<Vec<Bytes>> {
        let run = Run::new(self.count, &self.bytes);
        run.is_sound(1).then(|| run.strings().map(Bytes::copy_from_slice).collect())
    }
}

/// Consecutive entries of a stream, in the layout of `containers/block.rs`.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct EntryBlock {
    /// The ID of the first entry, deleted or not.
    pub first: EntryId,
    /// The ID of the last entry, deleted or not.
    pub last: EntryId,
    /// The number of entries that are not deleted.
    pub live: u32,
    pub(crate) count: u32,
    /// Whether the stream appends to this block.
    pub(crate) open: bool,
    pub(crate) bytes: Bytes,
}

impl EntryBlock {
    /// A placeholder for a cold block that could not be read. It never leaves this crate.
    pub(crate) const UNREADABLE: EntryBlock = EntryBlock {
        first: EntryId::MIN,
        last: EntryId::MIN,
        live: 0,
        count: 0,
        open: false,
        bytes: Bytes::new(),
    };

    /// Packs entries, each an ID and its alternating names and values.
    ///
    /// Returns `None` if there are no entries, their IDs do not increase, or one has no complete fields.
    pub fn pack<F: AsRef<[u8]>>(entries: &[(EntryId, Vec<F>)]) -> Option<EntryBlock> {
        let complete = entries.iter().all(|(_, fields)| !fields.is_empty() && fields.len() % 2 == 0);
        let ((id, fields), rest) = entries.split_first()?;
        if !complete || !entries.is_sorted_by(|a, b| a.0 < b.0) {
            return None;
        }
        let mut block = Block::new(*id, fields, 0);
        rest.iter().for_each(|(id, fields)| block.append(*id, fields));
        let Block { first, last, count, live, bytes } = block;
        Some(EntryBlock { first, last, live, count, open: false, bytes: bytes.into() })
    }

    /// The entries that are not deleted, or `None` if the block is malformed.
    pub fn entries(&self) -> Option<Vec<(EntryId, Vec<Bytes>)>> {
        let block = self.unpack()?;
        let live = block.iter().filter(|entry| !entry.deleted);
        Some(live.map(|entry| (entry.id, entry.strings().map(Bytes::copy_from_slice).collect())).collect())
    }

    /// The number of entries after `id` that are not deleted.
    pub fn count_after(&self, id: EntryId) -> u64 {
        if !(self.first..self.last).contains(&id) {
            return if id < self.first { self.live.into() } else { 0 };
        }
        self.unpack().map_or(0, |block| block.iter().filter(|one| !one.deleted && one.id > id).count() as u64)
    }

    pub(crate) fn of(block: &Block, open: bool) -> EntryBlock {
        let Block { first, last, count, live, .. } = *block;
        EntryBlock { first, last, live, count, open, bytes: Bytes::copy_from_slice(&block.bytes) }
    }

    pub(crate) fn unpack(&self) -> Option<Block> {
        let EntryBlock { first, last, live, count, .. } = *self;
        Some(Block { first, last, count, live, bytes: self.bytes.to_vec() }).filter(Block::is_sound)
    }
}

/// The counters and retention of a stream.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamInfo {
    /// The highest ID ever assigned. At least that of the last block.
    pub last_id: EntryId,
    /// The highest ID that XDEL removed.
    pub max_deleted_id: EntryId,
    /// The number of entries ever added.
    pub entries_added: u64,
    /// The retention by length, or 0.
    pub retain_entries: u64,
    /// The retention by age, or 0.
    pub retain_s: u32,
    /// Like [`Header::version`], but it also covers the groups.
    pub version: u64,
}

/// The settings and counters of a stream's idempotent appends.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Deduplication {
    /// IDMP-DURATION.
    pub duration_s: u32,
    /// IDMP-MAXSIZE.
    pub maxsize: u32,
    /// Records ever made.
    pub added: u64,
    /// Appends that were recognized as duplicates.
    pub duplicates: u64,
}

/// An idempotent append.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct AppendRecord {
    /// The producer's ID for it.
    pub iid: Bytes,
    /// The entry that it created.
    pub id: EntryId,
    /// When, in Unix milliseconds. It never decreases within a producer.
    pub at_ms: u64,
}

/// A consumer of a group.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct ConsumerInfo {
    /// Its name.
    pub name: Bytes,
    /// Identifies it in [`PendingEntry::owner`]. Unique within the group.
    pub number: u32,
    /// Its last attempt to read or claim, in Unix milliseconds.
    pub seen_ms: u64,
    /// Its last delivery or claim, in Unix milliseconds.
    pub active_ms: Option<u64>,
}

/// An entry of a group's pending list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct PendingEntry {
    /// The stream entry.
    pub id: EntryId,
    /// The consumer's number. `None` if XNACK released the entry.
    pub owner: Option<u32>,
    /// The last delivery in Unix milliseconds or, without an owner, a unique position in the order of release.
    pub delivered_ms: u64,
    /// The number of deliveries.
    pub deliveries: u64,
}

impl Fragment {
    /// The newest addition to the log format that it uses.
    pub fn format(&self) -> Format {
        let of_queues = newest(self.changes.iter().map(Change::queue_format));
        if of_queues >= Format::Level8 {
            of_queues
        } else if self.has_corrected_state() {
            Format::Corrections
        } else if self.has_delivery_state() {
            Format::Delivery
        } else if self.retains_bytes() {
            Format::ColdStreams
        } else if self.names_database() {
            Format::Databases
        } else {
            Format::Transfers
        }
    }

    /// The key's database.
    pub fn database(&self) -> Database {
        if let Some(Change::Database(database)) = self.changes.last() { *database } else { Database::ZERO }
    }

    /// The same changes for the key in `database`.
    pub fn in_database(mut self, database: Database) -> Fragment {
        self.changes.retain(|change| !matches!(change, Change::Database(_)));
        self.changes.extend((database != Database::ZERO).then_some(Change::Database(database)));
        self
    }

    /// The slot whose owner stores the key.
    pub fn slot(&self) -> Slot {
        self.database().slot_of(&self.key)
    }

    /// Whether it needs format level 4.
    pub fn names_database(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, Change::Database(_)))
    }

    /// Whether it needs format level 5.
    pub fn retains_bytes(&self) -> bool {
        self.changes.iter().any(|change| matches!(change, Change::RetainBytes(_)))
    }

    /// Whether it needs format level 6.
    pub fn has_delivery_state(&self) -> bool {
        use Change::{Policy, RemoveTimers, RetainUnacked, Timers};
        self.changes
            .iter()
            .any(|change| matches!(change, Policy { .. } | Timers(_) | RemoveTimers(_) | RetainUnacked(_)))
    }

    /// Whether it needs format level 7.
    pub fn has_corrected_state(&self) -> bool {
        use Change::{ExtendBlock, Finished, Flow, KeepBlocks, Ledger, Pages, Series, Skipped, TimedOut};
        self.changes.iter().any(|change| {
            matches!(change, Ledger(_) | Finished(_) | Skipped(_) | TimedOut { .. } | Flow { .. } | Series(_))
                || matches!(change, Pages { .. } | ExtendBlock(_) | KeepBlocks(_))
        })
    }

    /// Whether it may add more than bookkeeping to its key.
    pub fn grows(&self) -> bool {
        use Change::{Block, Create, Elements, ExtendBlock, Fields, ListRun, Members, Pages, Scores, Timers};
        let is_payload = |row: &JobRow| matches!(row, JobRow::Payload(_, Some(_)));
        self.changes.iter().any(|change| {
            matches!(change, Create(..) | Pages { .. } | Fields(_) | Members(_) | Scores(_) | Elements(_))
                || matches!(
                    change,
                    ListRun(_) | Block(_) | ExtendBlock(_) | Timers(_) | Change::DetailBlock(_)
                )
                || matches!(change, Change::Jobs { rows, .. } if rows.iter().any(is_payload))
                || matches!(change, Change::Records(rows) if rows.iter().any(RecordRow::is_job))
        })
    }

    /// Its approximate size in bytes, plus an allowance for the work of applying each element.
    pub fn weight(&self) -> usize {
        self.key.len() + self.changes.iter().map(Change::weight).sum::<usize>()
    }

    /// Its approximate size in bytes.
    pub fn bytes(&self) -> usize {
        self.key.len() + self.changes.iter().map(|change| change.measure(ELEMENT_BYTES)).sum::<usize>()
    }
}

/// The weight of one element in addition to its bytes. It is chosen so that a megabyte of weight takes a few
/// milliseconds to apply.
pub(crate) const ELEMENT_WEIGHT: usize = 128;
const ELEMENT_BYTES: usize = 24;

impl Change {
    /// The format of a change to the state of a queue, if that is at least [`Format::Level8`], and else an older one.
    fn queue_format(&self) -> Format {
        let is_tracked = |(_, rule): &(Bytes, Option<Repeat>)| matches!(rule, Some(Repeat::Tracked(_)));
        match self {
            Change::Flow { record, .. } => record.format(),
            Change::Jobs { rows, .. } => rows.iter().map(JobRow::format).fold(Format::Level8, Format::max),
            Change::Series(series) if series.iter().any(is_tracked) => Format::Level9,
            Change::Records(rows) => rows.iter().map(RecordRow::format).fold(Format::Level9, Format::max),
            Change::DetailBlock(_) | Change::RemoveDetailBlocks(_) => Format::Level10,
            _ => Format::First,
        }
    }

    /// Removes the state that digests ignore, and that a standby below format level 9 does not get. Returns whether
    /// anything is left.
    #[doc(hidden)]
    pub fn drop_advisory_rows(&mut self) -> bool {
        if let Change::Series(series) = self {
            series.iter_mut().filter_map(|(_, rule)| rule.as_mut()).for_each(Repeat::drop_unused_tracking);
        }
        let Change::Jobs { rows, .. } = self else { return !self.is_hashed_usage() };
        rows.retain(|row| !row.is_advisory());
        !rows.is_empty()
    }

    /// Removes the part of that state which a standby at format level 9 does not get either. Returns whether anything
    /// is left.
    #[doc(hidden)]
    pub fn drop_advisory_rows_of_level_10(&mut self) -> bool {
        let Change::Jobs { rows, .. } = self else { return !self.is_hashed_usage() };
        rows.retain(|row| !row.is_advisory() || row.format() < Format::Level10);
        !rows.is_empty()
    }

    /// The leader hashes usage unasked, so that must not stop the replication to an older standby.
    fn is_hashed_usage(&self) -> bool {
        matches!(self, Change::Flow { record: FlowRecord::Rows { table: FlowTable::HashedUsage, .. }, .. })
    }

    /// The block that it adds to either store of a stream.
    pub(crate) fn block(&self) -> Option<&EntryBlock> {
        if let Change::Block(block) | Change::DetailBlock(block) = self { Some(block) } else { None }
    }

    /// See [`Fragment::weight`].
    pub fn weight(&self) -> usize {
        self.measure(ELEMENT_WEIGHT)
    }

    /// Its bytes, plus `each` for itself and for every element.
    fn measure(&self, each: usize) -> usize {
        fn sum<T>(items: &[T], bytes: impl Fn(&T) -> usize) -> (usize, usize) {
            (items.len(), items.iter().map(bytes).sum())
        }
        let (elements, bytes) = match self {
            Change::Create(_, Initial::String(bytes))
            | Change::ListRun(ListRun { bytes, .. })
            | Change::Block(EntryBlock { bytes, .. })
            | Change::DetailBlock(EntryBlock { bytes, .. })
            | Change::ExtendBlock(EntryBlock { bytes, .. })
            | Change::Group { name: bytes, .. }
            | Change::RemoveGroup(bytes) => (0, bytes.len()),
            Change::Create(..)
            | Change::Header(_)
            | Change::Delete
            | Change::Database(_)
            | Change::Stream(_)
            | Change::RetainBytes(_)
            | Change::RetainUnacked(_)
            | Change::Ledger(_)
            | Change::Deduplication(_) => (0, 0),
            Change::Finished(ranges) | Change::Skipped(ranges) => sum(ranges, |_| 0),
            Change::KeepBlocks(ranges) => sum(ranges, |_| 0),
            Change::Pages { pages, .. } => (0, pages.iter().map(|(_, page)| page.len() + 8).sum()),
            Change::TimedOut { group, rows } => (rows.len(), group.len()),
            Change::Policy { group, state } => {
                let target = state.as_ref().and_then(|state| state.policy.dead_letter.as_ref());
                (1, group.len() + target.map_or(0, Bytes::len))
            }
            Change::Jobs { rows, .. } => sum(rows, JobRow::bytes),
            Change::Records(rows) => sum(rows, RecordRow::bytes),
            Change::Flow { record, .. } => record.size(),
            Change::Series(series) => {
                sum(series, |(token, repeat)| token.len() + repeat.as_ref().map_or(0, Repeat::bytes))
            }
            Change::Timers(timers) => sum(timers, TimerRecord::bytes),
            Change::RemoveTimers(tokens) => sum(tokens, Bytes::len),
            Change::Fields(fields) => sum(fields, |field| field.name.len() + field.value.len()),
            Change::Members(items) | Change::Remove(items) | Change::Elements(items) => {
                sum(items, Bytes::len)
            }
            Change::Scores(scores) => sum(scores, |(member, _)| member.len() + each),
            Change::RemoveListRuns(positions) => sum(positions, |_| 0),
            Change::RemoveBlocks(ids) | Change::RemoveDetailBlocks(ids) => sum(ids, |_| 0),
            Change::Remember { records, .. } => sum(records, |record| record.iid.len()),
            Change::Forget { iids: items, .. } | Change::RemoveConsumers { names: items, .. } => {
                sum(items, Bytes::len)
            }
            Change::Consumers { consumers, .. } => sum(consumers, |one| one.name.len()),
            Change::Pending { entries, .. } => sum(entries, |_| 0),
            Change::RemovePending { ids, .. } => sum(ids, |_| 0),
        };
        (1 + elements) * each + bytes
    }
}

/// Encodes fragments for a backup or a `WEIR LOAD`: a version byte, then postcard.
pub fn encode(fragments: &[Fragment]) -> Vec<u8> {
    let version = match newest(fragments.iter().map(Fragment::format)).level() {
        ..=3 => VERSION,
        4 => VERSION_DATABASES,
        5 => VERSION_RETAIN_BYTES,
        6 => VERSION_DELIVERY,
        7 => VERSION_CORRECTIONS,
        8 => VERSION_SCHEDULER,
        9 => VERSION_LEVEL9,
        10.. => VERSION_LEVEL10,
    };
    let mut bytes = alloc::vec![version];
    postcard::to_extend(fragments, &mut bytes).expect("fragments have no value that postcard rejects");
    bytes
}

/// Reads the result of [`encode`]. The contents are checked when they are applied.
///
/// # Errors
/// The bytes are malformed or from a newer version.
pub fn decode(bytes: &[u8]) -> Result<Vec<Fragment>, &'static str> {
    match bytes.split_first() {
        Some((&(VERSION..=VERSION_LEVEL10), rest)) => match postcard::take_from_bytes(rest) {
            Ok((fragments, [])) => Ok(fragments),
            _ => Err("the fragments are malformed"),
        },
        Some(_) => Err("the fragments have an unknown format version: use a newer version of weir"),
        None => Err("the fragments are missing"),
    }
}

const VERSION: u8 = 1;
const VERSION_DATABASES: u8 = 2;
const VERSION_RETAIN_BYTES: u8 = 3;
const VERSION_DELIVERY: u8 = 4;
const VERSION_CORRECTIONS: u8 = 5;
const VERSION_SCHEDULER: u8 = 6;
const VERSION_LEVEL9: u8 = 7;
const VERSION_LEVEL10: u8 = 8;
