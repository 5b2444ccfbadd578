//! Reclaims disk space. Segments without live entries are deleted, oldest first. If a few live entries keep an old
//! segment from being deleted, they are copied to the tail. This module also starts the job that prepares spare files.
//!
//! Segment files occupy at most about three times the size of the live records, plus [`SLACK_SEGMENTS`] segments. A
//! compaction round (`budget.rs`) starts copying before that limit is reached.

use std::collections::VecDeque;
use std::sync::Arc;

use crate::error::Error;
use crate::group::{Group, Location, Planned};
use crate::queue::Shared;
use crate::read;
use crate::record::{Kind, record_bytes};
use crate::segment;
use crate::writer::{SegmentInfo, Writer};
use weir_env::mark;

/// Segments that may hold dead bytes before live ones are copied.
const SLACK_SEGMENTS: u64 = 4;
/// Live entries are copied once the files exceed this multiple of their size, plus [`SLACK_SEGMENTS`].
const SPACE_FACTOR: u64 = 3;
/// A segment is copied at once when less than this fraction of it is live, as with an idle group's few entries.
const NEARLY_EMPTY: u64 = 64;
/// Bytes copied between two batches, or twice the last batch if that is more.
const SLICE_BYTES: u64 = 1 << 20;

#[derive(Default)]
pub(super) struct Reclaim {
    /// The segment being emptied, and its entries that are still to be copied.
    moving: Option<(u64, VecDeque<Candidate>)>,
}

struct Candidate {
    group: Arc<Group>,
    index: u64,
    location: Location,
}

impl Writer {
    /// Copies live entries and deletes dead segments after a batch of `written` bytes. Returns `true` if there may be
    /// more to copy right away.
    pub(super) fn reclaim(&mut self, written: u64) -> Result<bool, Error> {
        let slice = SLICE_BYTES.min(self.shared.spares.segment_bytes() / 4);
        let mut moving = false;
        for _ in 0..=2 * written / slice.max(1) {
            moving = self.move_some(slice as usize)?;
            if !moving {
                break;
            }
        }
        self.drop_oldest()?;
        Ok(moving)
    }

    /// Deletes the oldest segments, up to the first one that has a live entry.
    fn drop_oldest(&mut self) -> Result<(), Error> {
        // A later segment must hold the state of every group first, and the tail gets that only with its first batch.
        if self.tail.fresh || self.shared.spares.dropping_bytes() > 0 {
            return Ok(());
        }
        let dead: Vec<(u64, SegmentInfo)> = self
            .segments
            .iter()
            .take_while(|(number, info)| info.live == 0 && **number != self.tail.number)
            .map(|(number, info)| (*number, *info))
            .collect();
        if dead.is_empty() {
            return Ok(());
        }
        // The purge and move records that make these segments obsolete must be synced before the segments are deleted.
        self.sync_if_dirty()?;
        for (number, _) in &dead {
            self.segments.remove(number);
        }
        self.update_inventory();
        let turn = self.shared.spares.claim_drop(dead.iter().map(|(_, info)| info.capacity).sum());
        let shared = self.shared.clone();
        self.shared.env.spawn.blocking(
            "wal-drop",
            Box::new(move || {
                let result = drop_files(&shared, &dead);
                drop(turn);
                match result {
                    Ok(()) => shared.wake.wake(),
                    Err(error) => shared.fail(error),
                }
            }),
        );
        Ok(())
    }

    /// Copies some of the oldest segment's live entries to the tail, if they keep too much space from being freed.
    fn move_some(&mut self, bytes_max: usize) -> Result<bool, Error> {
        if self.reclaim.moving.is_none() && !self.choose_segment() {
            return Ok(false);
        }
        let Some((_, candidates)) = &mut self.reclaim.moving else { return Ok(false) };
        let mut slice = Vec::new();
        let mut bytes = 0;
        while let Some(candidate) = candidates.front() {
            let more = record_bytes(candidate.location.len as usize);
            if !slice.is_empty() && bytes + more > bytes_max {
                mark!("reclaimed slice is full");
                break;
            }
            // Skip an entry that has been purged or truncated in the meantime.
            let still =
                candidate.group.state.lock().written.location(candidate.index) == Some(candidate.location);
            let candidate = candidates.pop_front().expect("just seen");
            if still {
                bytes += more;
                slice.push(candidate);
            }
        }
        if slice.is_empty() {
            self.reclaim.moving = None;
            return Ok(true);
        }
        // Once the files have been removed, a copy has no value, and the segment may be unreadable.
        if !self.has_room_to_copy(bytes as u64) || self.shared.missing_segment(1).is_some() {
            self.reclaim.moving = None;
            return Ok(false);
        }
        match self.claim_space(bytes as u64) {
            // Another program took the space since it was measured. Copying can wait for the next measurement.
            Err(error) if error.is_full() => {
                self.shared.budget.lock().free = 0;
                self.reclaim.moving = None;
                return Ok(false);
            }
            spare => self.start_batch(spare?)?,
        }
        self.copy(&slice)?;
        Ok(true)
    }

