//! Builds a machine from the records of a snapshot.

use super::{
    BLOCK, COLLECTION, CONSUMER, DATABASE, DETAILS, END, EXTENT, FINISHED, FLOW, GROUP, HISTORY, IDEMPOTENCE,
    IIDS, JOB_RECORDS, JOBS, MAGIC, POLICY, ROWS, RUN, SCANS, SECTION, SERIES, SHARD, SKIPPED, STANDBY,
    STREAM, STRING, TIMED_OUT, TIMERS, TRANSFERS, UNACKED, VERSION_CORRECTIONS, VERSION_LEVEL_8,
    VERSION_LEVEL_9, VERSION_LEVEL_10, VERSION_MIN,
};
use crate::base::{SlotSet, varint};
use crate::cold::{self, Extent, Piece, Store, StoreKind};
use crate::command::fragment::{ConsumerInfo, PendingEntry};
use crate::command::{Key, RecordRow, Repeat, Rules, Settings, TimerRecord};
use crate::containers::{Block, Run};
use crate::keyspace::Databases;
use crate::machine::Machine;
use crate::stream::{Group, IdRange, Idempotence, NOBODY, Record, Retention, Scans, Stream};
use crate::values::{Head, Item, VERSION_END, Value};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::fmt;
use weir_types::{Database, EntryId, Slot, SlotRange};

/// The reason why a snapshot cannot be restored.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum RestoreError {
    /// The bytes do not start with the magic of a shard snapshot.
    NotASnapshot,
    /// The snapshot has this unknown version, so a newer Weir wrote it. Upgrade this node first.
    Version(u8),
    /// The named part is damaged.
    Damaged(&'static str),
    /// The bytes end before the snapshot's last record.
    Incomplete,
}

impl fmt::Display for RestoreError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            RestoreError::NotASnapshot => f.write_str("not a shard snapshot"),
            RestoreError::Version(version) => {
                write!(f, "snapshot of format version {version}, this node reads version {VERSION_LEVEL_10}")
            }
            RestoreError::Damaged(part) => write!(f, "snapshot is damaged: {part}"),
            RestoreError::Incomplete => f.write_str("snapshot is truncated"),
        }
    }
}

impl core::error::Error for RestoreError {}

/// A machine being built from the chunks of a snapshot.
pub struct Restore {
    /// The start of a record whose remaining bytes have not arrived yet.
    rest: Vec<u8>,
    machine: Machine,
    /// The keyspaces of the finished sections.
    sections: Vec<Databases>,
    /// The stream being restored, to which the following blocks and groups belong. `item` holds its key.
    stream: Option<Stream>,
    /// Its store that gets those blocks.
    store: StoreKind,
    item: Option<PartialItem>,
    /// The group being restored, to which the following consumers and pending entries belong.
    group: Option<(Bytes, Group)>,
    progress: Progress,
    resolve: Option<Resolve>,
}

/// Returns the payload at an address that [`cold::Payload::put_address`] wrote, or `None` if the address is malformed.
pub type Resolve = Box<dyn FnMut(&[u8]) -> Option<Arc<dyn cold::Payload>> + Send>;

/// A key whose value is not complete yet.
struct PartialItem {
    key: Key,
    deadline_ms: Option<u64>,
    version: u64,
    value: Value,
}

#[derive(PartialEq)]
enum Progress {
    Head,
    Records,
    Ended,
}

/// The unread part of a record's payload, and the name of the record. A read that fails reports that record as
/// damaged.
struct Payload<'a>(&'a [u8], &'static str);

impl<'a> Payload<'a> {
    fn damaged(&self) -> RestoreError {
        RestoreError::Damaged(self.1)
    }

    fn u64(&mut self) -> Result<u64, RestoreError> {
        varint::try_take_u64(&mut self.0).ok_or_else(|| self.damaged())
    }

    fn number<T: TryFrom<u64>>(&mut self) -> Result<T, RestoreError> {
        T::try_from(self.u64()?).map_err(|_| self.damaged())
    }

