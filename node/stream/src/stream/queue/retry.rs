//! Decides when a failed attempt is retried, and when a job has no attempts left. `pending/place.rs` encodes the result.
//!
//! Invariant: under a policy, a released row is exhausted exactly if it has failed with FATAL or has reached MAXDELIVER or its
//! own limit.
//!
//! A row whose cause is a timeout or the removal of its consumer is a *suspect*: its job may have crashed its worker.

mod validate;

use crate::command::{NackMode, RetryTerms, Rule, Rules, SettleAction, Xnack};
use crate::stream::{Attempt, Cause, DELIVERIES_MAX, EntryStore, Group, Holder, PendingRow, Place, Schedule};
use alloc::vec::Vec;
use weir_types::EntryId;

/// When a job is due that was returned without having started. It has had its turn, and so goes ahead of the other retries.
const UNSTARTED_DUE_MS: u64 = 0;
/// The delay of a job that is set aside without DELAY. It is part of format level 10.
const ASIDE_MS: u64 = 600_000;

/// What a claim does to the delivery count.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Claim {
    Delivers,
    /// The count is unchanged, as with JUSTID.
    KeepsCount,
    /// The count is set to the value of RETRYCOUNT.
    SetsCount,
}

/// The end of an attempt that did not succeed.
#[derive(Clone, Copy)]
pub(super) struct Failure {
    /// The attempts that count toward MAXDELIVER.
    pub(super) deliveries: u64,
    pub(super) cause: Cause,
    pub(super) at_ms: u64,
}

/// The first millisecond at which `delay_ms` has certainly passed. It is one later than the sum, because `from_ms`
/// was rounded down.
fn after(from_ms: u64, delay_ms: u64) -> u64 {
    from_ms.saturating_add(delay_ms).saturating_add((delay_ms > 0).into())
}

impl Group {
    /// Releases an entry for a retry at `due_ms`, or as exhausted if it has no attempts left.
    pub(super) fn retry_at(&mut self, id: EntryId, failure: Failure, due_ms: u64) {
        self.release_with(id, failure, Schedule::Due { at_ms: due_ms });
    }

    /// Like [`Group::retry_at`], without a back-off.
    pub(super) fn retry_at_once(&mut self, id: EntryId, failure: Failure) {
        self.retry_at(id, failure, failure.at_ms);
    }

    fn release_with(&mut self, id: EntryId, failure: Failure, retry: Schedule) {
        let Failure { deliveries, cause, at_ms } = failure;
        let is_spent = cause == Cause::Fatal || self.is_spent(id, deliveries);
        let schedule = if is_spent { Schedule::Exhausted { since_ms: at_ms } } else { retry };
        self.release(id, self.pending().place_for(schedule, cause), deliveries);
    }

    fn release_without_policy(&mut self, id: EntryId, deliveries: u64, cause: Cause) {
        let deliveries = if cause == Cause::Fatal { DELIVERIES_MAX } else { deliveries };
        self.release(id, self.pending().next_place(), deliveries);
    }

    fn backoff_end_ms(&self, id: EntryId, attempt: u64, failed_ms: u64) -> u64 {
        let backoff_ms = self.policy().map_or(0, |policy| policy.backoff_after(attempt));
        after(failed_ms, self.jittered(backoff_ms, id, attempt, failed_ms))
    }

    /// Gives a released entry another schedule.
    pub(super) fn reschedule(&mut self, id: EntryId, retry: Schedule, now_ms: u64) {
        if let Some(row) = self.pending().get(id)
            && let Some(place) = row.place()
        {
            self.release_with(
                id,
                Failure { deliveries: row.deliveries, cause: place.cause(), at_ms: now_ms },
                retry,
            );
        }
    }

