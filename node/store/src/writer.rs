//! The WAL's single writer, which performs group commit for all Raft groups.
//!
//! Each step takes the queued operations, encodes them as one batch, and writes that with one call. It then updates
//! each group's written state, syncs if the durability mode or an operation requires it, and completes the operations.
//! Between batches, the writer deletes segments that are no longer needed (`writer/reclaim.rs`).
//!
//! The log is a sequence of segment files. The last one, to which batches are appended, is the *tail*.

mod reclaim;

use std::any::Any;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use weir_env::{File, Next, WriterLoop};

use self::reclaim::Reclaim;
use crate::error::Error;
use crate::group::{Group, Location};
use crate::options::Durability;
use crate::planted;
use crate::position::{GroupId, LogPosition};
use crate::queue::{FileRequest, Gate, Op, Shared};
use crate::record::{
    BATCH_HEADER_BYTES, BatchBuffer, FLAG_LAST, FLAG_PURGED, FilePosition, Kind, RECORD_HEADER_BYTES,
    encode_last, record_bytes,
};
use crate::segment::{SEAL_BYTES, Tail, capacity_for};
use crate::spares::Spare;

/// How long after its last sync an idle writer appends a *marker*: an empty batch that records how far the log is
/// synced. With the marker, recovery can distinguish later corruption of the last batch from a write that a crash
/// interrupted. A shorter delay would cost one extra write per job in a queue with 100 jobs per second.
pub(crate) const MARKER_DELAY: Duration = Duration::from_millis(30);
/// The interval between syncs in durability mode `everysec`.
const EVERY_SEC: Duration = Duration::from_secs(1);
const NO_POSITION: LogPosition = LogPosition { term: 0, index: 0 };
/// The group ID in records that describe the WAL itself and belong to no group.
const NO_GROUP: GroupId = GroupId(0);

/// The size and usage of one segment file.
#[derive(Debug, Clone, Copy)]
pub(crate) struct SegmentInfo {
    pub(crate) capacity: u64,
    /// The bytes of the entry records in this segment that have not been purged, truncated or moved.
    pub(crate) live: u64,
}

pub(crate) struct Writer {
    pub(crate) shared: Arc<Shared>,
    pub(crate) tail: Tail,
    /// All segments by number, including the tail.
    pub(crate) segments: BTreeMap<u64, SegmentInfo>,
    /// The position up to which the log is synced.
    pub(crate) synced: FilePosition,
    /// Whether anything other than a marker has been written since the last sync.
    dirty: bool,
    /// Earlier segments that still have unsynced bytes. The next sync covers them too.
    unsynced: Vec<(PathBuf, Box<dyn File>)>,
    /// The groups whose log has changed since the last sync.
    touched: BTreeMap<GroupId, Arc<Group>>,
    last_sync: Duration,
    /// The duration of the last write. It is added to the reported sync time, because with direct IO the write does
    /// part of the sync's work.
    last_write: Duration,
    /// When the next marker is due. It is `None` unless there has been a sync since the last one was due.
    marker_due: Option<Duration>,
    buffer: BatchBuffer,
    ops: Vec<Op>,
    hints: Vec<(Arc<Group>, Bytes)>,
    reclaim: Reclaim,
    /// The time of the last periodic measurement of the free disk space.
    pub(crate) measured: Option<Duration>,
    ended: bool,
    /// The lock on the WAL's directory, which keeps other processes from opening it.
    lock: Option<Box<dyn Any + Send>>,
}

impl Writer {
    pub(crate) fn new(
        shared: Arc<Shared>,
        tail: Tail,
        segments: BTreeMap<u64, SegmentInfo>,
        lock: Box<dyn Any + Send>,
    ) -> Self {
        let now = shared.env.clock.mono();
        shared.is_direct.store(tail.file.is_direct(), Ordering::Relaxed);
        Self {
            synced: tail.end(),
            dirty: false,
            shared,
            tail,
            segments,
            unsynced: Vec::new(),
            touched: BTreeMap::new(),
            last_sync: now,
            last_write: Duration::ZERO,
            marker_due: None,
            buffer: BatchBuffer::default(),
            ops: Vec::new(),
            hints: Vec::new(),
            reclaim: Reclaim::default(),
            measured: None,
            ended: false,
            lock: Some(lock),
        }
    }

