//! Starts and settles the jobs of a run in order.
//!
//! A run has one commit in flight at a time, for as many of its finished jobs as can share it, so the server never replies
//! `early`. Any outcome but success frees the ordering key. It is therefore sent last, when no handler of the run is left.

use super::batches::BATCH_BYTES_MAX;
use super::buffer::turn;
use super::{ReceiptEvent, receipts_of};
use crate::commands::records::{PROGRESS_NOTE, RESULT_NOTE};
use crate::worker::receipt_ops::{self, Commit};
use crate::worker::runner::{End, Runner};
use crate::{EntryId, Error, Guarded, Receipt, Settle, Settled};
use futures_util::future::join_all;
use std::collections::VecDeque;

/// The most attached writes in a shared commit.
const WRITES_MAX: usize = 1000;

/// The unsettled jobs of a run. It is named by its *head*, the receipt of its first job.
#[derive(Default)]
pub(super) struct Run {
    waiting: VecDeque<Receipt>,
    /// The number of jobs that a handler has. It exceeds 1 only in a batch.
    running: usize,
    /// The results of that call so far.
    reported: Vec<(Receipt, End)>,
    /// The successes that have yet to be sent.
    succeeded: VecDeque<(Commit, End)>,
    is_committing: bool,
    /// The most jobs in the next commit. It halves after each refusal, which finds the job that causes it.
    commit_jobs_max: Option<usize>,
    /// The first job that did not succeed.
    setback: Option<Setback>,
    /// The jobs after that one whose handlers have run. They are returned.
    discarded: Vec<Receipt>,
}

struct Setback {
    receipt: Receipt,
    end: End,
    /// The result of its commit, or `None` if its handler failed.
    refusal: Option<Result<Guarded, Error>>,
}

impl Run {
    /// The number of successes that can share the next commit. Either all of them have a result or none.
    fn sharing_count(&self) -> usize {
        let has_result = self.succeeded.front().is_some_and(|(commit, _)| commit.result.is_some());
        let (mut bytes, mut writes) = (0, 0);
        let candidates = self.succeeded.iter().take(self.commit_jobs_max.unwrap_or(usize::MAX));
        let sharing = candidates.take_while(|(commit, _)| {
            bytes +=
                commit.result_bytes() + commit.writes.iter().map(|write| write.args.len()).sum::<usize>();
            writes += commit.writes.len();
            bytes <= BATCH_BYTES_MAX && writes <= WRITES_MAX && commit.result.is_some() == has_result
        });
        sharing.count()
    }

    fn note_commit(&mut self) {
        self.is_committing = false;
        self.commit_jobs_max = self.commit_jobs_max.map(|jobs| jobs.saturating_mul(2));
    }
}

impl Runner {
    /// Appends a follower to its run. Returns `None` if the worker does not hold its predecessor.
    pub(super) fn join_run(&mut self, receipt: Receipt, predecessor: EntryId) -> Option<()> {
        let (previous, (attempt, _)) = self.receipts.held.range_mut(receipts_of(predecessor)).next_back()?;
        self.receipts.buffer.unstarted.get(&turn(*previous))?;
        let head = *attempt.run.get_or_insert(*previous);
        self.receipts.held.get_mut(&receipt)?.0.run = Some(head);
        let new = || Run { waiting: VecDeque::from([head]), ..Run::default() };
        self.receipts.runs.entry(head).or_insert_with(new).waiting.push_back(receipt);
        Some(())
    }

    fn head_of(&self, receipt: Receipt) -> Option<Receipt> {
        self.receipts.held.get(&receipt)?.0.run
    }

    /// If a job that starts is part of a run, records that and returns its follower.
    pub(super) fn start_in_run(&mut self, receipt: Receipt) -> Option<Receipt> {
        let head = self.head_of(receipt)?;
        let run = self.receipts.runs.get_mut(&head)?;
        run.waiting.pop_front();
        run.running += 1;
        run.waiting.front().copied()
    }

    /// Keeps a job and its followers from starting. Unstarted followers are returned, including the job itself if it is
    /// one, because the server would accept no other outcome for it yet.
    pub(super) fn withdraw(&mut self, receipt: Receipt) {
        self.receipts.buffer.remove(receipt);
        if let Some(head) = self.head_of(receipt) {
            self.cut_run(head, receipt);
            self.advance_run(head);
        }
    }

    fn cut_run(&mut self, head: Receipt, from: Receipt) {
        let Some(run) = self.receipts.runs.get_mut(&head) else { return };
        let kept = run.waiting.partition_point(|receipt| receipt.fence < from.fence);
        let tail = run.waiting.split_off(kept);
        for follower in tail.into_iter().filter(|receipt| *receipt != head) {
            self.give_back_attempt(follower);
        }
    }