    fn str(&mut self) -> Result<&'a [u8], RestoreError> {
        varint::try_take_str(&mut self.0).ok_or_else(|| self.damaged())
    }

    fn bytes(&mut self) -> Result<Bytes, RestoreError> {
        self.str().map(Bytes::copy_from_slice)
    }

    fn id(&mut self) -> Result<EntryId, RestoreError> {
        Ok(EntryId { ms: self.u64()?, seq: self.u64()? })
    }

    fn option(&mut self) -> Result<Option<u64>, RestoreError> {
        match self.u64()? {
            0 => Ok(None),
            1 => self.u64().map(Some),
            _ => Err(self.damaged()),
        }
    }

    /// Reads the version of a key. Snapshots before format version 4 omit it, and it is then 1.
    fn version(&mut self) -> Result<u64, RestoreError> {
        let version = if self.0.is_empty() { 1 } else { self.u64()? };
        if version < VERSION_END { Ok(version) } else { Err(self.damaged()) }
    }

    fn end(&self) -> Result<(), RestoreError> {
        if self.0.is_empty() { Ok(()) } else { Err(self.damaged()) }
    }
}

impl Restore {
    pub(crate) fn new() -> Restore {
        let (machine, sections) = (Machine::new(), Vec::new());
        Restore {
            rest: Vec::new(),
            machine,
            sections,
            stream: None,
            store: StoreKind::Entries,
            item: None,
            group: None,
            progress: Progress::Head,
            resolve: None,
        }
    }

    /// Makes the restore also accept a [linked](super::Snapshot::linked) snapshot, whose payloads `resolve` looks up.
    pub fn linked(self, resolve: Resolve) -> Restore {
        Restore { resolve: Some(resolve), ..self }
    }

    /// Moves the blocks restored so far out of memory, as [`Machine::offload`] does.
    ///
    /// # Errors
    /// Returns the first error of `store`.
    pub fn offload<E>(&mut self, bytes_max: u64, store: Store<'_, E>) -> Result<(), E> {
        if let Some(stream) = &mut self.stream {
            for kind in Vec::from_iter(stream.stores().map(|(kind, _)| kind)) {
                stream.store_mut(kind).offload(bytes_max, store)?;
            }
        }
        self.machine.offload(bytes_max, store)
    }

    /// Decodes the next chunk of the snapshot. A chunk may end anywhere, even inside a record.
    ///
    /// # Errors
    /// The snapshot is invalid. The caller must discard this `Restore`.
    pub fn push(&mut self, chunk: &[u8]) -> Result<(), RestoreError> {
        let mut bytes = core::mem::take(&mut self.rest);
        bytes.extend_from_slice(chunk);
        let mut left = &bytes[..];
        if self.progress == Progress::Head {
            let known = left.len().min(MAGIC.len());
            if left[..known] != MAGIC[..known] {
                return Err(RestoreError::NotASnapshot);
            }
            match left.get(MAGIC.len()) {
                None => {
                    self.rest = bytes;
                    return Ok(());
                }
                Some(VERSION_MIN..VERSION_CORRECTIONS) => {}
                Some(&VERSION_CORRECTIONS) => self.machine.rules = Rules::Corrected,
                Some(&VERSION_LEVEL_8) => self.machine.rules = Rules::Level8,
                Some(&VERSION_LEVEL_9) => self.machine.rules = Rules::Level9,
                Some(&VERSION_LEVEL_10) => self.machine.rules = Rules::Level10,
                Some(&version) => return Err(RestoreError::Version(version)),
            }
            left = &left[MAGIC.len() + 1..];
            self.progress = Progress::Records;
        }
        while let Some((&tag, mut tail)) = left.split_first() {
            if self.progress == Progress::Ended {
                return Err(RestoreError::Damaged("trailing bytes"));
            }
            // If the length or the payload is incomplete, keep the bytes until the next chunk arrives.
            let Some(payload) = varint::try_take_str(&mut tail) else { break };
            self.record(tag, payload)?;
            left = tail;
        }
        let consumed = bytes.len() - left.len();
        bytes.drain(..consumed);
        self.rest = bytes;
        Ok(())
    }

    /// Returns the restored machine. Call it after the last chunk.
    ///
    /// # Errors
    /// [`RestoreError::Incomplete`]: bytes are missing.
    pub fn finish(mut self) -> Result<Machine, RestoreError> {
        if self.progress == Progress::Ended && self.rest.is_empty() {
            self.machine.restore_staged();
            Ok(self.machine)
        } else {
            Err(RestoreError::Incomplete)
        }
    }

