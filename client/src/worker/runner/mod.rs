//! The worker's event loop, which owns all in-flight entries.
//!
//! The loop runs on the client's IO thread, with its requests as concurrent futures. Handlers run as tasks on the
//! application's runtime. Both report back to the loop as events.

mod events;
mod handlers;
mod policy;
mod receipts;

use super::delivery::{Ownership, Requests};
use super::ops::{self, Releases, Whose};
use super::{BatchHandler, Config, Delivery, Handler, Stop, Taken, WorkDone, receipt_ops};
use crate::error::Error;
use crate::{Entry, EntryId, Nack, Policy, Receipt, Settle};
use crate::{client::Client, router::jittered};
use futures_util::stream::FuturesUnordered;
use futures_util::{FutureExt, StreamExt};
use handlers::Watchdog;
use policy::Mode;
use receipts::{ReceiptEvent, Receipts};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use tokio::runtime::Handle;
use tokio::sync::{mpsc, watch};
use weir_env::time::{Instant, sleep_until};
use weir_env::{BoxFuture, TaskHandle};

/// The maximum number of IDs in one `XACK`.
const ACKS_MAX: usize = 1000;
/// How long the loop of a worker with a buffer may keep the connections on its thread waiting.
const YIELD_EVERY: Duration = Duration::from_millis(1);

pub(super) struct Runner {
    client: Client,
    config: Config,
    handler: Handler,
    batch_handler: Option<BatchHandler>,
    handler_runtime: Handle,
    /// When a handler last started or finished, or the handlers' runtime last responded.
    last_progress: Instant,
    watchdog: Watchdog,
    stop: watch::Receiver<Stop>,
    /// The entries that were read without receipts.
    jobs: BTreeMap<EntryId, Job>,
    receipts: Receipts,
    running: usize,
    /// The number of entries received so far.
    received: u64,
    /// Entries that were handled but not yet acknowledged.
    to_ack: BTreeSet<EntryId>,
    /// Requests in flight.
    requests: FuturesUnordered<BoxFuture<'static, Event>>,
    reading: bool,
    acking: bool,
    taking: bool,
    renewing: bool,
    /// The number of `XNACK` requests in flight.
    giving_back: usize,
    /// Whether this consumer may have pending entries that are not in `jobs`.
    recover: bool,
    ends: (mpsc::UnboundedSender<End>, mpsc::UnboundedReceiver<End>),
    /// The end of the backoff after a failed request.
    quiet_until: Instant,
    failed_in_a_row: u32,
    next_claim: Instant,
    next_renewal: Instant,
    /// When to remove idle consumers next.
    next_sweep: Instant,
    mode: Mode,
    /// When to read the group's policy next, or `None` while that request is in flight.
    next_policy_check: Option<Instant>,
    /// Failed entries that go back to the server's policy.
    to_release: Releases,
    releasing: bool,
    /// Whether the entries that a previous run left pending have been dealt with.
    resumed: bool,
    done: WorkDone,
    fatal: Option<Error>,
}

/// An entry that the worker holds.
struct Job {
    entry: Entry,
    deliveries: u64,
    /// Whether `deliveries` was read under a policy. Otherwise it may omit the server's retries.
    counted: bool,
    /// Its position in the order of delivery.
    arrival: u64,
    state: State,
    /// The time of the last confirmed lease renewal.
    held_since: Instant,
    ownership: Arc<Ownership>,
}

enum State {
    /// The handler has not started.
    Ready,
    Running(TaskHandle),
    /// The handler failed, and is retried at this time.
    Waits(Instant),
    /// A request for this entry is in flight.
    Asked,
    /// The entry failed permanently for this reason, and moves to the dead-letter stream at this time.
    Exhausted(String, Instant),
}

/// The result of a handler call.
struct End {
    id: EntryId,
    took: Duration,
    failure: Option<String>,
    receipt: Option<Receipt>,
    requests: Requests,
}