    pub(super) fn ended_in_run(&mut self, head: Receipt, receipt: Receipt, end: End) {
        let Some(run) = self.receipts.runs.get_mut(&head) else { return };
        run.reported.push((receipt, end));
        run.running -= 1;
        if run.running > 0 {
            return;
        }
        // A batch's task and the watchdog may each report some of its jobs.
        run.reported.sort_unstable_by_key(|(receipt, _)| receipt.fence);
        for (receipt, mut end) in run.reported.drain(..) {
            if run.setback.is_some() {
                run.discarded.push(receipt);
            } else if end.failure.is_some() {
                run.setback = Some(Setback { receipt, end, refusal: None });
            } else {
                let has_record =
                    self.receipts.held.get(&receipt).is_some_and(|(attempt, _)| attempt.record.is_some());
                run.succeeded.push_back((end.take_commit(receipt, has_record), end));
            }
        }
        if run.setback.is_some() {
            self.cut_run(head, head);
        } else if let Some(follower) = run.waiting.front() {
            self.receipts.buffer.ready.insert(turn(*follower));
        }
        self.advance_run(head);
    }

    /// Sends the run's next commit, or closes it if nothing is left to wait for.
    fn advance_run(&mut self, head: Receipt) {
        let Some(run) = self.receipts.runs.get_mut(&head).filter(|run| !run.is_committing) else { return };
        run.is_committing = !run.succeeded.is_empty();
        let count = run.sharing_count();
        if count > 1 {
            let jobs = Vec::from_iter(run.succeeded.drain(..count));
            self.commit_together(head, jobs);
        } else if let Some((commit, end)) = run.succeeded.pop_front() {
            self.commit_alone(commit, end);
        } else if run.running == 0 && run.waiting.is_empty() {
            self.close_run(head);
        }
    }

    fn close_run(&mut self, head: Receipt) {
        let Some(run) = self.receipts.runs.remove(&head) else { return };
        for receipt in run.discarded {
            self.give_back_attempt(receipt);
        }
        match run.setback {
            Some(Setback { receipt, end, refusal: Some(result) }) => self.committed(receipt, end, result),
            Some(Setback { receipt, end, refusal: None }) => self.attempt_ended(receipt, end),
            None => {}
        }
    }

    fn commit_together(&self, head: Receipt, jobs: Vec<(Commit, End)>) {
        let (client, stream, group) = (&self.client, &self.config.stream, &self.config.group);
        let (mut transaction, mut results, mut notes) = (client.transaction(), Vec::new(), Vec::new());
        for (commit, _) in &jobs {
            transaction.cmds.extend_from_slice(&commit.writes);
            results.extend(commit.result.clone());
            // A command with many receipts stores only one kind of note.
            if commit.progress.is_some() {
                let renew = client.xsettle(stream, group, Settle::Renew, [commit.receipt]);
                notes.push(renew.note(PROGRESS_NOTE, commit.progress.clone()).into_future());
            }
        }
        let mut done =
            client.xsettle(stream, group, Settle::Done, jobs.iter().map(|(commit, _)| commit.receipt));
        if !results.is_empty() {
            done = done.each_note(RESULT_NOTE, results);
        }
        let notes = join_all(notes);
        self.request(async move {
            notes.await;
            let verdicts = receipt_ops::commit_many(done, transaction, jobs.len()).await;
            ReceiptEvent::RunCommitted(head, jobs, verdicts)
        });
    }

    pub(super) fn run_committed(
        &mut self,
        head: Receipt,
        jobs: Vec<(Commit, End)>,
        verdicts: Option<Vec<Settled>>,
    ) {
        if verdicts.as_ref().is_none_or(|verdicts| verdicts.contains(&Settled::Stale)) {
            self.cut_run(head, head);
        }
        let Some(run) = self.receipts.runs.get_mut(&head) else { return };
        run.note_commit();
        if let Some(verdicts) = verdicts {
            for ((commit, end), verdict) in jobs.into_iter().zip(verdicts) {
                let result =
                    if verdict == Settled::Stale { Guarded::Stale } else { Guarded::Applied(Vec::new()) };
                self.committed(commit.receipt, end, Ok(result));
            }
        } else {
            // If the commit did take effect, each part of it is a repeat.
            run.commit_jobs_max = Some(jobs.len() / 2);
            jobs.into_iter().rev().for_each(|job| run.succeeded.push_front(job));
        }
        self.advance_run(head);
    }

    /// Handles the result of a commit of one job, which may be part of a run.
    pub(super) fn committed_alone(&mut self, receipt: Receipt, end: End, result: Result<Guarded, Error>) {
        let Some(head) = self.head_of(receipt) else { return self.committed(receipt, end, result) };
        let Some(run) = self.receipts.runs.get_mut(&head) else { return };
        run.note_commit();
        if matches!(result, Ok(Guarded::Applied(_) | Guarded::Repeat)) {
            self.committed(receipt, end, result);
        } else {
            run.discarded.extend(run.succeeded.drain(..).map(|(commit, _)| commit.receipt));
            let later = run.setback.replace(Setback { receipt, end, refusal: Some(result) });
            run.discarded.extend(later.map(|setback| setback.receipt));
            self.cut_run(head, head);
        }
        self.advance_run(head);
    }
}