    fn record(&mut self, tag: u8, payload: &[u8]) -> Result<(), RestoreError> {
        match tag {
            SHARD => self.shard(Payload(payload, "shard")),
            STRING => self.string(Payload(payload, "string")),
            STREAM => self.stream(Payload(payload, "stream")),
            BLOCK => self.block(Payload(payload, "block")),
            EXTENT => self.extent(Payload(payload, "extent")),
            GROUP => self.group(Payload(payload, "group")),
            CONSUMER => self.consumer(Payload(payload, "consumer")),
            ROWS => self.rows(Payload(payload, "pending rows")),
            END => self.end(Payload(payload, "end")),
            SECTION => self.section(Payload(payload, "section")),
            DATABASE => self.database(Payload(payload, "database")),
            TRANSFERS => {
                let transfers =
                    postcard::from_bytes(payload).map_err(|_| RestoreError::Damaged("transfers"))?;
                self.machine.transfers = Arc::new(transfers);
                Ok(())
            }
            STANDBY => {
                let standby = postcard::from_bytes(payload).map_err(|_| RestoreError::Damaged("standby"))?;
                Arc::make_mut(&mut self.machine.transfers).standby = Some(standby);
                Ok(())
            }
            HISTORY => {
                let standby = Arc::make_mut(&mut self.machine.transfers).standby.as_mut();
                let (standby, history) = standby
                    .zip(postcard::from_bytes(payload).ok())
                    .ok_or(RestoreError::Damaged("history"))?;
                standby.history = history;
                Ok(())
            }
            COLLECTION => self.collection(Payload(payload, "collection")),
            RUN => self.run(Payload(payload, "run")),
            IDEMPOTENCE => self.idempotence(Payload(payload, "idempotence")),
            IIDS => self.iids(Payload(payload, "idempotent ids")),
            POLICY => self.policy(payload).ok_or(RestoreError::Damaged("policy")),
            UNACKED => self.unacked(payload).ok_or(RestoreError::Damaged("retention")),
            SCANS => self.scans(payload).ok_or(RestoreError::Damaged("scans")),
            TIMERS => self.timers(payload).ok_or(RestoreError::Damaged("timers")),
            FINISHED | SKIPPED => self.ranges(tag, payload).ok_or(RestoreError::Damaged("ledger")),
            TIMED_OUT => self.timed_out(payload).ok_or(RestoreError::Damaged("timeouts")),
            FLOW => self.flow(payload).ok_or(RestoreError::Damaged("flow control")),
            JOBS => self.jobs(payload).ok_or(RestoreError::Damaged("receipts")),
            JOB_RECORDS => self.job_records(payload).ok_or(RestoreError::Damaged("job records")),
            DETAILS => {
                self.store = StoreKind::Details;
                Payload(payload, "details").end()
            }
            SERIES => self.series(payload).ok_or(RestoreError::Damaged("recurring timers")),
            _ => Err(RestoreError::Damaged("record of unknown kind")),
        }
    }

    fn shard(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        self.machine.last_stamp_ms = from.u64()?;
        self.machine.settings =
            Settings { stream_node_max_entries: from.number()?, stream_node_max_bytes: from.number()? };
        let mut ranges = Vec::new();
        for _ in 0..from.number::<u16>()? {
            ranges.push(SlotRange { first: Slot(from.number()?), last: Slot(from.number()?) });
        }
        self.machine.owned = SlotSet::new(ranges);
        self.machine.keyspace.set_version(from.version()?);
        from.end()
    }

    fn string(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        self.close_value();
        let (key, deadline_ms, value) = (from.str()?, from.option()?, from.str()?);
        let head = Head { key, deadline_ms, version: from.version()? };
        self.machine.keyspace.put_item(Item::of_string(head, value));
        from.end()
    }

    fn collection(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        self.close_value();
        let (key, deadline_ms, version) = (from.bytes()?, from.option()?, from.version()?);
        let value = Value::empty_collection(from.number()?).ok_or_else(|| from.damaged())?;
        self.item = Some(PartialItem { key, deadline_ms, version, value });
        from.end()
    }

    fn run(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        let (bound, count, bytes) = (from.bytes()?, from.number()?, from.str()?);
        let value = self.item.as_mut().and_then(|item| item.value.collection_mut());
        if !value.is_some_and(|value| value.push_run(bound, Run::new(count, bytes))) {
            return Err(from.damaged());
        }
        from.end()
    }

    fn stream(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        self.close_value();
        let (key, deadline_ms) = (from.bytes()?, from.option()?);
        let mut stream = Stream::default();
        stream.entries.last_id = from.id()?;
        stream.entries.max_deleted_id = from.id()?;
        stream.entries.entries_added = from.u64()?;
        let value = Value::Stream(Arc::default());
        self.item = Some(PartialItem { key, deadline_ms, version: from.version()?, value });
        stream.version = from.version()?;
        if !from.0.is_empty() {
            stream.retention = Retention { maxlen: from.u64()?, duration_s: from.number()?, bytes: 0 };
        }
        if !from.0.is_empty() {
            stream.retention.bytes = from.u64()?;
        }
        (self.stream, self.store) = (Some(stream), StoreKind::Entries);
        from.end()
    }

