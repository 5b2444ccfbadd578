//! Visits the state in the order of a snapshot's records, one chunk at a time.

use super::payloads::{
    put_block, put_by_id, put_consumer, put_extent, put_group, put_idempotence, put_iids, put_option,
    put_postcard, put_rows, put_shard, put_stream,
};
use super::{
    BLOCK, COLLECTION, CONSUMER, DATABASE, DETAILS, END, EXTENT, FINISHED, FLOW, GROUP, HISTORY, IDEMPOTENCE,
    IIDS, IIDS_BYTES, JOB_RECORDS, JOBS, MAGIC, POLICY, ROWS, ROWS_MAX, RUN, SCANS, SECTION, SERIES, SHARD,
    SKIPPED, STANDBY, STREAM, STRING, TIMED_OUT, TIMERS, TRANSFERS, UNACKED, VERSION, VERSION_COLD,
    VERSION_CORRECTIONS, VERSION_DATABASES, VERSION_DELIVERY, VERSION_LEVEL_8, VERSION_LEVEL_9,
    VERSION_LEVEL_10, VERSION_TRANSFER,
};
use crate::base::SlotSet;
use crate::base::varint::{put_str, put_u64};
use crate::cold::{BlockRef, Scanner, StoreKind, Unreadable};
use crate::command::history::History;
use crate::command::{Key, Rules, TimerRecord};
use crate::containers::Start;
use crate::keyspace::Databases;
use crate::machine::Machine;
use crate::stream::{EntryStore, FlowPosition, Group, Idempotence, RowPosition, Stream};
use crate::values::{Collection, Head, Item, Value};
use alloc::sync::Arc;
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

/// The maximum number of steps per chunk. It bounds the time that a chunk takes, because even a tiny key costs about
/// a microsecond.
const RECORDS_MAX: usize = 1000;

/// How a snapshot represents stream blocks.
#[derive(Clone, Copy, PartialEq)]
enum Form {
    /// With their contents. Cold blocks are read from disk.
    Whole,
    /// See [`Snapshot::linked`].
    Linked,
    /// See [`Snapshot::fingerprint`].
    Fingerprint,
}

/// A point-in-time copy of a machine, which is encoded chunk by chunk while the original keeps applying commands.
pub struct Snapshot {
    /// A clone of the machine. Its keyspace is replaced by each section in turn.
    machine: Machine,
    /// The keyspaces of the sections that have already been written.
    written: Vec<Databases>,
    at: At,
    /// The payload of the current record. The buffer is reused.
    payload: Vec<u8>,
    form: Form,
    scanner: Scanner,
    unreadable: bool,
}

/// The position of the next record. It holds keys and names, which each step looks up again, because an iterator
/// could not be kept between two chunks without borrowing the machine.
enum At {
    Head,
    Transfers,
    Standby,
    History,
    Key {
        after: Option<Key>,
    },
    Run {
        key: Key,
        after: Option<Bytes>,
    },
    Idempotence {
        key: Key,
    },
    /// The idempotent IDs of the first producer after `after`. If `from` is set, the producer `after` itself
    /// continues at that record number.
    Iids {
        key: Key,
        after: Option<Bytes>,
        from: Option<u64>,
    },
    Details {
        key: Key,
    },
    Block {
        key: Key,
        kind: StoreKind,
        after: Option<EntryId>,
    },
    Group {
        key: Key,
        after: Option<Bytes>,
    },
    Consumer {
        key: Key,
        group: Bytes,
        after: Option<Bytes>,
    },
    Rows {
        key: Key,
        group: Bytes,
        from: EntryId,
    },
    Policy {
        key: Key,
        group: Bytes,
    },
    Scans {
        key: Key,
    },
    JobRecords {
        key: Key,
        from: u64,
    },
    Timers {
        key: Key,
        after: Option<Bytes>,
    },
    TimedOut {
        key: Key,
        group: Bytes,
        from: EntryId,
    },
    Flow {
        key: Key,
        group: Bytes,
        at: FlowPosition,
    },
    Jobs {
        key: Key,
        group: Bytes,
        at: RowPosition,
    },
    Series {
        key: Key,
        after: Option<Bytes>,
    },
    /// `tag` is `FINISHED` or `SKIPPED`, and selects the set of ranges.
    Ledger {
        key: Key,
        tag: u8,
        from: EntryId,
    },
    /// The next database with keys, if there is one.
    Database,
    End,
    Done,
}