    /// Parks a due retry until its ordering key allows it. [`Group::start_batch`] then delivers it.
    pub(crate) fn park_retry(&mut self, id: EntryId, now_ms: u64, rules: Rules) {
        let Some(row) = self.pending().get(id) else { return };
        match row.place() {
            Some(place) if rules.has(Rule::ParkedInOrder) && place.due_ms() > Some(UNSTARTED_DUE_MS) => {
                self.release(id, self.pending().last_parked_place(place.cause()), row.deliveries);
            }
            _ => self.reschedule(id, Schedule::Parked, now_ms),
        }
    }

    /// Parks up to `limit` of the retries that `consumer` could get now, so that they take their turns with the new
    /// entries. `suspects` is as in [`Group::due_retries`].
    pub(crate) fn park_due_retries(
        &mut self,
        entries: &EntryStore,
        consumer: u32,
        suspects: Option<u64>,
        now_ms: u64,
        limit: usize,
        rules: Rules,
    ) {
        let wait_ms = self.policy().map_or(0, |policy| policy.ack_wait_ms);
        for id in Vec::from_iter(self.offered_retries(now_ms, Some(consumer), suspects).take(limit)) {
            let failed = self.timed_out().get(&id).copied().filter(|failed| *failed != consumer);
            let due_ms = self.pending().get(id).and_then(|row| row.place()?.due_ms());
            if self.withdraw_if_gone(entries, id) {
                continue;
            }
            self.park_retry(id, now_ms, rules);
            // The retry still prefers other consumers than the one at which it timed out.
            let until_ms = due_ms.map(|due_ms| due_ms.saturating_add(wait_ms));
            if let Some(failed) = failed
                && let Some(until_ms) = until_ms.filter(|until_ms| *until_ms > now_ms)
                && let Some(flow) = &mut self.flow
            {
                flow.begin_grace(id, until_ms);
                self.note_timeout(id, failed);
            }
        }
    }

    pub(super) fn unpark_retries(&mut self, now_ms: u64) {
        let parked =
            self.pending().released_from(Place::FIRST_PARKED).take_while(|(place, _)| place.is_parked());
        let mut ids = Vec::from_iter(parked.map(|(_, id)| id));
        ids.sort_unstable();
        for id in ids {
            self.reschedule(id, Schedule::Due { at_ms: now_ms }, now_ms);
        }
    }

    /// The time at which the first retry is due, or `None` if the group's limits allow no retry now. A parked
    /// retry that timed out counts as due when the consumer that had it may have it again.
    pub(crate) fn next_retry_ms(&self) -> Option<u64> {
        self.policy.as_ref().filter(|_| self.room_for_retries() > 0)?;
        let (place, _) = self.pending().released_from(Place::FIRST).next()?;
        place.due_ms().into_iter().chain(self.next_grace().map(|(_, until_ms)| until_ms)).min()
    }

    /// Like [`Group::next_retry_ms`], for a reader that takes no suspects.
    pub(crate) fn next_ordinary_retry_ms(&self) -> Option<u64> {
        self.policy.as_ref().filter(|_| self.room_for_retries() > 0)?;
        let mut rows = self.pending().released_from(Place::FIRST);
        rows.skip_suspects();
        rows.next()?.0.due_ms()
    }

    /// When the oldest delivery times out.
    pub(crate) fn next_timeout_ms(&self) -> Option<u64> {
        let wait_ms = Some(self.policy()?.ack_wait_ms).filter(|ms| *ms > 0)?;
        Some(after(self.pending().oldest_ms()?, wait_ms))
    }

    /// Whether the next attempt of a pending entry would be its last.
    pub(crate) fn awaits_last_attempt(&self, id: EntryId) -> bool {
        let attempts = self.pending().get(id).map_or(0, |row| row.deliveries);
        self.is_spent(id, attempts.saturating_add(1))
    }

