//! Finds what a read would deliver, without delivering it. The scheduler and blocked readers both ask.

use crate::stream::{EntryStore, Group, PendingRow, Reader};
use alloc::vec::Vec;
use weir_types::EntryId;

/// The maximum number of undeliverable pending entries that one read skips, such as those whose stream entries were
/// deleted. CLAIM does not remove those (XAUTOCLAIM and XCLAIM do), so they stay the oldest, and every CLAIM meets
/// them again.
pub(super) const VANISHED_MAX: usize = 4096;

impl Group {
    /// Returns the pending entries that a CLAIM with `min_idle_ms` would take, in that order. Leaves out those that
    /// are no longer in the stream, and those that flow control holds back.
    pub(crate) fn claimable<'a>(
        &'a self,
        entries: &'a EntryStore,
        now_ms: u64,
        min_idle_ms: u64,
    ) -> impl Iterator<Item = (EntryId, PendingRow)> + 'a {
        // This is `None` if `min_idle_ms` reaches back before time 0. No delivery is that old.
        let latest_ms = now_ms.checked_sub(min_idle_ms);
        let flow = self.flow().filter(|_| self.pending().oldest_ms() <= latest_ms);
        let sorted = flow.and_then(|flow| flow.few_open_in_flight()).map(|ids| {
            let rows = ids.filter_map(|id| Some((id, self.pending().get(id)?)));
            let mut rows = Vec::from_iter(rows.filter(|(_, row)| row.delivered_ms() <= latest_ms));
            rows.sort_unstable_by_key(|(id, row)| (row.delivered_ms(), *id));
            rows
        });
        // Under a policy, released entries are delivered as retries, so CLAIM leaves them alone.
        let by_age = sorted.is_none().then(|| match self.policy() {
            Some(_) => self.pending().oldest_owned_first(latest_ms),
            None => self.pending().oldest_first(latest_ms),
        });
        let rows = sorted.into_iter().flatten().chain(by_age.into_iter().flatten());
        let mut passed = if self.allowance() == 0 { VANISHED_MAX } else { 0 };
        let rows = rows.map_while(move |(id, row)| {
            let is_open = self.may_redeliver(id) && self.has_entry(entries, id);
            passed += usize::from(!is_open);
            (passed <= VANISHED_MAX).then_some(is_open.then_some((id, row)))
        });
        rows.flatten()
    }

    /// How many entries a read with `>` would find, given its CLAIM and SUSPECTS. Leaves out the retries that should go to
    /// a consumer other than `consumer`. Counting stops soon after `enough`.
    pub(crate) fn deliverable_to(
        &self,
        consumer: Option<u32>,
        entries: &EntryStore,
        now_ms: u64,
        claim: Option<u64>,
        suspects: Option<u64>,
        enough: u64,
    ) -> u64 {
        let claimable =
            claim.into_iter().flat_map(|min_idle_ms| self.claimable(entries, now_ms, min_idle_ms));
        let pending = self
            .due_retries(now_ms, consumer, suspects)
            .chain(claimable.map(|(id, _)| id))
            .take(enough as usize);
        let new = self.new_deliverable(
            entries,
            consumer.map(|consumer| Reader { consumer, now_ms }),
            suspects,
            enough,
        );
        (pending.count() as u64 + new).min(self.allowance())
    }

    /// The part of [`Group::deliverable_to`] that is at the cursor or in the index, where parked retries count too.
    pub(super) fn new_deliverable(
        &self,
        entries: &EntryStore,
        reader: Option<Reader>,
        suspects: Option<u64>,
        enough: u64,
    ) -> u64 {
        if self.reads_at_cursor() {
            entries.count_after(self.last_delivered_id, enough).min(self.room())
        } else {
            self.startable(reader, suspects)
        }
    }
}