    fn idempotence(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        let mut idempotence = Idempotence::new(from.number()?, from.number()?);
        (idempotence.added, idempotence.duplicates) = (from.u64()?, from.u64()?);
        let Some(stream) = self.stream.as_mut() else { return Err(from.damaged()) };
        stream.idempotence = Some(Arc::new(idempotence));
        from.end()
    }

    fn iids(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        let known = self.stream.as_mut().and_then(|stream| stream.idempotence.as_mut());
        let idempotence = Arc::make_mut(known.ok_or_else(|| from.damaged())?);
        let producer = from.str()?;
        for _ in 0..from.u64()? {
            let record = Record { iid: from.bytes()?, id: from.id()?, at_ms: from.u64()? };
            if !idempotence.insert(producer, record) {
                return Err(from.damaged());
            }
        }
        from.end()
    }

    fn block(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        let open = from.u64()? == 1;
        let (first, last) = (from.id()?, from.id()?);
        let (count, live) = (from.number()?, from.number()?);
        let block = Block { first, last, count, live, bytes: from.str()?.to_vec() };
        from.end()?;
        let added = block.is_sound() && self.add_piece(Piece::Block(Arc::new(block)), open);
        if added { Ok(()) } else { Err(from.damaged()) }
    }

    fn extent(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        let (first, address, index) = (from.id()?, from.str()?, from.str()?);
        from.end()?;
        let payload = self.resolve.as_mut().and_then(|resolve| resolve(address));
        let extent = payload.and_then(|payload| Extent::parse(first, index, payload));
        let added = extent.is_some_and(|extent| self.add_piece(Piece::Extent(Arc::new(extent)), false));
        if added { Ok(()) } else { Err(from.damaged()) }
    }

    /// Appends a block or extent to the current stream. Returns `false` if it is out of order or beyond the stream's
    /// last ID.
    fn add_piece(&mut self, piece: Piece, open: bool) -> bool {
        let Some(entries) = self.stream.as_mut().map(|stream| stream.store_mut(self.store)) else {
            return false;
        };
        if self.store == StoreKind::Details {
            entries.last_id = piece.view().last();
        }
        let follows = entries.last_piece().is_none_or(|before| before.last() < piece.view().first());
        if !follows || entries.open.is_some() || piece.view().last() > entries.last_id {
            return false;
        }
        entries.len += piece.view().live();
        match piece {
            Piece::Block(block) if open => {
                entries.block_bytes += block.memory_bytes();
                entries.open = Some(block);
            }
            sealed => entries.insert_piece(sealed),
        }
        true
    }

    fn group(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        self.close_group();
        let name = from.bytes()?;
        let mut group = Group::new(from.id()?, from.option()?);
        group.restore_next_number(from.number()?);
        from.end()?;
        if self.stream.is_none() {
            return Err(from.damaged());
        }
        self.group = Some((name, group));
        Ok(())
    }

    fn policy(&mut self, payload: &[u8]) -> Option<()> {
        self.group.as_mut()?.1.restore_policy(Some(postcard::from_bytes(payload).ok()?));
        Some(())
    }

    fn unacked(&mut self, payload: &[u8]) -> Option<()> {
        self.stream.as_mut()?.delivery_mut().unacked = Some(postcard::from_bytes(payload).ok()?);
        Some(())
    }

    fn scans(&mut self, payload: &[u8]) -> Option<()> {
        // Adding a group afterwards would rewind the scans.
        self.close_group();
        self.stream.as_mut()?.delivery_mut().scans = Scans::restore(postcard::from_bytes(payload).ok()?);
        Some(())
    }

    fn job_records(&mut self, payload: &[u8]) -> Option<()> {
        // A group that is added afterwards would look like a new one, which has skipped their entries.
        self.close_group();
        let rows: Vec<RecordRow> = postcard::from_bytes(payload).ok()?;
        let stream = self.stream.as_mut()?;
        rows.iter().all(|row| stream.set_record_row(row)).then_some(())
    }

    fn timers(&mut self, payload: &[u8]) -> Option<()> {
        let records: Vec<TimerRecord> = postcard::from_bytes(payload).ok()?;
        let timers = &mut self.stream.as_mut()?.delivery_mut().timers;
        records.iter().all(|record| timers.restore(record)).then_some(())
    }