/// The result of a request.
enum Event {
    /// `counted` is `true` if the read asked for delivery counts.
    Read {
        counted: bool,
        result: Result<Vec<Taken>, Error>,
    },
    Receipt(ReceiptEvent),
    Policy(Result<Option<Box<Policy>>, Error>),
    Released(Releases, Result<(), Error>),
    /// Entries that the worker does not hold were released. `true` if there may be more.
    ReleasedStrays(Result<bool, Error>),
    Took(Whose, Result<(Vec<Taken>, bool), Error>),
    Acked(Vec<EntryId>, Result<(), Error>),
    Renewed(Vec<EntryId>, Instant, Result<Vec<EntryId>, Error>),
    DeliveredAgain(EntryId, Result<Option<Entry>, Error>),
    DeadLettered(EntryId, String, Result<(), Error>),
    GaveBack(Result<u64, Error>),
    GroupMade(Result<(), Error>),
    Forgot(Result<u64, Error>),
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
        let next_renewal = now + config.lease / 3;
        let next_sweep = now + config.lease / 4;
        let receipts = Receipts::new(client.options().custom_env);
        Runner {
            client,
            config,
            handler,
            batch_handler,
            handler_runtime,
            last_progress: now,
            watchdog: Watchdog::default(),
            stop,
            jobs: BTreeMap::new(),
            receipts,
            running: 0,
            received: 0,
            to_ack: BTreeSet::new(),
            requests: FuturesUnordered::new(),
            reading: false,
            acking: false,
            taking: false,
            renewing: false,
            giving_back: 0,
            recover: true,
            ends: mpsc::unbounded_channel(),
            quiet_until: now,
            failed_in_a_row: 0,
            // Claim at once, so that entries released by an earlier worker do not have to wait.
            next_claim: now,
            next_renewal,
            next_sweep,
            mode: Mode::Undetermined,
            next_policy_check: Some(now),
            to_release: Releases::new(),
            releasing: false,
            resumed: false,
            done: WorkDone::default(),
            fatal: None,
        }
    }

    pub(super) async fn run(mut self) -> Result<WorkDone, Error> {
        let mut yielded = Instant::now();
        loop {
            if let Err(error) = self.wait_for_stuck_runtime().await {
                self.failed(&error);
                break;
            }
            let now = Instant::now();
            let stop = *self.stop.borrow_and_update();
            if stop == Stop::Now || self.is_out_of_time(now) {
                break;
            }
            if self.config.require_receipts
                && self.fatal.is_none()
                && self.mode != Mode::Undetermined
                && !self.uses_receipts(now)
            {
                self.failed(&receipt_ops::unsupported());
            }
            let stopping = stop != Stop::No || self.fatal.is_some();
            self.begin(now, stopping);
            if stopping && self.is_idle() {
                break;
            }
            let wake = self.next_timer(now, stopping);
            tokio::select! {
                biased;
                // Dropping the handle requests a stop and closes the channel. A closed channel is always
                // ready, so the pattern disables this branch to keep it from starving the others.
                Ok(()) = self.stop.changed() => {}
                Some(end) = self.ends.1.recv() => self.ended(end),
                Some(event) = self.requests.next() => self.on_event(event),
                () = sleep_until(wake) => {}
            }
            if self.has_buffer() {
                if yielded.elapsed() >= YIELD_EVERY {
                    tokio::task::yield_now().await;
                    yielded = Instant::now();
                }
                self.drain_events();
            }
        }
        for job in self.jobs.values() {
            if let State::Running(task) = &job.state {
                task.abort();
            }
        }
        self.receipts.abort();
        match self.fatal {
            Some(error) => Err(error),
            None => Ok(self.done),
        }
    }

    /// Handles all events that are ready. With a buffer, the results of handlers could otherwise starve the requests.
    fn drain_events(&mut self) {
        while let Ok(end) = self.ends.1.try_recv() {
            self.ended(end);
        }
        while let Some(Some(event)) = self.requests.next().now_or_never() {
            self.on_event(event);
        }
    }

    /// Returns `true` if another member may own the partition by now.
    fn is_out_of_time(&self, now: Instant) -> bool {
        self.config.valid_until.as_ref().is_some_and(|until| *until.borrow() <= now)
    }

    fn is_idle(&self) -> bool {
        let asks = self.reading || self.taking || self.acking || self.giving_back > 0;
        self.jobs.is_empty()
            && self.to_ack.is_empty()
            && self.to_release.is_empty()
            && self.receipts.is_idle()
            && !asks
    }

    /// The entries that the worker holds, or has yet to acknowledge.
    fn held_ids(&self) -> impl Iterator<Item = &EntryId> {
        self.jobs.keys().chain(&self.to_ack).chain(self.receipts.ids())
    }

    /// Returns how many more entries the worker can accept.
    fn room(&self) -> usize {
        // After a fallback, the jobs with receipts start before any other entry is read.
        let uses_receipts = self.uses_receipts(Instant::now());
        let is_draining = !uses_receipts && self.receipts.has_ready();
        if is_draining
            || self.to_ack.len().max(self.to_release.len()).max(self.receipts.finished_count()) >= ACKS_MAX
        {
            0
        } else if uses_receipts && self.has_buffer() {
            // `plan_take` decides.
            self.config.concurrency
        } else {
            self.config.prefetch.saturating_sub(self.jobs.len() + self.receipts.held_count())
        }
    }

    /// Starts all work that is due.
    fn begin(&mut self, now: Instant, stopping: bool) {
        self.fail_stuck_handlers(now);
        self.acknowledge(now);
        self.release_failed(now, stopping);
        self.renew(now);
        self.advance_jobs(now, stopping);
        self.advance_attempts(now, stopping);
        if stopping || now < self.quiet_until {
            return;
        }
        self.check_policy(now);
        if self.mode == Mode::Undetermined {
            return;
        }
        self.sweep(now);
        let room = self.room();
        if room == 0 || self.taking {
            return;
        }
        let server_retries = self.policy().is_some();
        if self.recover && server_retries {
            self.release_strays();
        } else if self.recover {
            let whose = if self.config.exclusive { Whose::Idle(Duration::ZERO) } else { Whose::Own };
            self.take(whose, room);
        } else if !self.config.exclusive && !server_retries && now >= self.next_claim {
            self.take(Whose::Idle(self.config.lease), room);
            let lease = self.config.lease;
            self.next_claim = now + jittered(self.client.env(), lease / 2, lease / 2, 1);
        } else if self.uses_receipts(now) {
            self.take_jobs(now, room);
        } else if !self.reading {
            self.warn_of_no_buffer();
            self.reading = true;
            let block = self.block(now);
            let read = ops::read_new(self.client.clone(), self.config.clone(), room, block, server_retries);
            self.ask(async move { Event::Read { counted: server_retries, result: read.await } });
        }
    }

    /// Returns how long a read may block.
    fn block(&self, now: Instant) -> Duration {
        match &self.config.valid_until {
            Some(until) => self.config.block.min(*until.borrow() - now),
            None => self.config.block,
        }
    }

    /// Removes idle consumers if a sweep is due.
    fn sweep(&mut self, now: Instant) {
        if self.policy().is_some_and(|policy| policy.consumer_ttl.is_some()) {
            return;
        }
        let Some(idle) = self.config.forget_after.filter(|_| now >= self.next_sweep) else { return };
        // A live consumer contacts the server at least this often, whether it is blocked or handling an entry.
        let idle = idle.max(self.config.lease).max(self.config.block * 2);
        // Every worker of the group sweeps, so each one can do it rarely.
        self.next_sweep = now + jittered(self.client.env(), idle / 2, idle / 2, 1);
        let forget = self.client.forget_consumers(&self.config.stream, &self.config.group, idle);
        self.ask(async move { Event::Forgot(forget.await) });
    }

    fn ask(&self, future: impl Future<Output = Event> + Send + 'static) {
        self.requests.push(Box::pin(future));
    }

    fn take(&mut self, whose: Whose, room: usize) {
        self.taking = true;
        let held = self.held_ids().copied().collect();
        let take = ops::take(self.client.clone(), self.config.clone(), whose, room, held);
        self.ask(async move { Event::Took(whose, take.await) });
    }

    fn acknowledge(&mut self, now: Instant) {
        if self.acking || self.to_ack.is_empty() || now < self.quiet_until {
            return;
        }
        self.acking = true;
        let ids: Vec<EntryId> = self.to_ack.iter().take(ACKS_MAX).copied().collect();
        let ack = ops::ack(self.client.clone(), self.config.clone(), ids.clone());
        self.ask(async move { Event::Acked(ids, ack.await) });
    }

    fn renew(&mut self, now: Instant) {
        if self.renewing || now < self.next_renewal {
            return;
        }
        let lease = self.lease();
        self.next_renewal = now + lease / 3;
        let held: Vec<(EntryId, Instant)> = self
            .jobs
            .iter()
            .filter(|(_, job)| !job.ownership.is_lost())
            .map(|(id, job)| (*id, job.held_since))
            .collect();
        if held.is_empty() {
            return;
        }
        self.renewing = true;
        // Entries held without renewal for long may have been claimed by others meanwhile. A policy can also
        // release them early, for example when the consumer is deleted.
        let doubtful = self.policy().is_some() || held.iter().any(|(_, since)| now - *since > lease * 2 / 3);
        let ids: Vec<EntryId> = held.into_iter().map(|(id, _)| id).collect();
        let renew =
            ops::renew(self.client.clone(), Config { lease, ..self.config.clone() }, ids.clone(), doubtful);
        self.ask(async move { Event::Renewed(ids, now, renew.await) });
    }

    /// Starts the handlers, retries and dead-letter moves that are due.
    fn advance_jobs(&mut self, now: Instant, stopping: bool) {
        if stopping {
            self.give_back();
        }
        if self.reorders() {
            self.discard_overtaken(now);
            return self.start_in_delivery_order();
        }
        let in_order = self.config.concurrency == 1;
        let retries = self.policy().is_none();
        let mut starts = Vec::new();
        for (id, job) in &self.jobs {
            match &job.state {
                State::Ready if self.running + starts.len() < self.config.concurrency => starts.push(*id),
                State::Waits(until) | State::Exhausted(_, until) if retries && *until <= now => {
                    starts.push(*id)
                }
                _ => {}
            }
            if in_order {
                break;
            }
        }
        for id in starts {
            self.advance_job(id);
        }
    }

    /// Releases entries that are waiting for a retry at shutdown. If this fails, as on older servers,
    /// other workers claim them after the lease expires.
    fn give_back(&mut self) {
        let waiting = self.jobs.extract_if(.., |_, job| matches!(job.state, State::Waits(_)));
        let ids: Vec<EntryId> = waiting.map(|(id, _)| id).collect();
        if ids.is_empty() {
            return;
        }
        self.giving_back += 1;
        // Release them as failed, so that the attempt counts as a delivery.
        let back = self.client.xnack(&self.config.stream, &self.config.group, Nack::Fail, ids);
        self.ask(async move { Event::GaveBack(back.await) });
    }

    fn advance_job(&mut self, id: EntryId) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        match std::mem::replace(&mut job.state, State::Asked) {
            State::Ready => self.handle(id),
            State::Waits(_) => {
                let again = ops::deliver_again(self.client.clone(), self.config.clone(), id);
                self.ask(async move { Event::DeliveredAgain(id, again.await) });
            }
            State::Exhausted(reason, _) => {
                let Some(dead) = self.config.dead_letters.clone() else { return };
                let (entry, deliveries) = (job.entry.clone(), job.deliveries);
                let (client, config) = (self.client.clone(), self.config.clone());
                let request = ops::dead_letter(client, config, dead, entry, deliveries, reason.clone());
                self.ask(async move { Event::DeadLettered(id, reason, request.await) });
            }
            other => job.state = other,
        }
    }

    /// Spawns the handler for an entry.
    fn handle(&mut self, id: EntryId) {
        let Some(job) = self.jobs.get_mut(&id) else { return };
        let delivery = Delivery {
            stream: self.config.stream.clone(),
            entry: job.entry.clone(),
            deliveries: job.deliveries,
            receipt: None,
            previous_error: None,
            record_id: None,
            inputs: Arc::default(),
            ownership: job.ownership.clone(),
            requests: Arc::default(),
        };
        let task = self.spawn_handler(delivery);
        self.jobs.entry(id).and_modify(|job| job.state = State::Running(task));
    }

    /// Reports a handler's result, and makes room for the next handler.
    fn free_slot(&mut self, end: &End) {
        self.client.options().observer.handled(&self.config.stream, end.id, end.took, end.failure.as_deref());
        // With a buffer, the slot was freed when the handler returned.
        if end.receipt.is_none() || !self.has_buffer() {
            self.running -= 1;
        }
    }

    fn ended(&mut self, end: End) {
        self.last_progress = Instant::now();
        match end.receipt {
            Some(receipt) if self.has_buffer() => return self.buffered_attempt_ended(receipt, end),
            Some(receipt) => return self.attempt_ended(receipt, end),
            None => {}
        }
        self.free_slot(&end);
        let End { id, failure, requests, .. } = end;
        let Some(job) = self.jobs.get_mut(&id) else { return };
        match failure {
            None => {
                self.jobs.remove(&id);
                self.to_ack.insert(id);
            }
            Some(why) => {
                self.done.failures += 1;
                tracing::warn!(target: "weir_client", %id, deliveries = job.deliveries, why, "handler failed");
                let (action, delay) = requests.on_error.unwrap_or((Settle::Fail, None));
                let is_last = action == Settle::Fatal || job.deliveries >= self.config.deliveries_max;
                if job.ownership.is_lost() {
                    // Another consumer owns the entry now.
                    self.jobs.remove(&id);
                } else if self.config.dead_letters.is_some() && is_last {
                    job.state = State::Exhausted(why, Instant::now());
                } else {
                    let (min, max) = self.config.retry;
                    let attempts = u32::try_from(job.deliveries).unwrap_or(u32::MAX);
                    let pause = delay.unwrap_or_else(|| jittered(self.client.env(), min, max, attempts));
                    job.state = State::Waits(Instant::now() + pause);
                }
            }
        }
    }

    /// Returns the time of the next timer.
    fn next_timer(&self, now: Instant, stopping: bool) -> Instant {
        let mut next = now + self.config.lease;
        let mut sooner = |at: Instant| next = next.min(at);
        if !self.renewing {
            sooner(self.next_renewal);
        }
        if let Some(at) = self.watchdog.next_check {
            sooner(at);
        }
        if let Some(at) = self.next_lease_timer() {
            sooner(at);
        }
        if let Some(at) = self.next_buffer_timer(now) {
            sooner(at);
        }
        if let Some(check) = self.next_policy_check.filter(|_| !stopping) {
            sooner(check.max(self.quiet_until));
        }
        let claims = !self.config.exclusive && !self.taking && !self.recover && self.policy().is_none();
        if !stopping && claims && self.room() > 0 {
            sooner(self.next_claim.max(self.quiet_until));
        }
        if self.quiet_until > now {
            sooner(self.quiet_until);
        }
        for job in self.jobs.values() {
            if let State::Waits(until) | State::Exhausted(_, until) = &job.state
                && *until > now
            {
                sooner(*until);
            }
        }
        if let Some(until) = &self.config.valid_until {
            sooner(*until.borrow());
        }
        next
    }
}

impl Job {
    fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready)
    }

    fn has_failed(&self) -> bool {
        matches!(self.state, State::Waits(_) | State::Exhausted(..))
    }

    fn new(entry: Entry, deliveries: u64) -> Job {
        Job {
            entry,
            deliveries,
            counted: false,
            arrival: 0,
            state: State::Ready,
            held_since: Instant::now(),
            ownership: Arc::default(),
        }
    }
}