    fn try_step(&mut self) -> Result<Next, Error> {
        let (closing, more, file_request, holds_file) = {
            let mut queue = self.shared.queue.lock();
            if let Gate::Failed(error) = &queue.gate {
                return Err(error.clone());
            }
            queue.take(self.batch_bytes_max(), &mut self.ops, &mut self.hints);
            (matches!(queue.gate, Gate::Closing), !queue.is_empty(), queue.file_request, queue.holds_file())
        };
        let written = self.ops.iter().map(Op::bytes).sum();
        if !self.ops.is_empty() {
            let end = self.write_ops()?;
            if end {
                self.ended = true;
                return Ok(Next::End);
            }
        } else if closing {
            // All handles were dropped without a close, so no more operations can arrive and no caller is waiting.
            self.shared.spares.wait_idle();
            self.ended = true;
            return Ok(Next::End);
        }
        let now = self.shared.env.clock.mono();
        let sync_wait = self.sync_if_due(now)?;
        let marker_wait = if more { None } else { self.mark_if_due(now)? };
        // Copied entries would use up the file that was provided for an append.
        let moving = !holds_file && self.reclaim(written)?;
        if let Some(FileRequest::Pending(bytes)) = file_request {
            self.provide_file(bytes)?;
        }
        let volume_wait = self.watch_volume(now, moving);
        self.prepare_spares();
        self.publish();
        if more || moving || closing || volume_wait == Some(Duration::ZERO) {
            return Ok(Next::Again);
        }
        let wait = [sync_wait, marker_wait, volume_wait].into_iter().flatten().min();
        Ok(Next::Wait(wait))
    }

    /// Returns the size limit of a batch. When a small disk volume reduces the segment size, the limit is reduced too,
    /// so that a batch fits into a spare file.
    fn batch_bytes_max(&self) -> u64 {
        let (options, segment_bytes) = (&self.shared.options, self.shared.spares.segment_bytes());
        let configured = options.batch_bytes_max as u64;
        if segment_bytes < options.segment_bytes { configured.min(segment_bytes / 2) } else { configured }
    }

    /// Writes the operations in `self.ops` as one batch, and completes them. Returns `true` if one of them closed the
    /// log.
    fn write_ops(&mut self) -> Result<bool, Error> {
        let mut ops = std::mem::take(&mut self.ops);
        let mut hints = std::mem::take(&mut self.hints);
        let closes = ops.iter().any(|op| matches!(op, Op::Close { .. }));
        let result = self.write_and_sync(&ops, &hints);
        if let Err(error) = &result {
            for op in ops.drain(..) {
                op.complete(Err(error.clone()));
            }
        }
        if closes {
            // Release the directory before the close completes, because the caller may then reopen it at once.
            self.shared.spares.wait_idle();
            self.lock = None;
        }
        for op in ops.drain(..) {
            op.complete(Ok(()));
        }
        hints.clear();
        self.ops = ops;
        self.hints = hints;
        result.map(|()| closes)
    }

