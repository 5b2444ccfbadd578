//! The order of deliveries in an indexed group from format level 8 on.

use super::flow::{Key, Level, PARKED};
use super::{Group, Id, Name};
use std::collections::BTreeSet;

/// An entry that a lane can deliver.
struct Offer {
    key: Key,
    level: Level,
    id: Id,
    /// Whether the lane can start a new entry, even if it offers a retry.
    has_new: bool,
}

/// The first of the ready levels that has not used up the ratio, or else the last.
fn by_ratio(ready: &BTreeSet<Level>, ratio: u64, passed: impl Fn(Level) -> u64) -> Option<Level> {
    ready.iter().find(|level| ratio == 0 || passed(**level) < ratio).or_else(|| ready.last()).copied()
}

impl Group {
    pub(super) fn read_in_turns(&mut self, consumer: Name, count: usize, noack: bool, now: u64) -> Vec<Id> {
        let ack_wait = self.policy.as_ref().unwrap().ack_wait;
        for (id, before) in self.offered(consumer, now) {
            if self.jobs.skips(&before) {
                continue;
            }
            let row = self.park(id);
            row.timed_out_at = before.timed_out_at.filter(|failed| *failed != consumer);
            row.withheld_until = before.at + ack_wait;
        }
        let mut ids = Vec::new();
        while ids.len() < count
            && let Some(id) = self.take_turn(consumer, now)
        {
            ids.push(id);
            if noack {
                self.pending.remove(&id);
            }
        }
        ids
    }

    /// The entries that a key's lane could deliver: its first parked retry, and then its first queued entry. If its
    /// queued entries wait for PERKEY and it has no parked retry, it offers the first one of the key. The retries that
    /// `is_skipped` accepts give way to the next ones.
    fn heads(&self, key: &Key, level: Level, is_skipped: impl Fn(&Id) -> bool) -> Vec<Id> {
        let flow = &self.flow;
        let parked = flow.of(key, self.pending.keys().filter(|id| self.pending[id].at == PARKED));
        let queued = flow.of(key, &flow.queued);
        let most_urgent = parked.iter().chain(&queued).map(|id| flow.level_of[id]).min();
        let in_lane = |id: &Id| match flow.is_ordered(key) {
            true => most_urgent == Some(level),
            false => flow.level_of[id] == level,
        };
        let (new, has_room) = (queued.iter().copied().find(in_lane), self.has_room(key));
        let inherits = new.is_some() && !has_room && !parked.iter().any(in_lane);
        let retry = parked
            .iter()
            .copied()
            .find(|id| (inherits || in_lane(id)) && !is_skipped(id))
            .filter(|id| self.may_retry(*id));
        retry.into_iter().chain(new.filter(|_| has_room)).collect()
    }

    fn is_overfull(&self, key: &Key) -> bool {
        let (in_flight, others) = self.pending_of(key);
        key.is_some() && in_flight.len() + others.len() > self.flow.limits.per_key
    }

    /// Whether the key has a ready lane that is less urgent than `level`.
    pub(super) fn is_ready_below(&self, key: &Key, level: Level) -> bool {
        self.flow.keys[key]
            .lanes
            .keys()
            .any(|lower| *lower > level && !self.heads(key, *lower, |_| false).is_empty())
    }

