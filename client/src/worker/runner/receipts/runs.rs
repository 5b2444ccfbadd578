//! Starts and settles the jobs of a run in order.
//!
//! A run has one commit in flight at a time, for as many of its finished jobs as can share it, so
//! the server never replies `early`. Any outcome but success frees the ordering key. It is
//! therefore sent last, when no handler of the run is left.

use super::attempts::Attempts;
use super::commits::{self, BATCH_BYTES_MAX};
use crate::worker::runner::{Context, HandlerResult, Success};
use crate::{EntryId, Error, Guarded, Receipt, Settled};
use std::collections::{BTreeMap, VecDeque};

/// The most attached writes in a shared commit.
const WRITES_MAX: usize = 1000;

#[derive(Default)]
pub(super) struct Runs {
    by_head: BTreeMap<Receipt, Run>,
}

/// The unsettled jobs of a run. It is named by its *head*, the receipt of its first job.
#[derive(Default)]
struct Run {
    waiting: VecDeque<Receipt>,
    /// The number of jobs that a handler has. It exceeds 1 only in a batch.
    running: usize,
    /// The results of that call so far.
    reported: Vec<(Receipt, HandlerResult)>,
    /// The successes that have yet to be sent.
    succeeded: VecDeque<Success>,
    is_committing: bool,
    /// The most jobs in the next commit. It halves after each rejection, which isolates the cause.
    commit_jobs_max: Option<usize>,
    /// The first job that did not succeed.
    setback: Option<Setback>,
    /// The jobs after that one whose handlers have run. They are returned.
    discarded: Vec<Receipt>,
}

struct Setback {
    receipt: Receipt,
    handled: HandlerResult,
    /// The result of its commit, or `None` if its handler failed.
    commit_result: Option<Result<Guarded, Error>>,
}

impl Run {
    /// The number of successes that can share the next commit. Either all have a result or none.
    fn sharing_count(&self) -> usize {
        let has_result = self.succeeded.front().is_some_and(|job| job.commit.result.is_some());
        let mut bytes = 0;
        let mut writes = 0;
        let candidates = self.succeeded.iter().take(self.commit_jobs_max.unwrap_or(usize::MAX));
        let sharing = candidates.take_while(|Success { commit, .. }| {
            let write_bytes: usize = commit.writes.iter().map(|write| write.args.len()).sum();
            bytes += commit.result_bytes() + write_bytes;
            writes += commit.writes.len();
            bytes <= BATCH_BYTES_MAX && writes <= WRITES_MAX && commit.result.is_some() == has_result
        });
        sharing.count()
    }

    fn has_more_jobs(&self) -> bool {
        !self.succeeded.is_empty() || self.running > 0 || !self.waiting.is_empty() || self.setback.is_some()
    }

    fn note_commit(&mut self) {
        self.is_committing = false;
        self.commit_jobs_max = self.commit_jobs_max.map(|jobs| jobs.saturating_mul(2));
    }

    /// Gives back the waiting followers, starting at `from`.
    fn cut(&mut self, attempts: &mut Attempts, head: Receipt, from: Receipt) {
        let kept = self.waiting.partition_point(|receipt| receipt.fence < from.fence);
        for follower in self.waiting.drain(kept..).filter(|receipt| *receipt != head) {
            attempts.give_back(follower);
        }
    }

    fn close(self, cx: &mut Context, attempts: &mut Attempts) {
        for receipt in self.discarded {
            attempts.give_back(receipt);
        }
        let Some(Setback { receipt, handled, commit_result }) = self.setback else { return };
        match commit_result {
            Some(result) => attempts.on_committed(cx, receipt, handled, result),
            None => attempts.finish(cx, receipt, handled),
        }
    }
}

fn head_of(attempts: &Attempts, receipt: Receipt) -> Option<Receipt> {
    attempts.leases.get(receipt)?.run
}

impl Runs {
    /// Appends a follower to its run. Returns `None` if the buffer does not hold its predecessor.
    pub(super) fn join(&mut self, attempts: &mut Attempts, job: Receipt, predecessor: EntryId) -> Option<()> {
        let previous = attempts.leases.receipts(predecessor).next_back()?;
        attempts.buffer.arrival(previous)?;
        let head = *attempts.leases.get_mut(previous)?.run.get_or_insert(previous);
        attempts.leases.get_mut(job)?.run = Some(head);
        let new = || Run { waiting: VecDeque::from([head]), ..Run::default() };
        self.by_head.entry(head).or_insert_with(new).waiting.push_back(job);
        Some(())
    }