/// The result of one step of the encoder.
struct Step {
    /// The tag of the record whose payload the step has put into `Snapshot::payload`, if it made a record.
    tag: Option<u8>,
    next: At,
}

impl Step {
    fn record(tag: u8, next: At) -> Step {
        Step { tag: Some(tag), next }
    }

    /// A step that found nothing to write.
    fn skip_to(next: At) -> Step {
        Step { tag: None, next }
    }
}

impl Snapshot {
    pub(crate) fn of(machine: Machine) -> Snapshot {
        Snapshot {
            machine,
            written: Vec::new(),
            at: At::Head,
            payload: Vec::new(),
            form: Form::Whole,
            scanner: Scanner::default(),
            unreadable: false,
        }
    }

    /// Refers to cold blocks by the addresses of their payloads instead of reading them. See [`Restore::linked`].
    pub fn linked(self) -> Snapshot {
        Snapshot { form: Form::Linked, ..self }
    }

    /// Represents each block by its index and hash, to compare replicas without reading their cold blocks. The result
    /// cannot be restored.
    pub fn fingerprint(self) -> Snapshot {
        Snapshot { form: Form::Fingerprint, ..self }
    }

    /// Checks that no block has been unreadable so far. Call it after the last chunk of a state that may have cold
    /// blocks.
    ///
    /// # Errors
    /// A cold block was unreadable, so the snapshot ended early and cannot be restored.
    pub fn check(&self) -> Result<(), Unreadable> {
        if self.unreadable { Err(Unreadable) } else { Ok(()) }
    }

    /// Appends about `budget` bytes to `out`, and returns whether more chunks follow. The call that returns `false`
    /// may also append bytes.
    ///
    /// A chunk exceeds `budget` by at most one record, such as a block or a string. It is shorter if its records are
    /// very small.
    pub fn next_chunk(&mut self, budget: usize, out: &mut Vec<u8>) -> bool {
        let full = out.len().saturating_add(budget.max(1));
        for _ in 0..RECORDS_MAX {
            if out.len() >= full || matches!(self.at, At::Done) {
                break;
            }
            self.step(out);
        }
        !matches!(self.at, At::Done)
    }

    /// Appends the record at the current position to `out`, if there is one, and moves to the next position.
    fn step(&mut self, out: &mut Vec<u8>) {
        self.payload.clear();
        let Step { tag, next } = match core::mem::replace(&mut self.at, At::Done) {
            At::Head => self.write_head(out),
            At::Transfers => self.write_transfers(),
            At::Standby => self.write_standby(),
            At::History => self.write_history(),
            At::Key { after } => self.write_key(after),
            At::Run { key, after } => self.write_run(key, after),
            At::Idempotence { key } => self.write_idempotence(key),
            At::Iids { key, after, from } => self.write_iids(key, after, from),
            At::Block { key, kind, after } => self.write_block(key, kind, after),
            At::Details { key } => self.write_details(key),
            At::Group { key, after } => self.write_group(key, after),
            At::Policy { key, group } => self.write_policy(key, group),
            At::Consumer { key, group, after } => self.write_consumer(key, group, after),
            At::Rows { key, group, from } => self.write_rows(key, group, from),
            At::TimedOut { key, group, from } => self.write_timed_out(key, group, from),
            At::Flow { key, group, at } => self.write_flow(key, group, at),
            At::Jobs { key, group, at } => self.write_jobs(key, group, at),
            At::Scans { key } => self.write_scans(key),
            At::JobRecords { key, from } => self.write_job_records(key, from),
            At::Timers { key, after } => self.write_timers(key, after),
            At::Series { key, after } => self.write_series(key, after),
            At::Ledger { key, tag, from } => self.write_ledger(key, tag, from),
            At::Database => self.write_database(),
            At::End => self.write_end(),
            At::Done => Step::skip_to(At::Done),
        };
        if let Some(tag) = tag {
            out.push(tag);
            put_str(out, &self.payload);
        }
        self.at = next;
    }

    /// Writes the shard record. The magic and the version precede it, and go directly to `out`.
    fn write_head(&mut self, out: &mut Vec<u8>) -> Step {
        out.extend_from_slice(MAGIC);
        out.push(version_of(&self.machine, self.form));
        put_shard(&mut self.payload, &self.machine);
        if self.machine.has_staged(&SlotSet::all()) {
            Arc::make_mut(&mut self.machine.transfers).staged = self.machine.staged_for_snapshot();
        }
        Step::record(SHARD, At::Transfers)
    }

