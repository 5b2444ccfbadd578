//! Finds and handles the acknowledgement timeouts and idle consumers of one stream.

use crate::command::{Rule, Rules};
use crate::stream::{EntryStore, Group, Stream};
use alloc::vec::Vec;
use bytes::Bytes;

/// The shortest time between two checks of a group's consumers.
const CHECK_EVERY_MS_MIN: u64 = 10;

impl Rules {
    /// Returns how long after a consumer's stored seen time its empty polls need no log entry. A failover can lose
    /// those polls, so the consumer is removed only this long after its TTL has passed.
    pub(crate) fn unlogged_polls_ms(self, ttl_ms: u64) -> u64 {
        if self.has(Rule::UnloggedEmptyPolls) { ttl_ms / 16 } else { 0 }
    }
}

impl Stream {
    /// The time at which a sweep will next have work to do.
    pub(crate) fn next_sweep_ms(&self) -> Option<u64> {
        let delivery = self.delivery.as_deref()?;
        if delivery.unacked.is_some_and(|scan| scan.behind) {
            return Some(0);
        }
        let groups = delivery.groups.sweeps.first().map(|((at_ms, _), ())| *at_ms);
        let records = delivery.records.as_ref().and_then(|records| records.next_sweep_ms());
        // Each change of a queue calls this twice, and an iterator over the options takes twice the instructions.
        let earlier = |a: Option<u64>, b: Option<u64>| a.zip(b).map(|(a, b)| a.min(b)).or(a).or(b);
        earlier(earlier(groups, records), self.next_timer_work_ms())
    }

    pub(crate) fn due_groups(&self, now_ms: u64) -> impl Iterator<Item = &Bytes> {
        let groups = self.delivery.iter().flat_map(|delivery| delivery.groups.sweeps.iter());
        groups.take_while(move |((at_ms, _), ())| *at_ms <= now_ms).map(|((_, name), ())| name)
    }

    /// Releases timed-out deliveries and removes idle consumers in the groups that are due, up to `limit` in total.
    /// Returns the number of consumers removed.
    ///
    /// `blocked` lists the group and consumer of each blocked reader, which counts as seen now. If it is `None`, no
    /// consumer is removed.
    pub(crate) fn sweep_groups(
        &mut self,
        now_ms: u64,
        mut limit: usize,
        blocked: Option<&[(Bytes, Bytes)]>,
        rules: Rules,
    ) -> u64 {
        for (group, consumer) in blocked.unwrap_or_default() {
            if self.groups.get(group).is_some_and(|group| group.next_consumer_check_ms().is_some()) {
                self.change_group(group, |_, group| {
                    group.consumers().contains_key(consumer).then(|| group.see(consumer, now_ms))
                });
            }
        }
        let consumers = self.consumers;
        for name in self.due_groups(now_ms).take(limit).cloned().collect::<Vec<_>>() {
            self.change_group(&name, |entries, group| {
                group.advance_flow(now_ms, limit);
                group.expire_receipts(now_ms, limit);
                limit -= group.release_overdue(entries, now_ms, limit, rules);
                if blocked.is_some() && group.checks_consumers(now_ms) {
                    group.remove_idle_consumers(entries, now_ms, &mut limit, rules);
                }
            });
        }
        consumers - self.consumers
    }
}

impl Group {
    pub(super) fn next_consumer_check_ms(&self) -> Option<u64> {
        let state = self.policy.as_deref()?;
        (state.policy.consumer_ttl_ms > 0 && !self.consumers().is_empty()).then_some(state.check_consumers_ms)
    }

    pub(crate) fn checks_consumers(&self, now_ms: u64) -> bool {
        self.next_consumer_check_ms().is_some_and(|at_ms| at_ms <= now_ms)
    }

    /// Removes the consumers that have been idle for longer than CONSUMERTTL. If `limit` runs out, the check stays
    /// due, and the next sweep continues it.
    fn remove_idle_consumers(&mut self, entries: &EntryStore, now_ms: u64, limit: &mut usize, rules: Rules) {
        let Some(ttl_ms) = self.policy().map(|policy| policy.consumer_ttl_ms) else { return };
        let idle_ms_max = ttl_ms.saturating_add(rules.unlogged_polls_ms(ttl_ms));
        let idle =
            self.consumers().iter().filter(|(_, one)| now_ms.saturating_sub(one.seen_ms) > idle_ms_max);
        let idle: Vec<_> = idle.map(|(name, one)| (name.clone(), one.number)).take(*limit + 1).collect();
        for (name, number) in idle {
            *limit -= self.release_owned(entries, number, now_ms, *limit);
            let Some(left) = limit.checked_sub(1) else { return };
            *limit = left;
            self.withdraw_consumer(&name);
        }
        // Also check at half the TTL. A reader that happens to be between two blocking reads at one check is then
        // seen as blocked at the other.
        let next_check = |seen_ms: u64| match seen_ms.saturating_add(ttl_ms / 2) {
            half_ms if half_ms > now_ms => half_ms,
            _ => seen_ms.saturating_add(idle_ms_max).saturating_add(1),
        };
        let next_ms = self.consumers().iter().map(|(_, one)| next_check(one.seen_ms)).min().unwrap_or(0);
        if let Some(state) = self.policy.as_deref_mut() {
            state.check_consumers_ms =
                next_ms.max(now_ms.saturating_add(CHECK_EVERY_MS_MIN.max(ttl_ms / 16)));
        }
    }
}
