//! Enforces the timeout of handlers that block their threads, and so cannot report it themselves.

use super::events::HandlerResult;
use crate::worker::Delivery;
use crate::worker::delivery::{Ownership, Requests};
use crate::{EntryId, Receipt};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use weir_env::time::Instant;

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A handler is *stuck* if its task has not reported its timeout this long after it was due.
const TIMEOUT_GRACE: Duration = Duration::from_secs(1);

/// When a handler's task began, if it has. The channel closes when the task ends.
type Began = watch::Receiver<Option<Instant>>;

/// The calls of a worker that has a handler timeout.
#[derive(Default)]
pub(super) struct Watchdog {
    calls: Vec<HandlerCall>,
    /// The handlers that have been reported as failed, and may still block their threads.
    stuck: BTreeMap<EntryId, Began>,
    next_check: Option<Instant>,
}

struct HandlerCall {
    id: EntryId,
    receipt: Option<Receipt>,
    /// The task or the watchdog reports the result, whichever closes these first.
    requests: Arc<AssertUnwindSafe<Mutex<Requests>>>,
    ownership: Arc<Ownership>,
    began: Began,
    is_in_batch: bool,
}

impl Watchdog {
    /// Watches a call. Its task must send its start time, and keep the sender until it ends.
    pub(super) fn add(&mut self, job: &Delivery, is_in_batch: bool) -> watch::Sender<Option<Instant>> {
        let (sender, began) = watch::channel(None);
        self.calls.push(HandlerCall {
            id: job.entry.id,
            receipt: job.receipt,
            requests: job.requests.clone(),
            ownership: job.ownership.clone(),
            began,
            is_in_batch,
        });
        self.next_check.get_or_insert_with(|| Instant::now() + CHECK_EVERY);
        sender
    }

    /// Returns the earlier call for an entry, if that may still block its thread.
    pub(super) fn stuck_call(&self, id: EntryId) -> Option<Began> {
        self.stuck.get(&id).cloned()
    }

    pub(super) fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// Sends a failure to `results` for each stuck handler, if a check is due.
    pub(super) fn check(
        &mut self,
        limit: Duration,
        results: &mpsc::UnboundedSender<HandlerResult>,
        now: Instant,
    ) {
        if self.next_check.is_none_or(|at| now < at) {
            return;
        }
        self.stuck.retain(|_, began| began.has_changed().is_ok());
        let calls = std::mem::take(&mut self.calls);
        for call in calls.into_iter().filter(|call| call.began.has_changed().is_ok()) {
            let took = now.saturating_duration_since(call.began.borrow().unwrap_or(now));
            if took < limit.saturating_add(TIMEOUT_GRACE) {
                self.calls.push(call);
                continue;
            }
            let HandlerCall { id, receipt, requests, ownership, began, is_in_batch } = call;
            let has_result = requests.lock().close().closed;
            if has_result {
                continue;
            }
            // The failure ends the receipt. Without one, the worker may keep the entry for a retry.
            if receipt.is_some() {
                ownership.set_lost(true);
            }
            // The retries of a batch must not wait for a thread that another of its jobs may block.
            if !is_in_batch {
                self.stuck.entry(id).or_insert(began);
            }
            let failure = Some(format!("not done within {limit:?}, and its thread is blocked"));
            let requests = Requests::default();
            let _ = results.send(HandlerResult { id, took, failure, receipt, requests });
        }
        self.next_check = (!self.calls.is_empty()).then(|| now + CHECK_EVERY);
    }
}
