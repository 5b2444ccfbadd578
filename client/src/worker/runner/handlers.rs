//! Runs handlers on the application's runtime, and enforces their timeout even if they block their threads.

use super::{End, Runner};
use crate::handler_scope::IN_HANDLER;
use crate::worker::delivery::{Ownership, Requests};
use crate::worker::{Delivery, HandlerError, Stop};
use crate::{EntryId, Error, Receipt, Settle};
use futures_util::FutureExt;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::watch;
use weir_env::time::{Instant, timeout};
use weir_env::{BoxFuture, TaskHandle};

const CHECK_EVERY: Duration = Duration::from_millis(250);
/// A handler is *stuck* if its task has not reported its timeout this long after it was due.
const TIMEOUT_GRACE: Duration = Duration::from_secs(1);
/// How much longer than the handler timeout the whole runtime may be blocked before the worker fails.
const BLOCKED_RUNTIME_MAX: Duration = Duration::from_secs(60);

/// When a handler's task began, if it has. The channel closes when the task ends.
type Began = watch::Receiver<Option<Instant>>;

/// The calls of a worker that has a handler timeout.
#[derive(Default)]
pub(super) struct Watchdog {
    calls: Vec<HandlerCall>,
    /// The handlers that have been reported as failed, and may still block their threads.
    stuck: BTreeMap<EntryId, Began>,
    pub(super) next_check: Option<Instant>,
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
    fn add(&mut self, delivery: &Delivery, is_in_batch: bool) -> watch::Sender<Option<Instant>> {
        let (sender, began) = watch::channel(None);
        let (id, receipt, requests) = (delivery.entry.id, delivery.receipt, delivery.requests.clone());
        self.calls.push(HandlerCall {
            id,
            receipt,
            requests,
            ownership: delivery.ownership.clone(),
            began,
            is_in_batch,
        });
        self.next_check.get_or_insert_with(|| Instant::now() + CHECK_EVERY);
        sender
    }
}

impl Runner {
    pub(super) fn spawn_handler(&mut self, mut delivery: Delivery) -> TaskHandle {
        let (id, receipt, requests) = (delivery.entry.id, delivery.receipt, delivery.requests.clone());
        let (handler, ends) = (self.handler.clone(), self.ends.0.clone());
        let limit = self.config.handler_timeout;
        let watched = limit.map(|_| self.watchdog.add(&delivery, false));
        let stuck = self.watchdog.stuck.get(&id).cloned();
        let inputs = self.look_up_inputs(&delivery);
        let call = async move {
            // Otherwise each retry of one job would block another thread.
            if let Some(mut earlier) = stuck {
                while earlier.changed().await.is_ok() {}
            }
            if let Some(inputs) = inputs {
                delivery.inputs = inputs.await.map_err(HandlerError::new)??.into();
            }
            IN_HANDLER.scope((), handler(delivery)).await
        };
        let task = async move {
            let began = Instant::now();
            if let Some(watched) = &watched {
                watched.send_replace(Some(began));
            }
            let outcome = supervise(call, limit).await;
            let mut requests = requests.lock().close();
            if requests.closed {
                return;
            }
            // A panic or a timeout is always an ordinary failure.
            requests.on_error.take_if(|_| !matches!(outcome, Ok(Err(_))));
            let failure = outcome.flatten().err().map(|error| error.message);
            let _ = ends.send(End { id, took: began.elapsed(), failure, receipt, requests });
        };
        self.running += 1;
        self.last_progress = Instant::now();
        self.spawn_on_handler_runtime(Box::pin(task))
    }

    /// Spawns the batch handler, which reports one result per job. Returns `None` if there is nothing to call.
    pub(super) fn spawn_batch(&mut self, mut deliveries: Vec<Delivery>) -> Option<TaskHandle> {
        if deliveries.len() <= 1 {
            return deliveries.pop().map(|delivery| self.spawn_handler(delivery));
        }
        let (handler, ends, limit) =
            (self.batch_handler.clone()?, self.ends.0.clone(), self.config.handler_timeout);
        let (mut jobs, mut watched) = (Vec::new(), Vec::new());
        for delivery in &deliveries {
            jobs.push((delivery.entry.id, delivery.receipt, delivery.requests.clone()));
            if limit.is_some() {
                watched.push(self.watchdog.add(delivery, true));
            }
        }
        let call = async move { IN_HANDLER.scope((), handler(deliveries)).await };
        let task = async move {
            let began = Instant::now();
            for watched in &watched {
                watched.send_replace(Some(began));
            }
            let outcome = supervise(call, limit).await;
            let took = began.elapsed();
            for (index, (id, receipt, requests)) in jobs.into_iter().enumerate() {
                let mut requests = requests.lock().close();
                let failure = match &outcome {
                    Ok(Ok(failures)) => failures.get(index).cloned().flatten(),
                    // Any of the jobs may be the cause, so none fails permanently.
                    Ok(Err(error)) | Err(error) => {
                        requests.on_error.take_if(|(action, _)| outcome.is_err() || *action == Settle::Fatal);
                        Some(error.message.clone())
                    }
                };
                requests.on_error.take_if(|_| failure.is_none());
                if !requests.closed {
                    let _ = ends.send(End { id, took, failure, receipt, requests });
                }
            }
        };
        self.running += 1;
        self.last_progress = Instant::now();
        Some(self.spawn_on_handler_runtime(Box::pin(task)))
    }

