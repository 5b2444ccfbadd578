//! What `docs/keys.md` promises for one group.

use super::{Entry, Group, Id, Name, fields, level7};
use std::collections::{BTreeMap, BTreeSet};

/// The time of a due retry that waits for the turn of its key.
pub(super) const PARKED: u64 = u64::MAX / 2;

const LEVEL_DEFAULT: Level = 3;
const RATIO_DEFAULT: u64 = 10;

/// `None` for the entries without the field.
pub(super) type Key = Option<String>;
/// A priority, from 1 to 5.
pub(super) type Level = u8;
/// A count of deliveries. Before level 9, it also keeps up with the time.
pub(super) type Turn = u64;
pub(super) const TURNS_PER_MS: u64 = 1024;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Limits {
    pub(crate) field: Option<Name>,
    pub(crate) per_key: usize,
    pub(crate) pause_on_dead: bool,
    /// Count and window.
    pub(crate) rate: (usize, u64),
    pub(crate) key_rate: (usize, u64),
}

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Selection {
    pub(crate) priority_field: Option<Name>,
    pub(crate) ratio: Option<u64>,
    /// Field and patterns.
    pub(crate) filter: Option<(Name, Vec<Name>)>,
}

impl Selection {
    pub(super) fn is_active(&self) -> bool {
        self.priority_field.is_some() || self.filter.is_some()
    }

    pub(super) fn ratio(&self) -> u64 {
        self.ratio.unwrap_or(RATIO_DEFAULT)
    }

    fn level_of(&self, entry: Option<&Entry>) -> Level {
        let value = value_of(entry, self.priority_field);
        (1..=5).find(|level: &Level| Some(level.to_string()) == value).unwrap_or(LEVEL_DEFAULT)
    }

    pub(super) fn accepts(&self, entry: &Entry) -> bool {
        let Some((field, patterns)) = &self.filter else {
            return true;
        };
        let Some(value) = value_of(Some(entry), Some(field)) else {
            return false;
        };
        patterns.iter().any(|pattern| {
            *pattern == value || pattern.strip_suffix('*').is_some_and(|prefix| value.starts_with(prefix))
        })
    }
}

fn value_of(entry: Option<&Entry>, field: Option<Name>) -> Option<String> {
    let (words, field) = (fields(entry?.value), field?);
    words.split(' ').skip_while(|word| *word != field).nth(1).map(String::from)
}

/// The entries of one key at one level.
#[derive(Default)]
pub(super) struct Lane {
    pub(super) turn: Turn,
    /// The deliveries that have used up a limit of the key while one of its lower lanes was ready.
    pub(super) passed: u64,
}

#[derive(Default)]
pub(super) struct KeyState {
    pub(super) lanes: BTreeMap<Level, Lane>,
    pub(super) born: u64,
    paused_until: u64,
    deliveries: Vec<u64>,
}

#[derive(Default)]
pub(crate) struct Flow {
    pub(super) is_level8: bool,
    pub(super) is_level9: bool,
    pub(super) is_level10: bool,
    pub(crate) limits: Limits,
    pub(super) selection: Selection,
    /// The undelivered entries below the cursor.
    pub(crate) queued: BTreeSet<Id>,
    /// The dead-lettered entries that pause their key.
    pub(crate) dead: BTreeSet<Id>,
    pub(super) key_of: BTreeMap<Id, Key>,
    pub(super) level_of: BTreeMap<Id, Level>,
    pub(super) keys: BTreeMap<Key, KeyState>,
    /// The deliveries of each level that have passed over ready work of a lower one.
    pub(super) passed: BTreeMap<Level, u64>,
    pub(super) filtered: u64,
    pub(super) paused_until: u64,
    pub(super) deliveries: Vec<u64>,
    /// The deliveries that count for KEYRATE without keeping their keys, at their rounded times.
    hashed: Vec<(Key, u64)>,
    /// The turn of the last delivery.
    pub(super) turn: Turn,
    events: u64,
}

impl Flow {
    pub(crate) fn is_indexed(&self) -> bool {
        self.limits.field.is_some() || self.selection.is_active()
    }

    /// Whether the key delivers in ID order across its lanes.
    pub(super) fn is_ordered(&self, key: &Key) -> bool {
        key.is_some() && self.limits.per_key == 1
    }

    /// Creates the key and its lane, unless they exist.
    fn add_lane(&mut self, key: &Key, level: Level, now: u64) {
        self.events += 1;
        let turn = if self.is_level8 { self.turn } else { level7::first_turn(now) };
        let new = KeyState { born: self.events, ..KeyState::default() };
        self.keys.entry(key.clone()).or_insert(new).lanes.entry(level).or_insert(Lane { turn, passed: 0 });
    }

