//! Retries the entries that the previous owner of an ordered partition left, one at a time and in
//! ID order.
//!
//! Other workers pass over a suspect that cannot start, which would break the order here. This
//! worker gets its [`Permit`] before it takes an entry, and takes nothing while it waits.

use super::attempts::Attempts;
use super::suspects::{Permit, Suspects};
use crate::worker::receipt_ops::{self, Settlement};
use crate::worker::runner::{Context, GroupPolicy, ReceiptEvent};
use crate::{EntryId, Error, PendingEntry, Receipt};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;
use weir_env::time::{Instant, sleep};

/// The most pending entries that a takeover examines.
const ENTRIES_MAX: u64 = 10_000;
/// The wait for a permit, or for an entry that is not due. A blocking take would hold the permit
/// meanwhile.
const RECHECK: Duration = Duration::from_millis(100);

#[derive(Default)]
pub(super) struct Takeover {
    is_listed: bool,
    /// The entries that have yet to start, and whether each is on its last attempt.
    left: BTreeMap<EntryId, bool>,
    /// The entries that were returned in the search for the first.
    passed: BTreeSet<EntryId>,
    /// The permit for the take in flight.
    permit: Option<Arc<Permit>>,
}

impl Takeover {
    pub(super) fn is_done(&self) -> bool {
        self.is_listed && self.left.is_empty()
    }

    /// Ends the takeover, because other reads deliver its entries.
    pub(super) fn abandon(&mut self) {
        self.left.clear();
    }

    /// Returns whether a delivered entry may start. After a second crash, the first entry is due
    /// last, so the worker returns the others until it arrives.
    fn accept(&mut self, id: EntryId, attempt: u64) -> bool {
        if !self.left.contains_key(&id) {
            // The server delivers a new entry only if no retry is due.
            if attempt == 1 {
                self.left.clear();
            }
            return true;
        }
        let is_first = self.left.keys().next() == Some(&id);
        if is_first {
            self.left.remove(&id);
            self.passed.clear();
        } else if !self.passed.insert(id) {
            // The server repeats itself, so the earlier entries are delayed or gone. Later ones may
            // still be due, because a group with a filter always offers its lowest ID.
            let first_due = std::mem::take(&mut self.passed).pop_first().unwrap_or(id);
            self.left = self.left.split_off(&first_due);
        }
        is_first
    }

    /// Returns whether the worker may take one entry now. If not, a later event makes it retry.
    pub(super) fn prepare(
        &mut self,
        cx: &mut Context,
        suspects: &Suspects,
        is_idle: bool,
        now: Instant,
    ) -> bool {
        if !self.is_listed {
            cx.is_reading = true;
            let list = cx.client.xpending_entries(&cx.config.stream, &cx.config.group, ENTRIES_MAX);
            cx.send(async move { ReceiptEvent::TakeoverListed(list.await) });
        } else if is_idle {
            let is_last = self.left.values().next() == Some(&true);
            self.permit = suspects.admit(is_last, 1, now);
            if self.permit.is_none() {
                pause(cx);
            }
        }
        self.permit.is_some()
    }

    pub(super) fn take_permit(&mut self) -> Option<Arc<Permit>> {
        self.permit.take()
    }

    pub(super) fn on_listed(
        &mut self,
        cx: &mut Context,
        policy: &GroupPolicy,
        result: Result<Vec<PendingEntry>, Error>,
    ) {
        cx.is_reading = false;
        if result.as_ref().is_err_and(receipt_ops::is_transient) {
            return pause(cx);
        }
        // The next take reports a lasting error, such as a missing group.
        let rows = result.unwrap_or_default();
        let max = policy.deliveries_max().unwrap_or(u64::MAX);
        let waiting = rows.iter().filter(|row| row.consumer.is_empty() && row.deliveries < max);
        let left = waiting.map(|row| (row.id, row.deliveries + 1 == max)).collect();
        *self = Takeover { is_listed: true, left, ..Takeover::default() };
    }

    /// Gives an entry back unless it is the next in order. `permit` is set for a suspect.
    pub(super) fn admit(&mut self, attempts: &mut Attempts, job: Receipt, permit: Option<Arc<Permit>>) {
        let Some(attempt) = attempts.leases.get_mut(job) else { return };
        attempt.permit = permit;
        if !self.accept(job.id, attempt.number) {
            attempts.settle(job, Settlement::give_back(None));
        }
    }
}

/// Delays the next take.
pub(super) fn pause(cx: &mut Context) {
    cx.is_reading = true;
    cx.send(async {
        sleep(RECHECK).await;
        ReceiptEvent::TakeoverResumed
    });
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_entry_that_is_not_due_does_not_hold_up_the_others() {
        let id = |ms| EntryId::new(ms, 0);
        for (offered, returned) in [([3, 2, 3, 2, 3].as_slice(), 3), ([2, 2, 2, 3].as_slice(), 2)] {
            let left = (1..=3).map(|ms| (id(ms), false)).collect();
            let mut takeover = Takeover { is_listed: true, left, ..Takeover::default() };
            for (index, ms) in offered.iter().enumerate() {
                assert!(!takeover.is_done());
                assert_eq!(takeover.accept(id(*ms), 2), index >= returned);
            }
            assert!(takeover.is_done());
        }
    }
}