    /// If a job that starts is part of a run, records that and returns its follower.
    pub(super) fn note_start(&mut self, attempts: &Attempts, receipt: Receipt) -> Option<Receipt> {
        let run = self.by_head.get_mut(&head_of(attempts, receipt)?)?;
        run.waiting.pop_front();
        run.running += 1;
        run.waiting.front().copied()
    }

    /// Keeps a job and its followers from starting. Unstarted followers are returned, including the
    /// job itself if it is one, because the server would accept no other outcome for it yet.
    pub(super) fn withdraw(&mut self, cx: &mut Context, attempts: &mut Attempts, receipt: Receipt) {
        attempts.buffer.remove(receipt);
        if let Some(head) = head_of(attempts, receipt)
            && let Some(run) = self.by_head.get_mut(&head)
        {
            run.cut(attempts, head, receipt);
            self.advance(cx, attempts, head);
        }
    }

    pub(super) fn on_handled(
        &mut self,
        cx: &mut Context,
        attempts: &mut Attempts,
        head: Receipt,
        receipt: Receipt,
        handled: HandlerResult,
    ) {
        let Some(run) = self.by_head.get_mut(&head) else { return };
        run.reported.push((receipt, handled));
        run.running -= 1;
        if run.running > 0 {
            return;
        }
        // A batch's task and the watchdog may each report some of its jobs.
        run.reported.sort_unstable_by_key(|(receipt, _)| receipt.fence);
        for (receipt, handled) in run.reported.drain(..) {
            if run.setback.is_some() {
                run.discarded.push(receipt);
            } else if handled.failure.is_some() {
                run.setback = Some(Setback { receipt, handled, commit_result: None });
            } else {
                let has_record = attempts.leases.record(receipt).is_some();
                run.succeeded.push_back(Success::new(receipt, has_record, handled));
            }
        }
        if run.setback.is_some() {
            run.cut(attempts, head, head);
        } else if let Some(follower) = run.waiting.front() {
            attempts.buffer.mark_ready(*follower);
        }
        self.advance(cx, attempts, head);
    }

    /// Sends the run's next commit, or closes it if nothing is left to wait for.
    fn advance(&mut self, cx: &mut Context, attempts: &mut Attempts, head: Receipt) {
        let Some(run) = self.by_head.get_mut(&head).filter(|run| !run.is_committing) else { return };
        run.is_committing = !run.succeeded.is_empty();
        let count = run.sharing_count();
        if count > 1 {
            commits::send_together(cx, head, run.succeeded.drain(..count).collect());
        } else if let Some(success) = run.succeeded.pop_front() {
            attempts.commits.send_alone(cx, success, run.has_more_jobs());
        } else if run.running == 0
            && run.waiting.is_empty()
            && let Some(run) = self.by_head.remove(&head)
        {
            run.close(cx, attempts);
        }
    }

    pub(super) fn on_committed_together(
        &mut self,
        cx: &mut Context,
        attempts: &mut Attempts,
        head: Receipt,
        jobs: Vec<Success>,
        verdicts: Option<Vec<Settled>>,
    ) {
        let Some(run) = self.by_head.get_mut(&head) else { return };
        if verdicts.as_ref().is_none_or(|verdicts| verdicts.contains(&Settled::Stale)) {
            run.cut(attempts, head, head);
        }
        run.note_commit();
        if let Some(verdicts) = verdicts {
            for (success, verdict) in jobs.into_iter().zip(verdicts) {
                attempts.on_verdict(cx, success, verdict);
            }
        } else {
            // If the commit did take effect, each part of it is a repeat.
            run.commit_jobs_max = Some(jobs.len() / 2);
            for success in jobs.into_iter().rev() {
                run.succeeded.push_front(success);
            }
        }
        self.advance(cx, attempts, head);
    }

    /// Handles the result of a commit of one job, which may be part of a run.
    pub(super) fn on_committed_alone(
        &mut self,
        cx: &mut Context,
        attempts: &mut Attempts,
        receipt: Receipt,
        handled: HandlerResult,
        result: Result<Guarded, Error>,
    ) {
        let Some(head) = head_of(attempts, receipt) else {
            return attempts.on_committed(cx, receipt, handled, result);
        };
        let Some(run) = self.by_head.get_mut(&head) else { return };
        run.note_commit();
        if matches!(result, Ok(Guarded::Applied(_) | Guarded::Repeat)) {
            attempts.on_committed(cx, receipt, handled, result);
        } else {
            run.discarded.extend(run.succeeded.drain(..).map(|job| job.commit.receipt));
            let setback = Setback { receipt, handled, commit_result: Some(result) };
            let later = run.setback.replace(setback);
            run.discarded.extend(later.map(|setback| setback.receipt));
            run.cut(attempts, head, head);
        }
        self.advance(cx, attempts, head);
    }
}