    fn write_transfers(&mut self) -> Step {
        if self.machine.transfers.is_unused() {
            return Step::skip_to(At::Standby);
        }
        put_postcard(&mut self.payload, &*self.machine.transfers);
        Step::record(TRANSFERS, At::Standby)
    }

    fn write_standby(&mut self) -> Step {
        let Some(standby) = &self.machine.transfers.standby else { return Step::skip_to(At::History) };
        put_postcard(&mut self.payload, standby);
        Step::record(STANDBY, At::History)
    }

    fn write_history(&mut self) -> Step {
        let next = At::Key { after: None };
        match &self.machine.transfers.standby {
            Some(standby) if standby.history != History::default() => {
                put_postcard(&mut self.payload, &standby.history);
                Step::record(HISTORY, next)
            }
            _ => Step::skip_to(next),
        }
    }

    /// Writes the first record of the next key. A string is complete with it; other types continue with their contents.
    fn write_key(&mut self, after: Option<Key>) -> Step {
        let Some(item) = self.machine.keyspace.items_after(after.as_deref()).next() else {
            return Step::skip_to(At::Database);
        };
        let payload = &mut self.payload;
        let Head { key, deadline_ms, version } = item.head();
        put_str(payload, key);
        put_option(payload, deadline_ms);
        let key = Bytes::copy_from_slice(key);
        if let Some(value) = item.string() {
            put_str(payload, &value.whole());
            put_u64(payload, version);
            Step::record(STRING, At::Key { after: Some(key) })
        } else if let Some(stream) = item.stream() {
            put_stream(payload, stream, version);
            Step::record(STREAM, At::Idempotence { key })
        } else {
            put_u64(payload, version);
            payload.push(item.value().collection().map_or(0, Collection::kind));
            Step::record(COLLECTION, At::Run { key, after: None })
        }
    }

    /// Writes the next run of a hash, set, sorted set or list.
    fn write_run(&mut self, key: Key, after: Option<Bytes>) -> Step {
        let value = self.machine.keyspace.get(&key).map(Item::value);
        let collection = value.as_ref().and_then(Value::collection);
        let Some((bound, run)) = collection.and_then(|collection| collection.run_after(after.as_deref()))
        else {
            return Step::skip_to(At::Key { after: Some(key) });
        };
        put_str(&mut self.payload, &bound);
        put_u64(&mut self.payload, run.count.into());
        put_str(&mut self.payload, run.bytes());
        Step::record(RUN, At::Run { key, after: Some(bound) })
    }

    /// Writes the deduplication settings and counters of a stream.
    fn write_idempotence(&mut self, key: Key) -> Step {
        let Some(idempotence) = find_idempotence(&self.machine, &key) else {
            return Step::skip_to(At::Block { key, kind: StoreKind::Entries, after: None });
        };
        put_idempotence(&mut self.payload, idempotence);
        Step::record(IDEMPOTENCE, At::Iids { key, after: None, from: None })
    }

    /// Writes the next idempotent IDs of one producer.
    fn write_iids(&mut self, key: Key, after: Option<Bytes>, from: Option<u64>) -> Step {
        let producer = find_idempotence(&self.machine, &key).and_then(|idempotence| match (&after, from) {
            (Some(name), Some(_)) => idempotence.producers.iter_from(Start::At(&name[..])).next(),
            (Some(name), None) => idempotence.producers.iter_from(Start::Beyond(&name[..])).next(),
            (None, _) => idempotence.producers.first(),
        });
        let Some((name, producer)) = producer else {
            return Step::skip_to(At::Block { key, kind: StoreKind::Entries, after: None });
        };
        let from = put_iids(&mut self.payload, name, producer, from.unwrap_or(0));
        Step::record(IIDS, At::Iids { key, after: Some(name.clone()), from })
    }

