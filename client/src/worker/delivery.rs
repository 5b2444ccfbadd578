//! The handler's view of an attempt, and the requests that it leaves for the worker.

use crate::command::Cmd;
use crate::commands::records::AFTER_FIELD;
use crate::{Call, Entry, Error, JobStatus, Receipt, Settle};
use bytes::Bytes;
use parking_lot::Mutex;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use tokio::sync::{Notify, watch};

/// The server rejects a longer delay.
const DELAY_MAX: Duration = Duration::from_secs(365 * 24 * 3600);

/// An entry passed to a worker's handler.
#[derive(Debug, Clone)]
pub struct Delivery {
    /// The key of the stream that contains the entry.
    pub stream: Bytes,
    /// The entry.
    pub entry: Entry,
    /// The number of this attempt: how often the entry was delivered to any consumer in the group, including this time.
    pub deliveries: u64,
    pub(super) receipt: Option<Receipt>,
    pub(super) previous_error: Option<String>,
    pub(super) record_id: Option<String>,
    pub(super) inputs: Arc<[JobStatus]>,
    pub(super) ownership: Arc<Ownership>,
    /// The wrapper keeps `Delivery` unwind safe. No panic can leave the requests half changed.
    pub(super) requests: Arc<AssertUnwindSafe<Mutex<Requests>>>,
}

/// What a handler has asked for.
#[derive(Debug, Default)]
pub(super) struct Requests {
    /// The writes to commit if it succeeds.
    pub(super) writes: Vec<Cmd>,
    /// The JSON to store in the job's record if it succeeds.
    pub(super) result: Option<Bytes>,
    /// Holds its latest progress as JSON, if the job has a record.
    pub(super) progress: Option<watch::Sender<Option<Bytes>>>,
    /// The action and delay if it returns an error.
    pub(super) on_error: Option<(Settle, Option<Duration>)>,
    /// Whether it has read its receipt, or has seen that its lease is lost. It may then succeed without doing its work.
    pub(super) depends_on_lease: bool,
    /// Whether it has seen that its lease is lost. It may then skip the other jobs of its batch.
    pub(super) has_seen_loss: bool,
    /// The size of its batch, if that has failed as a whole.
    pub(super) fails_with: Option<usize>,
    /// Whether the call already has a result.
    pub(super) closed: bool,
}

impl Requests {
    pub(super) fn last_progress(&self) -> Option<Bytes> {
        self.progress.as_ref()?.borrow().clone()
    }

    fn note_loss(&mut self) {
        self.depends_on_lease = true;
        self.has_seen_loss = true;
    }

    /// Takes the requests of a handler that has finished.
    pub(super) fn close(&mut self) -> Requests {
        std::mem::replace(self, Requests { closed: true, ..Requests::default() })
    }
}

impl Delivery {
    /// Returns `false` once the worker has detected that it no longer owns the entry, or that the job was cancelled.
    ///
    /// Another consumer can claim the entry if a process pause or network failure prevents renewal for
    /// longer than the lease. Detection is delayed, so `true` does not guarantee ownership.
    pub fn is_ours(&self) -> bool {
        let is_lost = self.ownership.is_lost();
        if is_lost {
            self.requests.lock().note_loss();
        }
        !is_lost
    }

    /// Waits until [`is_ours`](Self::is_ours) becomes `false`. With a receipt, it also returns when the worker has been
    /// unable to renew the lease for a whole `ACKWAIT`, as in a network partition.
    ///
    /// The worker does not cancel the handler. A handler that stops early must return an error, because `Ok` still
    /// acknowledges a job that nobody else has taken. This method is cancel safe.
    pub async fn lease_lost(&self) {
        loop {
            let changed = self.ownership.changed.notified();
            if self.ownership.is_lost() || self.ownership.is_overdue() {
                self.requests.lock().note_loss();
                return;
            }
            changed.await;
        }
    }

    /// Returns the receipt of this attempt, if the worker [uses receipts](crate::Client::worker#receipts).
    ///
    /// Use it as a fencing token, or to [guard](crate::XSettle::guard) a checkpoint with [`Settle::Renew`].
    pub fn receipt(&self) -> Option<Receipt> {
        self.requests.lock().depends_on_lease = true;
        self.receipt
    }

