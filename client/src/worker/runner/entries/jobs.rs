//! The held entries without receipts: their handlers, renewals, retries and dead letters.

use super::outbox::Outbox;
use crate::router::jittered;
use crate::worker::delivery::Ownership;
use crate::worker::runner::{Context, EntryEvent, GroupPolicy, HandlerResult, Handlers};
use crate::worker::{Config, Delivery, LEASE_MIN, ops, receipt_ops};
use crate::{Entry, EntryId, Error, Settle};
use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap};
use std::sync::Arc;
use weir_env::TaskHandle;
use weir_env::time::Instant;

/// The lease to suggest after losing an entry, as a multiple of the observed stall.
const LEASE_OVER_SILENCE: u32 = 4;

pub(super) struct Jobs {
    held: BTreeMap<EntryId, Job>,
    /// The number of entries received so far.
    received: u64,
    is_renewing: bool,
    next_renewal: Instant,
}

struct Job {
    entry: Entry,
    deliveries: u64,
    /// Whether `deliveries` was read under a policy. Otherwise it may omit the server's retries.
    is_counted: bool,
    /// Its position in the order of delivery.
    arrival: u64,
    state: State,
    /// When the server last confirmed the lease.
    confirmed: Instant,
    ownership: Arc<Ownership>,
}

enum State {
    /// The handler has not started.
    Ready,
    Running(TaskHandle),
    /// The handler failed, and is retried at this time.
    Retrying(Instant),
    /// The entry failed permanently for this reason, and is dead-lettered at this time.
    Exhausted(String, Instant),
    /// A request to redeliver or dead-letter the entry is in flight.
    InFlight,
}

impl Job {
    fn new(entry: Entry, deliveries: u64) -> Job {
        Job {
            entry,
            deliveries,
            is_counted: false,
            arrival: 0,
            state: State::Ready,
            confirmed: Instant::now(),
            ownership: Arc::default(),
        }
    }

    fn is_ready(&self) -> bool {
        matches!(self.state, State::Ready)
    }

    fn has_failed(&self) -> bool {
        self.due().is_some()
    }

    /// When a failed job is retried or dead-lettered.
    fn due(&self) -> Option<Instant> {
        match self.state {
            State::Retrying(at) | State::Exhausted(_, at) => Some(at),
            _ => None,
        }
    }

    /// Whether other workers may have claimed the entry, because it was not renewed for long.
    fn is_doubtful(&self, policy: &GroupPolicy, now: Instant) -> bool {
        now - self.confirmed > policy.lease() * 2 / 3
    }

    /// A retry or a dead letter would take the entry from a new owner, so a doubtful one waits for a renewal.
    fn is_due(&self, policy: &GroupPolicy, now: Instant) -> bool {
        self.due().is_some_and(|at| at <= now && (self.confirmed >= at || !self.is_doubtful(policy, now)))
    }

    /// Starts the job's handler, its redelivery, or its move to the dead-letter stream.
    fn advance(&mut self, cx: &Context, handlers: &mut Handlers, id: EntryId) {
        match std::mem::replace(&mut self.state, State::InFlight) {
            State::Ready => {
                let task = handlers.spawn(cx, self.delivery(&cx.config));
                self.state = State::Running(task);
            }
            State::Retrying(_) => {
                let request = ops::deliver_again(cx.client.clone(), cx.config.clone(), id);
                cx.send(async move { EntryEvent::Redelivered(id, request.await) });
            }
            State::Exhausted(reason, _) => {
                let Some(stream) = cx.config.dead_letters.clone() else { return };
                let client = cx.client.clone();
                let config = cx.config.clone();
                let entry = self.entry.clone();
                let why = reason.clone();
                let request = ops::dead_letter(client, config, stream, entry, self.deliveries, why);
                cx.send(async move { EntryEvent::DeadLettered(id, reason, request.await) });
            }
            other => self.state = other,
        }
    }

    fn delivery(&self, config: &Config) -> Delivery {
        Delivery {
            stream: config.stream.clone(),
            entry: self.entry.clone(),
            deliveries: self.deliveries,
            receipt: None,
            previous_error: None,
            record_id: None,
            inputs: Arc::default(),
            ownership: self.ownership.clone(),
            requests: Arc::default(),
        }
    }
}

impl Jobs {
    pub(super) fn new(next_renewal: Instant) -> Jobs {
        Jobs { held: BTreeMap::new(), received: 0, is_renewing: false, next_renewal }
    }

    pub(super) fn len(&self) -> usize {
        self.held.len()
    }

    pub(super) fn ids(&self) -> impl Iterator<Item = EntryId> {
        self.held.keys().copied()
    }

    pub(super) fn contains(&self, id: EntryId) -> bool {
        self.held.contains_key(&id)
    }

    pub(super) fn has_ready(&self) -> bool {
        self.held.values().any(Job::is_ready)
    }