    fn write_and_sync(&mut self, ops: &[Op], hints: &[(Arc<Group>, Bytes)]) -> Result<(), Error> {
        let payload: u64 = ops.iter().map(Op::bytes).sum::<u64>()
            + hints.iter().map(|(_, hint)| record_bytes(hint.len()) as u64).sum::<u64>();
        let mut entries = 0;
        if payload > 0 {
            let spare = self.claim_space(payload)?;
            self.start_batch(spare)?;
            let mut offset_of_first = Vec::with_capacity(ops.len());
            for op in ops {
                offset_of_first.push(self.lay_out(op));
                if let Op::Append { entries: appended, .. } = op {
                    entries += appended.len() as u64;
                }
            }
            for (group, hint) in hints {
                self.buffer.push(Kind::Committed, 0, group.id, NO_POSITION, hint);
            }
            // This record must come last: only then does recovery treat the shutdown as clean.
            if ops.iter().any(|op| matches!(op, Op::Close { .. })) {
                self.buffer.push(Kind::Closed, 0, NO_GROUP, NO_POSITION, &[]);
            }
            self.write_batch()?;
            for (op, offset) in ops.iter().zip(offset_of_first) {
                self.record_written(op, offset);
            }
            for (group, hint) in hints {
                group.state.lock().written.committed = Some(hint.clone());
            }
        }
        self.shared.stats.lock().entries += entries;
        let must_sync = match self.shared.options.durability {
            Durability::Always => true,
            Durability::EverySec | Durability::Os => ops.iter().any(|op| {
                matches!(
                    op,
                    Op::Append { sync: true, .. } | Op::Vote { .. } | Op::Sync { .. } | Op::Close { .. }
                )
            }),
        };
        if must_sync { self.sync() } else { Ok(()) }
    }

    /// Adds the records of an operation to the batch, and returns the file offset of the first one.
    fn lay_out(&mut self, op: &Op) -> u64 {
        let buffer = &mut self.buffer;
        match op {
            Op::Append { group, entries, .. } => {
                let mut first = None;
                for entry in entries {
                    let at = buffer.push(Kind::Entry, 0, group.id, entry.position, &entry.data);
                    first.get_or_insert(at);
                }
                first.unwrap_or_default()
            }
            Op::Vote { group, vote, .. } => buffer.push(Kind::Vote, 0, group.id, NO_POSITION, vote),
            Op::Truncate { group, last_kept, .. } => match last_kept {
                Some(index) => {
                    buffer.push(Kind::Truncate, 0, group.id, LogPosition { term: 0, index: *index }, &[])
                }
                None => buffer.push(Kind::TruncateAll, 0, group.id, NO_POSITION, &[]),
            },
            Op::Purge { group, upto, .. } => buffer.push(Kind::Purge, 0, group.id, *upto, &[]),
            // A sync has no record. The record of a close is added by the caller, after the commit hints.
            Op::Sync { .. } | Op::Close { .. } => 0,
        }
    }

    /// Updates a group's written state for an operation whose first record was written at `offset`.
    fn record_written(&mut self, op: &Op, mut offset: u64) {
        let segments = &mut self.segments;
        let mut released = 0;
        let mut release = |location: Location| {
            released += location.record_bytes();
            if let Some(segment) = segments.get_mut(&u64::from(location.segment)) {
                segment.live -= location.record_bytes();
            }
        };
        match op {
            Op::Append { group, entries, ticket, .. } => {
                let segment = u32::try_from(self.tail.number).expect("segment numbers fit");
                let mut live = 0;
                let mut state = group.state.lock();
                for entry in entries {
                    let location = Location {
                        term: entry.position.term,
                        segment,
                        offset: u32::try_from(offset).expect("segments are below 4 GiB"),
                        len: u32::try_from(entry.data.len()).expect("appends are bounded"),
                    };
                    let appended = state.written.append(entry.position.index, location);
                    assert_eq!(appended, Ok(()), "group {} is written in the order of its calls", group.id);
                    offset += record_bytes(entry.data.len()) as u64;
                    live += record_bytes(entry.data.len()) as u64;
                }
                state.written_ticket = *ticket;
                state.live_bytes += live;
                state.shrink_recent(self.shared.cache_share());
                drop(state);
                self.touched.entry(group.id).or_insert_with(|| group.clone());
                if let Some(info) = segments.get_mut(&self.tail.number) {
                    info.live += live;
                }
            }
            Op::Vote { group, vote, .. } => group.state.lock().written.vote = Some(vote.clone()),
            Op::Truncate { group, last_kept, .. } => {
                let mut state = group.state.lock();
                state.written.truncate(*last_kept, &mut release);
                state.live_bytes -= released;
                if index(state.synced) > index(state.written.last) {
                    state.synced = state.written.last;
                }
                self.touched.entry(group.id).or_insert_with(|| group.clone());
            }
            Op::Purge { group, upto, .. } => {
                let mut state = group.state.lock();
                state.written.purge(*upto, &mut release);
                state.live_bytes -= released;
                self.touched.entry(group.id).or_insert_with(|| group.clone());
            }
            Op::Sync { .. } | Op::Close { .. } => {}
        }
    }