    fn flow(&mut self, payload: &[u8]) -> Option<()> {
        self.group.as_mut()?.1.restore_flow(&postcard::from_bytes(payload).ok()?)
    }

    fn jobs(&mut self, payload: &[u8]) -> Option<()> {
        self.group.as_mut()?.1.restore_jobs(&postcard::from_bytes::<Vec<_>>(payload).ok()?)
    }

    fn series(&mut self, payload: &[u8]) -> Option<()> {
        let series: Vec<(Bytes, Repeat)> = postcard::from_bytes(payload).ok()?;
        let timers = &mut self.stream.as_mut()?.delivery_mut().timers;
        series.iter().for_each(|(token, repeat)| timers.set_repeat(token, Some(repeat)));
        Some(())
    }

    fn ranges(&mut self, tag: u8, payload: &[u8]) -> Option<()> {
        let ranges: Vec<IdRange> = postcard::from_bytes(payload).ok()?;
        let (_, ledger) = self.stream.as_mut()?.ledger_mut();
        let set = if tag == FINISHED { &mut ledger.finished } else { &mut ledger.skipped };
        ranges
            .into_iter()
            .all(|(first, last)| first <= last && set.0.insert(first, last).is_none())
            .then_some(())
    }

    fn timed_out(&mut self, payload: &[u8]) -> Option<()> {
        let rows: Vec<(EntryId, u32)> = postcard::from_bytes(payload).ok()?;
        let (_, group) = self.group.as_mut()?;
        rows.into_iter()
            .all(|(id, consumer)| group.restore_timeout(id, Some(consumer)).is_none())
            .then_some(())
    }

    fn consumer(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        let name = from.bytes()?;
        let (number, seen_ms, active_ms) = (from.number()?, from.u64()?, from.option()?);
        let Some((_, group)) = self.group.as_mut() else { return Err(from.damaged()) };
        if !group.restore_consumer(&ConsumerInfo { name, number, seen_ms, active_ms }) {
            return Err(from.damaged());
        }
        from.end()
    }

    fn rows(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        let Some((_, group)) = self.group.as_mut() else { return Err(from.damaged()) };
        for _ in 0..from.u64()? {
            let id = from.id()?;
            let owner = Some(from.number()?).filter(|owner| *owner != NOBODY);
            let entry = PendingEntry { id, owner, delivered_ms: from.u64()?, deliveries: from.u64()? };
            if owner.is_some_and(|owner| group.name_of(owner).is_none()) {
                return Err(from.damaged());
            }
            group.restore_row(&entry);
        }
        from.end()
    }

    fn database(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        self.close_value();
        let next = Database::new(from.number()?).filter(|next| *next > self.machine.keyspace.selected());
        self.machine.keyspace.select(next.ok_or_else(|| from.damaged())?);
        from.end()
    }

    fn section(&mut self, mut from: Payload<'_>) -> Result<(), RestoreError> {
        self.close_value();
        self.machine.keyspace.select(Database::ZERO);
        let stats = self.machine.keyspace.total();
        if [from.u64()?, from.u64()?, from.u64()?] != [stats.keys, stats.entries, stats.pending] {
            return Err(from.damaged());
        }
        self.sections.push(core::mem::take(&mut self.machine.keyspace));
        from.end()
    }

    fn end(&mut self, from: Payload<'_>) -> Result<(), RestoreError> {
        self.section(from)?;
        if self.sections.len() != self.machine.transfers.slices().count() + 1 {
            return Err(RestoreError::Damaged("end"));
        }
        let mut sections = self.sections.drain(..);
        self.machine.keyspace = sections.next().unwrap_or_default();
        let slices = Arc::make_mut(&mut self.machine.transfers).slices_mut();
        slices.zip(sections).for_each(|(slice, keyspace)| slice.0 = keyspace);
        self.progress = Progress::Ended;
        Ok(())
    }

    /// Adds the group being restored, if any, to its stream.
    fn close_group(&mut self) {
        if let (Some((name, group)), Some(stream)) = (self.group.take(), &mut self.stream) {
            stream.add_group(name, group);
        }
    }

    /// Adds the key being restored, if any, to the keyspace.
    fn close_value(&mut self) {
        self.close_group();
        let Some(PartialItem { key, deadline_ms, version, mut value }) = self.item.take() else { return };
        if let Some(mut stream) = self.stream.take() {
            stream.find_first_entries();
            value = Value::Stream(Arc::new(stream));
        }
        self.machine.keyspace.put_item(Item::new(Head { key: &key, deadline_ms, version }, value));
    }
}