    /// Writes the next block of a stream, or a whole extent in a linked snapshot. An unreadable block ends the
    /// snapshot early.
    fn write_block(&mut self, key: Key, kind: StoreKind, after: Option<EntryId>) -> Step {
        let store = find_stream(&self.machine, &key).and_then(|stream| stream.store(kind));
        let Some((block, open)) = store.and_then(|store| block_after(store, after)) else {
            return Step::skip_to(match kind {
                StoreKind::Entries => At::Group { key, after: None },
                StoreKind::Details => At::Timers { key, after: None },
            });
        };
        let payload = &mut self.payload;
        if self.form == Form::Linked
            && let BlockRef::Cold(extent, _) = &block
        {
            put_extent(payload, extent);
            return Step::record(EXTENT, At::Block { key, kind, after: Some(extent.last) });
        }
        payload.push(u8::from(open));
        let written = match self.form {
            Form::Fingerprint => block.put_fingerprint(&mut self.scanner, payload),
            _ => block.load(&mut |extent| self.scanner.read(extent)).map(|one| put_block(payload, &one)),
        };
        self.unreadable = written.is_none();
        if self.unreadable {
            return Step::skip_to(At::Done);
        }
        Step::record(BLOCK, At::Block { key, kind, after: Some(block.first()) })
    }

    /// Writes the first record of a stream's next group. After the last group, continues with the stream's queue state.
    fn write_group(&mut self, key: Key, after: Option<Bytes>) -> Step {
        let stream = find_stream(&self.machine, &key);
        let start = after.as_ref().map_or(Start::Edge, |after| Start::Beyond(&after[..]));
        if let Some((name, group)) = stream.and_then(|stream| stream.groups.iter_from(start).next()) {
            put_group(&mut self.payload, name, group);
            return Step::record(GROUP, At::Policy { key, group: name.clone() });
        }
        if stream.is_none_or(|stream| stream.delivery.is_none()) {
            return Step::skip_to(At::Key { after: Some(key) });
        }
        let next = At::Scans { key };
        let Some(scan) = stream.and_then(Stream::unacked) else { return Step::skip_to(next) };
        put_postcard(&mut self.payload, &scan);
        Step::record(UNACKED, next)
    }

    fn write_scans(&mut self, key: Key) -> Step {
        let scans = find_stream(&self.machine, &key).and_then(Stream::scans);
        let next = At::JobRecords { key, from: 0 };
        let Some(scans) = scans else { return Step::skip_to(next) };
        put_postcard(&mut self.payload, &scans.record());
        Step::record(SCANS, next)
    }

    fn write_job_records(&mut self, key: Key, from: u64) -> Step {
        let records = find_stream(&self.machine, &key).and_then(Stream::records);
        let (mut rows, mut bytes) = (Vec::new(), 0);
        for row in records.into_iter().flat_map(|records| records.rows_from(from)) {
            bytes += row.bytes();
            rows.push(row);
            if bytes >= IIDS_BYTES {
                break;
            }
        }
        let next = match rows.last().and_then(|last| last.number.checked_add(1)) {
            Some(from) => At::JobRecords { key, from },
            None => At::Details { key },
        };
        if rows.is_empty() {
            return Step::skip_to(next);
        }
        put_postcard(&mut self.payload, &rows);
        Step::record(JOB_RECORDS, next)
    }

    fn write_details(&mut self, key: Key) -> Step {
        match find_stream(&self.machine, &key).and_then(Stream::details) {
            Some(_) => Step::record(DETAILS, At::Block { key, kind: StoreKind::Details, after: None }),
            None => Step::skip_to(At::Timers { key, after: None }),
        }
    }

    fn write_policy(&mut self, key: Key, group: Bytes) -> Step {
        let state = find_group(&self.machine, &key, &group).and_then(Group::policy_state);
        let next = At::Consumer { key, group, after: None };
        let Some(state) = state else { return Step::skip_to(next) };
        put_postcard(&mut self.payload, state);
        Step::record(POLICY, next)
    }

    fn write_consumer(&mut self, key: Key, group: Bytes, after: Option<Bytes>) -> Step {
        let start = after.as_ref().map_or(Start::Edge, |after| Start::Beyond(&after[..]));
        let found = find_group(&self.machine, &key, &group);
        let Some((name, consumer)) = found.and_then(|group| group.consumers().iter_from(start).next()) else {
            return Step::skip_to(At::Rows { key, group, from: EntryId::MIN });
        };
        put_consumer(&mut self.payload, name, consumer);
        Step::record(CONSUMER, At::Consumer { key, group, after: Some(name.clone()) })
    }