    /// Gives an entry its key and level.
    pub(super) fn place(&mut self, id: Id, entry: Option<&Entry>, now: u64) {
        let (key, level) = (value_of(entry, self.limits.field), self.selection.level_of(entry));
        self.add_lane(&key, level, now);
        self.key_of.insert(id, key);
        self.level_of.insert(id, level);
    }

    pub(super) fn of<'a>(&self, key: &Key, ids: impl IntoIterator<Item = &'a Id>) -> Vec<Id> {
        ids.into_iter().copied().filter(|id| self.key_of.get(id) == Some(key)).collect()
    }

    pub(super) fn is_paused(&self, key: &Key) -> bool {
        self.keys[key].paused_until > 0 || !self.of(key, &self.dead).is_empty()
    }

    pub(super) fn is_throttled(&self, key: &Key) -> bool {
        let hashed = self.hashed.iter().filter(|(other, _)| other == key).count();
        (1..=self.keys[key].deliveries.len() + hashed).contains(&self.limits.key_rate.0)
    }

    /// Returns the number of deliveries that it has hashed.
    pub(crate) fn hash_usage(&mut self) -> usize {
        let (before, slice) = (self.hashed.len(), self.limits.key_rate.1.div_ceil(16).max(1));
        for (key, state) in &mut self.keys {
            self.hashed
                .extend(state.deliveries.drain(..).map(|at| (key.clone(), at.next_multiple_of(slice))));
        }
        self.hashed.len() - before
    }

    /// How many entries of the key may be pending.
    pub(super) fn limit(&self, key: &Key) -> usize {
        match key {
            None => usize::MAX,
            _ if self.is_paused(key) || self.is_throttled(key) => 0,
            _ => self.limits.per_key,
        }
    }

    pub(super) fn allowance(&self) -> usize {
        match self.limits.rate.0 {
            _ if self.paused_until > 0 => 0,
            0 => usize::MAX,
            count => count.saturating_sub(self.deliveries.len()),
        }
    }

    /// Counts a delivery that uses the turn of the entry's own lane.
    pub(super) fn count_delivery(&mut self, id: Id, now: u64) {
        let own = self.level_of.get(&id).copied();
        self.count_delivery_in(id, own.as_slice(), now);
    }

    /// Counts a delivery that uses the turns of the key's lanes at `levels`.
    pub(super) fn count_delivery_in(&mut self, id: Id, levels: &[Level], now: u64) {
        self.deliveries.push(now);
        self.turn = (self.turn + 1).max(if self.is_level9 { 0 } else { now * TURNS_PER_MS });
        let Some(key) = self.key_of.get(&id) else {
            return;
        };
        let is_ordered = self.is_ordered(key);
        let state = self.keys.get_mut(key).unwrap();
        state.deliveries.extend(key.as_ref().map(|_| now));
        for (level, lane) in &mut state.lanes {
            if is_ordered || levels.contains(level) {
                lane.turn = self.turn;
            }
        }
    }

    /// Removes a delivery from the rates. Its turn stays used.
    pub(super) fn refund(&mut self, id: Id, at: u64) {
        let key = self.key_of.get(&id).and_then(|key| self.keys.get_mut(key));
        for deliveries in key.map(|key| &mut key.deliveries).into_iter().chain([&mut self.deliveries]) {
            if let Some(index) = deliveries.iter().position(|one| *one == at) {
                deliveries.remove(index);
            }
        }
    }

    pub(super) fn dead_letter(&mut self, id: Id) {
        if self.limits.pause_on_dead && self.key_of[&id].is_some() {
            self.dead.insert(id);
        }
    }

    pub(super) fn pause(&mut self, key: Option<Name>, until: u64, now: u64) {
        let key @ Some(_) = key.map(String::from) else {
            return self.paused_until = until;
        };
        if !self.keys.contains_key(&key) {
            self.add_lane(&key, LEVEL_DEFAULT, now);
        }
        self.keys.get_mut(&key).unwrap().paused_until = until;
        self.dead.retain(|id| until > 0 || self.key_of[id] != key);
    }

    pub(super) fn pass_time(&mut self, now: u64) {
        let keys = self
            .keys
            .values_mut()
            .map(|key| (&mut key.paused_until, &mut key.deliveries, self.limits.key_rate));
        for (until, deliveries, (count, window)) in
            keys.chain([(&mut self.paused_until, &mut self.deliveries, self.limits.rate)])
        {
            *until = if *until > now { *until } else { 0 };
            deliveries.retain(|at| count > 0 && at + window >= now);
        }
        let (count, window) = self.limits.key_rate;
        self.hashed.retain(|(_, at)| count > 0 && at + window >= now);
    }

    /// Time that passes in a step of the clock does not count for the rates.
    pub(super) fn skip_time(&mut self, ms: u64) {
        self.keys
            .values_mut()
            .flat_map(|key| &mut key.deliveries)
            .chain(&mut self.deliveries)
            .chain(self.hashed.iter_mut().map(|(_, at)| at))
            .for_each(|at| *at += ms);
    }
}

