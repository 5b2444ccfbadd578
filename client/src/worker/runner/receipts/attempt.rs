//! The state of one attempt at a job, from its take until the server has its result.

use super::records::{Record, is_cancelled};
use super::suspects::Permit;
use crate::worker::delivery::Ownership;
use crate::worker::runner::{Context, Event, GroupPolicy};
use crate::worker::tally::Charge;
use crate::{Client, EntryId, Receipt};
use std::ops::RangeInclusive;
use std::sync::Arc;
use std::time::Duration;
use weir_env::time::Instant;

pub(super) struct Attempt {
    pub(super) number: u64,
    /// See [`crate::TakenJob::together`].
    pub(super) together: Option<usize>,
    /// When the server last confirmed the lease.
    pub(super) confirmed: Instant,
    pub(super) ownership: Arc<Ownership>,
    /// Set if the job is a suspect.
    pub(super) permit: Option<Arc<Permit>>,
    pub(super) record: Option<Record>,
    /// The head of its run, if it is part of one.
    pub(super) run: Option<Receipt>,
    /// Counts the bytes of its writes and result until it is settled.
    pub(super) _charge: Option<Charge>,
}

impl Attempt {
    /// An overdue job waits for its renewal, because later jobs of its key may be finished by now.
    pub(super) fn can_start(&self) -> bool {
        let has_inputs = self.record.as_ref().is_none_or(|record| record.inputs.is_some());
        !self.ownership.is_overdue() && has_inputs
    }

    /// Whether the job is a suspect or on its last attempt.
    pub(super) fn is_at_risk(&self, policy: &GroupPolicy) -> bool {
        self.permit.is_some() || policy.is_last_attempt(self.number)
    }

    /// The largest batch for this job. The server lowers it each time that one of the job's batches fails as a whole.
    pub(super) fn batch_size_max(&self, policy: &GroupPolicy) -> usize {
        match self.together {
            _ if self.is_at_risk(policy) => 1,
            Some(limit) => limit,
            None if self.number == 1 => usize::MAX,
            None => 1,
        }
    }

    /// Notifies the handler, and reports the loss of the lease once, unless the job was cancelled.
    pub(super) fn report_stale(&self, cx: &Context, id: EntryId) {
        if self.ownership.is_lost() {
            return;
        }
        let silent = self.confirmed.elapsed();
        if let Some(record) = &self.record {
            let client = cx.client.clone();
            let stream = cx.config.stream.clone();
            let record_id = record.id.clone();
            cx.send(async move {
                if !is_cancelled(&client, &stream, record_id).await {
                    report_loss(&client, &stream, id, silent);
                }
                Event::Reported
            });
        } else {
            report_loss(&cx.client, &cx.config.stream, id, silent);
        }
        self.ownership.set_lost(true);
    }
}

fn report_loss(client: &Client, stream: &[u8], id: EntryId, silent: Duration) {
    tracing::warn!(
        target: "weir_client", %id, ?silent, "lost the lease on a job; consider a longer ACKWAIT"
    );
    client.options().observer.lost(stream, id, silent);
}

/// All possible receipts of an entry.
pub(super) fn receipts_of(id: EntryId) -> RangeInclusive<Receipt> {
    Receipt { id, fence: 0 }..=Receipt { id, fence: u64::MAX }
}
