//! Runs handlers on the application's runtime, counts their slots, and collects their results.

use super::context::Context;
use super::events::HandlerResult;
use super::inputs;
use super::watchdog::Watchdog;
use crate::handler_scope::IN_HANDLER;
use crate::worker::parking::Parking;
use crate::worker::{BatchHandler, Config, Delivery, Handler, HandlerError, Stop};
use crate::{Client, Error, Settle};
use futures_util::FutureExt;
use std::panic::AssertUnwindSafe;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use weir_env::time::{Instant, timeout};
use weir_env::{BoxFuture, TaskHandle};

/// How long after the handler timeout the whole runtime may stay blocked before the worker fails.
const BLOCKED_RUNTIME_MAX: Duration = Duration::from_secs(60);

/// Each call occupies a slot from its start until its engine calls [`Handlers::free_slot`].
pub(super) struct Handlers {
    handler: Handler,
    batch_handler: Option<BatchHandler>,
    runtime: Handle,
    slots: usize,
    occupied_slots: usize,
    /// The commits that keep a slot, but let another call use it.
    lenders: Parking,
    /// When a handler last started or finished, or the runtime last responded.
    last_progress: Instant,
    watchdog: Watchdog,
    sender: mpsc::UnboundedSender<HandlerResult>,
    pub(super) results: mpsc::UnboundedReceiver<HandlerResult>,
}

impl Handlers {
    pub(super) fn new(
        config: &Config,
        handler: Handler,
        batch_handler: Option<BatchHandler>,
        runtime: Handle,
        lenders: Parking,
        now: Instant,
    ) -> Handlers {
        let (sender, results) = mpsc::unbounded_channel();
        Handlers {
            handler,
            batch_handler,
            runtime,
            slots: config.concurrency,
            occupied_slots: 0,
            lenders,
            last_progress: now,
            watchdog: Watchdog::default(),
            sender,
            results,
        }
    }

    pub(super) fn idle_slots(&self) -> usize {
        (self.slots + self.lenders.count()).saturating_sub(self.occupied_slots)
    }

    pub(super) fn free_slot(&mut self) {
        self.occupied_slots -= 1;
    }

    pub(super) fn last_progress(&self) -> Instant {
        self.last_progress
    }

    pub(super) fn note_progress(&mut self) {
        self.last_progress = Instant::now();
    }

    pub(super) fn spawn(&mut self, cx: &Context, mut delivery: Delivery) -> TaskHandle {
        let id = delivery.entry.id;
        let receipt = delivery.receipt;
        let requests = delivery.requests.clone();
        let handler = self.handler.clone();
        let sender = self.sender.clone();
        let limit = cx.config.handler_timeout;
        let watched = limit.map(|_| self.watchdog.add(&delivery, false));
        let stuck = self.watchdog.stuck_call(id);
        let inputs = inputs::look_up(cx, &delivery);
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
            let took = began.elapsed();
            let _ = sender.send(HandlerResult { id, took, failure, receipt, requests });
        };
        self.occupied_slots += 1;
        self.note_progress();
        self.spawn_on_runtime(&cx.client, Box::pin(task))
    }

    /// Spawns the batch handler, which reports one result per job. Returns `None` without jobs.
    pub(super) fn spawn_batch(&mut self, cx: &Context, mut batch: Vec<Delivery>) -> Option<TaskHandle> {
        if batch.len() <= 1 {
            return batch.pop().map(|delivery| self.spawn(cx, delivery));
        }
        let handler = self.batch_handler.clone()?;
        let sender = self.sender.clone();
        let limit = cx.config.handler_timeout;
        let mut jobs = Vec::new();
        let mut watched = Vec::new();
        for delivery in &batch {
            jobs.push((delivery.entry.id, delivery.receipt, delivery.requests.clone()));
            if limit.is_some() {
                watched.push(self.watchdog.add(delivery, true));
            }
        }
        let call = async move { IN_HANDLER.scope((), handler(batch)).await };
        let task = async move {
            let began = Instant::now();
            for watched in &watched {
                watched.send_replace(Some(began));
            }
            let outcome = supervise(call, limit).await;
            let took = began.elapsed();
            let has_seen_loss = jobs.iter().any(|(.., requests)| requests.lock().has_seen_loss);
            let size = (!has_seen_loss).then_some(jobs.len());
            for (index, (id, receipt, requests)) in jobs.into_iter().enumerate() {
                let mut requests = requests.lock().close();
                let failure = match &outcome {
                    Ok(Ok(failures)) => failures.get(index).cloned().flatten(),
                    // Any of the jobs may be the cause, so none fails permanently.
                    Ok(Err(error)) | Err(error) => {
                        let is_fatal = matches!(requests.on_error, Some((Settle::Fatal, _)));
                        if outcome.is_err() || is_fatal {
                            requests.on_error = None;
                        }
                        requests.fails_with = size;
                        Some(error.message.clone())
                    }
                };
                requests.on_error.take_if(|_| failure.is_none());
                if !requests.closed {
                    let _ = sender.send(HandlerResult { id, took, failure, receipt, requests });
                }
            }
        };
        self.occupied_slots += 1;
        self.note_progress();
        Some(self.spawn_on_runtime(&cx.client, Box::pin(task)))
    }

    /// When [`Handlers::fail_stuck`] has work next.
    pub(super) fn next_timer(&self) -> Option<Instant> {
        self.watchdog.next_check()
    }

    /// Reports the timeouts of stuck handlers, which frees their slots.
    pub(super) fn fail_stuck(&mut self, config: &Config, now: Instant) {
        if let Some(limit) = config.handler_timeout {
            self.watchdog.check(limit, &self.sender, now);
        }
    }

    /// Waits for a runtime that has made no progress within the handler timeout.
    ///
    /// A blocked runtime can run no other job, so the loop lets the leases expire, and other
    /// workers get the jobs. Fails if the runtime does not recover.
    pub(super) async fn wait_for_runtime(
        &mut self,
        client: &Client,
        config: &Config,
        stop: &watch::Receiver<Stop>,
    ) -> Result<(), Error> {
        let Some(limit) = config.handler_timeout else { return Ok(()) };
        if self.occupied_slots == 0 || self.last_progress.elapsed() <= limit {
            return Ok(());
        }
        let probe = self.spawn_on_runtime(client, Box::pin(async {}));
        let mut stop = stop.clone();
        let is_aborted = async move { stop.wait_for(|stop| *stop == Stop::Now).await.is_ok() };
        let has_failed = tokio::select! {
            biased;
            result = timeout(BLOCKED_RUNTIME_MAX, probe.join()) => result.is_err(),
            true = is_aborted => false,
        };
        // A topic member loses its partitions instead, and can get them back.
        if has_failed && config.valid_until.is_none() {
            let why = "handlers have blocked every thread of the runtime; restart the process, and \
                       move blocking calls to spawn_blocking";
            return Err(Error::Invalid(why.into()));
        }
        self.note_progress();
        Ok(())
    }

    fn spawn_on_runtime(&self, client: &Client, task: BoxFuture<'static, ()>) -> TaskHandle {
        let _runtime = self.runtime.enter();
        client.env().spawn.spawn("weir-client handler", task)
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
