//! The order of the unstarted jobs of a worker that takes ahead or handles batches.
//!
//! The attempts themselves stay in `Leases`, where they are renewed. The loop runs once per job, so
//! nothing here may visit all of them each time.

use crate::worker::runner::policy::GroupPolicy;
use crate::{Entry, Receipt};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_env::time::Instant;

/// How long a job may wait for a slot before it is returned.
pub(super) const WAIT_MAX: Duration = Duration::from_millis(30);
const PRIORITY_DEFAULT: u8 = 3;

/// Sorts receipts in the order of their delivery.
type Turn = (u64, Receipt);

pub(super) fn turn(receipt: Receipt) -> Turn {
    (receipt.fence, receipt)
}

/// The priority of an entry, if it has a valid one.
pub(super) fn priority_of(entry: &Entry, policy: &GroupPolicy) -> Option<u8> {
    match entry.get(policy.get()?.priority_field.as_ref()?) {
        Some([digit @ b'1'..=b'5']) => Some(digit - b'0'),
        _ => None,
    }
}

#[derive(Default)]
pub(super) struct Buffer {
    unstarted: BTreeMap<Turn, Unstarted>,
    /// The unstarted jobs that do not wait for a predecessor.
    ready: BTreeSet<Turn>,
    /// The unstarted jobs that overtake the others.
    urgent: BTreeSet<Turn>,
    /// When each running job started.
    started: BTreeMap<Receipt, Instant>,
    /// Finished jobs that keep their slots until settled, because the next could crash the process.
    pinned: Vec<Receipt>,
}

struct Unstarted {
    arrived: Instant,
    /// Whether it was taken for a free slot, and is therefore never returned.
    has_slot: bool,
    priority: u8,
}

impl Buffer {
    pub(super) fn unstarted(&self) -> impl ExactSizeIterator<Item = Receipt> {
        self.unstarted.keys().map(|(_, receipt)| *receipt)
    }

    pub(super) fn ready(&self) -> impl ExactSizeIterator<Item = Receipt> {
        self.ready.iter().map(|(_, receipt)| *receipt)
    }

    pub(super) fn start_times(&self) -> impl ExactSizeIterator<Item = Instant> {
        self.started.values().copied()
    }

    /// When a job arrived, if it has not started.
    pub(super) fn arrival(&self, receipt: Receipt) -> Option<Instant> {
        Some(self.unstarted.get(&turn(receipt))?.arrived)
    }

    pub(super) fn insert(&mut self, job: Receipt, arrived: Instant, has_slot: bool, priority: Option<u8>) {
        let priority = priority.unwrap_or(PRIORITY_DEFAULT);
        self.unstarted.insert(turn(job), Unstarted { arrived, has_slot, priority });
    }

    pub(super) fn remove(&mut self, receipt: Receipt) {
        self.unstarted.remove(&turn(receipt));
        self.ready.remove(&turn(receipt));
        self.urgent.remove(&turn(receipt));
    }

    pub(super) fn mark_ready(&mut self, receipt: Receipt) {
        self.ready.insert(turn(receipt));
    }

    /// Lets the reply that begins with `first` overtake the buffer. Only its start can, so lower
    /// priorities keep their share.
    pub(super) fn mark_urgent(&mut self, first: Receipt) {
        let Some((_, last)) = self.unstarted.range(..turn(first)).next_back() else { return };
        let reply = self.unstarted.range(turn(first)..);
        let urgent =
            reply.take_while(|(turn, job)| job.priority < last.priority && self.ready.contains(turn));
        self.urgent.extend(urgent.map(|(turn, _)| *turn));
    }

    /// Nothing overtakes a job that was taken for a free slot, because that one is never returned.
    pub(super) fn next_job(&self, may_run: impl Fn(Receipt) -> bool) -> Option<Receipt> {
        let first_of = |turns: &BTreeSet<Turn>| turns.iter().map(|(_, job)| *job).find(|job| may_run(*job));
        let oldest = first_of(&self.ready)?;
        let has_slot = || self.unstarted.get(&turn(oldest)).is_some_and(|job| job.has_slot);
        Some(first_of(&self.urgent).filter(|_| !has_slot()).unwrap_or(oldest))
    }

    /// The oldest job without a slot, and when it must be returned.
    pub(super) fn next_return(&self) -> Option<(Receipt, Instant)> {
        let ((_, receipt), job) = self.unstarted.iter().find(|(_, job)| !job.has_slot)?;
        Some((*receipt, job.arrived + WAIT_MAX))
    }

    pub(super) fn note_start(&mut self, receipt: Receipt, now: Instant) {
        self.remove(receipt);
        self.started.insert(receipt, now);
    }

    /// Returns when the job started.
    pub(super) fn note_end(&mut self, receipt: Receipt) -> Option<Instant> {
        self.started.remove(&receipt)
    }

    pub(super) fn pin(&mut self, receipt: Receipt) {
        self.pinned.push(receipt);
    }

    pub(super) fn pinned_count(&self) -> usize {
        self.pinned.len()
    }

    pub(super) fn retain_pinned(&mut self, is_unsettled: impl Fn(Receipt) -> bool) {
        self.pinned.retain(|receipt| is_unsettled(*receipt));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::EntryId;

    #[test]
    fn the_urgent_start_of_a_reply_overtakes_all_jobs_without_a_slot() {
        let receipt = |fence| Receipt { id: EntryId::MIN, fence };
        let mut buffer = Buffer::default();
        for (fence, priority) in (0..).zip([3, 3, 3, 1, 2, 3, 1]) {
            let job = Unstarted { arrived: Instant::now(), has_slot: fence == 0, priority };
            buffer.unstarted.insert(turn(receipt(fence)), job);
            buffer.ready.insert(turn(receipt(fence)));
        }
        buffer.mark_urgent(receipt(3));
        for fence in [0, 3, 4, 1, 2, 5, 6] {
            assert_eq!(buffer.next_job(|_| true), Some(receipt(fence)));
            buffer.remove(receipt(fence));
        }
    }
}