    /// Returns the last error text that an earlier attempt recorded. It is always `None` without a receipt.
    pub fn previous_error(&self) -> Option<&str> {
        self.previous_error.as_deref()
    }

    /// Returns the id of the job's record, if it has one for this group. It is always `None` without a receipt.
    pub fn record_id(&self) -> Option<&str> {
        self.record_id.as_deref()
    }

    /// Returns the records of the jobs that this one was submitted to run after, in their given order.
    ///
    /// All have ended. Unless the job allows failures, all are done.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Invalid`], and calls [`give_up`](Self::give_up), if the job was submitted with inputs but has no
    /// record for this group.
    pub fn inputs(&self) -> Result<&[JobStatus], Error> {
        if self.inputs.is_empty() && self.entry.get(AFTER_FIELD).is_some() {
            self.give_up();
            let why =
                "the job's inputs are unavailable: its record is no longer kept, or belongs to another group";
            return Err(Error::Invalid(why.into()));
        }
        Ok(&self.inputs)
    }

    /// Adds a write that commits atomically with the job's acknowledgement, and therefore exactly once.
    ///
    /// The writes run in order after the handler returns `Ok`. They are discarded if it fails or its receipt is stale.
    /// If one of them fails, none takes effect, and the attempt fails with that error. In database 0, their keys must be
    /// in the stream's slot.
    ///
    /// # Errors
    ///
    /// Returns [`Error::Unsupported`] if the attempt has no receipt, which
    /// [`require_receipts`](crate::WorkerBuilder::require_receipts) rules out. Returns [`Error::Invalid`] if the handler
    /// has already finished.
    pub fn attach<T>(&self, write: Call<T>) -> Result<(), Error> {
        self.attach_cmd(write.cmd)
    }

    pub(super) fn attach_cmd(&self, write: Cmd) -> Result<(), Error> {
        self.receipt.ok_or_else(super::receipt_ops::unsupported)?;
        let mut requests = self.requests.lock();
        if requests.closed {
            return Err(Error::Invalid("a write must be attached before the handler returns".into()));
        }
        requests.writes.push(write);
        Ok(())
    }

    /// If the handler returns an error, retries after `delay` instead of the back-off. The maximum is 365 days.
    ///
    /// Under a policy, this needs a receipt. Without one, the policy's back-off applies.
    pub fn retry_after(&self, delay: Duration) {
        self.requests.lock().on_error = Some((Settle::Fail, Some(delay.min(DELAY_MAX))));
    }

    /// Like [`retry_after`](Self::retry_after), but with a receipt the attempt does not count toward the limit.
    pub fn postpone(&self, delay: Duration) {
        self.requests.lock().on_error = Some((Settle::Silent, Some(delay.min(DELAY_MAX))));
    }

    /// If the handler returns an error, treats this attempt as the last one.
    ///
    /// Under a policy, this needs a receipt. Without one, the job uses its remaining attempts.
    pub fn give_up(&self) {
        self.requests.lock().on_error = Some((Settle::Fatal, None));
    }
}

/// What the worker knows about its lease on an entry.
#[derive(Debug, Default)]
pub(super) struct Ownership {
    /// The server has shown that the lease is lost.
    lost: AtomicBool,
    /// The lease may have expired, but a renewal can still confirm it.
    overdue: AtomicBool,
    changed: Notify,
}

impl Ownership {
    pub(super) fn is_lost(&self) -> bool {
        self.lost.load(Ordering::Acquire)
    }

    pub(super) fn is_overdue(&self) -> bool {
        self.overdue.load(Ordering::Acquire)
    }

    pub(super) fn set_lost(&self, lost: bool) {
        self.set(&self.lost, lost);
    }

    pub(super) fn set_overdue(&self, overdue: bool) {
        self.set(&self.overdue, overdue);
    }

    fn set(&self, flag: &AtomicBool, value: bool) {
        if flag.swap(value, Ordering::AcqRel) != value {
            self.changed.notify_waiters();
        }
    }
}
