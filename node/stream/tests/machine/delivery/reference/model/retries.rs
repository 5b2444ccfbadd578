//! How attempts fail, and when their entries are due again or become dead letters.

use super::flow::PARKED;
use super::{FATAL, Group, Id, Model, Name, Policy, Row, fields, text};

/// Added to the turn of each parked retry that waits behind the jobs that were returned unstarted.
pub(super) const BEHIND: u64 = 1 << 40;

impl Group {
    pub(super) fn is_exhausted(&self, id: Id, deliveries: u64, reason: Name) -> bool {
        let is_at_own_limit = self.jobs.attempts.get(&id).is_some_and(|own| deliveries >= u64::from(*own));
        self.policy.as_ref().is_some_and(|policy| {
            reason == "fatal" || is_at_own_limit || (1..=deliveries).contains(&policy.max_deliver)
        })
    }

    /// Takes a row from its owner, and makes it due at once.
    pub(super) fn release(&mut self, id: Id, deliveries: u64, reason: Name, at: u64) -> &mut Row {
        self.turns += 1;
        let exhausted = self.is_exhausted(id, deliveries, reason);
        let at = if self.policy.is_some() { at } else { u64::MAX };
        let row = Row { deliveries, exhausted, at, turn: self.turns, reason, ..Row::default() };
        self.pending.entry(id).insert_entry(row).into_mut()
    }

    /// Makes a due retry wait for its turn. From level 10, only the jobs that were returned unstarted go ahead of others.
    pub(super) fn park(&mut self, id: Id) -> &mut Row {
        let Row { deliveries, reason, at, .. } = self.pending[&id];
        let behind = if self.flow.is_level10 && at > 0 { BEHIND } else { 0 };
        let row = self.release(id, deliveries, reason, PARKED);
        row.turn += behind;
        row
    }

    /// Releases a row with the back-off of its attempt.
    pub(super) fn fail(&mut self, id: Id, reason: Name, at: u64) -> &mut Row {
        let (deliveries, steps) = (self.pending[&id].deliveries, &self.policy.as_ref().unwrap().backoff);
        let delay = if deliveries == 0 { 0 } else { steps[steps.len().min(deliveries as usize) - 1] };
        let row = self.release(id, deliveries, reason, at);
        if !row.exhausted && delay > 0 {
            row.at += delay + 1;
        }
        row
    }

    /// Ends an attempt that had no result, and the rest of its run. Does nothing if an earlier job of the run has done so.
    fn abandon(&mut self, id: Id, reason: Name, at: u64) {
        let Some(owner) = self.pending[&id].owner else { return };
        if !self.cut_run_at(id) {
            self.pending.get_mut(&id).unwrap().deliveries -= u64::from(self.jobs.expire_joint(id));
            self.fail(id, reason, at);
        }
        self.return_followers(reason);
        self.pending.get_mut(&id).unwrap().timed_out_at = (reason == "ack-timeout").then_some(owner);
    }

    pub(super) fn nack(&mut self, id: Id, mode: Name, now: u64) -> bool {
        let Some(row) = self.pending.get(&id).cloned() else {
            return false;
        };
        let receipt = self.jobs.live.keys().find(|receipt| receipt.0 == id && mode == "silent");
        let reason = receipt.map_or("nack", |receipt| self.jobs.silent_reason(*receipt));
        self.jobs.make_stale(id);
        self.cut_run_after(id);
        let deliveries = match mode {
            "silent" => row.deliveries.saturating_sub(1),
            "fatal" if self.policy.is_none() => FATAL,
            _ => row.deliveries,
        };
        match (&self.policy, row.owner, mode) {
            (None, None, _) => _ = self.pending.insert(id, Row { deliveries, ..row }),
            (Some(_), _, "fatal") => _ = self.release(id, deliveries, "fatal", now),
            (Some(_), None, _) => {}
            (Some(_), Some(_), "fail") => _ = self.fail(id, "nack", now),
            _ => _ = self.release(id, deliveries, reason, now),
        }
        true
    }

    pub(super) fn remove_consumer(&mut self, name: Name, now: u64) -> usize {
        let owned: Vec<Id> =
            self.pending.keys().copied().filter(|id| self.pending[id].owner == Some(name)).collect();
        for id in &owned {
            match self.policy {
                Some(_) => self.abandon(*id, "consumer-removed", now),
                None => _ = self.pending.remove(id),
            }
        }
        self.pending.values_mut().for_each(|row| _ = row.timed_out_at.take_if(|at| *at == name));
        self.jobs.live.retain(|_, consumer| *consumer != name);
        self.seen.remove(name);
        owned.len()
    }

    pub(super) fn set_policy(&mut self, policy: Option<Policy>, now: u64) {
        let Policy { limits, mut selection, .. } = policy.clone().unwrap_or_default();
        self.is_widen_only &= policy.is_some();
        if self.is_widen_only {
            let both = self.flow.selection.filter.clone().zip(selection.filter);
            selection.filter = both.map(|((field, old), (_, new))| (field, [old, new].concat()));
        }
        self.set_limits(limits, selection, now);
        let had_one = std::mem::replace(&mut self.policy, policy).is_some();
        self.quota.take_if(|_| self.policy.is_none());
        if !had_one {
            (self.redelivered, self.dead_lettered, self.dropped) = (0, 0, 0);
        }
        for (id, Row { deliveries, reason, exhausted, .. }) in self.rows(|row| row.owner.is_none()) {
            if self.policy.is_none() {
                self.release(id, if reason == "fatal" { FATAL } else { deliveries }, "nack", 0);
            } else if !had_one {
                self.release(id, deliveries, if deliveries == FATAL { "fatal" } else { "nack" }, 0);
            } else if exhausted != self.is_exhausted(id, deliveries, reason) {
                self.release(id, deliveries, reason, now);
            }
        }
    }

    pub(super) fn time_out(&mut self, now: u64) {
        self.flow.pass_time(now);
        let Policy { ack_wait, consumer_ttl, .. } = self.policy.clone().unwrap_or_default();
        for (id, row) in self.rows(|row| row.owner.is_some() && ack_wait > 0 && now > row.at + ack_wait) {
            self.abandon(id, "ack-timeout", row.at + ack_wait);
        }
        for (name, seen) in self.seen.clone() {
            if consumer_ttl > 0 && now > seen + consumer_ttl + consumer_ttl / 16 {
                self.remove_consumer(name, now);
            }
        }
    }
}

impl Model {
    pub(super) fn move_dead_letters(&mut self) {
        self.letters.clear();
        for (name, group) in &mut self.groups {
            let moves = group.policy.as_ref().is_some_and(|policy| policy.dead_letter);
            for (id, row) in group.rows(|row| moves && row.exhausted) {
                let mut own = fields(group.jobs.entry(&self.entries, id).unwrap().value);
                let Row { deliveries, reason, .. } = row;
                let error = group.jobs.dead_error(id, self.is_level9 && row.is_suspect());
                own.extend(error.map(|error| format!(" dead-error {error}")));
                let origin = format!("{own} dead-stream s dead-group {name} dead-id {}", text(id));
                self.letters.push(format!("{origin} dead-deliveries {deliveries} dead-reason {reason}"));
                self.entries.entry(id).and_modify(|entry| entry.finished = true);
                group.pending.remove(&id);
                group.flow.dead_letter(id);
                group.dead_lettered += 1;
                self.records.end_entry(name, id, "dead", self.now);
            }
        }
    }
}