    /// Returns whether a claim may take the row. If the delivery would exceed MAXDELIVER, marks the idle entry as
    /// exhausted instead.
    pub(crate) fn admit_claim(
        &mut self,
        id: EntryId,
        row: PendingRow,
        now_ms: u64,
        min_idle_ms: u64,
        claim: Claim,
    ) -> bool {
        let is_idle = row.is_idle(now_ms, min_idle_ms) && self.predecessor_of(id).is_none();
        if self.policy.is_none() {
            return is_idle;
        }
        match row.place() {
            Some(place) if place.is_exhausted() => claim == Claim::SetsCount,
            Some(place) if place.is_parked() && self.schedules_retries() => true,
            Some(place) => min_idle_ms == 0 || place.due_ms().is_some_and(|due_ms| due_ms <= now_ms),
            None if is_idle && claim == Claim::Delivers && self.is_spent(id, row.deliveries) => {
                self.retry_at_once(
                    id,
                    Failure { deliveries: row.deliveries, cause: Cause::Timeout, at_ms: now_ms },
                );
                false
            }
            None => is_idle,
        }
    }

    /// Releases up to `limit` deliveries that have timed out, and returns their number.
    pub(crate) fn release_overdue(
        &mut self,
        entries: &EntryStore,
        now_ms: u64,
        limit: usize,
        rules: Rules,
    ) -> usize {
        let Some(wait_ms) = self.policy().map(|policy| policy.ack_wait_ms).filter(|ms| *ms > 0) else {
            return 0;
        };
        let latest_ms = now_ms.checked_sub(after(0, wait_ms));
        let mut count = 0;
        for (id, row) in Vec::from_iter(self.pending().oldest_owned_first(latest_ms).take(limit)) {
            let Holder::Consumer(attempt) = row.holder() else { continue };
            if count >= limit || !self.is_running(id) {
                continue;
            }
            let at_ms = attempt.at_ms.saturating_add(wait_ms);
            count += self.abandon(
                entries,
                id,
                Failure { deliveries: row.deliveries, cause: Cause::Timeout, at_ms },
            );
            let place = self.pending().get(id).and_then(PendingRow::place);
            if place.is_some_and(|place| !place.is_exhausted()) && rules.has(Rule::RetryPrefersOtherConsumer)
            {
                self.note_timeout(id, attempt.consumer);
            }
        }
        count.min(limit)
    }

    /// Releases up to `limit` entries of a consumer that is about to be removed, and returns their number.
    pub(crate) fn release_owned(
        &mut self,
        entries: &EntryStore,
        owner: u32,
        now_ms: u64,
        limit: usize,
    ) -> usize {
        let mut count = 0;
        for (id, row) in Vec::from_iter(self.pending().iter_owned_from(owner, EntryId::MIN).take(limit)) {
            if count < limit && self.is_running(id) {
                let failure =
                    Failure { deliveries: row.deliveries, cause: Cause::ConsumerRemoved, at_ms: now_ms };
                count += self.abandon(entries, id, failure);
            }
        }
        count.min(limit)
    }

    /// Ends an attempt that had no result, and the rest of its run. Returns the number of those jobs.
    fn abandon(&mut self, entries: &EntryStore, id: EntryId, failure: Failure) -> usize {
        let is_follower = self.end_run_at(id);
        if !is_follower && !self.withdraw_if_gone(entries, id) {
            let deliveries = failure.deliveries.saturating_sub(self.expire_joint_retry(id).into());
            let due_ms = self.backoff_end_ms(id, deliveries, failure.at_ms);
            self.retry_at(id, Failure { deliveries, ..failure }, due_ms);
        }
        usize::from(!is_follower) + self.return_followers(entries, Some(failure.cause))
    }

    /// Ends an attempt without counting it. The retry is due at once.
    pub(super) fn release_unspent(&mut self, id: EntryId, attempt: Attempt, cause: Cause) {
        let deliveries = attempt.deliveries.saturating_sub(1);
        if self.policy.is_some() {
            self.retry_at_once(id, Failure { deliveries, cause, at_ms: attempt.at_ms });
        } else {
            self.release_without_policy(id, deliveries, cause);
        }
    }

