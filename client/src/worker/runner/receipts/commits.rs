//! Sends the commits that store the writes and results of handlers with their acknowledgements.

use super::pace::BYTES_MAX;
use crate::commands::records::{PROGRESS_NOTE, RESULT_NOTE};
use crate::worker::Config;
use crate::worker::delivery::Requests;
use crate::worker::parking::Parking;
use crate::worker::receipt_ops::{self, Commit, FullWarning};
use crate::worker::runner::{Context, IDS_MAX, ReceiptEvent, Success};
use crate::worker::tally::{Charge, Tally};
use crate::{Receipt, Settle};
use bytes::Bytes;
use futures_util::future::join_all;

pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;

#[derive(Default)]
pub(super) struct Commits {
    /// The jobs that store nothing but a result, and wait for the next batch.
    unsent: Vec<Success>,
    batches_in_flight: usize,
    /// The writes and results that a worker with a buffer has yet to settle.
    unsettled_bytes: Tally,
    full_warning: FullWarning,
    pub(super) parking: Parking,
}

impl Commit {
    pub(super) fn result_bytes(&self) -> usize {
        self.result.as_ref().map_or(0, Bytes::len)
    }

    fn fits_batch(&self) -> bool {
        self.writes.is_empty() && self.progress.is_none() && self.result_bytes() <= BATCH_BYTES_MAX
    }
}

impl Commits {
    /// Whether the server is full, or too many bytes wait to be settled.
    pub(super) fn is_congested(&self) -> bool {
        self.full_warning.is_waiting() || self.unsettled_bytes.total() >= BYTES_MAX
    }

    /// Counts the writes and the result of a handler as unsettled until the charge is dropped.
    pub(super) fn charge(&self, requests: &Requests) -> Option<Charge> {
        let writes: usize = requests.writes.iter().map(|write| write.args.len()).sum();
        let bytes = writes + requests.result.as_ref().map_or(0, Bytes::len);
        (bytes > 0).then(|| self.unsettled_bytes.charge(bytes))
    }

    /// Adds a commit to the next batch, or sends it now if it cannot share one.
    pub(super) fn submit(&mut self, cx: &Context, success: Success) {
        if success.commit.fits_batch() {
            self.unsent.push(success);
        } else {
            self.send_alone(cx, success, false);
        }
    }

    /// A job with followers in its run is not parked, because they would keep their room while it waits.
    pub(super) fn send_alone(&self, cx: &Context, success: Success, has_followers: bool) {
        let Success { commit, handled } = success;
        let receipt = commit.receipt;
        let refusals = (self.full_warning.clone(), (!has_followers).then(|| self.parking.clone()));
        let commit = receipt_ops::commit(cx.client.clone(), cx.config.clone(), commit, refusals);
        cx.send(async move { ReceiptEvent::Committed(receipt, Box::new(handled), commit.await) });
    }

    /// Sends the results that have accumulated while the last batches were in flight.
    pub(super) fn send_batches(&mut self, cx: &Context) {
        if self.batches_in_flight > 0 {
            return;
        }
        while !self.unsent.is_empty() {
            let mut bytes = 0;
            let fitting = self.unsent.iter().take(IDS_MAX).take_while(|job| {
                bytes += job.commit.result_bytes();
                bytes <= BATCH_BYTES_MAX
            });
            let count = fitting.count();
            let batch = Vec::from_iter(self.unsent.drain(..count));
            let receipts = batch.iter().map(|job| job.commit.receipt);
            let results = Vec::from_iter(batch.iter().filter_map(|job| job.commit.result.clone()));
            let Config { stream, group, .. } = &cx.config;
            let done = cx.client.xsettle(stream, group, Settle::Done, receipts);
            let done = done.each_note(RESULT_NOTE, results).call();
            self.batches_in_flight += 1;
            cx.send(async move { ReceiptEvent::BatchCommitted(batch, done.await) });
        }
    }

    pub(super) fn end_batch(&mut self) {
        self.batches_in_flight -= 1;
    }
}

/// Sends one commit for several jobs of the run that begins with `head`.
pub(super) fn send_together(cx: &Context, head: Receipt, jobs: Vec<Success>) {
    let Config { stream, group, .. } = &cx.config;
    let mut transaction = cx.client.transaction();
    let mut results = Vec::new();
    let mut notes = Vec::new();
    for Success { commit, .. } in &jobs {
        transaction.cmds.extend_from_slice(&commit.writes);
        results.extend(commit.result.clone());
        // A command with many receipts stores only one kind of note.
        if commit.progress.is_some() {
            let renew = cx.client.xsettle(stream, group, Settle::Renew, [commit.receipt]);
            notes.push(renew.note(PROGRESS_NOTE, commit.progress.clone()).into_future());
        }
    }
    let receipts = jobs.iter().map(|job| job.commit.receipt);
    let mut done = cx.client.xsettle(stream, group, Settle::Done, receipts);
    if !results.is_empty() {
        done = done.each_note(RESULT_NOTE, results);
    }
    let notes = join_all(notes);
    cx.send(async move {
        notes.await;
        let verdicts = receipt_ops::commit_many(done, transaction, jobs.len()).await;
        ReceiptEvent::RunCommitted { head, jobs, verdicts }
    });
}
