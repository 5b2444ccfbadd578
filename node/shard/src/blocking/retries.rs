//! Wakes blocked group readers when a retry comes due. No log entry marks that moment.

use super::{AwaitedKey, WaiterKind, Waiters};
use bytes::Bytes;
use std::collections::{BTreeMap, BTreeSet};
use weir_stream::{Awaited, Machine, Xreadgroup};

/// For each key with blocked readers, when the first retry of their groups is due, in Unix milliseconds.
#[derive(Default)]
pub(super) struct RetryTimes {
    by_key: BTreeMap<AwaitedKey, u64>,
    by_time: BTreeSet<(u64, AwaitedKey)>,
}

impl RetryTimes {
    pub(super) fn remove(&mut self, key: &AwaitedKey) {
        if let Some((key, at_ms)) = self.by_key.remove_entry(key) {
            self.by_time.remove(&(at_ms, key));
        }
    }

    /// Sets the retry time of `key`, unless it already has an earlier one.
    pub(super) fn insert(&mut self, key: &AwaitedKey, at_ms: u64) {
        if self.by_key.get(key).is_none_or(|known_ms| at_ms < *known_ms) {
            self.remove(key);
            self.by_key.insert(key.clone(), at_ms);
            self.by_time.insert((at_ms, key.clone()));
        }
    }
}

impl Waiters {
    /// Records when the next retry is due for the clients that still wait for `awaited` on `key`.
    pub(crate) fn watch_retries(&mut self, machine: &Machine, key: &AwaitedKey, awaited: &Awaited) {
        if let Some(at_ms) = machine.awaited_retry_ms(key.0, &key.1, awaited)
            && self.by_key.contains_key(key)
        {
            self.retries.insert(key, at_ms);
        }
    }

    pub(crate) fn next_retry_ms(&self) -> Option<u64> {
        self.retries.by_time.first().map(|(at_ms, _)| *at_ms)
    }

    /// Removes and returns the keys with a retry that is due. Waking their clients records their next retry
    /// time.
    pub(crate) fn take_due_retries(&mut self, now_ms: u64) -> BTreeSet<AwaitedKey> {
        let due = self.retries.by_time.iter().take_while(|(at_ms, _)| *at_ms <= now_ms);
        let due: BTreeSet<_> = due.map(|(_, key)| key.clone()).collect();
        due.iter().for_each(|key| self.retries.remove(key));
        due
    }

    /// The group and consumer of each XREADGROUP that is blocked on `key`.
    pub(crate) fn group_readers(&self, key: &AwaitedKey) -> Vec<(Bytes, Bytes)> {
        let tickets = self.by_key.get(key).into_iter().flat_map(|queue| queue.values().flatten());
        let reads = tickets.filter_map(|ticket| self.group_read(*ticket));
        reads.map(|read| (read.group.clone(), read.consumer.clone())).collect()
    }

    /// The XREADGROUP that is blocked with this ticket.
    pub(super) fn group_read(&self, ticket: u64) -> Option<&Xreadgroup> {
        match &self.by_ticket.get(&ticket)?.kind {
            WaiterKind::Taker(command) => command.group_read().map(|(read, _)| read),
            WaiterKind::Plain { .. } => None,
        }
    }
}
