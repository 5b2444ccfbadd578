//! What AHEAD and RUN promise.

use super::{Group, Id, Model, Name, Settle};
use std::mem::take;

#[derive(Debug, Clone, Copy)]
pub(crate) struct Ahead {
    /// AHEAD.
    pub(crate) extra: u64,
    pub(crate) run: u64,
}

#[derive(Default)]
pub(super) struct Runs {
    /// The jobs of each run, in order. Only the pending ones count.
    members: Vec<Vec<Id>>,
    /// The followers that are about to be returned, by run.
    cut_off: Vec<Vec<Id>>,
    /// The followers that the current step has returned.
    returned: Vec<Id>,
    /// Whether the current read is for a buffer.
    fills_buffer: bool,
}

impl Group {
    fn half_of_quota(&self) -> usize {
        self.room_in_quota(true).min(self.room_in_quota(false)) / 2
    }

    /// Delivers jobs for `slots`, then for a buffer, and then followers. Returns them in that order.
    pub(super) fn read_ahead(
        &mut self,
        stream: &[Id],
        consumer: Name,
        slots: usize,
        ahead: Ahead,
        now: u64,
    ) -> Vec<Id> {
        let mut ids = self.read_unsorted(stream, consumer, slots, false, now);
        let policy = self.policy.clone().unwrap();
        let has_rate = self.flow.limits.rate.0 > 0 || self.flow.limits.key_rate.0 > 0;
        if has_rate
            || self.quota.is_some() && !self.flow.is_level10
            || policy.max_deliver == 1
            || ids.iter().any(|id| *id > self.cursor)
        {
            return ids;
        }
        if ids.len() == slots {
            (self.jobs.suspects_left, self.runs.fills_buffer) = (Some(0), true);
            ids.extend(self.read_unsorted(
                stream,
                consumer,
                self.half_of_quota().min(ahead.extra as usize),
                false,
                now,
            ));
            self.runs.fills_buffer = false;
        }
        let pending_max = match policy.max_pending {
            0 => usize::MAX,
            bound => bound as usize / 2,
        };
        let count_max = (slots + ahead.extra as usize).min(ids.len() + self.half_of_quota());
        let mut runs = Vec::from_iter(ids.iter().filter(|id| self.may_lead(**id)).map(|id| vec![*id]));
        for _ in 1..ahead.run {
            for run in &mut runs {
                let has_room = ids.len() < count_max && self.pending.len() < pending_max;
                let next = self.flow.of(&self.flow.key_of[&run[0]], &self.flow.queued).first().copied();
                if let Some(id) = next.filter(|id| has_room && *id > run[0]) {
                    ids.push(self.start(id, consumer, false, now));
                    run.push(id);
                }
            }
        }
        self.runs.members.extend(runs);
        ids
    }

    fn may_lead(&self, id: Id) -> bool {
        let Some(key) = self.flow.key_of.get(&id) else { return false };
        self.flow.is_ordered(key)
            && self.flow.of(key, self.pending.keys()) == [id]
            && self.pending[&id].deliveries == 1
            && !self.jobs.started_suspects.contains(&id)
    }

    /// Whether the current read must stop before `id`, because a last attempt needs a free slot.
    pub(super) fn stops_buffer(&self, id: Id) -> bool {
        self.runs.fills_buffer
            && self.pending.get(&id).is_some_and(|row| self.is_exhausted(id, row.deliveries + 1, "nack"))
    }

    pub(crate) fn predecessor(&self, id: Id) -> Option<Id> {
        let run = self.runs.members.iter().find(|run| run.contains(&id))?;
        run.iter().copied().rfind(|other| *other < id && self.pending.contains_key(other))
    }

    /// Whether a guard names a follower, other than with DONE after its predecessor.
    pub(super) fn is_early_guard(&self, guard: &Settle) -> bool {
        let ids = Vec::from_iter(guard.receipts.iter().map(|receipt| receipt.0));
        ids.iter().enumerate().any(|(at, id)| {
            self.predecessor(*id).is_some_and(|before| guard.action != "done" || !ids[..at].contains(&before))
        })
    }

    /// Cuts off the followers from `id` on, and returns whether `id` is one of them.
    pub(super) fn cut_run_at(&mut self, id: Id) -> bool {
        let is_follower = self.predecessor(id).is_some();
        if let Some(run) = self.runs.members.iter_mut().find(|run| run.contains(&id)) {
            let rest = run.extract_if(.., |other| *other >= id);
            self.runs.cut_off.push(rest.skip(usize::from(!is_follower)).collect());
        }
        is_follower
    }

    /// Takes a job out of its run, and cuts off the later ones.
    pub(super) fn cut_run_after(&mut self, id: Id) {
        self.cut_run_at(id);
        self.runs.cut_off.iter_mut().for_each(|tail| tail.retain(|other| *other != id));
    }

    /// Undoes the deliveries of the followers that were cut off. Any reason but `nack` makes them suspects.
    pub(super) fn return_followers(&mut self, reason: Name) {
        for mut tail in take(&mut self.runs.cut_off) {
            tail.retain(|id| self.pending.contains_key(id));
            let may_queue = reason == "nack" && tail.iter().all(|id| self.keeps_order_if_queued(*id));
            for id in tail {
                let row = self.pending.remove(&id).unwrap();
                if may_queue {
                    self.flow.queued.insert(id);
                } else {
                    self.release(id, 0, reason, row.at);
                }
                self.jobs.make_stale(id);
                self.runs.returned.push(id);
            }
        }
    }

    fn keeps_order_if_queued(&self, id: Id) -> bool {
        let Some(key) = self.flow.key_of.get(&id) else { return false };
        id <= self.cursor && self.pending_of(key).1.iter().all(|retry| *retry < id)
    }
}

impl Model {
    /// Returns the followers that a step has cut off, and drops those whose entries are gone.
    pub(super) fn settle_runs(&mut self) {
        for (name, group) in &mut self.groups {
            group.return_followers("nack");
            for id in take(&mut group.runs.returned).into_iter().filter(|id| !self.entries.contains_key(id)) {
                group.pending.remove(&id);
                group.flow.queued.remove(&id);
                group.dropped += u64::from(!self.records.is_withdrawn(name, id));
            }
            group.runs.members.iter_mut().for_each(|run| run.retain(|id| group.pending.contains_key(id)));
            group.runs.members.retain(|run| run.len() > 1);
        }
    }
}