    /// Writes the next pending entries of a group.
    fn write_rows(&mut self, key: Key, group: Bytes, from: EntryId) -> Step {
        let Some(last) = put_rows(&mut self.payload, find_group(&self.machine, &key, &group), from) else {
            return Step::skip_to(At::TimedOut { key, group, from: EntryId::MIN });
        };
        let next = match last.next() {
            Some(from) => At::Rows { key, group, from },
            None => At::TimedOut { key, group, from: EntryId::MIN },
        };
        Step::record(ROWS, next)
    }

    /// Writes the next part of [`Group::timed_out`].
    fn write_timed_out(&mut self, key: Key, group: Bytes, from: EntryId) -> Step {
        let rows = find_group(&self.machine, &key, &group).map(Group::timed_out);
        let Some(rows) = rows.filter(|rows| !rows.is_empty()) else {
            return Step::skip_to(At::Flow { key, group, at: FlowPosition::State });
        };
        let next = match put_by_id(
            &mut self.payload,
            rows.iter_from(Start::At(&from)).map(|(id, row)| (*id, row)),
        ) {
            Some(from) => At::TimedOut { key, group, from },
            None => At::Flow { key, group, at: FlowPosition::State },
        };
        Step::record(TIMED_OUT, next)
    }

    /// Writes the next part of a group's ordering keys, rates and pauses.
    fn write_flow(&mut self, key: Key, group: Bytes, at: FlowPosition) -> Step {
        let found = find_group(&self.machine, &key, &group);
        let Some((record, at)) = found.and_then(|group| group.flow_record(at)) else {
            return Step::skip_to(At::Jobs { key, group, at: RowPosition::default() });
        };
        put_postcard(&mut self.payload, &record);
        Step::record(FLOW, At::Flow { key, group, at })
    }

    /// Writes the next part of a group's receipts, error texts and held payloads. These are the group's last records.
    fn write_jobs(&mut self, key: Key, group: Bytes, at: RowPosition) -> Step {
        let found = find_group(&self.machine, &key, &group);
        let Some((rows, at)) = found.and_then(|group| group.job_record(at)) else {
            return Step::skip_to(At::Group { key, after: Some(group) });
        };
        put_postcard(&mut self.payload, &rows);
        Step::record(JOBS, At::Jobs { key, group, at })
    }

    fn write_timers(&mut self, key: Key, after: Option<Bytes>) -> Step {
        let timers = timers_after(&self.machine, &key, after.as_deref());
        let Some(last) = timers.last() else { return Step::skip_to(At::Series { key, after: None }) };
        put_postcard(&mut self.payload, &timers);
        Step::record(TIMERS, At::Timers { key, after: Some(last.token.clone()) })
    }

    /// Writes the next rules of a stream's recurring timers.
    fn write_series(&mut self, key: Key, after: Option<Bytes>) -> Step {
        let timers = find_stream(&self.machine, &key).and_then(Stream::timers);
        let series =
            Vec::from_iter(timers.into_iter().flat_map(|all| all.series(after.as_deref())).take(ROWS_MAX));
        let Some((last, _)) = series.last() else {
            return Step::skip_to(At::Ledger { key, tag: FINISHED, from: EntryId::MIN });
        };
        put_postcard(&mut self.payload, &series);
        Step::record(SERIES, At::Series { key, after: Some(last.clone()) })
    }

    /// Writes the next ranges of a stream's ledger: first the finished ones, then the skipped ones. An empty set still
    /// gets a record, so that a restore creates the ledger.
    fn write_ledger(&mut self, key: Key, tag: u8, from: EntryId) -> Step {
        let Some(ledger) = find_stream(&self.machine, &key).and_then(Stream::ledger) else {
            return Step::skip_to(At::Key { after: Some(key) });
        };
        let set = if tag == FINISHED { &ledger.finished } else { &ledger.skipped };
        let next = match put_by_id(&mut self.payload, set.0.iter_from(from)) {
            Some(from) => At::Ledger { key, tag, from },
            None if tag == FINISHED => At::Ledger { key, tag: SKIPPED, from: EntryId::MIN },
            None => At::Key { after: Some(key) },
        };
        Step::record(tag, next)
    }

