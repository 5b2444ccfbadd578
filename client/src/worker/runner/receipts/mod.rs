//! The worker's jobs with receipts.
//!
//! These are tracked per attempt, apart from the entries that `XREADGROUP` delivers. A worker holds both kinds for a
//! while after a policy, a permission or the format level has changed, and finishes each in the way that it was read.
//!
//! | Module | Job |
//! |---|---|
//! | `take` | decides whether to use receipts, takes jobs, and starts their handlers |
//! | `leases` | renews leases, and reports their loss |
//! | `records` | reads inputs, sends progress, and lets go of cancelled jobs |
//! | `settle` | sends the results of handlers |
//! | `batches` | stores the results of many jobs with one command |
//! | `suspects` | decides when the process may hold a job whose last attempt had no result |
//! | `takeover` | does so for an ordered partition, without changing its order |
//! | `buffer` | starts or returns the jobs of a worker that takes ahead or handles batches |
//! | `demand` | decides what such a worker takes |
//! | `pace` | sizes its buffer |
//! | `runs` | keeps consecutive jobs of an ordering key in order |
//! | `gather` | forms the batches of a batch handler |

mod batches;
mod buffer;
mod demand;
mod gather;
mod leases;
mod pace;
mod records;
mod runs;
mod settle;
mod suspects;
mod take;
mod takeover;

use super::{End, Runner};
use crate::worker::delivery::Ownership;
use crate::worker::receipt_ops::{Commit, FullWarning, Outcome, Settlement};
use crate::worker::tally::Charge;
use crate::{EntryId, Error, Guarded, JobStatus, PendingEntry, Receipt, Settled, TakenJob};
use buffer::Buffer;
use bytes::Bytes;
use demand::Demand;
use records::Record;
use runs::Run;
use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::Arc;
use suspects::{Permit, Suspects};
use takeover::Takeover;
use weir_env::TaskHandle;
use weir_env::time::Instant;

#[derive(Default)]
pub(super) struct Receipts {
    support: Support,
    suspects: Suspects,
    takeover: Takeover,
    buffer: Buffer,
    demand: Demand,
    runs: BTreeMap<Receipt, Run>,
    has_warned_of_no_buffer: bool,
    /// The attempts that wait for a handler, are being handled, or are committing their writes.
    held: BTreeMap<Receipt, (Attempt, Stage)>,
    /// The attempts whose results the server has yet to confirm.
    finished: BTreeMap<Receipt, (Attempt, Settlement)>,
    /// The attempt numbers of unconfirmed successes that did not depend on their receipts.
    successes: BTreeMap<EntryId, u64>,
    /// The token of the next `XTAKE`. It changes only after one has returned jobs.
    token: Option<Bytes>,
    /// Whether a lost reply may have delivered jobs under that token.
    in_doubt: bool,
    /// The number of settlements in flight.
    settling: usize,
    /// The commits that wait for the next batch. Their attempts are still held.
    unsent: Vec<(Commit, End)>,
    batches_in_flight: usize,
    renewing: bool,
    /// The number of consecutive renewals that have failed.
    failed_renewals: u32,
    /// When to renew next, or `None` if no attempt needs it.
    next_renewal: Option<Instant>,
    /// A lower bound on `confirmed` of the held attempts that are not overdue.
    oldest_confirmed: Option<Instant>,
    full_warning: FullWarning,
}

/// Whether the server accepts `XTAKE` and `XSETTLE` from this user.
#[derive(Default, Clone, Copy, PartialEq)]
enum Support {
    #[default]
    Untested,
    Available,
    Rejected {
        until: Instant,
    },
}

struct Attempt {
    number: u64,
    /// When the server last confirmed the lease.
    confirmed: Instant,
    ownership: Arc<Ownership>,
    /// Set if the job is a suspect.
    permit: Option<Arc<Permit>>,
    record: Option<Record>,
    /// The head of its run, if it is part of one.
    run: Option<Receipt>,
    /// Counts the bytes of its writes and result until it is settled.
    _charge: Option<Charge>,
}

impl Attempt {
    /// An overdue job waits for its renewal, because later jobs of its key may be finished by now.
    fn can_start(&self) -> bool {
        !self.ownership.is_overdue() && self.record.as_ref().is_none_or(|record| record.inputs.is_some())
    }
}