    /// Returns a spare file if `payload` bytes of records do not fit into the tail, and
    /// otherwise `None`. An error leaves the log intact.
    fn claim_space(&mut self, payload: u64) -> Result<Option<Spare>, Error> {
        let head = self.head_bytes();
        let bytes = BATCH_HEADER_BYTES as u64 + payload + 8;
        let needed = if self.tail.fresh { bytes + head } else { bytes };
        if self.tail.fits(needed) || self.grow_removed_tail(needed) {
            return Ok(None);
        }
        let Shared { env, dir, spares, .. } = &*self.shared;
        let least = capacity_for(bytes + head, 0);
        let spare = spares.take(&*env.disk, dir, least.max(spares.segment_bytes()), least);
        spare.map(Some).map_err(|e| Error::io("allocate a segment in", dir, e))
    }

    /// Makes sure that an append of `bytes` will find a file, and tells the waiting append whether it will.
    fn provide_file(&mut self, bytes: u64) -> Result<(), Error> {
        // Votes and commit hints may be written before the append or with it.
        let outcome = match self.claim_space(bytes + 2 * self.head_bytes()) {
            Ok(spare) => {
                spare.into_iter().for_each(|spare| self.shared.spares.put_back(spare, &self.shared.options));
                FileRequest::Provided
            }
            Err(error) if error.is_full() => FileRequest::NoSpace,
            Err(error) => return Err(error),
        };
        // The append may have been cancelled meanwhile.
        let mut queue = self.shared.queue.lock();
        if queue.file_request == Some(FileRequest::Pending(bytes)) {
            queue.file_request = Some(outcome);
        }
        Ok(())
    }

    /// Begins a batch, first switching to the spare file if [`Self::claim_space`] returned one. The first batch of a
    /// segment starts with the state of every group.
    fn start_batch(&mut self, spare: Option<Spare>) -> Result<(), Error> {
        if let Some(spare) = spare {
            self.roll(&spare)?;
        }
        self.buffer.begin(self.tail.end());
        if self.tail.fresh {
            self.lay_out_head();
        }
        Ok(())
    }

    /// Returns the size of the records that [`Self::lay_out_head`] would add.
    fn head_bytes(&self) -> u64 {
        let bytes_of = |data: &Option<Bytes>| data.as_ref().map_or(0, |data| record_bytes(data.len()));
        self.shared
            .groups()
            .iter()
            .map(|group| {
                let written = &group.state.lock().written;
                (record_bytes(16) + bytes_of(&written.vote) + bytes_of(&written.committed)) as u64
            })
            .sum()
    }

    /// Adds the state of every group to the batch: its purged and last positions, vote and commit hint. Recovery then
    /// does not need older segments for that state, so they can be deleted.
    fn lay_out_head(&mut self) {
        for group in self.shared.groups() {
            let state = group.state.lock();
            let written = &state.written;
            let mut flags = 0;
            if written.purged.is_some() {
                flags |= FLAG_PURGED;
            }
            if written.last.is_some() {
                flags |= FLAG_LAST;
            }
            // If nothing has been purged yet, the record holds the index of the first entry instead.
            let purged = written.purged.unwrap_or(LogPosition { term: 0, index: written.first });
            self.buffer.push(Kind::Group, flags, group.id, purged, &encode_last(written.last));
            if let Some(vote) = &written.vote {
                self.buffer.push(Kind::Vote, 0, group.id, NO_POSITION, vote);
            }
            if let Some(committed) = &written.committed {
                self.buffer.push(Kind::Committed, 0, group.id, NO_POSITION, committed);
            }
        }
    }

