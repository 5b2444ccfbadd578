//! Chooses the job or the batch that starts next.

use super::attempt::Attempt;
use super::attempts::Attempts;
use super::buffer::Buffer;
use super::leases::Leases;
use crate::Receipt;
use crate::worker::runner::{Context, Entries, GroupPolicy};
use weir_env::time::Instant;

/// A view of the buffered jobs that wait for neither a predecessor nor an earlier delivery.
#[derive(Clone, Copy)]
pub(super) struct Ready<'a> {
    buffer: &'a Buffer,
    leases: &'a Leases,
    entries: &'a Entries,
}

impl<'a> Ready<'a> {
    pub(super) fn new(attempts: &'a Attempts, entries: &'a Entries) -> Ready<'a> {
        Ready { buffer: &attempts.buffer, leases: &attempts.leases, entries }
    }

    pub(super) fn jobs(self) -> impl Iterator<Item = Receipt> {
        self.buffer.ready().filter(move |receipt| self.is_only_attempt(*receipt))
    }

    pub(super) fn matching(self, test: impl Fn(&Attempt) -> bool) -> impl Iterator<Item = Receipt> {
        self.jobs().filter(move |receipt| self.leases.get(*receipt).is_some_and(&test))
    }

    /// A worker runs one handler per entry at a time.
    pub(super) fn is_only_attempt(self, receipt: Receipt) -> bool {
        self.leases.receipts(receipt.id).count() == 1 && !self.entries.holds(receipt.id)
    }

    pub(super) fn can_start(self, receipt: Receipt) -> bool {
        self.leases.get(receipt).is_some_and(Attempt::can_start)
    }

    /// The next job of a worker that takes ahead, if that job can start.
    pub(super) fn next_job(self) -> Option<Receipt> {
        let next = self.buffer.next_job(|receipt| self.is_only_attempt(receipt));
        next.filter(|receipt| self.can_start(*receipt))
    }

    /// The next job that must run alone.
    pub(super) fn next_single(self, policy: &GroupPolicy) -> Option<Receipt> {
        // Last attempts go first, so that none waits while a suspect runs.
        let is_last = |attempt: &Attempt| attempt.is_at_risk(policy) && attempt.permit.is_none();
        let runs_alone = |attempt: &Attempt| attempt.batch_size_max(policy) == 1;
        self.matching(is_last).chain(self.matching(runs_alone)).next()
    }

    /// When the next batch starts even if it is not full.
    pub(super) fn batch_deadline(self, cx: &Context) -> Option<Instant> {
        if !cx.handles_batches {
            return None;
        }
        self.buffer.arrival(self.jobs().next()?)?.checked_add(cx.config.batch_wait)
    }

    pub(super) fn is_batch_due(self, cx: &Context, now: Instant) -> bool {
        let first = self.jobs().next().and_then(|receipt| self.leases.get(receipt));
        let size = first.and_then(|first| first.together).unwrap_or(usize::MAX).min(cx.config.batch_size);
        let is_full = self.buffer.unstarted().len() >= size;
        (is_full || self.batch_deadline(cx).is_some_and(|at| at <= now))
            && self.jobs().next().is_some()
            && self.buffer.unstarted().all(|receipt| self.can_start(receipt))
    }

    /// When the next batch or return is due. Work that is already due waits for another event.
    pub(super) fn next_timer(self, cx: &Context, now: Instant) -> Option<Instant> {
        let (_, next_return) = self.buffer.next_return()?;
        self.batch_deadline(cx).into_iter().chain([next_return]).filter(|at| *at > now).min()
    }
}
