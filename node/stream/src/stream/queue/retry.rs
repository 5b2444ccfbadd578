//! Schedules the retries of pending entries in a group with a policy.
//!
//! A released row has a unique number, its *place*, by which the pending list indexes it. Under a policy, the place
//! encodes the row's schedule, so that index also serves as the queue of retries and of dead letters:
//!
//! ```text
//! bit 62     exhausted: no attempts are left
//! 61..=20    Unix milliseconds: when the retry is due, or when the row was exhausted
//! 19..=2     the order within that millisecond
//! 1..=0      the cause of the last failure
//! ```
//!
//! The layout is part of format level 6. Invariant: a row that is not exhausted has attempts left.
//!
//! A row whose cause is a timeout or the removal of its consumer is a *suspect*: its job may have crashed its worker.

mod validate;

use crate::command::{NackMode, Rule, Rules, SettleAction, Xnack};
use crate::stream::{DELIVERIES_MAX, EXHAUSTED, EntryEvent, EntryStore, Group, NOBODY, Nack, is_suspect};
use alloc::vec::Vec;
use weir_types::EntryId;

const TIME_SHIFT: u32 = 20;
const WITHIN_MS: u64 = (1 << TIME_SHIFT) - 1;
const CAUSE: u64 = 3;
/// The latest time that a place can encode, in the year 2109. The values above it are spare room for rows that
/// overflow their millisecond.
const TIME_MS_MAX: u64 = (EXHAUSTED >> TIME_SHIFT) - (1 << 20);

/// Why an attempt failed. The numbers are permanent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Cause {
    Timeout = 0,
    Nack = 1,
    Fatal = 2,
    ConsumerRemoved = 3,
}

impl Cause {
    pub(crate) fn of(place: u64) -> Cause {
        [Cause::Timeout, Cause::Nack, Cause::Fatal, Cause::ConsumerRemoved][(place & CAUSE) as usize]
    }

    /// The value of `dead-reason`.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Cause::Timeout => "ack-timeout",
            Cause::Nack => "nack",
            Cause::Fatal => "fatal",
            Cause::ConsumerRemoved => "consumer-removed",
        }
    }
}

/// What a claim does to the delivery count.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Claim {
    Delivers,
    /// The count is unchanged, as with JUSTID.
    KeepsCount,
    /// The count is set to the value of RETRYCOUNT.
    SetsCount,
}

/// The first millisecond at which `delay_ms` has certainly passed. It is one later than the sum, because `from_ms`
/// was rounded down.
fn after(from_ms: u64, delay_ms: u64) -> u64 {
    from_ms.saturating_add(delay_ms).saturating_add((delay_ms > 0).into())
}

/// When the row at `place` is due. `None` if it is exhausted.
pub(crate) fn due_ms(place: u64) -> Option<u64> {
    (place < EXHAUSTED).then_some(place >> TIME_SHIFT)
}

/// Whether a retry is *parked*: it was due, and waits for the turn of its ordering key. A parked retry gets the latest possible
/// time, so that it does not delay other retries.
pub(crate) fn is_parked(place: u64) -> bool {
    due_ms(place).is_some_and(|due_ms| due_ms >= TIME_MS_MAX)
}

