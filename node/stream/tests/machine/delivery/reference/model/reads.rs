//! Which entries a read delivers. `turns` has the order in an indexed group.

use super::{FATAL, Group, Id, Name, Row};

impl Group {
    pub(super) fn read(
        &mut self,
        stream: &[Id],
        consumer: Name,
        count: usize,
        noack: bool,
        now: u64,
    ) -> Vec<Id> {
        let mut ids = self.read_unsorted(stream, consumer, count, noack, now);
        if self.flow.is_level8 && self.flow.is_indexed() {
            ids.sort();
        }
        ids
    }

    /// Like [`Group::read`], but leaves the entries in the order of their turns.
    pub(super) fn read_unsorted(
        &mut self,
        stream: &[Id],
        consumer: Name,
        count: usize,
        noack: bool,
        now: u64,
    ) -> Vec<Id> {
        self.seen.insert(consumer, now);
        if self.flow.is_level8 && self.flow.is_indexed() {
            return self.read_in_turns(consumer, count, noack, now);
        }
        let ((due, mut held), mut ids, cursor) =
            (self.retries(consumer, count - self.kept_for_new(stream, count), now), Vec::new(), self.cursor);
        let is_stopped =
            self.offered(consumer, now).iter().any(|(id, row)| !row.is_suspect() && self.stops_buffer(*id));
        // No reply has an entry twice.
        let mut left = if is_stopped || due.last() > Some(&cursor) { 0 } else { count - due.len() };
        for id in due {
            match self.may_retry(id) {
                true => ids.push(self.start(id, consumer, noack, now)),
                false => held.push(id),
            }
        }
        for id in held {
            self.park(id);
        }
        let retries = ids.len();
        while let Some(id) = self.next_queued().filter(|_| left > 0) {
            ids.push(self.start(id, consumer, noack, now));
            left -= 1;
        }
        ids[retries..].sort();
        left = left.min(self.room_in_quota(false));
        for id in stream.iter().filter(|id| **id > cursor).take(left.min(self.room(self.pending.len()))) {
            self.cursor = *id;
            self.flow.count_delivery(*id, now);
            self.jobs.make_stale(*id);
            if self.flow.is_level10 {
                self.cut_run_after(*id);
            }
            ids.push(*id);
            if !noack {
                self.deliver(*id, consumer, 1, now);
            }
        }
        ids
    }

    /// How many of `count` deliveries no retry may use.
    fn kept_for_new(&self, stream: &[Id], count: usize) -> usize {
        if !self.jobs.alternates {
            return 0;
        }
        let possible = count.min(self.room(self.rows(|row| row.owner.is_some()).len()));
        let queued = self.flow.queued.len();
        let position = self.cursor.0.wrapping_add(self.cursor.1).wrapping_sub(queued as u64);
        let hash = position.wrapping_mul(0x9e37_79b9_7f4a_7c15);
        let prefers_new = self.jobs.prefers_new((hash ^ hash >> 32).wrapping_add(self.redelivered), 45);
        let is_exclusive = self.pending.keys().any(|id| *id > self.cursor);
        let share = (if is_exclusive { possible.min(1) } else { possible } + usize::from(prefers_new)) / 2;
        let new = if queued > 0 { queued } else { stream.iter().filter(|id| **id > self.cursor).count() };
        match share.min(new).min(self.room(self.pending.len())).min(self.room_in_quota(false)) {
            0 => 0,
            _ if is_exclusive => count,
            kept => count - possible + kept,
        }
    }

    /// How many more entries MAXPENDING, RATE and a pause allow.
    pub(super) fn room(&self, taken: usize) -> usize {
        match self.policy.as_ref().map_or(0, |policy| policy.max_pending) {
            0 => self.flow.allowance(),
            limit => (limit as usize).saturating_sub(taken).min(self.flow.allowance()),
        }
    }

    /// The due retries that are offered to `consumer`, the earliest first.
    pub(super) fn offered(&self, consumer: Name, now: u64) -> Vec<(Id, Row)> {
        let Some(policy) = &self.policy else {
            return Vec::new();
        };
        let others = self.seen.iter().filter(|(name, _)| **name != consumer).map(|(_, at)| *at).max();
        let grace = |row: &Row| match others.filter(|_| row.timed_out_at == Some(consumer)) {
            None => 0,
            Some(seen) if seen + 2 * policy.ack_wait >= row.at => policy.ack_wait,
            Some(_) => policy.ack_wait.min(250),
        };
        self.rows(|row| row.owner.is_none() && !row.exhausted && row.at + grace(row) <= now)
    }

    /// The retries to deliver, and those before them that their key holds back.
    fn retries(&self, consumer: Name, count: usize, now: u64) -> (Vec<Id>, Vec<Id>) {
        let room = self.room(self.rows(|row| row.owner.is_some()).len());
        let (mut ids, mut held) = (Vec::new(), Vec::new());
        let (mut suspects, mut suspects_max) = (0, self.jobs.suspects_left.unwrap_or(u64::MAX));
        for (id, row) in self.offered(consumer, now) {
            if row.is_suspect() {
                suspects += 1;
                suspects_max = suspects_max.min(self.jobs.company_max(id));
            }
            let is_skipped = row.is_suspect() && suspects > suspects_max;
            if !is_skipped && self.stops_buffer(id) {
                break;
            }
            if !is_skipped && ids.len() < count.min(room) {
                if self.may_retry(id) { &mut ids } else { &mut held }.push(id);
            }
        }
        ids.sort();
        (ids, held)
    }

    /// Delivers a retry or a queued entry.
    pub(super) fn start(&mut self, id: Id, consumer: Name, noack: bool, now: u64) -> Id {
        self.flow.count_delivery(id, now);
        self.hand_over(id, consumer, noack, now)
    }

    /// Like [`Group::start`], for a caller that counts the delivery itself.
    pub(super) fn hand_over(&mut self, id: Id, consumer: Name, noack: bool, now: u64) -> Id {
        self.flow.queued.remove(&id);
        let before = self.pending.remove(&id).inspect(|_| self.redelivered += 1).unwrap_or_default();
        if before.is_suspect() && self.flow.is_level9 {
            self.jobs.start_suspect(id);
        }
        if !noack {
            self.deliver(id, consumer, FATAL.min(before.deliveries + 1), now);
        }
        id
    }

    pub(super) fn deliver(&mut self, id: Id, consumer: Name, deliveries: u64, now: u64) {
        self.jobs.make_stale(id);
        self.cut_run_after(id);
        self.pending.insert(id, Row { owner: Some(consumer), deliveries, at: now, ..Row::default() });
        if let Some(key @ Some(_)) = self.flow.key_of.get(&id) {
            let (in_flight, overtaken) = self.pending_of(key);
            if in_flight.len() + overtaken.len() > self.flow.limits.per_key {
                overtaken.into_iter().for_each(|id| self.jobs.make_stale(id));
            }
        }
    }
}