impl Group {
    pub(super) fn is_keyed(&self) -> bool {
        self.flow.limits.field.is_some()
    }

    pub(super) fn holds(&self, id: Id) -> bool {
        self.pending.contains_key(&id) || self.flow.queued.contains(&id) || self.flow.dead.contains(&id)
    }

    pub(super) fn set_limits(&mut self, limits: Limits, selection: Selection, now: u64) {
        let is_indexed = limits.field.is_some() || selection.is_active();
        if limits.field != self.flow.limits.field || is_indexed != self.flow.is_indexed() {
            (self.flow.key_of, self.flow.keys, self.flow.dead, self.flow.passed) = Default::default();
            self.flow.hashed.clear();
            for (id, row) in self.pending.clone().into_iter().filter(|(_, row)| row.at == PARKED) {
                self.release(id, row.deliveries, row.reason, now);
            }
        }
        if limits.key_rate.1 < self.flow.limits.key_rate.1 {
            self.flow.hashed.iter_mut().for_each(|(_, at)| *at = now.min(*at));
        }
        (self.flow.limits, self.flow.selection) = (limits, selection);
    }

    /// Forgets the keys without work, and gives every unfinished entry its key and level.
    pub(super) fn index(&mut self, entries: &BTreeMap<Id, Entry>, now: u64) {
        self.flow.queued.retain(|id| entries.contains_key(id));
        let flow = &mut self.flow;
        if !flow.is_indexed() {
            if flow.queued.is_empty() && flow.limits == Limits::default() && flow.paused_until == 0 {
                (flow.turn, flow.filtered) = Default::default();
            }
            return;
        }
        let held = BTreeSet::from_iter(self.pending.keys().chain(&flow.queued).chain(&flow.dead).copied());
        flow.key_of.retain(|id, _| held.contains(id));
        flow.keys.retain(|key, state| {
            state.paused_until > 0
                || !state.deliveries.is_empty()
                || flow.key_of.values().any(|one| one == key)
        });
        let new = Vec::from_iter(entries.keys().copied().filter(|id| *id > self.cursor));
        for id in new.iter().filter(|id| !self.pending.contains_key(id)) {
            if !flow.selection.accepts(&entries[id]) {
                flow.filtered += 1;
                continue;
            }
            flow.dead.remove(id);
            flow.key_of.remove(id);
            flow.queued.insert(*id);
        }
        self.cursor = new.last().copied().unwrap_or(self.cursor);
        for id in (&held - &flow.queued).iter().chain(&flow.queued.clone()) {
            if !flow.key_of.contains_key(id) {
                flow.place(*id, self.jobs.entry(entries, *id), now);
            }
        }
    }

    /// The key's pending entries that are in flight, and the others.
    pub(super) fn pending_of(&self, key: &Key) -> (Vec<Id>, Vec<Id>) {
        self.flow.of(key, self.pending.keys()).into_iter().partition(|id| self.pending[id].owner.is_some())
    }

    pub(super) fn may_retry(&self, id: Id) -> bool {
        let Some(key) = self.flow.key_of.get(&id) else {
            return true;
        };
        let ((in_flight, others), limit) = (self.pending_of(key), self.flow.limit(key));
        in_flight.len() < limit && (in_flight.len() + others.len() <= limit || others[0] == id)
    }

    /// Whether PERKEY, KEYRATE and pauses allow the key another pending entry.
    pub(super) fn has_room(&self, key: &Key) -> bool {
        self.flow.of(key, self.pending.keys()).len() < self.flow.limit(key)
    }

    /// Whether the limits of the whole group allow the delivery of a retry or a queued entry.
    pub(super) fn may_start(&self, id: Id) -> bool {
        let has_failures = self.flow.key_of.get(&id).is_some_and(|key| self.pending_of(key).1.len() >= 64);
        let is_new = !self.pending.contains_key(&id);
        self.room(self.pending.values().filter(|row| is_new || row.owner.is_some()).count()) > 0
            && (!is_new || self.room_in_quota(has_failures) > 0)
    }

    /// How many first deliveries the quota allows a key.
    pub(super) fn room_in_quota(&self, has_failures: bool) -> usize {
        let Some((of_failing, of_all)) = self.quota else { return usize::MAX };
        let counted = self.pending.keys().filter(|id| !self.jobs.payloads.contains_key(id)).count();
        (if has_failures { of_failing } else { of_all } as usize).saturating_sub(counted)
    }
}