    /// Applies XNACK to one entry. Returns whether the entry was pending, or has become so through FORCE.
    pub(crate) fn nack(
        &mut self,
        entries: &EntryStore,
        nack: &Xnack,
        id: EntryId,
        now_ms: u64,
        rules: Rules,
    ) -> bool {
        self.cut_run(id);
        let row = self.pending().get(id);
        let is_released = if row.is_none() && !(nack.force && entries.has(id)) {
            false
        } else if self.policy.is_none() {
            self.nack_without_policy(nack, id, row)
        } else if row.is_none()
            && let Some(is_queued) = self.requeue_finished(id)
        {
            self.note_index_change(id);
            is_queued
        } else {
            self.nack_under_policy(entries, nack, id, now_ms, rules);
            true
        };
        self.return_followers(entries, None);
        is_released
    }

    fn nack_without_policy(&mut self, nack: &Xnack, id: EntryId, row: Option<PendingRow>) -> bool {
        if row.is_none() && self.tracks(id) {
            return false;
        }
        let before = row.map_or(0, |row| row.deliveries);
        let deliveries = match (nack.retry_count, nack.mode) {
            (Some(count), _) => count,
            (None, NackMode::Silent) => before.saturating_sub(1),
            (None, NackMode::Fail) => before,
            (None, NackMode::Fatal) => DELIVERIES_MAX,
        };
        let place = row.and_then(PendingRow::place).unwrap_or_else(|| self.pending().next_place());
        self.release(id, place, deliveries);
        true
    }

    fn nack_under_policy(
        &mut self,
        entries: &EntryStore,
        nack: &Xnack,
        id: EntryId,
        now_ms: u64,
        rules: Rules,
    ) {
        let row = self.pending().get(id);
        // A repeated XNACK changes nothing, so a client can retry it after a failover.
        if row.is_some_and(PendingRow::is_released)
            && nack.retry_count.is_none()
            && nack.mode != NackMode::Fatal
        {
            return;
        }
        let attempt = nack.retry_count.unwrap_or_else(|| row.map_or(0, |row| row.deliveries));
        let at_once = nack.mode == NackMode::Silent && rules.has(Rule::SilentNackSkipsBackoff);
        let due_ms = if at_once { now_ms } else { self.backoff_end_ms(id, attempt, now_ms) };
        let (deliveries, cause) = match (nack.retry_count, nack.mode) {
            (None, NackMode::Silent) => (attempt.saturating_sub(1), self.silent_cause(id)),
            // An operator's retry reports no result, so a suspect stays one.
            (Some(_), NackMode::Silent) if rules.has(Rule::Suspects) => match row.map(PendingRow::holder) {
                Some(Holder::Consumer(_)) => (attempt, self.silent_cause(id)),
                Some(Holder::Nobody(place)) if place.is_suspect() => (attempt, Cause::Timeout),
                _ => (attempt, Cause::Nack),
            },
            (None, NackMode::Fatal) => (attempt, Cause::Fatal),
            _ => (attempt, Cause::Nack),
        };
        if !self.withdraw_if_gone(entries, id) {
            self.retry_at(id, Failure { deliveries, cause, at_ms: now_ms }, due_ms);
        }
    }

