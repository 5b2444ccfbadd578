//! A group's policy: its settings, and XGROUP POLICY.

use super::PolicyChange;
use super::settle::released_without_entries;
use crate::group::Group;
use crate::machine::{Machine, int};
use crate::stream::Stream;
use crate::unit::Unit;
use crate::{Database, EventClass, Key, Refusal, Reply, key_slot};
use alloc::boxed::Box;
use alloc::vec;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The most delays in BACKOFF.
pub const BACKOFF_STEPS_MAX: usize = 64;

const OWN_TARGET: &str = "ERR DEADLETTER must name another stream";
const NO_STREAM: &str = "WRONGTYPE the DEADLETTER key is not a stream: delete it, or name another key";
/// The error for a dead-letter stream that could not be changed atomically with its source.
pub const DEAD_LETTER_CROSS_SLOT: &str = "CROSSSLOT the dead-letter stream must be in the same slot as its source: use a \
                                          hash tag, such as {jobs}:dead for the stream jobs";

/// The settings of XGROUP POLICY. 0 turns one off. The order of fields is part of format level 6.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Policy {
    /// How long a consumer has to acknowledge an entry.
    pub ack_wait_ms: u64,
    /// The delay after each failed attempt. The last one repeats, and an empty list means no delay.
    pub backoff_ms: Vec<u64>,
    /// The most deliveries of an entry.
    pub max_deliver: u64,
    /// Where an entry goes after its last attempt.
    pub dead_letter: Option<Key>,
    /// The length of the pending list at which no new entries are delivered.
    pub max_pending: u64,
    /// The idle time after which a consumer is removed.
    pub consumer_ttl_ms: u64,
}

/// A policy with its replicated counters. The order of fields is part of format level 6.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PolicyState {
    /// The settings.
    pub policy: Policy,
    /// When consumers are next checked against their TTL, in Unix milliseconds.
    pub check_consumers_ms: u64,
    /// Retries that `>` has delivered.
    pub redelivered: u64,
    /// Entries that were moved to the dead-letter stream.
    pub dead_lettered: u64,
    /// Pending entries that were given up because they had left the stream.
    pub dropped: u64,
}

/// What a policy is holding and has done.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct PolicyStats {
    /// Pending entries that will be delivered again.
    pub waiting: u64,
    /// Pending entries with no attempts left.
    pub exhausted: u64,
    /// See [`PolicyState::redelivered`].
    pub redelivered: u64,
    /// See [`PolicyState::dead_lettered`].
    pub dead_lettered: u64,
    /// See [`PolicyState::dropped`].
    pub dropped: u64,
}

impl Policy {
    /// The delay after attempt number `attempt`, counted from 1.
    pub(super) fn backoff_after(&self, attempt: u64) -> u64 {
        let mut steps = self.backoff_ms.iter().take(usize::try_from(attempt).unwrap_or(usize::MAX));
        steps.next_back().copied().unwrap_or(0)
    }

    pub(crate) fn is_spent(&self, deliveries: u64) -> bool {
        self.max_deliver > 0 && deliveries >= self.max_deliver
    }

    fn with(&self, change: &PolicyChange) -> Policy {
        let base = if change.reset { &Policy::default() } else { self };
        // A copy, so that the state does not keep the client's buffer alive.
        let dead_letter = change.dead_letter.as_deref().map(Key::copy_from_slice);
        Policy {
            ack_wait_ms: change.ack_wait_ms.unwrap_or(base.ack_wait_ms),
            backoff_ms: change.backoff_ms.as_ref().unwrap_or(&base.backoff_ms).clone(),
            max_deliver: change.max_deliver.unwrap_or(base.max_deliver),
            dead_letter: dead_letter.or_else(|| base.dead_letter.clone()),
            max_pending: change.max_pending.unwrap_or(base.max_pending),
            consumer_ttl_ms: change.consumer_ttl_ms.unwrap_or(base.consumer_ttl_ms),
        }
    }
}

impl Group {
    pub(crate) fn policy(&self) -> Option<&Policy> {
        self.policy.as_ref().map(|state| &state.policy)
    }

    pub(crate) fn policy_stats(&self) -> Option<PolicyStats> {
        let PolicyState { redelivered, dead_lettered, dropped, .. } = **self.policy.as_ref()?;
        let exhausted = self.pending.exhausted();
        let waiting = self.pending.released() - exhausted;
        Some(PolicyStats { waiting, exhausted, redelivered, dead_lettered, dropped })
    }

    /// Adds to a counter of the policy, if there is one.
    pub(crate) fn count(&mut self, counter: fn(&mut PolicyState) -> &mut u64, more: u64) {
        if let Some(counter) = self.policy.as_deref_mut().map(counter) {
            *counter = counter.saturating_add(more);
        }
    }

    /// How many new entries MAXPENDING allows.
    pub(crate) fn room(&self) -> u64 {
        self.room_beside(self.pending.len())
    }