enum Stage {
    Ready(TakenJob),
    Running(Arc<TaskHandle>),
    Committing,
}

/// The result of a request.
pub(super) enum ReceiptEvent {
    Probed(Result<(), Error>),
    Listed(Result<Vec<PendingEntry>, Error>),
    Waited,
    Taken {
        sent: Instant,
        result: Result<Vec<TakenJob>, Error>,
    },
    Renewed {
        sent: Instant,
        receipts: Vec<Receipt>,
        outcome: Outcome,
    },
    Settled(Vec<Receipt>, Outcome),
    Committed(Receipt, Box<End>, Result<Guarded, Error>),
    BatchCommitted(Vec<(Commit, End)>, Result<Vec<Settled>, Error>),
    RunCommitted(Receipt, Vec<(Commit, End)>, Option<Vec<Settled>>),
    InputsRead(Receipt, Result<Vec<JobStatus>, Error>),
    /// A progress note found that its receipt is stale.
    Stale(Receipt),
    /// The request has passed on its own result.
    Reported,
}

impl Receipts {
    /// Workers with a custom environment share no state, because a simulation has many processes and clocks in one.
    pub(super) fn new(has_custom_env: bool) -> Receipts {
        let suspects = if has_custom_env { Suspects::default() } else { Suspects::of_process() };
        Receipts { suspects, ..Receipts::default() }
    }

    pub(super) fn held_count(&self) -> usize {
        self.held.len()
    }

    pub(super) fn finished_count(&self) -> usize {
        self.finished.len()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.held.is_empty() && self.finished.is_empty()
    }

    pub(super) fn has_ready(&self) -> bool {
        self.held.values().any(|(_, stage)| matches!(stage, Stage::Ready(_)))
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = &EntryId> {
        self.held.keys().chain(self.finished.keys()).map(|receipt| &receipt.id)
    }

    /// Cancels the handlers, and notifies any tasks that they have given their delivery to.
    pub(super) fn abort(&self) {
        for (attempt, stage) in self.held.values() {
            if let Stage::Running(task) = stage {
                task.abort();
                attempt.ownership.set_overdue(true);
            }
        }
    }
}

/// All possible receipts of an entry.
fn receipts_of(id: EntryId) -> RangeInclusive<Receipt> {
    Receipt { id, fence: 0 }..=Receipt { id, fence: u64::MAX }
}

impl Runner {
    /// Starts the work that is due for the jobs that the worker has taken.
    pub(super) fn advance_attempts(&mut self, now: Instant, stopping: bool) {
        self.maintain_leases(now);
        if self.has_buffer() {
            self.advance_buffer(now, stopping);
        } else {
            self.start_attempts();
        }
        self.send_settlements(now);
        self.send_batches();
        self.release_unreceived(now, stopping);
    }

    pub(super) fn on_receipt_event(&mut self, event: ReceiptEvent) {
        match event {
            ReceiptEvent::Probed(result) => self.probed(result),
            ReceiptEvent::Listed(result) => self.takeover_listed(result),
            ReceiptEvent::Waited => self.reading = false,
            ReceiptEvent::Taken { sent, result } => self.jobs_taken(sent, result),
            ReceiptEvent::Renewed { sent, receipts, outcome } => self.leases_renewed(sent, receipts, outcome),
            ReceiptEvent::Settled(receipts, outcome) => self.attempts_settled(&receipts, outcome),
            ReceiptEvent::Committed(receipt, end, result) => self.committed_alone(receipt, *end, result),
            ReceiptEvent::RunCommitted(head, jobs, verdicts) => self.run_committed(head, jobs, verdicts),
            ReceiptEvent::BatchCommitted(batch, result) => self.batch_committed(batch, result),
            ReceiptEvent::InputsRead(receipt, result) => self.inputs_read(receipt, result),
            ReceiptEvent::Stale(receipt) => self.lose_lease(receipt),
            ReceiptEvent::Reported => {}
        }
    }

    fn request(&self, future: impl Future<Output = ReceiptEvent> + Send + 'static) {
        self.ask(async move { super::Event::Receipt(future.await) });
    }
}
