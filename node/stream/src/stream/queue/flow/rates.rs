//! The sliding windows of RATE and KEYRATE, and the end of pauses.
//!
//! This state does not change as time passes. It catches up when a read, a claim or the leader's sweep calls
//! [`Flow::advance`].

use super::Flow;
use super::key::KeyState;
use super::tag::Level;
use crate::command::{Rate, Rule, Rules};
use crate::containers::TupleSet;
use weir_types::EntryId;

/// A *turn* orders deliveries. Before format level 9, it was also a timestamp with this resolution.
pub(super) const TURNS_PER_MS: u64 = 1024;
/// While no rate is used up, old deliveries are removed from the windows this much later, so that one sweep removes
/// many.
const FORGET_AFTER_MS: u64 = 250;

pub(super) fn record(usage: &mut TupleSet, at_ms: u64, key: u64, count: u64) {
    let before = usage.get(at_ms, key).inspect(|count| _ = usage.remove([at_ms, key, *count]));
    usage.insert([at_ms, key, before.unwrap_or(0).wrapping_add(count)]);
}

/// Removes one delivery. Returns `false` if it has left the window, or was hashed.
fn erase(usage: &mut TupleSet, at_ms: u64, key: u64) -> bool {
    let Some(count) = usage.get(at_ms, key) else { return false };
    usage.remove([at_ms, key, count]);
    if count > 1 {
        usage.insert([at_ms, key, count - 1]);
    }
    true
}

/// What a delivery changes in its key.
#[must_use]
pub(super) struct Turn {
    number: u64,
    counts_toward_rate: bool,
    per_key: u64,
}

impl Turn {
    /// Sends the key's lanes at `levels` to the back of their rings. An ordered key has one turn for all its lanes.
    pub(super) fn apply(&self, key: &mut KeyState, levels: &[Level]) {
        let is_ordered = self.per_key == 1 && key.name.is_some();
        let served = key.lanes.iter_mut().filter(|lane| is_ordered || levels.contains(&lane.level));
        served.for_each(|lane| lane.turn = self.number);
        key.used = key.used.wrapping_add(self.counts_toward_rate.into());
    }
}

impl Flow {
    /// How many deliveries the group may make now.
    pub(super) fn allowance(&self) -> u64 {
        if self.state.paused_until_ms > 0 || self.has_started_without_key() {
            return 0;
        }
        self.rate_left()
    }

    pub(super) fn rate_left(&self) -> u64 {
        match self.state.limits.rate.count {
            0 => u64::MAX,
            count => count.saturating_sub(self.used),
        }
    }

    /// Counts a delivery of an entry of `key`. The caller must apply the result to that key.
    pub(super) fn spend(&mut self, key: u64, now_ms: u64, rules: Rules) -> Turn {
        let (limits, at_ms) = (&self.state.limits, now_ms.saturating_sub(self.state.stepped_ms));
        if limits.rate.count > 0 {
            record(&mut self.group_usage, at_ms, 0, 1);
            self.used = self.used.wrapping_add(1);
        }
        let is_limited =
            limits.key_rate.count > 0 && self.keys.get(key).is_some_and(|key| key.name.is_some());
        if is_limited {
            record(&mut self.key_usage, at_ms, key, 1);
        }
        self.state.turn = self.state.turn.saturating_add(1);
        if rules.has(Rule::BusyLanesKeepTurns) {
            self.state.seen_ms = self.state.seen_ms.max(now_ms);
        } else {
            self.state.turn = self.state.turn.max(now_ms.saturating_mul(TURNS_PER_MS));
        }
        Turn { number: self.state.turn, counts_toward_rate: is_limited, per_key: limits.per_key }
    }

    /// Removes a delivery from the windows. Its lane does not get its turn back, so that other lanes can pass it.
    pub(crate) fn refund(&mut self, id: EntryId, delivered_ms: u64) {
        let at_ms = delivered_ms.saturating_sub(self.state.stepped_ms);
        if erase(&mut self.group_usage, at_ms, 0) {
            self.used = self.used.wrapping_sub(1);
        }
        if let Some(tag) = self.tag_of(id)
            && erase(&mut self.key_usage, at_ms, tag.key)
        {
            self.change_key(tag.key, |key| key.used = key.used.wrapping_sub(1));
        }
    }