    /// Reports the timeouts of stuck handlers, which frees their slots.
    pub(super) fn fail_stuck_handlers(&mut self, now: Instant) {
        let Watchdog { calls, stuck, next_check } = &mut self.watchdog;
        let is_due = next_check.is_some_and(|at| at <= now);
        let Some(limit) = self.config.handler_timeout.filter(|_| is_due) else { return };
        stuck.retain(|_, began| began.has_changed().is_ok());
        for call in std::mem::take(calls).into_iter().filter(|call| call.began.has_changed().is_ok()) {
            let took = now.saturating_duration_since(call.began.borrow().unwrap_or(now));
            if took < limit.saturating_add(TIMEOUT_GRACE) {
                calls.push(call);
                continue;
            }
            let HandlerCall { id, receipt, requests, ownership, began, is_in_batch } = call;
            let has_result = requests.lock().close().closed;
            if !has_result {
                // The failure ends the receipt. Without one, the worker may keep the entry for a retry.
                if receipt.is_some() {
                    ownership.set_lost(true);
                }
                // The retries of a batch must not wait for a thread that another of its jobs may be blocking.
                if !is_in_batch {
                    stuck.entry(id).or_insert(began);
                }
                let failure = Some(format!("not done within {limit:?}, and its thread is blocked"));
                let _ = self.ends.0.send(End { id, took, failure, receipt, requests: Requests::default() });
            }
        }
        *next_check = (!calls.is_empty()).then(|| now + CHECK_EVERY);
    }

    /// A blocked runtime can run no other job. After the handler timeout the loop therefore waits for the runtime, so that
    /// the leases expire and other workers get the jobs. Fails if the runtime does not recover.
    pub(super) async fn wait_for_stuck_runtime(&mut self) -> Result<(), Error> {
        let limit = self.config.handler_timeout;
        if self.running == 0 || limit.is_none_or(|limit| self.last_progress.elapsed() <= limit) {
            return Ok(());
        }
        let probe = self.spawn_on_handler_runtime(Box::pin(async {}));
        let mut stop = self.stop.clone();
        let is_aborted = async move { stop.wait_for(|stop| *stop == Stop::Now).await.is_ok() };
        let has_failed = tokio::select! {
            biased;
            result = timeout(BLOCKED_RUNTIME_MAX, probe.join()) => result.is_err(),
            true = is_aborted => false,
        };
        // A topic member loses its partitions instead, and can get them back.
        if has_failed && self.config.valid_until.is_none() {
            return Err(Error::Invalid(
                "handlers have blocked every thread of the runtime; restart the process, and move blocking calls to \
                 spawn_blocking".into(),
            ));
        }
        self.last_progress = Instant::now();
        Ok(())
    }

    fn spawn_on_handler_runtime(&self, task: BoxFuture<'static, ()>) -> TaskHandle {
        let _runtime = self.handler_runtime.enter();
        self.client.env().spawn.spawn("weir-client handler", task)
    }
}

/// Runs a handler call. Fails if it panics or exceeds `limit`.
async fn supervise<F: Future>(call: F, limit: Option<Duration>) -> Result<F::Output, HandlerError> {
    let run = AssertUnwindSafe(call).catch_unwind();
    let outcome = match limit {
        None => run.await,
        Some(limit) => {
            timeout(limit, run).await.map_err(|_| HandlerError::new(format!("not done within {limit:?}")))?
        }
    };
    outcome.map_err(|panic| HandlerError::new(format!("panicked: {}", text_of(&*panic))))
}

/// Extracts the message from a panic payload.
fn text_of(panic: &(dyn std::any::Any + Send)) -> &str {
    let text = panic.downcast_ref::<&str>().copied();
    text.or_else(|| panic.downcast_ref::<String>().map(String::as_str)).unwrap_or("without a text")
}
