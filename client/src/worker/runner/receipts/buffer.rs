//! The unstarted jobs and the slots of a worker that takes ahead or handles batches.
//!
//! The attempts themselves stay in `Receipts::held`, where they are renewed. The loop runs once per job, so nothing here
//! may visit all of them each time.

use super::pace::{BYTES_MAX, HORIZON_MAX, JOBS_MAX};
use super::suspects::Limit;
use super::{Stage, receipts_of};
use crate::worker::receipt_ops::Settlement;
use crate::worker::runner::{End, Runner};
use crate::worker::tally::Tally;
use crate::{EntryId, Receipt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use weir_env::time::Instant;

/// How long a job may wait for a slot before it is returned.
const WAIT_MAX: Duration = Duration::from_millis(30);
const PRIORITY_DEFAULT: u8 = 3;

/// Sorts receipts in the order of their delivery.
pub(super) type Turn = (u64, Receipt);

pub(super) fn turn(receipt: Receipt) -> Turn {
    (receipt.fence, receipt)
}

#[derive(Default)]
pub(super) struct Buffer {
    pub(super) unstarted: BTreeMap<Turn, Unstarted>,
    /// The unstarted jobs that do not wait for a predecessor.
    pub(super) ready: BTreeSet<Turn>,
    /// The unstarted jobs that overtake the others.
    urgent: BTreeSet<Turn>,
    /// When each running job started.
    started: BTreeMap<Receipt, Instant>,
    /// Finished jobs that keep their slots until they are settled, because the next job could crash the process.
    pinned: Vec<Receipt>,
    unsettled_bytes: Tally,
}

pub(super) struct Unstarted {
    pub(super) arrived: Instant,
    /// Whether it was taken for a free slot, and is therefore never returned.
    has_slot: bool,
    priority: u8,
}

impl Buffer {
    pub(super) fn remove(&mut self, receipt: Receipt) {
        self.unstarted.remove(&turn(receipt));
        self.ready.remove(&turn(receipt));
        self.urgent.remove(&turn(receipt));
    }

    /// Lets the reply that begins with `first` overtake the buffer. Only its start can, so lower priorities keep their share.
    fn mark_urgent(&mut self, first: Receipt) {
        let Some((_, last)) = self.unstarted.range(..turn(first)).next_back() else { return };
        let reply = self.unstarted.range(turn(first)..);
        let urgent =
            reply.take_while(|(turn, job)| job.priority < last.priority && self.ready.contains(turn));
        self.urgent.extend(urgent.map(|(turn, _)| *turn));
    }

    /// Nothing overtakes a job that was taken for a free slot, because that one is never returned.
    fn next_job(&self, may_run: impl Fn(Receipt) -> bool) -> Option<Receipt> {
        let first_of = |turns: &BTreeSet<Turn>| turns.iter().map(|(_, job)| *job).find(|job| may_run(*job));
        let oldest = first_of(&self.ready)?;
        let has_slot = || self.unstarted.get(&turn(oldest)).is_some_and(|job| job.has_slot);
        Some(first_of(&self.urgent).filter(|_| !has_slot()).unwrap_or(oldest))
    }

    /// The oldest job without a slot, and when it must be returned.
    fn next_return(&self) -> Option<(Receipt, Instant)> {
        let ((_, receipt), job) = self.unstarted.iter().find(|(_, job)| !job.has_slot)?;
        Some((*receipt, job.arrived + WAIT_MAX))
    }
}

impl Runner {
    pub(in crate::worker::runner) fn has_buffer(&self) -> bool {
        self.config.takes_ahead() || self.batch_handler.is_some()
    }

    /// Adds the jobs of a reply, each with the entry that it follows.
    pub(super) fn fill_buffer(&mut self, jobs: Vec<(Receipt, Option<EntryId>)>) {
        let arrived = Instant::now();
        let slots = if self.batch_handler.is_some() { 0 } else { self.receipts.demand.asked.count };
        let Some(&(first, _)) = jobs.first() else { return };
        for (index, (receipt, follows)) in jobs.into_iter().enumerate() {
            if !self.receipts.held.contains_key(&receipt) {
                continue;
            }
            match follows {
                None => _ = self.receipts.buffer.ready.insert(turn(receipt)),
                Some(predecessor) => {
                    if self.join_run(receipt, predecessor).is_none() {
                        self.give_back_attempt(receipt);
                        continue;
                    }
                }
            }
            let has_slot = index < slots && follows.is_none();
            let priority = self.priority_of(receipt).unwrap_or(PRIORITY_DEFAULT);
            self.receipts.buffer.unstarted.insert(turn(receipt), Unstarted { arrived, has_slot, priority });
        }
        self.receipts.buffer.mark_urgent(first);
    }

    /// The priority of an unstarted job, if it has a valid one.
    fn priority_of(&self, receipt: Receipt) -> Option<u8> {
        let field = self.policy()?.priority_field.as_ref()?;
        let (_, Stage::Ready(job)) = self.receipts.held.get(&receipt)? else { return None };
        match job.entry.get(field) {
            Some([digit @ b'1'..=b'5']) => Some(digit - b'0'),
            _ => None,
        }
    }

    /// The number of finished jobs whose commits are outstanding.
    fn committing(&self) -> usize {
        let buffer = &self.receipts.buffer;
        self.receipts.held.len().saturating_sub(buffer.unstarted.len() + buffer.started.len())
    }

    /// Whether a commit leaves its slot to the next job.
    pub(super) fn settles_behind(&self, now: Instant) -> bool {
        self.batch_handler.is_none()
            && !self.receipts.demand.is_rejected(now)
            && !self.receipts.full_warning.is_waiting()
            && self.receipts.buffer.unsettled_bytes.total() < BYTES_MAX
    }

    /// The slots for which the worker may take jobs.
    pub(super) fn free_slots(&self, now: Instant) -> usize {
        let (committing, free) = (self.committing(), self.config.concurrency.saturating_sub(self.running));
        if self.batch_handler.is_some() {
            free.saturating_sub(committing.div_ceil(self.config.batch_size))
        } else if committing + self.receipts.finished.len() >= JOBS_MAX {
            0
        } else if self.settles_behind(now) {
            free
        } else {
            free.saturating_sub(committing)
        }
    }

    pub(super) fn may_start(&self, now: Instant) -> bool {
        self.free_slots(now) > 0 && self.running + self.receipts.buffer.pinned.len() < self.config.concurrency
    }

    /// Whether a job is a suspect or on its last attempt.
    pub(super) fn is_at_risk(&self, receipt: Receipt) -> bool {
        self.receipts
            .held
            .get(&receipt)
            .is_some_and(|(attempt, _)| attempt.permit.is_some() || self.is_last(attempt))
    }

    /// A worker runs one handler per entry at a time.
    pub(super) fn is_only_attempt(&self, receipt: Receipt) -> bool {
        self.receipts.held.range(receipts_of(receipt.id)).count() == 1 && !self.jobs.contains_key(&receipt.id)
    }

    pub(super) fn is_prepared(&self, receipt: Receipt) -> bool {
        self.receipts.held.get(&receipt).is_some_and(|(attempt, _)| attempt.can_start())
    }

    pub(super) fn ready_jobs(&self) -> impl Iterator<Item = Receipt> {
        self.receipts
            .buffer
            .ready
            .iter()
            .map(|(_, receipt)| *receipt)
            .filter(move |receipt| self.is_only_attempt(*receipt))
    }

    /// Starts jobs for the free slots, and returns those that have waited for too long.
    pub(super) fn advance_buffer(&mut self, now: Instant, stopping: bool) {
        let (held, finished) = (&self.receipts.held, &self.receipts.finished);
        self.receipts
            .buffer
            .pinned
            .retain(|receipt| held.contains_key(receipt) || finished.contains_key(receipt));
        if stopping {
            self.return_due(now + WAIT_MAX);
        }
        if self.batch_handler.is_some() {
            return self.advance_batches(now);
        }
        if self.return_due(now) {
            let has_slow_handler = self.receipts.buffer.started.values().any(|at| now - *at >= HORIZON_MAX);
            self.receipts.demand.pace.shrink(has_slow_handler);
            self.receipts.demand.has_backlog = false;
        }
        while self.may_start(now) {
            let next = self.receipts.buffer.next_job(|receipt| self.is_only_attempt(receipt));
            let Some(receipt) = next.filter(|next| self.is_prepared(*next)) else {
                break;
            };
            self.leave_buffer(receipt, now);
            self.start_attempt(receipt);
        }
    }

    /// Marks a job as running, and returns its follower.
    pub(super) fn leave_buffer(&mut self, receipt: Receipt, now: Instant) -> Option<Receipt> {
        self.receipts.buffer.remove(receipt);
        self.receipts.buffer.started.insert(receipt, now);
        self.start_in_run(receipt)
    }

    /// Gives back the jobs whose wait ends by `time`, and returns whether there were any.
    pub(super) fn return_due(&mut self, time: Instant) -> bool {
        let before = self.receipts.buffer.unstarted.len();
        while let Some((receipt, _)) = self.receipts.buffer.next_return().filter(|(_, at)| *at <= time) {
            self.withdraw(receipt);
            self.give_back_attempt(receipt);
        }
        self.receipts.buffer.unstarted.len() < before
    }

    /// Returns a job to its group with no attempt spent.
    pub(super) fn give_back_attempt(&mut self, receipt: Receipt) {
        self.receipts.buffer.remove(receipt);
        let Some((attempt, _)) = self.receipts.held.remove(&receipt) else { return };
        // The server may have returned it with its run, so a stale receipt must not be reported.
        attempt.ownership.set_lost(true);
        let is_level_8 = self.receipts.suspects.limit(Instant::now()) == Limit::Unsupported;
        let settlement = if is_level_8 { Settlement::SILENT } else { Settlement::give_back(None) };
        self.receipts.finished.insert(receipt, (attempt, settlement));
    }

    /// Frees the slot of a handler, and passes its result on.
    pub(in crate::worker::runner) fn buffered_attempt_ended(&mut self, receipt: Receipt, end: End) {
        if self.is_at_risk(receipt) {
            self.receipts.buffer.pinned.push(receipt);
        }
        if let Some(started) = self.receipts.buffer.started.remove(&receipt)
            && self.batch_handler.is_none()
        {
            self.receipts.demand.pace.note_call(self.last_progress - started);
        }
        let Some((attempt, stage)) = self.receipts.held.get_mut(&receipt) else { return };
        // The jobs of a batch share their task, and the last of them frees the slot.
        if let Stage::Running(task) = std::mem::replace(stage, Stage::Committing)
            && Arc::into_inner(task).is_some()
        {
            self.running -= 1;
        }
        let writes: usize = end.requests.writes.iter().map(|write| write.args.len()).sum();
        let bytes = writes + end.requests.result.as_ref().map_or(0, |json| json.len());
        attempt._charge = (bytes > 0).then(|| self.receipts.buffer.unsettled_bytes.charge(bytes));
        match attempt.run {
            Some(head) => self.ended_in_run(head, receipt, end),
            None => self.attempt_ended(receipt, end),
        }
    }

    /// When [`Runner::advance_buffer`] has work next. Work that is already due waits for another event.
    pub(in crate::worker::runner) fn next_buffer_timer(&self, now: Instant) -> Option<Instant> {
        let (_, next_return) = self.receipts.buffer.next_return()?;
        [Some(next_return), self.batch_deadline()].into_iter().flatten().filter(|at| *at > now).min()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