    fn offers(&self, consumer: Name, now: u64) -> Vec<Offer> {
        let is_withheld = |id: &Id| {
            self.pending
                .get(id)
                .is_some_and(|row| row.timed_out_at == Some(consumer) && now < row.withheld_until)
        };
        let is_skipped = |id: &Id| self.jobs.skips(&self.pending[id]);
        let mut offers = Vec::new();
        for (key, state) in &self.flow.keys {
            for &level in state.lanes.keys() {
                let mut heads = self.heads(key, level, is_skipped);
                let has_new = heads.iter().any(|id| !self.pending.contains_key(id) && self.may_start(*id));
                if self.jobs.prefers_new(self.flow.turn, 45) {
                    heads.reverse();
                }
                let id = heads.into_iter().find(|id| !is_withheld(id) && self.may_start(*id));
                let id = id.map(|id| {
                    let is_unordered = !self.flow.is_ordered(key) && !self.is_overfull(key);
                    if !(self.jobs.alternates && is_unordered && self.pending.contains_key(&id)) {
                        return id;
                    }
                    let parked = self.rows(|row| row.at == PARKED).into_iter().map(|(id, _)| id);
                    let lane = |id: &Id| (self.flow.key_of.get(id), self.flow.level_of.get(id));
                    let first = parked
                        .filter(|other| lane(other) == lane(&id) && !is_skipped(other))
                        .min_by_key(|other| (self.pending[other].turn.max(super::retries::BEHIND), *other));
                    first.filter(|first| !is_withheld(first)).unwrap_or(id)
                });
                offers.extend(id.map(|id| Offer { key: key.clone(), level, id, has_new }));
            }
        }
        offers
    }

    /// Chooses a level, then a key that is ready at that level, and then one of that key's lanes. Returns the level
    /// whose turn it is, and the offer of that lane.
    fn choose<'a>(&self, offers: &'a [Offer]) -> Option<(Level, &'a Offer)> {
        let (flow, ratio) = (&self.flow, self.flow.selection.ratio());
        let ready = offers.iter().map(|offer| offer.level).collect();
        let level = by_ratio(&ready, ratio, |level| flow.passed.get(&level).copied().unwrap_or(0))?;
        let in_flight = |offer: &Offer| {
            self.pending_of(&offer.key).0.iter().filter(|id| flow.level_of[id] == level).count() as u64
        };
        let front = |rivals: Vec<&'a Offer>| {
            let fewest = rivals.iter().map(|offer| in_flight(offer)).min()?;
            rivals.into_iter().min_by_key(|offer| {
                let (state, excess) = (&flow.keys[&offer.key], in_flight(offer) - fewest);
                let turn = state.lanes[&level].turn;
                (flow.is_level9.then(|| turn + (excess * excess).min(256)), excess, turn, state.born)
            })
        };
        let rivals = || offers.iter().filter(|offer| offer.level == level);
        let with_new = rivals().filter(|offer| offer.has_new && self.jobs.prefers_new(flow.turn, 55));
        let first = front(with_new.collect()).or_else(|| front(rivals().collect()))?;
        let own = || offers.iter().filter(|offer| offer.key == first.key && offer.level >= level);
        let lanes = &flow.keys[&first.key].lanes;
        let lane = by_ratio(&own().map(|offer| offer.level).collect(), ratio, |level| lanes[&level].passed)?;
        own().find(|offer| offer.level == lane).map(|offer| (level, offer))
    }

    /// Makes one delivery, and counts the lower levels that it passes over.
    fn take_turn(&mut self, consumer: Name, now: u64) -> Option<Id> {
        let offers = self.offers(consumer, now);
        let (level, offer) = self.choose(&offers).filter(|(_, offer)| !self.stops_buffer(offer.id))?;
        let (key, served, id) = (&offer.key, offer.level, offer.id);
        let is_suspect = self.pending.get(&id).is_some_and(|row| row.is_suspect());
        if is_suspect && self.jobs.started_suspects.len() as u64 >= self.jobs.company_max(id) {
            self.jobs.suspects_left = Some(0);
            return self.take_turn(consumer, now);
        }
        let was_ready_below = self.is_ready_below(key, served);
        self.flow.count_delivery_in(id, &[level, served], now);
        self.hand_over(id, consumer, false, now);
        let used_up_limit = was_ready_below && !self.is_ready_below(key, served);

        self.flow.passed.retain(|other, _| *other >= level);
        *self.flow.passed.entry(level).or_default() +=
            u64::from(offers.iter().any(|offer| offer.level > level));
        for (other, lane) in self.flow.keys.get_mut(key)?.lanes.range_mut(..=served) {
            lane.passed = if *other < served { 0 } else { lane.passed + u64::from(used_up_limit) };
        }
        Some(id)
    }
}
