//! Shrinks and removes ended records. The constants are part of format level 9.
//!
//! Class 1 has dead jobs, and class 0 all others. When space is short, the class that holds more gives way, so that
//! neither failures nor successes can displace the other kind.
//!
//! From format level 10, [`RERUN_CLASS`] has the records that a replay or a rewind depends on. JOBS-BYTES shrinks them but
//! does not remove them. Below that level, the inputs of dead jobs are in class 1.

use super::record::{Phase, RECORD_BYTES};
use super::table::{CLASSES, Index, RERUN_CLASS, Records};
use alloc::vec::Vec;

const DURATION_S_DEFAULT: u32 = 86_400;
const BYTES_DEFAULT: u64 = 64 << 20;
/// How many times JOBS-DURATION each class is kept.
const DURATIONS: [u64; CLASSES] = [1, 14, 14];
/// How long an ID and its state are kept in any case.
const KEPT_MS_MIN: u64 = 100_000;
/// How much of the old records [`Records::forget`] removes, and [`Records::free`] even if it may shrink none.
const EVICTED_BYTES_MIN: u64 = 256 << 10;
/// Sweeps for retention are this far apart, so that a busy stream does not need one every millisecond.
const SWEEP_EVERY_MS: u64 = 250;

/// The first of the classes that hold most.
fn largest_class(bytes: &[u64]) -> usize {
    (1..bytes.len()).fold(0, |largest, class| if bytes[class] > bytes[largest] { class } else { largest })
}

impl Records {
    pub(crate) fn configure(&mut self, duration_s: Option<u32>, bytes_max: Option<u64>) {
        self.header.duration_s = duration_s.or(self.header.duration_s);
        self.header.bytes_max = bytes_max.or(self.header.bytes_max);
    }

    /// JOBS-DURATION.
    pub(crate) fn duration_s(&self) -> u32 {
        self.header.duration_s.unwrap_or(DURATION_S_DEFAULT)
    }

    /// JOBS-BYTES.
    pub(crate) fn bytes_max(&self) -> u64 {
        self.header.bytes_max.unwrap_or(BYTES_DEFAULT)
    }

    /// The memory of the aliases, and of the ended records that no unfinished job needs.
    pub(crate) fn ended_bytes(&self) -> u64 {
        self.sizes.evictable.iter().sum::<u64>() - self.sizes.evictable_stored + self.replay_input_bytes()
    }

    /// The part of [`Records::ended_bytes`] that can be freed at once.
    pub(crate) fn detail_memory_bytes(&self) -> u64 {
        self.detail_bytes() - self.sizes.evictable_stored
    }

    /// The notes, errors and inputs of those records, in memory or on disk.
    pub(crate) fn detail_bytes(&self) -> u64 {
        self.sizes.detailed.iter().sum()
    }

    /// The memory that neither shrinking nor offloading can free, at most.
    pub(crate) fn index_bytes(&self) -> u64 {
        self.sizes.bytes - self.detail_memory_bytes().max(self.sizes.movable)
    }

    /// An estimate of the part of [`Records::index_bytes`] that the unfinished jobs in the stream take.
    pub(crate) fn queued_bytes(&self) -> u64 {
        self.index_bytes() / self.len().max(1) * self.index(Index::Queued).len()
    }

    /// An estimate of the memory that only dead jobs pin. They may share their inputs, which limits it.
    fn replay_input_bytes(&self) -> u64 {
        if self.sizes.replay_inputs == 0 {
            return 0;
        }
        let evictable: u64 = self.sizes.evictable.iter().sum();
        (self.sizes.replay_inputs * RECORD_BYTES)
            .min(self.sizes.bytes + self.sizes.evictable_stored - evictable)
    }

    /// When a job was last submitted or has last ended, as far as the records still tell.
    pub(crate) fn last_progress_ms(&self) -> Option<u64> {
        let submitted_ms = self.get(self.header.last_number).map(|record| record.head.submitted_ms);
        self.index(Index::Ended).last().map(|[_, ended_ms, _]| ended_ms).max(submitted_ms)
    }