    pub(super) fn has_failed(&self) -> bool {
        self.held.values().any(Job::has_failed)
    }

    pub(super) fn is_renewing(&self) -> bool {
        self.is_renewing
    }

    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        let renewal = (!self.is_renewing).then_some(self.next_renewal);
        self.held.values().filter_map(Job::due).filter(|at| *at > now).chain(renewal).min()
    }

    pub(super) fn insert(&mut self, config: &Config, policy: &GroupPolicy, entry: Entry, deliveries: u64) {
        self.received += 1;
        let mut job = Job::new(entry, deliveries);
        job.is_counted = policy.is_set();
        job.arrival = self.received;
        if !policy.is_set() && config.dead_letters.is_some() && deliveries > config.deliveries_max {
            // The earlier consumers exited without reporting a failure.
            let reason = "delivered too often without success".to_owned();
            job.state = State::Exhausted(reason, Instant::now());
        }
        self.held.insert(job.entry.id, job);
    }

    /// If a held entry timed out during a stall and came back, its handler takes over the attempt.
    pub(super) fn adopt_delivery(&mut self, id: EntryId, deliveries: u64) {
        let Some(job) = self.held.get_mut(&id) else { return };
        job.deliveries = deliveries;
        job.is_counted = true;
        job.confirmed = Instant::now();
        job.ownership.set_lost(false);
    }

    /// Drops an entry, or marks it as lost if its handler is running.
    pub(super) fn supersede(&mut self, id: EntryId) {
        match self.held.get(&id) {
            Some(Job { state: State::Running(_), ownership, .. }) => ownership.set_lost(true),
            _ => _ = self.held.remove(&id),
        }
    }

    pub(super) fn release_failed(&mut self, outbox: &mut Outbox) {
        for (id, job) in self.held.extract_if(.., |_, job| job.has_failed()) {
            outbox.queue_release(id, job.is_counted.then_some(job.deliveries));
        }
    }

    pub(super) fn remove_retrying(&mut self) -> Vec<EntryId> {
        let retrying = self.held.extract_if(.., |_, job| matches!(job.state, State::Retrying(_)));
        retrying.map(|(id, _)| id).collect()
    }

    pub(super) fn abort(&self) {
        for job in self.held.values() {
            if let State::Running(task) = &job.state {
                task.abort();
            }
        }
    }

    /// Starts the handlers, retries and dead-letter moves that are due.
    pub(super) fn start_due(
        &mut self,
        cx: &Context,
        policy: &GroupPolicy,
        handlers: &mut Handlers,
        now: Instant,
    ) {
        if policy.reorders() {
            self.discard_overtaken(policy, now);
            return self.start_in_delivery_order(cx, handlers);
        }
        let idle_slots = handlers.idle_slots();
        let mut started = 0;
        for (id, job) in &mut self.held {
            let can_start = job.is_ready() && started < idle_slots;
            let is_due = !policy.is_set() && job.is_due(policy, now);
            if can_start || is_due {
                job.advance(cx, handlers, *id);
                started += 1;
            }
            // A single handler gets the entries in order.
            if cx.config.concurrency == 1 {
                break;
            }
        }
    }

    /// With ordering keys, discards the prefetched entries that were not renewed in time. The
    /// server has taken them back, and later entries of their keys may be finished.
    fn discard_overtaken(&mut self, policy: &GroupPolicy, now: Instant) {
        let keyed = policy.get().filter(|policy| policy.key_field.is_some());
        let Some(ack_wait) = keyed.and_then(|policy| policy.ack_wait) else { return };
        self.held.retain(|_, job| !job.is_ready() || now < job.confirmed + ack_wait.max(LEASE_MIN));
    }

    /// In ID order, an old backlog would starve other keys and urgent entries.
    fn start_in_delivery_order(&mut self, cx: &Context, handlers: &mut Handlers) {
        let ready = self.held.iter().filter(|(_, job)| job.is_ready());
        let mut ready = BinaryHeap::from_iter(ready.map(|(id, job)| Reverse((job.arrival, *id))));
        while handlers.idle_slots() > 0
            && let Some(Reverse((_, id))) = ready.pop()
            && let Some(job) = self.held.get_mut(&id)
        {
            job.advance(cx, handlers, id);
        }
    }

    pub(super) fn on_handled(&mut self, cx: &mut Context, outbox: &mut Outbox, handled: HandlerResult) {
        let HandlerResult { id, failure, requests, .. } = handled;
        let Some(job) = self.held.get_mut(&id) else { return };
        let Some(why) = failure else {
            self.held.remove(&id);
            return outbox.queue_ack(id);
        };
        cx.totals.failures += 1;
        let deliveries = job.deliveries;
        tracing::warn!(target: "weir_client", %id, deliveries, why, "handler failed");
        let (action, delay) = requests.on_error.unwrap_or((Settle::Fail, None));
        let is_last = action == Settle::Fatal || deliveries >= cx.config.deliveries_max;
        if job.ownership.is_lost() {
            // Another consumer owns the entry now.
            self.held.remove(&id);
        } else if cx.config.dead_letters.is_some() && is_last {
            job.state = State::Exhausted(why, Instant::now());
        } else {
            let (min, max) = cx.config.retry;
            let attempts = u32::try_from(deliveries).unwrap_or(u32::MAX);
            let pause = delay.unwrap_or_else(|| jittered(cx.client.env(), min, max, attempts));
            job.state = State::Retrying(Instant::now() + pause);
        }
    }

    pub(super) fn on_redelivered(
        &mut self,
        cx: &mut Context,
        policy: &GroupPolicy,
        outbox: &mut Outbox,
        id: EntryId,
        result: Result<Option<Entry>, Error>,
    ) {
        let Some(job) = self.held.get_mut(&id) else { return };
        match result {
            Ok(Some(entry)) => *job = Job::new(entry, job.deliveries + 1),
            Ok(None) => {
                // A policy refuses the claim if no attempts are left, and waits for the release.
                if policy.may_be_set() {
                    outbox.queue_release(id, None);
                }
                self.held.remove(&id);
            }
            Err(error) => {
                job.state = State::Retrying(Instant::now() + cx.config.retry.0);
                cx.note_failure(&error);
            }
        }
    }

    pub(super) fn on_dead_lettered(
        &mut self,
        cx: &mut Context,
        id: EntryId,
        reason: String,
        result: Result<(), Error>,
    ) {
        if let Err(error) = result {
            if let Some(job) = self.held.get_mut(&id) {
                job.state = State::Exhausted(reason, Instant::now() + cx.config.retry.0);
            }
            cx.note_failure(&error);
            if cx.fatal.is_some() {
                self.held.remove(&id);
            }
            return;
        }
        self.held.remove(&id);
        cx.totals.dead_lettered += 1;
        cx.client.options().observer.dead_lettered(&cx.config.stream, id, &reason);
        tracing::warn!(target: "weir_client", %id, reason, "moved entry to the dead-letter stream");
    }

    pub(super) fn renew_at(&mut self, at: Instant) {
        self.next_renewal = at;
    }

    /// Renews all leases if that is due.
    pub(super) fn renew(&mut self, cx: &Context, policy: &GroupPolicy, now: Instant) {
        if self.is_renewing || now < self.next_renewal {
            return;
        }
        let lease = policy.lease();
        self.next_renewal = now + lease / 3;
        let mut ids = Vec::new();
        // A policy can release entries early, for example when the consumer is deleted.
        let mut is_doubtful = policy.is_set();
        for (id, job) in self.held.iter().filter(|(_, job)| !job.ownership.is_lost()) {
            ids.push(*id);
            is_doubtful |= job.is_doubtful(policy, now);
        }
        if ids.is_empty() {
            return;
        }
        self.is_renewing = true;
        let config = Config { lease, ..cx.config.clone() };
        let renew = ops::renew(cx.client.clone(), config, ids.clone(), is_doubtful);
        cx.send(async move { EntryEvent::Renewed { sent: now, ids, lost: renew.await } });
    }

    pub(super) fn on_renewed(
        &mut self,
        cx: &mut Context,
        policy: &GroupPolicy,
        sent: Instant,
        ids: Vec<EntryId>,
        lost: Result<Vec<EntryId>, Error>,
    ) {
        self.is_renewing = false;
        let lost = match lost {
            Ok(lost) => lost,
            Err(error) => {
                if !receipt_ops::is_transient(&error) {
                    tracing::warn!(target: "weir_client", %error, "cannot renew leases");
                    // Failed entries wait for a renewal, so no other request may meet this error.
                    if !policy.is_set() && self.has_failed() {
                        cx.note_failure(&error);
                        self.held.retain(|_, job| cx.fatal.is_none() || !job.has_failed());
                    }
                }
                return self.renew_at(Instant::now() + policy.lease() / 12);
            }
        };
        for id in ids {
            let Some(job) = self.held.get_mut(&id) else { continue };
            if policy.is_set() && job.confirmed > sent {
                // It was delivered again after the renewal began.
                continue;
            }
            if !lost.contains(&id) {
                job.confirmed = sent;
                continue;
            }
            // The idle time at which others claim entries must exceed a consumer's longest pause.
            let silent = sent.saturating_duration_since(job.confirmed);
            let lease_proposed = silent * LEASE_OVER_SILENCE;
            tracing::warn!(
                target: "weir_client", %id, ?silent, ?lease_proposed,
                "entry claimed by another consumer; consider a longer lease"
            );
            cx.client.options().observer.lost(&cx.config.stream, id, silent);
            job.ownership.set_lost(true);
            if !matches!(job.state, State::Running(_)) {
                self.held.remove(&id);
            }
        }
    }
}
