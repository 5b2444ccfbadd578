//! The writer measures the volume, feeds the disk budget and reports a full disk.

use std::time::Duration;

use parking_lot::MutexGuard;

use crate::budget::{self, Budget, FREE_BYTES_MAX, Files};
use crate::queue::Shared;
use crate::reserve::DiskReserve;
use crate::writer::Writer;
use weir_env::mark;

/// How often the volume is measured to notice other programs' files.
const MEASURE_EVERY: Duration = Duration::from_secs(1);
/// The same while space is low.
const MEASURE_EVERY_LOW: Duration = Duration::from_millis(200);
/// How soon a round follows the previous one while writes still wait.
const NEXT_ROUND: Duration = Duration::from_millis(10);

impl Writer {
    /// Updates the budget. Returns how long the next update can wait.
    pub(crate) fn watch_volume(&mut self, now: Duration, copying: bool) -> Option<Duration> {
        let shared = &self.shared;
        let every = || if *shared.space_low.borrow() { MEASURE_EVERY_LOW } else { MEASURE_EVERY };
        let due = self.measured.is_none_or(|at| now >= at + every());
        let dropping = shared.spares.dropping_bytes();
        let older = self.segments.range(..self.tail.number).map(|(_, info)| info);
        let files = Files {
            segment: shared.spares.segment_bytes(),
            sealed: older.clone().map(|info| info.capacity).sum::<u64>() + dropping,
            tail: self.tail.capacity,
            tail_room: self.tail.room(),
            tail_number: self.tail.number,
            spares: shared.spares.bytes(),
            queued: shared.queue.lock().bytes(),
            no_space: shared.spares.no_space(),
            reclaiming: copying
                || dropping > 0
                || older.take(1).any(|info| info.live == 0 && !self.tail.fresh),
        };
        let mut budget = shared.budget.lock();
        let allocated = |f: &Files| (f.sealed, f.tail_number, f.spares, f.no_space);
        if due || budget.stale || allocated(&files) != allocated(&budget.files) {
            let changes = budget.changes;
            // Every proposal takes this lock, and the call may be slow.
            let free = MutexGuard::unlocked(&mut budget, || shared.env.disk.free_bytes(&shared.dir));
            // A failed measurement changes nothing. Only a volume that was never measured counts as unlimited.
            match free {
                Ok(free) => budget.free = free.min(FREE_BYTES_MAX),
                Err(_) if self.measured.is_none() => budget.free = FREE_BYTES_MAX,
                Err(_) => {}
            }
            budget.stale = budget.changes != changes;
        }
        budget.files = files;
        let active = budget.is_active();
        if due {
            self.measured = Some(now);
            shared.spares.ask_again();
            budget.expire_reservations(now);
        }
        if active && dropping == 0 && budget.is_settled() {
            budget.files.segment = budget::segment_bytes(shared.options.segment_bytes, budget.capacity());
            shared.spares.set_segment_bytes(budget.files.segment);
        }
        let again = active && budget.advance(|id| shared.group(id).state.lock().live_bytes);
        let low = shared.publish_space_low(&mut budget);
        let (waiting, stale) = (budget.waiters > 0, budget.stale);
        drop(budget);
        shared.budget_changed.notify_waiters();
        if again || stale {
            Some(Duration::ZERO)
        } else if waiting {
            Some(NEXT_ROUND)
        } else {
            self.measured.filter(|_| active || low).map(|at| (at + every()).saturating_sub(now))
        }
    }
}

impl Shared {
    pub(crate) fn disk_reserve(&self) -> DiskReserve {
        self.budget.lock().reserve(self.options.reserve_bytes)
    }

    /// Updates and returns [`crate::Wal::space_low`].
    pub(crate) fn publish_space_low(&self, budget: &mut Budget) -> bool {
        let full = if budget.is_active() {
            budget.update_full(self.options.reserve_bytes);
            budget.full
        } else {
            budget.free < self.options.reserve_bytes
        };
        let low = full || budget.files.no_space;
        if self.space_low.send_if_modified(|was| std::mem::replace(was, low) != low) {
            let (free, capacity) = (budget.free, budget.capacity());
            if low {
                mark!("disk space is low");
                tracing::warn!(free, capacity, dir = %self.dir.display(), "disk space is low");
            } else {
                mark!("disk space has recovered");
                tracing::info!(free, "disk space is no longer low");
            }
        }
        low
    }
}
