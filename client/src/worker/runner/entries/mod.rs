//! The engine without receipts, which reads with `XREADGROUP` and identifies an entry by its ID.
//!
//! Without a group policy it claims, retries and dead-letters entries itself. Under one it only
//! renews the entries that it holds, and releases those that fail.

mod jobs;
mod outbox;
mod recovery;

use super::{Context, EntryEvent, GroupPolicy, HandlerResult, Handlers};
use crate::worker::{Config, Taken, ops};
use crate::{EntryId, Error};
use jobs::Jobs;
use outbox::Outbox;
use recovery::Recovery;
use weir_env::time::Instant;

pub(super) struct Entries {
    jobs: Jobs,
    outbox: Outbox,
    recovery: Recovery,
}

/// Reads up to `count` new entries.
pub(super) fn read(cx: &mut Context, policy: &GroupPolicy, count: usize, now: Instant) {
    cx.is_reading = true;
    let has_counts = policy.is_set();
    let block = cx.block_time(now);
    let read = ops::read_new(cx.client.clone(), cx.config.clone(), count, block, has_counts);
    cx.send(async move { EntryEvent::Read { has_counts, result: read.await } });
}

/// Completes a read with the delivery counts of its entries.
fn look_up_counts(cx: &mut Context, entries: Vec<Taken>) {
    cx.is_reading = true;
    let lookup = ops::with_counts(cx.client.clone(), cx.config.clone(), entries);
    cx.send(async move { EntryEvent::Read { has_counts: true, result: Ok(lookup.await) } });
}

impl Entries {
    pub(super) fn new(config: &Config, now: Instant) -> Entries {
        let jobs = Jobs::new(now + config.lease / 3);
        Entries { jobs, outbox: Outbox::default(), recovery: Recovery::new(now) }
    }

    pub(super) fn held_count(&self) -> usize {
        self.jobs.len()
    }

    /// The length of the longer of the queues for acknowledgement and release.
    pub(super) fn backlog(&self) -> usize {
        self.outbox.backlog()
    }

    pub(super) fn is_idle(&self) -> bool {
        self.jobs.len() == 0 && self.outbox.is_idle()
    }

    pub(super) fn has_ready(&self) -> bool {
        self.jobs.has_ready()
    }

    pub(super) fn holds(&self, id: EntryId) -> bool {
        self.jobs.contains(id)
    }

    pub(super) fn abort(&self) {
        self.jobs.abort();
    }

    pub(super) fn renew_at(&mut self, at: Instant) {
        self.jobs.renew_at(at);
    }

    /// Gives up an entry that has been delivered again with a receipt.
    pub(super) fn supersede(&mut self, id: EntryId) {
        self.outbox.cancel_release(id);
        self.jobs.supersede(id);
    }

    /// Claims released entries soon, because the server no longer redelivers them.
    pub(super) fn claim_released(&mut self, config: &Config) {
        self.recovery.claim_released(config);
    }

    /// Under a policy, queues failed entries for release instead of a retry or a dead letter.
    pub(super) fn queue_failed(&mut self, policy: &GroupPolicy) {
        if policy.is_set() {
            self.jobs.release_failed(&mut self.outbox);
        }
    }

    /// When [`Entries::advance`] has work next.
    pub(super) fn next_timer(&self, now: Instant) -> Option<Instant> {
        self.jobs.next_timer(now)
    }

    /// When [`Entries::recover`] claims idle entries next.
    pub(super) fn next_claim(&self, cx: &Context, policy: &GroupPolicy) -> Option<Instant> {
        self.recovery.next_claim(cx).filter(|_| !policy.is_set())
    }

    /// Starts the work that is due for the entries that the worker has read.
    pub(super) fn advance(
        &mut self,
        cx: &Context,
        policy: &mut GroupPolicy,
        handlers: &mut Handlers,
        now: Instant,
        stopping: bool,
    ) {
        self.outbox.send_acks(cx, now);
        if stopping {
            self.queue_failed(policy);
        } else if policy.is_set() && self.jobs.has_failed() {
            // They wait for a check. If the policy is gone, they would return without any back-off.
            policy.reschedule_check(|| now);
        }
        // A renewal that arrived after the release would claim the entry back.
        if !self.jobs.is_renewing() {
            self.outbox.send_releases(cx, now);
        }
        self.jobs.renew(cx, policy, now);
        if stopping {
            self.outbox.give_back(cx, self.jobs.remove_retrying());
        }
        self.jobs.start_due(cx, policy, handlers, now);
    }

