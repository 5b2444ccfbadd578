//! The messages that handlers and completed requests send to the event loop.

use crate::worker::Taken;
use crate::worker::delivery::Requests;
use crate::worker::ops::{Releases, Whose};
use crate::worker::receipt_ops::{Commit, Outcome};
use crate::{Entry, EntryId, Error, Guarded, JobStatus, PendingEntry, Policy};
use crate::{Receipt, Settled, TakenJob};
use std::time::Duration;
use weir_env::time::Instant;

/// The result of a handler call for one job.
pub(super) struct HandlerResult {
    pub(super) id: EntryId,
    pub(super) took: Duration,
    pub(super) failure: Option<String>,
    pub(super) receipt: Option<Receipt>,
    pub(super) requests: Requests,
}

impl HandlerResult {
    /// Whether the handler succeeded, and has something to store with the acknowledgement.
    pub(super) fn needs_commit(&self) -> bool {
        let has_output = !self.requests.writes.is_empty() || self.requests.result.is_some();
        self.failure.is_none() && has_output
    }
}

/// The result of a successful handler whose commit the server has yet to confirm.
pub(super) struct Success {
    pub(super) commit: Commit,
    pub(super) handled: HandlerResult,
}

impl Success {
    /// Moves the handler's writes and result into a commit.
    pub(super) fn new(receipt: Receipt, has_record: bool, mut handled: HandlerResult) -> Success {
        let writes = std::mem::take(&mut handled.requests.writes);
        let result = handled.requests.result.take();
        let progress = handled.requests.last_progress();
        Success { commit: Commit { receipt, has_record, writes, result, progress }, handled }
    }
}

/// The result of a request.
pub(super) enum Event {
    Entry(EntryEvent),
    Receipt(ReceiptEvent),
    PolicyChecked(Result<Option<Box<Policy>>, Error>),
    ConsumersRemoved(Result<u64, Error>),
    /// The request has passed on its own result.
    Reported,
}

/// The result of a request for the engine without receipts.
pub(super) enum EntryEvent {
    Read { has_counts: bool, result: Result<Vec<Taken>, Error> },
    // The flag in these two results is `true` if there may be more pending entries.
    Claimed(Whose, Result<(Vec<Taken>, bool), Error>),
    StraysReleased(Result<bool, Error>),
    GroupCreated(Result<(), Error>),
    Renewed { sent: Instant, ids: Vec<EntryId>, lost: Result<Vec<EntryId>, Error> },
    Redelivered(EntryId, Result<Option<Entry>, Error>),
    DeadLettered(EntryId, String, Result<(), Error>),
    Acked(Vec<EntryId>, Result<(), Error>),
    Released(Releases, Result<(), Error>),
    GivenBack(Result<u64, Error>),
}

/// The result of a request for the engine with receipts.
pub(super) enum ReceiptEvent {
    Probed(Result<(), Error>),
    TakeoverListed(Result<Vec<PendingEntry>, Error>),
    TakeoverResumed,
    Taken { sent: Instant, result: Result<Vec<TakenJob>, Error> },
    InputsRead(Receipt, Result<Vec<JobStatus>, Error>),
    Renewed { sent: Instant, receipts: Vec<Receipt>, outcome: Outcome },
    StaleProgress(Receipt),
    Settled(Vec<Receipt>, Outcome),
    Committed(Receipt, Box<HandlerResult>, Result<Guarded, Error>),
    BatchCommitted(Vec<Success>, Result<Vec<Settled>, Error>),
    RunCommitted { head: Receipt, jobs: Vec<Success>, verdicts: Option<Vec<Settled>> },
}

impl From<EntryEvent> for Event {
    fn from(event: EntryEvent) -> Event {
        Event::Entry(event)
    }
}

impl From<ReceiptEvent> for Event {
    fn from(event: ReceiptEvent) -> Event {
        Event::Receipt(event)
    }
}