    /// Applies XSETTLE FAIL, FATAL, SILENT or UNSTARTED to a pending entry. If the lease has expired, the entry is already
    /// released.
    pub(super) fn end_attempt(
        &mut self,
        entries: &EntryStore,
        id: EntryId,
        action: SettleAction,
        delay_ms: Option<u64>,
        now_ms: u64,
        rules: Rules,
    ) {
        let Some(row) = self.pending().get(id) else { return };
        let attempt = self.leased_attempt(id, row);
        let is_scheduled = row.place().is_some_and(|place| delay_ms.is_none() || place.is_exhausted());
        let keeps_turn = rules.has(Rule::ParkedInOrder) && self.schedules_retries();
        let (action, RetryTerms { batch, task, .. }) = action.split();
        let delay_ms = delay_ms.or_else(|| task.map(|_| ASIDE_MS));
        let (deliveries, cause, due_ms) = match action {
            SettleAction::Unstarted if keeps_turn => {
                (attempt.saturating_sub(1), self.silent_cause(id), UNSTARTED_DUE_MS)
            }
            SettleAction::Silent | SettleAction::Unstarted => {
                (attempt.saturating_sub(1), self.silent_cause(id), now_ms)
            }
            SettleAction::Fatal => (attempt, Cause::Fatal, now_ms),
            _ if is_scheduled => return,
            _ => {
                let is_free = batch.is_some_and(|jobs| self.may_fail_jointly(id, jobs));
                let counted = attempt.saturating_sub(is_free.into());
                (counted, Cause::Nack, self.backoff_end_ms(id, counted.max(is_free.into()), now_ms))
            }
        };
        match (action, batch) {
            (SettleAction::Fail, Some(jobs)) => self.split_batch(id, jobs),
            (SettleAction::Fail, None) => self.fail_alone(id),
            (SettleAction::Silent, Some(jobs)) => self.postpone_batch(id, jobs),
            (SettleAction::Silent, None) if delay_ms > Some(0) => self.postpone_alone(id),
            _ => {}
        }
        if self.policy.is_none() {
            self.release_without_policy(id, deliveries, cause);
        } else if !self.withdraw_if_gone(entries, id) {
            let due_ms = delay_ms.map_or(due_ms, |ms| after(now_ms, ms));
            self.retry_at(id, Failure { deliveries, cause, at_ms: now_ms }, due_ms);
            if let Some(task) = task {
                self.set_aside(id, task);
            }
        }
    }

    /// Makes a waiting job pending as one that was returned unstarted, so that it goes first.
    pub(super) fn release_ahead(&mut self, id: EntryId, now_ms: u64) {
        self.retry_at(id, Failure { deliveries: 0, cause: Cause::Nack, at_ms: now_ms }, UNSTARTED_DUE_MS);
    }

    /// The cause after an attempt that does not count, and so leaves a suspect a suspect. Call it before the lease ends.
    fn silent_cause(&self, id: EntryId) -> Cause {
        if self.was_taken_as_suspect(id) { Cause::Timeout } else { Cause::Nack }
    }

    /// When a group gets a policy, makes its already released rows due at once, in their existing order.
    pub(super) fn enter_policy(&mut self) {
        self.release_again(
            |_, _, _, _| true,
            |group, id, _, deliveries| {
                let cause = if deliveries == DELIVERIES_MAX { Cause::Fatal } else { Cause::Nack };
                group.retry_at_once(id, Failure { deliveries, cause, at_ms: 0 });
            },
        );
    }

    /// Turns exhausted rows into ordinary released rows, once the policy is gone.
    pub(super) fn leave_policy(&mut self) {
        self.forget_timeouts();
        self.set_quota(None);
        self.release_again(
            |_, _, place, _| place.is_exhausted(),
            |group, id, place, deliveries| group.release_without_policy(id, deliveries, place.cause()),
        );
    }

    /// Exhausts or revives released rows after MAXDELIVER has changed.
    pub(super) fn apply_max_deliver(&mut self, now_ms: u64) {
        if self.policy.is_none() {
            return;
        }
        let is_misplaced = |group: &Group, id: EntryId, place: Place, deliveries: u64| {
            place.is_exhausted() != (place.cause() == Cause::Fatal || group.is_spent(id, deliveries))
        };
        self.release_again(is_misplaced, |group, id, place, deliveries| {
            group.retry_at_once(id, Failure { deliveries, cause: place.cause(), at_ms: now_ms });
        });
    }
}