    /// How many retries it allows. Replays, or a lowered bound, can leave more of them waiting than may be in flight.
    pub(super) fn room_for_retries(&self) -> u64 {
        self.room_beside(self.pending.len() - self.pending.released())
    }

    fn room_beside(&self, taken: u64) -> u64 {
        let bound = self.policy().map(|policy| policy.max_pending).filter(|bound| *bound > 0);
        bound.map_or(u64::MAX, |bound| bound.saturating_sub(taken))
    }

    fn change_policy(&mut self, change: &PolicyChange, now_ms: u64) {
        if *change == (PolicyChange { reset: true, ..PolicyChange::default() }) {
            return self.policy.take().map_or((), |_| self.leave_policy());
        }
        let max_deliver = self.policy().map(|policy| policy.max_deliver);
        let state = self.policy.get_or_insert_with(Box::default);
        (state.policy, state.check_consumers_ms) = (state.policy.with(change), 0);
        match max_deliver {
            None => self.enter_policy(),
            Some(before) if before != state.policy.max_deliver => self.apply_max_deliver(now_ms),
            Some(_) => {}
        }
    }
}

impl Stream {
    /// For a copy of the stream: the user who makes it may have no right to write to those keys.
    pub(crate) fn clear_dead_letter_targets(&mut self) {
        let has_target = |group: &Group| group.policy().is_some_and(|policy| policy.dead_letter.is_some());
        let names = self.groups.iter().filter(|(_, group)| has_target(group)).map(|(name, _)| name.clone());
        for name in names.collect::<Vec<_>>() {
            self.change_group(&name, |_, group| group.policy.as_mut()?.policy.dead_letter.take());
        }
    }
}

impl Machine {
    /// The policy of a group.
    pub fn policy(&self, database: Database, key: &[u8], group: &[u8]) -> Option<&Policy> {
        self.keyspace.database(database)?.get(key)?.stream()?.groups.get(group)?.policy()
    }

    pub(super) fn set_policy(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        group: &Bytes,
        change: &PolicyChange,
    ) -> Result<Reply, Refusal> {
        let is_new = self.group(key, group)?.1.policy.is_none();
        if let Some(target) = &change.dead_letter {
            if target == key {
                return Err(Refusal::Text(OWN_TARGET.into()));
            }
            if unit.database == Database::ZERO && key_slot(target) != key_slot(key) {
                return Err(Refusal::Text(DEAD_LETTER_CROSS_SLOT.into()));
            }
            self.keyspace.stream(target).map_err(|_| Refusal::Text(NO_STREAM.into()))?;
        }
        let is_corrected = self.rules.is_corrected();
        self.change_group(key, group, |entries, group| {
            group.change_policy(change, unit.now_ms);
            if is_corrected && is_new && group.policy.is_some() {
                for id in released_without_entries(entries, group) {
                    group.drop_if_gone(entries, id);
                }
            }
        });
        if is_corrected {
            self.settle_groups(unit, key, &[]);
        }
        unit.wake(key);
        unit.event(EventClass::Stream, "xgroup-policy", key);
        Ok(Reply::Ok)
    }

    pub(super) fn show_skipped(&self, key: &Key) -> Result<Reply, Refusal> {
        let stream = self.keyspace.stream(key)?.ok_or_else(Refusal::no_such_key)?;
        Ok(Reply::Map(vec![(Reply::Bulk("skipped".into()), int(stream.count_skipped()))]))
    }

    pub(super) fn show_policy(&self, key: &Key, group: &Bytes, with_stats: bool) -> Result<Reply, Refusal> {
        let (stream, group) = self.group(key, group)?;
        let (Some(policy), Some(stats)) = (group.policy(), group.policy_stats()) else {
            return Ok(Reply::NilArray);
        };
        let steps = if policy.backoff_ms.is_empty() { &[0] } else { &policy.backoff_ms[..] };
        let mut fields = vec![
            ("ackwait", int(policy.ack_wait_ms)),
            ("backoff", Reply::Array(steps.iter().copied().map(int).collect())),
            ("maxdeliver", int(policy.max_deliver)),
            ("deadletter", policy.dead_letter.clone().map_or(Reply::NilBulk, Reply::Bulk)),
            ("maxpending", int(policy.max_pending)),
            ("consumerttl", int(policy.consumer_ttl_ms)),
        ];
        if with_stats {
            fields.extend([
                ("waiting", int(stats.waiting)),
                ("exhausted", int(stats.exhausted)),
                ("redelivered", int(stats.redelivered)),
                ("dead-lettered", int(stats.dead_lettered)),
                ("dropped", int(stats.dropped)),
            ]);
        }
        if with_stats && self.rules.is_corrected() {
            fields.push(("skipped", int(stream.count_skipped())));
        }
        Ok(Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Bulk(name.into()), value)).collect()))
    }
}
