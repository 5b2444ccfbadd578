//! The worker's event loop, which drives two engines and decides which of them reads next.
//!
//! The loop runs on the client's IO thread, with its requests as concurrent futures. Handlers run
//! as tasks on the application's runtime. Both report back to the loop as events.
//!
//! [`Entries`] reads with `XREADGROUP`, and [`Receipts`] with `XTAKE`. Both hold work for a while
//! after a policy, a permission or the format level has changed, and each finishes its own.

mod context;
mod entries;
mod events;
mod handlers;
mod inputs;
mod policy;
mod receipts;
mod watchdog;

use super::parking::Parking;
use super::{BatchHandler, Config, Handler, Stop, WorkDone, receipt_ops};
use crate::{Client, Error, Policy, router::jittered};
use context::{Context, IDS_MAX};
use entries::Entries;
use events::{EntryEvent, Event, HandlerResult, ReceiptEvent, Success};
use futures_util::{FutureExt, StreamExt};
use handlers::Handlers;
use policy::{GroupPolicy, PolicyChange};
use receipts::{Receipts, Shared};
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::watch;
use weir_env::time::{Instant, sleep_until};

/// How long the loop of a worker with a buffer may keep the connections on its thread waiting.
const YIELD_EVERY: Duration = Duration::from_millis(1);

pub(super) struct Runner {
    handlers: Handlers,
    stop: watch::Receiver<Stop>,
    policy: GroupPolicy,
    entries: Entries,
    receipts: Receipts,
    /// When to remove idle consumers next.
    next_sweep: Instant,
    cx: Context,
}

impl Runner {
    pub(super) fn new(
        client: Client,
        config: Config,
        handler: Handler,
        batch_handler: Option<BatchHandler>,
        handler_runtime: Handle,
        stop: watch::Receiver<Stop>,
    ) -> Runner {
        let now = Instant::now();
        let handles_batches = batch_handler.is_some();
        let receipts = Receipts::new(client.options().custom_env);
        let cx = Context::new(client, config, handles_batches, now);
        // With a buffer, no commit keeps a slot.
        let lenders = if cx.has_buffer() { Parking::default() } else { receipts.parking().clone() };
        Runner {
            handlers: Handlers::new(&cx.config, handler, batch_handler, handler_runtime, lenders, now),
            stop,
            policy: GroupPolicy::new(&cx.config, now),
            entries: Entries::new(&cx.config, now),
            receipts,
            next_sweep: now + cx.config.lease / 4,
            cx,
        }
    }

    pub(super) async fn run(mut self) -> Result<WorkDone, Error> {
        let mut yielded = Instant::now();
        loop {
            let Context { client, config, .. } = &self.cx;
            if let Err(error) = self.handlers.wait_for_runtime(client, config, &self.stop).await {
                self.cx.note_failure(&error);
                break;
            }
            let now = Instant::now();
            let stop = *self.stop.borrow_and_update();
            // Another member may own the partition by now.
            let has_expired = self.cx.valid_until().is_some_and(|until| until <= now);
            if stop == Stop::Now || has_expired {
                break;
            }
            if self.cx.config.require_receipts
                && self.cx.fatal.is_none()
                && self.policy.is_determined()
                && !self.receipts.is_usable(&self.policy, now)
            {
                self.cx.note_failure(&receipt_ops::unsupported());
            }
            let stopping = stop != Stop::No || self.cx.fatal.is_some();
            self.advance(now, stopping);
            if stopping && self.is_idle() {
                break;
            }
            let wake = self.next_timer(now, stopping);
            tokio::select! {
                biased;
                // Dropping the handle requests a stop and closes the channel. A closed channel is
                // always ready, so the pattern disables this branch, which would starve the rest.
                Ok(()) = self.stop.changed() => {}
                Some(handled) = self.handlers.results.recv() => self.on_handled(handled),
                Some(event) = self.cx.requests.next() => self.on_event(event),
                () = self.receipts.parking().slot_freed() => {}
                () = sleep_until(wake) => {}
            }
            if self.cx.has_buffer() {
                if yielded.elapsed() >= YIELD_EVERY {
                    tokio::task::yield_now().await;
                    yielded = Instant::now();
                }
                self.drain_events();
            }
        }
        self.entries.abort();
        self.receipts.abort();
        match self.cx.fatal {
            Some(error) => Err(error),
            None => Ok(self.cx.totals),
        }
    }

    fn is_idle(&self) -> bool {
        !self.cx.is_fetching() && self.entries.is_idle() && self.receipts.is_idle()
    }

    /// Borrows the engine with receipts together with the state that it works on.
    fn split(&mut self) -> (&mut Receipts, Shared<'_>) {
        let Runner { cx, policy, handlers, entries, receipts, .. } = self;
        (receipts, Shared { cx, policy, handlers, entries })
    }

    /// Starts all work that is due.
    fn advance(&mut self, now: Instant, stopping: bool) {
        self.handlers.fail_stuck(&self.cx.config, now);
        self.entries.advance(&self.cx, &mut self.policy, &mut self.handlers, now, stopping);
        let (receipts, shared) = self.split();
        receipts.advance(shared, now, stopping);
        if stopping || self.cx.is_backing_off(now) {
            return;
        }
        self.policy.check(&self.cx, now);
        if self.policy.is_determined() {
            self.sweep(now);
            self.fetch(now);
        }
    }