    /// Appends the batch in the buffer to the tail segment.
    fn write_batch(&mut self) -> Result<(), Error> {
        let (bytes, start) = (self.buffer.finish(self.synced), self.shared.env.clock.mono());
        let zeros = self.tail.claim_fill(bytes.len() as u64);
        self.tail
            .file
            .write_padded(bytes, self.tail.offset, zeros as usize)
            .map_err(|e| Error::io("write", &self.tail.path, e))?;
        self.last_write = self.shared.env.clock.mono() - start;
        self.tail.offset += bytes.len() as u64;
        self.tail.fresh = false;
        self.dirty = true;
        assert!(self.tail.offset + SEAL_BYTES <= self.tail.capacity, "a batch fits in its segment");
        let mut stats = self.shared.stats.lock();
        stats.batches += 1;
        stats.bytes += bytes.len() as u64;
        drop(stats);
        self.buffer.shrink(2 * self.shared.options.batch_bytes_max);
        Ok(())
    }

    /// Adds a record to the batch in the buffer.
    fn push(&mut self, kind: Kind, group: GroupId, at: LogPosition, data: &[u8]) -> u64 {
        self.buffer.push(kind, 0, group, at, data)
    }

    /// Turns the file `spare` into the new tail segment, and ends the old tail with a seal record.
    fn roll(&mut self, spare: &Spare) -> Result<(), Error> {
        let Shared { env, dir, options, .. } = &*self.shared;
        let number = self.tail.number + 1;
        let next = Tail::create(&*env.disk, dir, spare, number, self.tail.end(), options)?;
        self.segments.insert(number, SegmentInfo { capacity: spare.len, live: 0 });
        let mut old = std::mem::replace(&mut self.tail, next);
        self.update_inventory();
        // The seal names the next segment. That segment's directory entry is synced by now, so recovery can treat a
        // sealed segment without a successor as data loss.
        self.buffer.begin(old.end());
        self.buffer.push(Kind::Sealed, 0, NO_GROUP, LogPosition { term: 0, index: number }, &[]);
        let seal = self.buffer.finish(self.synced);
        old.file.write_at(seal, old.offset).map_err(|e| Error::io("write", &old.path, e))?;
        if self.synced < old.end() {
            self.unsynced.push((old.path, old.file));
        }
        Ok(())
    }

    /// Syncs everything that has been written.
    pub(crate) fn sync(&mut self) -> Result<(), Error> {
        let clock = self.shared.env.clock.clone();
        let start = clock.mono();
        for (path, mut file) in self.unsynced.drain(..) {
            file.sync_data().map_err(|e| Error::io("sync", &path, e))?;
        }
        if !planted::skips_wal_sync() {
            self.tail.file.sync_data().map_err(|e| Error::io("sync", &self.tail.path, e))?;
        }
        let now = clock.mono();
        let took = u64::try_from((now - start + std::mem::take(&mut self.last_write)).as_micros())
            .unwrap_or(u64::MAX);
        self.shared.stats.lock().sync.add(took);
        for group in std::mem::take(&mut self.touched).into_values() {
            let mut state = group.state.lock();
            state.synced = state.written.last;
        }
        self.synced = self.tail.end();
        // Recovery discards a segment that has no batches. Do not publish a position in such a segment, because it
        // would move backwards after a restart.
        if !self.tail.fresh {
            *self.shared.synced.lock() = self.synced;
        }
        self.dirty = false;
        self.last_sync = now;
        self.marker_due = Some(now + MARKER_DELAY);
        Ok(())
    }