    /// The part of [`Records::ended_bytes`] that a replay or a rewind depends on, without notes and errors.
    pub(crate) fn rerun_bytes(&self) -> u64 {
        self.sizes.evictable[RERUN_CLASS] - self.sizes.detailed[RERUN_CLASS] + self.replay_input_bytes()
    }

    /// The first record of a class, with the time at which it will have been kept for `age_ms`.
    fn oldest(&self, index: Index, class: usize, age_ms: u64) -> Option<(u64, u64)> {
        let index = self.index(index);
        // Every change of the stream calls this, and few streams have records of class 1. So avoid the search.
        let [found, kept_ms, number] = match class {
            0 => index.first()?,
            _ if index.last()?[0] == 0 => return None,
            _ => index.ceiling([class as u64, 0, 0])?,
        };
        (found == class as u64).then(|| (kept_ms.saturating_add(age_ms), number))
    }

    /// The next record to remove for space, with the time from which that is allowed.
    fn next_to_evict(&self) -> Option<(u64, u64)> {
        self.oldest(Index::Evictable, largest_class(&self.sizes.evictable[..RERUN_CLASS]), KEPT_MS_MIN)
    }

    /// Like [`Records::next_to_evict`]. With `ends_reruns`, [`RERUN_CLASS`] gives way too if it holds most.
    fn next_to_forget(&self, ends_reruns: bool) -> Option<(u64, u64)> {
        let id_bytes = |class: usize| self.sizes.evictable[class] - self.sizes.detailed[class];
        let holds_most = self.rerun_bytes() > id_bytes(0) + id_bytes(1);
        let of_reruns =
            self.oldest(Index::Evictable, RERUN_CLASS, KEPT_MS_MIN).filter(|_| ends_reruns && holds_most);
        of_reruns.or_else(|| {
            self.oldest(Index::Evictable, largest_class(&[id_bytes(0), id_bytes(1)]), KEPT_MS_MIN)
        })
    }

    /// When [`Records::free`] can next remove a whole record.
    pub(crate) fn removable_at_ms(&self) -> Option<u64> {
        self.next_to_evict().map(|(at_ms, _)| at_ms)
    }

    /// When [`Records::forget`] can next remove one.
    pub(crate) fn forgettable_at_ms(&self, ends_reruns: bool) -> Option<u64> {
        self.next_to_forget(ends_reruns).map(|(at_ms, _)| at_ms)
    }

    /// The record of [`Index::Evictable`] or [`Index::Detailed`] whose time there ends first, with that time.
    fn next_to_age(&self, index: Index) -> Option<(u64, u64)> {
        let least_ms = if index == Index::Evictable { KEPT_MS_MIN } else { 0 };
        let age_ms = |class: usize| (u64::from(self.duration_s()) * 1000 * DURATIONS[class]).max(least_ms);
        (0..CLASSES).filter_map(|class| self.oldest(index, class, age_ms(class))).min()
    }

    fn exceeds_bytes(&self) -> bool {
        let bounded: u64 = self.sizes.evictable[..RERUN_CLASS].iter().sum();
        bounded + self.sizes.detailed[RERUN_CLASS] > self.bytes_max()
    }

    /// Details may always use half of JOBS-BYTES. Otherwise, the IDs of a fast queue would leave no room for any result.
    fn exceeds_details(&self) -> bool {
        self.exceeds_bytes() && self.detail_bytes() > self.bytes_max() / 2
    }

    pub(super) fn next_retention_ms(&self) -> Option<u64> {
        if self.exceeds_details() {
            return Some(0);
        }
        let evicted = self.exceeds_bytes().then(|| self.next_to_evict()).flatten();
        let next = [evicted, self.next_to_age(Index::Evictable), self.next_to_age(Index::Detailed)];
        next.into_iter().flatten().min()?.0.checked_next_multiple_of(SWEEP_EVERY_MS)
    }