    /// The time at which the oldest delivery has certainly left its window. One millisecond is added, because the
    /// delivery's time was rounded down.
    fn expiry_ms(&self, usage: &TupleSet, rate: Rate) -> Option<u64> {
        let at_ms = usage.first()?[0].saturating_add(self.state.stepped_ms);
        Some(if rate.count == 0 { 0 } else { at_ms.saturating_add(rate.window_ms).saturating_add(1) })
    }

    fn next_change_ms(&self, slack_ms: u64) -> Option<u64> {
        let late = |is_used_up: bool| move |ms: u64| ms.saturating_add(if is_used_up { 0 } else { slack_ms });
        // With hashed usage, an append can add a throttled key, and it does not update the time of the next sweep.
        let may_throttle = self.summary.totals.throttled > 0 || self.hashed_usage.len() > 0;
        let times = [
            Some(self.state.paused_until_ms).filter(|ms| *ms > 0),
            self.summary.pauses.first().map(|row| row[0]),
            self.expiry_ms(&self.group_usage, self.state.limits.rate).map(late(self.rate_left() == 0)),
            self.expiry_ms(&self.key_usage, self.state.limits.key_rate).map(late(may_throttle)),
            self.expiry_ms(&self.hashed_usage, self.state.limits.key_rate),
        ];
        times.into_iter().flatten().min().filter(|ms| *ms < u64::MAX)
    }

    /// The time at which the leader's sweep must next call [`Flow::advance`].
    pub(crate) fn next_sweep_ms(&self) -> Option<u64> {
        self.next_change_ms(FORGET_AFTER_MS)
    }

    /// Whether [`Flow::advance`] would change anything.
    pub(crate) fn is_behind(&self, now_ms: u64) -> bool {
        self.next_change_ms(0).is_some_and(|at_ms| at_ms <= now_ms)
    }

    /// Ends the pauses that have expired, and removes the deliveries that have left their windows, up to `limit` of
    /// each kind.
    pub(super) fn advance(&mut self, now_ms: u64, limit: usize) {
        if self.state.paused_until_ms <= now_ms {
            self.state.paused_until_ms = 0;
        }
        for _ in 0..limit {
            let expired = |usage: &TupleSet, rate| {
                usage.first().filter(|_| self.expiry_ms(usage, rate) <= Some(now_ms))
            };
            let of_group = expired(&self.group_usage, self.state.limits.rate);
            let of_key = expired(&self.key_usage, self.state.limits.key_rate);
            let of_hash = expired(&self.hashed_usage, self.state.limits.key_rate);
            let pause = self.summary.pauses.first().filter(|row| row[0] <= now_ms);
            if let Some(row @ [.., count]) = of_group {
                self.group_usage.remove(row);
                self.used = self.used.wrapping_sub(count);
            }
            if let Some(row @ [_, key, count]) = of_key {
                self.key_usage.remove(row);
                self.change_key(key, |key| key.used = key.used.wrapping_sub(count as u32));
            }
            if let Some(row @ [_, hash, count]) = of_hash {
                self.hashed_usage.remove(row);
                self.count_hashed(hash, count.wrapping_neg());
            }
            match pause {
                Some([_, key, _]) => self.change_key(key, |key| key.paused_until_ms = 0),
                None if of_group.or(of_key).or(of_hash).is_none() => return,
                None => {}
            }
        }
    }

    pub(crate) fn has_usage(&self) -> bool {
        self.group_usage.len() + self.key_usage.len() + self.hashed_usage.len() > 0
    }

    /// Shifts the rate windows over a forward step of the clock, so that the step does not count as elapsed time.
    ///
    /// The log can contain the same step again, even after a delivery at the new time, and each node reports slightly
    /// different times for it. A step is therefore ignored if this state has already seen a time past its midpoint.
    pub(crate) fn skip_time(&mut self, from_ms: u64, to_ms: u64) {
        if self.state.seen_ms.max(self.state.turn / TURNS_PER_MS) < from_ms.midpoint(to_ms) {
            self.state.stepped_ms = self.state.stepped_ms.saturating_add(to_ms.saturating_sub(from_ms));
            self.state.seen_ms = to_ms;
        }
    }
}