    fn sync_if_dirty(&mut self) -> Result<(), Error> {
        if self.dirty { self.sync() } else { Ok(()) }
    }

    /// In durability mode `everysec`, syncs if a sync is due. If one is needed but not due yet, returns the time until
    /// then.
    fn sync_if_due(&mut self, now: Duration) -> Result<Option<Duration>, Error> {
        if self.shared.options.durability != Durability::EverySec || !self.dirty {
            return Ok(None);
        }
        let due = self.last_sync + EVERY_SEC;
        if now < due {
            return Ok(Some(due - now));
        }
        self.sync()?;
        Ok(None)
    }

    /// Writes a marker if one is due (see [`MARKER_DELAY`]), or returns the time until then. The marker is not synced,
    /// because losing it does no harm.
    fn mark_if_due(&mut self, now: Duration) -> Result<Option<Duration>, Error> {
        let Some(due) = self.marker_due else { return Ok(None) };
        if now < due {
            return Ok(Some(due - now));
        }
        self.marker_due = None;
        // Skip the marker if there are unsynced writes, or if the tail has no batch yet or is full. The header of the
        // next batch records the synced position anyway.
        if self.dirty || self.tail.fresh || !self.tail.fits(BATCH_HEADER_BYTES as u64) {
            return Ok(None);
        }
        self.buffer.begin(self.tail.end());
        self.write_batch()?;
        self.dirty = false;
        Ok(None)
    }

    /// Publishes the space that is left for appends, and updates the statistics.
    fn publish(&mut self) {
        let spares = &self.shared.spares;
        let room = self.tail.room() + spares.bytes().saturating_sub(spares.count() * (SEAL_BYTES + 4096));
        let disk_full = self.shared.budget.lock().files.no_space;
        // The other half is for the heads of a segment and its batches, for votes, and for copied entries.
        let backlog_bytes_max = spares.smallest_bytes().max(self.tail.room()) / 2;
        let behind_provided_bytes_max = if spares.count() > 1 { spares.smallest_bytes() / 2 } else { 0 };
        let mut queue = self.shared.queue.lock();
        queue.finish_batch();
        queue.behind_provided_bytes_max = behind_provided_bytes_max;
        (queue.room, queue.backlog_bytes_max) = (room, backlog_bytes_max);
        queue.disk_full = disk_full;
        drop(queue);
        self.shared.stepped.notify_waiters();
        let is_direct = self.tail.file.is_direct();
        if self.shared.is_direct.swap(is_direct, Ordering::Relaxed) && !is_direct {
            tracing::warn!(path = %self.tail.path.display(), "direct IO was refused; the WAL now uses the page cache");
        }
        let mut stats = self.shared.stats.lock();
        stats.segments = self.segments.len() as u64;
        stats.segment_bytes = self.segments.values().map(|segment| segment.capacity).sum();
        stats.live_bytes = self.segments.values().map(|segment| segment.live).sum();
    }
}

fn index(position: Option<LogPosition>) -> Option<u64> {
    position.map(|position| position.index)
}

impl WriterLoop for Writer {
    fn step(&mut self) -> Next {
        match self.try_step() {
            Ok(next) => next,
            Err(error) => {
                self.shared.fail(error);
                self.shared.spares.wait_idle();
                self.ended = true;
                Next::End
            }
        }
    }
}

impl Drop for Writer {
    fn drop(&mut self) {
        // After a panic or a simulated crash, operations may still be pending. Fail them, so that no caller waits
        // forever.
        let error = Error::Closed;
        for op in self.ops.drain(..) {
            op.complete(Err(error.clone()));
        }
        if !self.ended {
            self.shared.fail(error);
        }
        self.shared.stepped.notify_waiters();
        self.lock = None;
        self.shared.released.send_replace(true);
    }
}

const _: () = assert!(SEAL_BYTES as usize == BATCH_HEADER_BYTES + RECORD_HEADER_BYTES);