    /// Applies JOBS-BYTES to up to `limit` records.
    pub(super) fn keep_bytes(&mut self, now_ms: u64, limit: usize) {
        for _ in 0..limit {
            let has_freed = self.exceeds_bytes()
                && (self.exceeds_details() && self.shrink_oldest() || self.evict(now_ms));
            if !has_freed {
                return;
            }
        }
    }

    /// Applies JOBS-DURATION to up to `limit` records.
    pub(super) fn keep_duration(&mut self, now_ms: u64, mut limit: usize) {
        while limit > 0 {
            limit -= 1;
            let due = |index| self.next_to_age(index).filter(|(at_ms, _)| *at_ms <= now_ms);
            match (due(Index::Evictable), due(Index::Detailed)) {
                (Some((_, number)), _) if self.is_live_alias(number) => {
                    self.update(number, |alias| alias.head.kept_ms = now_ms);
                }
                (Some((_, number)), _) => limit = limit.saturating_sub(self.unpin_and_remove(number)),
                (None, Some((_, number))) => self.shrink(number),
                (None, None) => return,
            }
        }
    }

    fn is_live_alias(&self, number: u64) -> bool {
        let phase = self.get(number).map(|record| record.head.phase);
        matches!(phase, Some(Phase::Alias(target)) if self.get(target).is_some())
    }

    /// Removes an evictable record. Returns the number of inputs that it has pinned.
    fn unpin_and_remove(&mut self, number: u64) -> usize {
        let unpinned = self.unpin_inputs(number);
        self.remove(number);
        unpinned
    }

    /// Shrinks the oldest records until about `bytes` are free, in memory or on disk. Changes at most `limit` records,
    /// and returns how much it has freed.
    pub(crate) fn drop_details(&mut self, bytes: u64, limit: usize) -> u64 {
        let before = self.detail_bytes();
        for _ in 0..limit {
            if before - self.detail_bytes() >= bytes || !self.shrink_oldest() {
                break;
            }
        }
        before - self.detail_bytes()
    }

    /// Removes some of the records that are old enough, in about `limit` steps. Returns the memory that it has freed.
    pub(crate) fn forget(&mut self, ends_reruns: bool, now_ms: u64, mut limit: usize) -> u64 {
        let before = self.sizes.bytes;
        while limit > 0
            && before - self.sizes.bytes < EVICTED_BYTES_MIN
            && let Some((_, number)) = self.next_to_forget(ends_reruns).filter(|(at_ms, _)| *at_ms <= now_ms)
        {
            limit = limit.saturating_sub(1 + self.unpin_and_remove(number));
        }
        before - self.sizes.bytes
    }

    /// Below format level 10: removes the records that are old enough, and then shrinks others until about `bytes` are free. Changes at most
    /// `limit` records, and returns how much it has freed.
    pub(crate) fn free(&mut self, bytes: u64, now_ms: u64, limit: usize) -> u64 {
        let evictable_bytes = |records: &Records| records.sizes.evictable.iter().sum::<u64>();
        let before = evictable_bytes(self);
        for _ in 0..limit {
            let freed = before - evictable_bytes(self);
            if !(freed < bytes.max(EVICTED_BYTES_MIN) && self.evict(now_ms)
                || freed < bytes && self.shrink_oldest())
            {
                break;
            }
        }
        before - evictable_bytes(self)
    }

    fn evict(&mut self, now_ms: u64) -> bool {
        let next = self.next_to_evict().filter(|(at_ms, _)| *at_ms <= now_ms);
        next.inspect(|(_, number)| self.remove(*number)).is_some()
    }

    fn shrink_oldest(&mut self) -> bool {
        let next = self.oldest(Index::Detailed, largest_class(&self.sizes.detailed), 0);
        next.inspect(|(_, number)| self.shrink(*number)).is_some()
    }

    fn shrink(&mut self, number: u64) {
        self.update(number, |record| {
            record.set_parts(&Vec::from_iter(record.details().iter().map(|part| (*part, &[][..]))));
            if let Phase::Ended { is_shrunk, .. } = &mut record.head.phase {
                *is_shrunk = true;
            }
        });
    }
}