    /// Selects the next database that has keys, and writes its number.
    fn write_database(&mut self) -> Step {
        let keyspace = &mut self.machine.keyspace;
        let written = keyspace.selected();
        let next = keyspace.in_use().map(|(database, _)| database).find(|next| *next > written);
        let Some(database) = next else { return Step::skip_to(At::End) };
        keyspace.select(database);
        self.payload.push(database.number());
        Step::record(DATABASE, At::Key { after: None })
    }

    /// Ends a section with its totals, and continues with the next staged or frozen slice if there is one.
    fn write_end(&mut self) -> Step {
        let stats = self.machine.keyspace.total();
        for total in [stats.keys, stats.entries, stats.pending] {
            put_u64(&mut self.payload, total);
        }
        let next = self.machine.transfers.slices().nth(self.written.len()).cloned();
        let Some(slice) = next else { return Step::record(END, At::Done) };
        self.written.push(core::mem::replace(&mut self.machine.keyspace, slice.0));
        Step::record(SECTION, At::Key { after: None })
    }

    /// Encodes the rest of the snapshot, and returns a hash of those bytes.
    pub(crate) fn hash(mut self) -> u64 {
        let (mut hash, mut buffer) = (0xcbf2_9ce4_8422_2325u64, Vec::new());
        let mut more = true;
        while more {
            more = self.next_chunk(64 * 1024, &mut buffer);
            let whole = if more { buffer.len() / 8 * 8 } else { buffer.len() };
            for word in buffer[..whole].chunks(8) {
                let mut bytes = [0; 8];
                bytes[..word.len()].copy_from_slice(word);
                hash = (hash.rotate_left(23) ^ u64::from_le_bytes(bytes)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
            }
            buffer.drain(..whole);
        }
        hash ^ (hash >> 32)
    }
}

/// The oldest version that can hold the state.
fn version_of(machine: &Machine, form: Form) -> u8 {
    match machine.rules {
        Rules::Level10 => return VERSION_LEVEL_10,
        Rules::Level9 => return VERSION_LEVEL_9,
        Rules::Level8 => return VERSION_LEVEL_8,
        Rules::Corrected => return VERSION_CORRECTIONS,
        Rules::Original => {}
    }
    let keyspaces = machine.sections().flat_map(Databases::in_use);
    let mut retains_bytes = false;
    for stream in keyspaces.flat_map(|(_, keys)| keys.items_near_streams()).filter_map(Item::stream) {
        if stream.delivery.as_ref().is_some_and(|delivery| !delivery.is_empty()) {
            return VERSION_DELIVERY;
        }
        retains_bytes |= stream.retention.bytes > 0;
    }
    if form == Form::Linked && machine.stats().cold_bytes > 0 || retains_bytes {
        VERSION_COLD
    } else if machine.keyspace.has_numbered()
        || machine.transfers.slices().any(|slice| slice.0.has_numbered())
    {
        VERSION_DATABASES
    } else if machine.transfers.is_unused() {
        VERSION
    } else {
        VERSION_TRANSFER
    }
}

fn find_stream<'a>(machine: &'a Machine, key: &[u8]) -> Option<&'a Stream> {
    machine.keyspace.get(key)?.stream()
}

fn find_group<'a>(machine: &'a Machine, key: &[u8], group: &[u8]) -> Option<&'a Group> {
    find_stream(machine, key)?.groups.get(group).map(|group| &**group)
}

fn find_idempotence<'a>(machine: &'a Machine, key: &[u8]) -> Option<&'a Idempotence> {
    find_stream(machine, key)?.idempotence.as_deref()
}

/// Returns the timers after the token `after`, as many as belong in one record.
fn timers_after(machine: &Machine, key: &[u8], after: Option<&[u8]>) -> Vec<TimerRecord> {
    let timers = machine.keyspace.get(key).and_then(|item| item.stream()?.timers());
    let mut bytes = 0;
    let has_room = |timer: &TimerRecord| {
        let before = bytes;
        bytes += timer.bytes();
        before < IIDS_BYTES
    };
    timers.into_iter().flat_map(|timers| timers.records(after)).take_while(has_room).collect()
}

/// The first block that starts above `after`, and whether it is the open one.
fn block_after(entries: &EntryStore, after: Option<EntryId>) -> Option<(BlockRef<'_>, bool)> {
    let block =
        entries.blocks_from(after.unwrap_or(EntryId::MIN)).find(|block| Some(block.first()) > after)?;
    Some((block, entries.open.as_ref().is_some_and(|open| open.first == block.first())))
}
