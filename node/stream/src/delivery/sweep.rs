//! The work that comes due with time: timers, acknowledgement timeouts and idle consumers.

use super::Rules;
use crate::group::Group;
use crate::keyspace::Agenda;
use crate::machine::{Machine, int};
use crate::stream::{EntryStore, Stream};
use crate::unit::Unit;
use crate::{Database, EventClass, Key, Reply, Slot};
use alloc::vec::Vec;
use bytes::Bytes;

/// The shortest time between two checks of a group's consumers.
const CHECK_EVERY_MS_MIN: u64 = 10;

/// A stream that needs a [`super::DeliveryCommand::Sweep`].
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct DueSweep {
    /// Its database.
    pub database: Database,
    /// Its key.
    pub key: Key,
    /// Whether the sweep has to name the blocked readers.
    pub checks_consumers: bool,
}

impl Stream {
    /// When a sweep will next find work.
    pub(crate) fn next_sweep_ms(&self) -> Option<u64> {
        let delivery = self.delivery.as_deref()?;
        let groups = delivery.groups.sweeps.first().map(|((at_ms, _), ())| *at_ms);
        let scan = delivery.unacked.is_some_and(|scan| scan.behind).then_some(0);
        [groups, scan, self.next_timer_work_ms()].into_iter().flatten().min()
    }

    fn due_groups(&self, now_ms: u64) -> impl Iterator<Item = &Bytes> {
        let groups = self.delivery.iter().flat_map(|delivery| delivery.groups.sweeps.iter());
        groups.take_while(move |((at_ms, _), ())| *at_ms <= now_ms).map(|((_, name), ())| name)
    }

    /// Returns the number of consumers that were removed.
    fn sweep_groups(
        &mut self,
        now_ms: u64,
        mut limit: usize,
        blocked: Option<&[(Bytes, Bytes)]>,
        rules: Rules,
    ) -> u64 {
        for (group, consumer) in blocked.unwrap_or_default() {
            if self.groups.get(group).is_some_and(|group| group.next_consumer_check_ms().is_some()) {
                self.change_group(group, |_, group| {
                    group.consumers.get_mut(consumer).map(|consumer| consumer.seen_ms = now_ms)
                });
            }
        }
        let consumers = self.consumers;
        for name in self.due_groups(now_ms).take(limit).cloned().collect::<Vec<_>>() {
            self.change_group(&name, |entries, group| {
                limit -= group.release_overdue(entries, now_ms, limit, rules);
                if blocked.is_some() && group.checks_consumers(now_ms) {
                    group.remove_idle_consumers(entries, now_ms, &mut limit);
                }
            });
        }
        consumers - self.consumers
    }
}

impl Group {
    pub(super) fn next_consumer_check_ms(&self) -> Option<u64> {
        let state = self.policy.as_deref()?;
        (state.policy.consumer_ttl_ms > 0 && !self.consumers.is_empty()).then_some(state.check_consumers_ms)
    }

    fn checks_consumers(&self, now_ms: u64) -> bool {
        self.next_consumer_check_ms().is_some_and(|at_ms| at_ms <= now_ms)
    }

    /// If `limit` runs out, the check stays due.
    fn remove_idle_consumers(&mut self, entries: &EntryStore, now_ms: u64, limit: &mut usize) {
        let Some(ttl_ms) = self.policy().map(|policy| policy.consumer_ttl_ms) else { return };
        let idle = self.consumers.iter().filter(|(_, one)| now_ms.saturating_sub(one.seen_ms) > ttl_ms);
        let idle: Vec<_> = idle.map(|(name, one)| (name.clone(), one.number)).take(*limit + 1).collect();
        for (name, number) in idle {
            *limit -= self.release_owned(entries, number, now_ms, *limit);
            let Some(left) = limit.checked_sub(1) else { return };
            *limit = left;
            self.remove_consumer(&name);
        }
        // Also at half the TTL: a reader that is between two blocking reads at one check is blocked at the other.
        let next_check = |seen_ms: u64| match seen_ms.saturating_add(ttl_ms / 2) {
            half_ms if half_ms > now_ms => half_ms,
            _ => seen_ms.saturating_add(ttl_ms).saturating_add(1),
        };
        let next_ms = self.consumers.iter().map(|(_, one)| next_check(one.seen_ms)).min().unwrap_or(0);
        if let Some(state) = self.policy.as_deref_mut() {
            state.check_consumers_ms =
                next_ms.max(now_ms.saturating_add(CHECK_EVERY_MS_MIN.max(ttl_ms / 16)));
        }
    }
}