    /// Claims or releases pending entries. Returns `false` if none of that is due.
    ///
    /// `others` are the entries of the engine with receipts.
    pub(super) fn recover(
        &mut self,
        cx: &mut Context,
        policy: &GroupPolicy,
        others: impl Iterator<Item = EntryId>,
        room: usize,
        now: Instant,
    ) -> bool {
        if !policy.is_set() {
            let held = self.jobs.ids().chain(self.outbox.ids_to_ack()).chain(others);
            return self.recovery.claim(cx, held, room, now);
        }
        let is_due = self.recovery.may_have_strays();
        if is_due {
            self.release_strays(cx, others);
        }
        is_due
    }

    /// Releases the pending entries that the worker neither holds here nor has among `others`.
    pub(super) fn release_strays(&mut self, cx: &mut Context, others: impl Iterator<Item = EntryId>) {
        let queued = self.outbox.ids_to_ack().chain(self.outbox.ids_to_release());
        self.recovery.release_strays(cx, self.jobs.ids().chain(queued).chain(others));
    }

    pub(super) fn on_handled(&mut self, cx: &mut Context, handled: HandlerResult) {
        cx.report_handled(&handled);
        self.jobs.on_handled(cx, &mut self.outbox, handled);
    }

    pub(super) fn on_event(&mut self, cx: &mut Context, policy: &GroupPolicy, event: EntryEvent) {
        match event {
            EntryEvent::Read { has_counts, result } => {
                cx.is_reading = false;
                match result {
                    // The policy was set during the read, so these may be retries.
                    Ok(entries) if !has_counts && !entries.is_empty() && policy.is_set() => {
                        look_up_counts(cx, entries)
                    }
                    Ok(entries) => {
                        cx.note_success();
                        self.receive(&cx.config, policy, entries);
                    }
                    Err(error) => self.on_fetch_failed(cx, &error),
                }
            }
            EntryEvent::Claimed(whose, result) => {
                cx.is_recovering = false;
                match result {
                    Ok((entries, has_more)) => {
                        self.recovery.on_claimed(cx, whose, &entries, has_more);
                        self.receive(&cx.config, policy, entries);
                    }
                    Err(error) => self.on_fetch_failed(cx, &error),
                }
            }
            EntryEvent::StraysReleased(result) => {
                self.recovery.on_strays_released(cx, policy, result);
            }
            EntryEvent::GroupCreated(result) => {
                cx.is_recovering = false;
                match result {
                    Ok(()) => self.recovery.expect_strays(),
                    Err(error) => cx.note_failure(&error),
                }
            }
            EntryEvent::Renewed { sent, ids, lost } => self.jobs.on_renewed(cx, policy, sent, ids, lost),
            EntryEvent::Redelivered(id, result) => {
                self.jobs.on_redelivered(cx, policy, &mut self.outbox, id, result);
            }
            EntryEvent::DeadLettered(id, reason, result) => {
                self.jobs.on_dead_lettered(cx, id, reason, result);
            }
            EntryEvent::Acked(ids, result) => self.outbox.on_acked(cx, &ids, result),
            EntryEvent::Released(entries, result) => {
                let is_final = self.outbox.on_released(cx, &entries, result);
                if is_final && !policy.is_set() {
                    self.claim_released(&cx.config);
                }
            }
            EntryEvent::GivenBack(result) => self.outbox.on_given_back(result),
        }
    }

    /// Records the entries that were delivered to this consumer.
    fn receive(&mut self, config: &Config, policy: &GroupPolicy, entries: Vec<Taken>) {
        for (entry, deliveries) in entries {
            self.outbox.cancel_release(entry.id);
            if policy.is_set() {
                self.jobs.adopt_delivery(entry.id, deliveries);
            }
            if !self.jobs.contains(entry.id) && !self.outbox.will_ack(entry.id) {
                self.jobs.insert(config, policy, entry, deliveries);
            }
        }
    }

    fn on_fetch_failed(&mut self, cx: &mut Context, error: &Error) {
        // Entries delivered by a lost reply are now pending for this consumer.
        if matches!(error, Error::Unknown { .. }) {
            self.recovery.expect_strays();
        }
        cx.note_failure(error);
    }
}
