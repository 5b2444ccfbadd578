//! Commits the jobs that store nothing but a result, many in one command.

use super::ReceiptEvent;
use crate::commands::records::RESULT_NOTE;
use crate::worker::receipt_ops::Commit;
use crate::worker::runner::{ACKS_MAX, End, Runner};
use crate::{Error, Guarded, Settle, Settled};
use bytes::Bytes;

pub(super) const BATCH_BYTES_MAX: usize = 256 << 10;

impl Commit {
    pub(super) fn result_bytes(&self) -> usize {
        self.result.as_ref().map_or(0, Bytes::len)
    }

    pub(super) fn fits_batch(&self) -> bool {
        self.writes.is_empty() && self.progress.is_none() && self.result_bytes() <= BATCH_BYTES_MAX
    }
}

impl Runner {
    /// Sends the results that have accumulated while the last batches were in flight.
    pub(super) fn send_batches(&mut self) {
        if self.receipts.batches_in_flight > 0 {
            return;
        }
        while !self.receipts.unsent.is_empty() {
            let mut bytes = 0;
            let fitting = self.receipts.unsent.iter().take(ACKS_MAX).take_while(|(commit, _)| {
                bytes += commit.result_bytes();
                bytes <= BATCH_BYTES_MAX
            });
            let count = fitting.count();
            let batch = Vec::from_iter(self.receipts.unsent.drain(..count));
            let receipts = batch.iter().map(|(commit, _)| commit.receipt);
            let results = Vec::from_iter(batch.iter().filter_map(|(commit, _)| commit.result.clone()));
            let done = self.client.xsettle(&self.config.stream, &self.config.group, Settle::Done, receipts);
            let done = done.each_note(RESULT_NOTE, results).call();
            self.receipts.batches_in_flight += 1;
            self.request(async move { ReceiptEvent::BatchCommitted(batch, done.await) });
        }
    }

    pub(super) fn batch_committed(&mut self, batch: Vec<(Commit, End)>, result: Result<Vec<Settled>, Error>) {
        self.receipts.batches_in_flight -= 1;
        let mut verdicts = result.unwrap_or_default().into_iter();
        for (commit, end) in batch {
            match verdicts.next() {
                Some(Settled::Stale) => self.committed(commit.receipt, end, Ok(Guarded::Stale)),
                Some(_) => self.committed(commit.receipt, end, Ok(Guarded::Applied(Vec::new()))),
                // A single job may have caused the error.
                None => self.commit_alone(commit, end),
            }
        }
    }
}