    fn copy(&mut self, slice: &[Candidate]) -> Result<(), Error> {
        let segment = u32::try_from(self.tail.number).expect("segment numbers fit");
        let mut copied = Vec::with_capacity(slice.len());
        for of_group in slice.chunk_by(|a, b| Arc::ptr_eq(&a.group, &b.group)) {
            let group = &of_group[0].group;
            let planned: Vec<_> =
                of_group.iter().map(|candidate| Planned::Disk(candidate.index, candidate.location)).collect();
            for entry in read::try_read(&self.shared.readers, group.id, &planned)? {
                let offset = self.push(Kind::Moved, group.id, entry.position, &entry.data);
                let location = Location {
                    term: entry.position.term,
                    segment,
                    offset: u32::try_from(offset).expect("segments are below 4 GiB"),
                    len: u32::try_from(entry.data.len()).expect("entries are bounded"),
                };
                copied.push((group.clone(), entry.position.index, location));
            }
        }
        self.write_batch()?;
        self.shared.stats.lock().entries_moved += copied.len() as u64;
        for (group, index, to) in copied {
            let from = group.state.lock().written.relocate(index, to);
            let from = from.expect("the writer alone changes what is written");
            let bytes = record_bytes(to.len as usize) as u64;
            if let Some(info) = self.segments.get_mut(&u64::from(from.segment)) {
                info.live -= bytes;
            }
            if let Some(info) = self.segments.get_mut(&self.tail.number) {
                info.live += bytes;
            }
        }
        Ok(())
    }

    /// Whether there is space to copy `bytes`. On a full disk, they must fit into the tail or a spare file, and leave room
    /// for votes there. The segment that the copy frees then replaces that file.
    fn has_room_to_copy(&self, bytes: u64) -> bool {
        let spares = &self.shared.spares;
        let allocated = self.tail.room().max(spares.smallest_bytes());
        let budget = self.shared.budget.lock();
        allocated >= bytes + spares.segment_bytes() / 4
            || (!budget.files.no_space && budget.unclaimed() >= bytes + spares.segment_bytes())
    }

    fn is_worth_copying(&self, number: u64, info: &SegmentInfo) -> bool {
        let sizes = |end: u64| {
            let segments = self.segments.range(number..end.max(number));
            segments.fold((0, 0), |(total, live), (_, info)| (total + info.capacity, live + info.live))
        };
        let (total, live) = sizes(u64::MAX);
        let budget = self.shared.budget.lock();
        // Segments that the previous process sealed are cut to their contents, so the next ones count too.
        let (sealed, sealed_live) = sizes(self.tail.number);
        let nearly_empty = info.live < info.capacity / NEARLY_EMPTY || sealed_live < sealed / NEARLY_EMPTY;
        total > SPACE_FACTOR * live + SLACK_SEGMENTS * self.shared.spares.segment_bytes()
            || (budget.is_active() && nearly_empty)
            || budget.evacuate_below().map(sizes).is_some_and(|(total, live)| live < total / 4 * 3)
    }

    /// Selects the oldest segment with live entries for copying, if that would free enough space. Returns whether it
    /// did.
    fn choose_segment(&mut self) -> bool {
        let mut sealed = self.segments.range(..self.tail.number);
        let Some((oldest, info)) = sealed.find(|(_, info)| info.live > 0) else { return false };
        if !self.is_worth_copying(*oldest, info) || !self.has_room_to_copy(info.live) {
            return false;
        }
        let mut candidates = VecDeque::new();
        for group in self.shared.groups() {
            let state = group.state.lock();
            let in_oldest = state
                .written
                .locations
                .iter()
                .enumerate()
                .filter(|(_, location)| u64::from(location.segment) == *oldest)
                .map(|(i, location)| Candidate {
                    group: group.clone(),
                    index: state.written.first + i as u64,
                    location: *location,
                });
            candidates.extend(in_oldest);
        }
        tracing::debug!(
            segment = *oldest,
            live = info.live,
            "copying live entries out of the oldest segment"
        );
        self.reclaim.moving = Some((*oldest, candidates));
        true
    }

    /// Starts a background job if spare files are missing.
    pub(super) fn prepare_spares(&mut self) {
        let Some(turn) = self.shared.spares.claim_job(self.shared.options.spare_segments) else { return };
        let shared = self.shared.clone();
        self.shared.env.spawn.blocking(
            "wal-spares",
            Box::new(move || {
                let result = shared.spares.make_missing(&*shared.env.disk, &shared.dir, &shared.options);
                drop(turn);
                match result {
                    Ok(()) => shared.wake.wake(),
                    Err(error) => shared.fail(error),
                }
            }),
        );
    }
}

/// Deletes or recycles segments, oldest first. Each step is synced before the next, so that a crash cannot leave a gap
/// in the log.
fn drop_files(shared: &Shared, dead: &[(u64, SegmentInfo)]) -> Result<(), Error> {
    for (number, info) in dead {
        let path = shared.dir.join(segment::name(*number));
        match shared.spares.recycle(&*shared.env.disk, &shared.dir, &path, info.capacity, &shared.options) {
            Err(error) if error.is_not_found() => {}
            result => result?,
        }
    }
    Ok(())
}