impl Group {
    /// Parks a due retry until its ordering key allows it. [`Group::start_batch`] then delivers it.
    pub(crate) fn park_retry(&mut self, id: EntryId, now_ms: u64) {
        if let Some(row) = self.pending.get(id) {
            self.requeue(id, row.deliveries, Cause::of(row.delivered_ms), TIME_MS_MAX, now_ms);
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
    ) {
        let wait_ms = self.policy().map_or(0, |policy| policy.ack_wait_ms);
        for id in Vec::from_iter(self.offered_retries(now_ms, Some(consumer), suspects).take(limit)) {
            let failed = self.timed_out.get(&id).copied().filter(|failed| *failed != consumer);
            let due_ms = self.pending.get(id).and_then(|row| due_ms(row.delivered_ms));
            if self.drop_if_gone(entries, id) {
                continue;
            }
            self.park_retry(id, now_ms);
            // The retry still prefers other consumers than the one at which it timed out.
            let until_ms =
                due_ms.map(|due_ms| due_ms.saturating_add(wait_ms)).filter(|until_ms| *until_ms > now_ms);
            if let (Some(failed), Some(until_ms), Some(flow)) = (failed, until_ms, &mut self.flow) {
                self.timed_out.insert(id, failed);
                flow.begin_grace(id, until_ms);
            }
        }
    }

    pub(super) fn unpark_retries(&mut self, now_ms: u64) {
        let mut parked: Vec<_> = self
            .pending
            .released_from(TIME_MS_MAX << TIME_SHIFT)
            .filter(|row| is_parked(row.0))
            .map(|row| row.1)
            .collect();
        parked.sort_unstable();
        for id in parked {
            let Some(row) = self.pending.get(id) else { continue };
            self.requeue(id, row.deliveries, Cause::of(row.delivered_ms), now_ms, now_ms);
        }
    }

    /// The time at which the first retry is due, or `None` if the group's limits allow no retry now. A parked
    /// retry that timed out counts as due when the consumer that had it may have it again.
    pub(crate) fn next_retry_ms(&self) -> Option<u64> {
        self.policy.as_ref().filter(|_| self.room_for_retries() > 0)?;
        let (place, _) = self.pending.released_from(0).next()?;
        due_ms(place).into_iter().chain(self.next_grace().map(|(_, until_ms)| until_ms)).min()
    }

    /// Like [`Group::next_retry_ms`], for a reader that takes no suspects.
    pub(crate) fn next_ordinary_retry_ms(&self) -> Option<u64> {
        self.policy.as_ref().filter(|_| self.room_for_retries() > 0)?;
        let mut rows = self.pending.released_from(0);
        rows.skip_suspects();
        due_ms(rows.next()?.0)
    }

    /// When the oldest delivery times out.
    pub(crate) fn next_timeout_ms(&self) -> Option<u64> {
        let wait_ms = Some(self.policy()?.ack_wait_ms).filter(|ms| *ms > 0)?;
        Some(after(self.pending.oldest_ms()?, wait_ms))
    }

    /// Returns whether a claim may take the row. If the delivery would exceed MAXDELIVER, marks the idle entry as
    /// exhausted instead.
    pub(crate) fn admit_claim(
        &mut self,
        (id, row): (EntryId, Nack),
        now_ms: u64,
        min_idle_ms: u64,
        claim: Claim,
    ) -> bool {
        let is_idle = row.is_idle(now_ms, min_idle_ms) && self.predecessor_of(id).is_none();
        let Some(policy) = self.policy() else { return is_idle };
        match row.is_released() {
            true if row.delivered_ms >= EXHAUSTED => claim == Claim::SetsCount,
            true if is_parked(row.delivered_ms) && self.schedules_retries() => true,
            true => min_idle_ms == 0 || due_ms(row.delivered_ms).is_some_and(|due_ms| due_ms <= now_ms),
            false if is_idle && claim == Claim::Delivers && policy.is_spent(row.deliveries) => {
                self.requeue(id, row.deliveries, Cause::Timeout, now_ms, now_ms);
                false
            }
            false => is_idle,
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
        let rows: Vec<_> = self.pending.oldest_owned_first(latest_ms).take(limit).collect();
        let mut count = 0;
        for (id, row) in &rows {
            if count >= limit || !self.is_owned(*id) {
                continue;
            }
            count += self.fail(
                entries,
                *id,
                row.deliveries,
                row.delivered_ms.saturating_add(wait_ms),
                Cause::Timeout,
            );
            if rules.has(Rule::RetryPrefersOtherConsumer)
                && self.pending.get(*id).is_some_and(|row| row.delivered_ms < EXHAUSTED)
            {
                self.timed_out.insert(*id, row.owner);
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
        let rows: Vec<_> = self.pending.iter_owned_from(owner, EntryId::MIN).take(limit).collect();
        let mut count = 0;
        for (id, row) in &rows {
            if count < limit && self.is_owned(*id) {
                count += self.fail(entries, *id, row.deliveries, now_ms, Cause::ConsumerRemoved);
            }
        }
        count.min(limit)
    }

    /// Applies XNACK to one entry under a policy. Returns whether the entry was pending, or has become so through
    /// FORCE.
    pub(crate) fn nack(
        &mut self,
        entries: &EntryStore,
        nack: &Xnack,
        id: EntryId,
        now_ms: u64,
        rules: Rules,
    ) -> bool {
        let row = self.pending.get(id);
        if row.is_none() && !(nack.force && entries.has(id)) {
            return false;
        }
        if row.is_none()
            && let Some(is_queued) = self.requeue_finished(id)
        {
            self.journal.log_changed([id]);
            return is_queued;
        }
        // A repeated XNACK changes nothing, so a client can retry it after a failover.
        if row.is_some_and(|row| row.is_released())
            && nack.retry_count.is_none()
            && nack.mode != NackMode::Fatal
        {
            return true;
        }
        let attempt = nack.retry_count.unwrap_or_else(|| row.map_or(0, |row| row.deliveries));
        let at_once = nack.mode == NackMode::Silent && rules.has(Rule::SilentNackSkipsBackoff);
        let due_ms = if at_once { now_ms } else { self.retry_ms(id, attempt, now_ms) };
        let (deliveries, cause) = match (nack.retry_count, nack.mode) {
            (None, NackMode::Silent) => (attempt.saturating_sub(1), self.silent_cause(id)),
            // An operator's retry reports no result, so a suspect stays one.
            (Some(_), NackMode::Silent) if rules.has(Rule::Suspects) => match row {
                Some(row) if !row.is_released() => (attempt, self.silent_cause(id)),
                Some(row) if is_suspect(row.delivered_ms) => (attempt, Cause::Timeout),
                _ => (attempt, Cause::Nack),
            },
            (None, NackMode::Fatal) => (attempt, Cause::Fatal),
            _ => (attempt, Cause::Nack),
        };
        if !self.drop_if_gone(entries, id) {
            self.requeue(id, deliveries, cause, due_ms, now_ms);
        }
        true
    }

    /// Applies XSETTLE FAIL, FATAL, SILENT or UNSTARTED to a row. If the lease has expired, the row is already released.
    pub(super) fn end_attempt(
        &mut self,
        entries: &EntryStore,
        (id, row): (EntryId, Nack),
        action: SettleAction,
        delay_ms: Option<u64>,
        now_ms: u64,
    ) {
        let is_scheduled = row.is_released() && (delay_ms.is_none() || row.delivered_ms >= EXHAUSTED);
        let (deliveries, cause, due_ms) = match action {
            SettleAction::Silent | SettleAction::Unstarted => {
                (row.deliveries.saturating_sub(1), self.silent_cause(id), now_ms)
            }
            SettleAction::Fatal => (row.deliveries, Cause::Fatal, now_ms),
            _ if is_scheduled => return,
            _ => (row.deliveries, Cause::Nack, self.retry_ms(id, row.deliveries, now_ms)),
        };
        if self.policy.is_none() {
            self.release_without_policy(id, deliveries, cause);
        } else if !self.drop_if_gone(entries, id) {
            self.requeue(id, deliveries, cause, delay_ms.map_or(due_ms, |ms| after(now_ms, ms)), now_ms);
        }
    }

    /// The cause after an attempt that does not count, and so leaves a suspect a suspect. Call it before the lease ends.
    fn silent_cause(&self, id: EntryId) -> Cause {
        if self.was_taken_as_suspect(id) { Cause::Timeout } else { Cause::Nack }
    }

    fn release_without_policy(&mut self, id: EntryId, deliveries: u64, cause: Cause) {
        let deliveries = if cause == Cause::Fatal { DELIVERIES_MAX } else { deliveries };
        let delivered_ms = self.pending.next_release();
        self.set_pending(id, Nack { owner: NOBODY, delivered_ms, deliveries });
    }

    /// Returns whether the entry is no longer in the stream. If so, also removes it from the pending list and counts
    /// it as dropped.
    pub(crate) fn drop_if_gone(&mut self, entries: &EntryStore, id: EntryId) -> bool {
        let gone = !self.has_entry(entries, id);
        let error = gone.then(|| self.error_of(id).cloned()).flatten();
        if gone && self.remove_pending(id).is_some() {
            self.journal.log(id, EntryEvent::Vanished(error));
            self.count(|state| &mut state.dropped, 1);
        }
        gone
    }

    /// When a group gets a policy, makes its already released rows due at once, in their existing order.
    pub(super) fn enter_policy(&mut self) {
        for (id, deliveries, _) in self.take_released(|_, _| true) {
            let cause = if deliveries == DELIVERIES_MAX { Cause::Fatal } else { Cause::Nack };
            self.requeue(id, deliveries, cause, 0, 0);
        }
    }

    /// Turns exhausted rows into ordinary released rows, once the policy is gone.
    pub(super) fn leave_policy(&mut self) {
        self.timed_out = Default::default();
        self.set_quota(None);
        for (id, deliveries, cause) in self.take_released(|place, _| place >= EXHAUSTED) {
            self.release_without_policy(id, deliveries, cause);
        }
    }

    /// Exhausts or revives released rows after MAXDELIVER has changed.
    pub(super) fn apply_max_deliver(&mut self, now_ms: u64) {
        let Some(policy) = self.policy().cloned() else { return };
        let is_misplaced = |place: u64, deliveries: u64| {
            (place >= EXHAUSTED) != (Cause::of(place) == Cause::Fatal || policy.is_spent(deliveries))
        };
        for (id, deliveries, cause) in self.take_released(is_misplaced) {
            self.requeue(id, deliveries, cause, now_ms, now_ms);
        }
    }

    /// Removes the released rows whose place and deliveries match, and returns them in order.
    fn take_released(&mut self, matches: impl Fn(u64, u64) -> bool) -> Vec<(EntryId, u64, Cause)> {
        let rows = self.pending.released_from(0).filter_map(|(place, id)| {
            let deliveries = self.pending.get(id)?.deliveries;
            matches(place, deliveries).then(|| (id, deliveries, Cause::of(place)))
        });
        let rows: Vec<_> = rows.collect();
        // The callers reinsert the rows. Detach flow control meanwhile, so that the rows keep their ordering keys.
        let flow = self.flow.take();
        self.keeping_jobs(|group| rows.iter().for_each(|(id, ..)| _ = group.remove_pending(*id)));
        self.flow = flow;
        rows
    }

    fn is_owned(&self, id: EntryId) -> bool {
        self.pending.get(id).is_some_and(|row| !row.is_released())
    }

    /// Ends an attempt that had no result, and the rest of its run. Returns the number of those jobs.
    fn fail(
        &mut self,
        entries: &EntryStore,
        id: EntryId,
        attempt: u64,
        failed_ms: u64,
        cause: Cause,
    ) -> usize {
        let is_follower = self.end_run_at(id);
        if !is_follower && !self.drop_if_gone(entries, id) {
            self.requeue(id, attempt, cause, self.retry_ms(id, attempt, failed_ms), failed_ms);
        }
        usize::from(!is_follower) + self.return_followers(entries, Some(cause))
    }

    /// Releases a row that is in flight, due at once and without counting its attempt.
    pub(super) fn release_unspent(&mut self, (id, row): (EntryId, Nack), cause: Cause) {
        let deliveries = row.deliveries.saturating_sub(1);
        match self.policy {
            Some(_) => self.requeue(id, deliveries, cause, row.delivered_ms, row.delivered_ms),
            None => self.release_without_policy(id, deliveries, cause),
        }
    }

    /// Whether the next attempt of a pending entry would be its last.
    pub(crate) fn awaits_last_attempt(&self, id: EntryId) -> bool {
        let attempts = self.pending.get(id).map_or(0, |row| row.deliveries);
        self.policy().is_some_and(|policy| policy.is_spent(attempts.saturating_add(1)))
    }

    fn retry_ms(&self, id: EntryId, attempt: u64, failed_ms: u64) -> u64 {
        let backoff_ms = self.policy().map_or(0, |policy| policy.backoff_after(attempt));
        after(failed_ms, self.jittered(backoff_ms, id, attempt, failed_ms))
    }

    pub(super) fn requeue(
        &mut self,
        id: EntryId,
        deliveries: u64,
        cause: Cause,
        due_ms: u64,
        failed_ms: u64,
    ) {
        let exhausted =
            cause == Cause::Fatal || self.policy().is_some_and(|policy| policy.is_spent(deliveries));
        let (class, at_ms) = if exhausted { (EXHAUSTED, failed_ms) } else { (0, due_ms) };
        let place = self.free_place(class | (at_ms.min(TIME_MS_MAX) << TIME_SHIFT)) | cause as u64;
        self.set_pending(id, Nack { owner: NOBODY, delivered_ms: place, deliveries });
    }

    /// Returns the first place after all rows of the millisecond that begins at the place `start`. If that
    /// millisecond is full, uses the next one with room.
    fn free_place(&self, mut start: u64) -> u64 {
        loop {
            let end = start | WITHIN_MS;
            match self.pending.last_place_up_to(end).filter(|last| *last >= start) {
                None => return start,
                Some(last) if last | CAUSE < end => return (last | CAUSE) + 1,
                Some(_) => start = end + 1,
            }
        }
    }
}