    /// Removes idle consumers if a sweep is due.
    fn sweep(&mut self, now: Instant) {
        let Context { client, config, .. } = &self.cx;
        if self.policy.get().is_some_and(|policy| policy.consumer_ttl.is_some()) {
            return;
        }
        let Some(idle) = config.forget_after.filter(|_| now >= self.next_sweep) else { return };
        // A live consumer contacts the server at least this often, whether it is blocked or busy.
        let idle = idle.max(config.lease).max(config.block * 2);
        // Every worker of the group sweeps, so each one can do it rarely.
        self.next_sweep = now + jittered(client.env(), idle / 2, idle / 2, 1);
        let remove = client.forget_consumers(&config.stream, &config.group, idle);
        self.cx.send(async move { Event::ConsumersRemoved(remove.await) });
    }

    /// Asks the server for more work if there is room. Pending entries go before new ones.
    fn fetch(&mut self, now: Instant) {
        let room = self.room();
        if room == 0 || self.cx.is_recovering {
            return;
        }
        if self.entries.recover(&mut self.cx, &self.policy, self.receipts.ids(), room, now) {
            return;
        }
        if self.cx.is_reading {
            return;
        }
        if !self.receipts.is_usable(&self.policy, now) {
            self.receipts.warn_of_no_buffer(&self.cx.config);
            entries::read(&mut self.cx, &self.policy, room, now);
        } else if !self.entries.has_ready() {
            // The entries that `XREADGROUP` delivered earlier have all started.
            let (receipts, shared) = self.split();
            receipts.take(shared, room, now);
        }
    }

    /// Returns how many more entries the worker can accept.
    fn room(&self) -> usize {
        // After a fallback, the jobs with receipts start before any other entry is read.
        let uses_receipts = self.receipts.is_usable(&self.policy, Instant::now());
        let is_draining = !uses_receipts && self.receipts.has_ready();
        let backlog = self.entries.backlog().max(self.receipts.backlog());
        if is_draining || backlog >= IDS_MAX {
            0
        } else if uses_receipts && self.cx.has_buffer() {
            // The plan of the take decides.
            self.cx.config.concurrency
        } else {
            let held = self.entries.held_count() + self.receipts.held_count();
            (self.cx.config.prefetch + self.receipts.parking().count()).saturating_sub(held)
        }
    }

    /// Returns when [`Runner::advance`] has work next.
    fn next_timer(&self, now: Instant, stopping: bool) -> Instant {
        let backoff_until = self.cx.backoff_until;
        let policy_check = self.policy.next_check().filter(|_| !stopping);
        let claim = self.entries.next_claim(&self.cx, &self.policy);
        let claim = claim.filter(|_| !stopping && self.room() > 0);
        let timers = [
            self.handlers.next_timer(),
            self.entries.next_timer(now),
            self.receipts.next_timer(&self.cx, &self.policy, &self.entries, now),
            policy_check.map(|at| at.max(backoff_until)),
            claim.map(|at| at.max(backoff_until)),
            self.cx.is_backing_off(now).then_some(backoff_until),
            self.cx.valid_until(),
        ];
        timers.into_iter().flatten().fold(now + self.cx.config.lease, Instant::min)
    }

    /// Handles all ready events. With a buffer, handlers could otherwise starve the requests.
    fn drain_events(&mut self) {
        while let Ok(handled) = self.handlers.results.try_recv() {
            self.on_handled(handled);
        }
        while let Some(Some(event)) = self.cx.requests.next().now_or_never() {
            self.on_event(event);
        }
    }

    fn on_handled(&mut self, handled: HandlerResult) {
        self.handlers.note_progress();
        if let Some(receipt) = handled.receipt {
            let (receipts, shared) = self.split();
            receipts.on_handled(shared, receipt, handled);
        } else {
            self.handlers.free_slot();
            self.entries.on_handled(&mut self.cx, handled);
        }
    }

    fn on_event(&mut self, event: Event) {
        match event {
            Event::Entry(event) => self.entries.on_event(&mut self.cx, &self.policy, event),
            Event::Receipt(event) => {
                let (receipts, shared) = self.split();
                receipts.on_event(shared, event);
            }
            Event::PolicyChecked(result) => self.on_policy_checked(result),
            Event::ConsumersRemoved(Ok(0)) | Event::Reported => {}
            Event::ConsumersRemoved(Ok(count)) => {
                tracing::info!(target: "weir_client", count, "removed idle consumers");
            }
            // An old server has no such script. After any other error, the next sweep retries.
            Event::ConsumersRemoved(Err(error)) => {
                tracing::debug!(target: "weir_client", %error, "failed to remove idle consumers");
            }
        }
    }

    fn on_policy_checked(&mut self, result: Result<Option<Box<Policy>>, Error>) {
        match self.policy.on_checked(&self.cx, result) {
            Some(PolicyChange::Set) => {
                // The held entries may be close to a new ACKWAIT.
                let now = Instant::now();
                self.entries.renew_at(now);
                self.receipts.renew_by(now);
            }
            Some(PolicyChange::Removed) => self.entries.claim_released(&self.cx.config),
            None => {}
        }
        self.entries.queue_failed(&self.policy);
    }
}