impl Machine {
    /// When the first stream needs a sweep, in Unix milliseconds.
    pub fn next_sweep_ms(&self) -> Option<u64> {
        self.keyspace.in_use().filter_map(|(_, keys)| keys.next_ms(Agenda::Sweeps)).min()
    }

    /// Up to `limit` streams of each database that need a sweep. A restore that is still running finds the streams that
    /// it has loaded unchanged, unless clients use them.
    pub fn due_sweeps(&self, now_ms: u64, limit: usize) -> Vec<DueSweep> {
        self.due_sweeps_in(now_ms, limit, &|_, _| true)
    }

    /// Whether a restore that is still running may have loaded the stream, and no client has changed it since.
    pub(crate) fn awaits_restore(&self, stream: &Stream) -> bool {
        // A load leaves version 0.
        stream.version == 0 && self.is_restoring()
    }

    /// As [`Machine::due_sweeps`], for the streams that `accepts` selects.
    pub fn due_sweeps_in(
        &self,
        now_ms: u64,
        limit: usize,
        accepts: &dyn Fn(Slot, &Key) -> bool,
    ) -> Vec<DueSweep> {
        let is_served = |slot, key: &Key| self.owns(slot) && accepts(slot, key);
        let due = self.keyspace.in_use().flat_map(|(database, keys)| {
            let served =
                keys.due_on(Agenda::Sweeps, now_ms).filter(move |key| is_served(database.slot_of(key), key));
            let sweeps = served.filter_map(move |key| {
                let stream = keys.get(key)?.stream().filter(|stream| !self.awaits_restore(stream))?;
                let mut groups = stream.due_groups(now_ms).filter_map(|name| stream.groups.get(name));
                let checks_consumers = groups.any(|group| group.checks_consumers(now_ms));
                Some(DueSweep { database, key: key.clone(), checks_consumers })
            });
            sweeps.take(limit)
        });
        due.collect()
    }

    /// When a reader of `group` can next get a retry, in Unix milliseconds.
    pub fn next_retry_ms(&self, database: Database, key: &Key, group: &[u8]) -> Option<u64> {
        let keys = self.keyspace.database(database).filter(|keys| keys.stats().retries > 0)?;
        keys.get(key)?.stream()?.groups.get(group)?.next_retry_ms()
    }

    pub(super) fn sweep(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        limit: u32,
        blocked: Option<&[(Bytes, Bytes)]>,
    ) -> Reply {
        let (now_ms, limit, settings) = (unit.now_ms, limit as usize, self.settings);
        let swept = self.keyspace.change_stream(key, |stream| {
            let fired = stream.fire_timers(now_ms, limit, &settings);
            let trimmed = if fired > 0 { stream.keep_bounds(unit, &settings) } else { 0 };
            stream.forget_tokens(now_ms, limit);
            (fired, trimmed, stream.sweep_groups(now_ms, limit, blocked, self.rules))
        });
        let (fired, trimmed, removed) = swept.unwrap_or_default();
        for (name, count) in [("xadd", fired), ("xtrim", trimmed.min(1)), ("xgroup-delconsumer", removed)] {
            (0..count).for_each(|_| unit.event(EventClass::Stream, name, key));
        }
        unit.wake(key);
        self.settle(unit, key, &[], if trimmed > 0 { Some(&[]) } else { None });
        int(fired)
    }
}
