//! What `docs/keys.md` promises for one group.

use super::{Entry, Group, Id, Name, fields, list, text};
use std::collections::{BTreeMap, BTreeSet};

/// The time of a due retry that its key has held back. It then takes its turn with the key.
pub(super) const PARKED: u64 = u64::MAX / 2;

/// `None` for the entries without the field.
type Key = Option<String>;

#[derive(Debug, Clone, Default, PartialEq)]
pub(crate) struct Limits {
    pub(crate) field: Option<Name>,
    pub(crate) per_key: usize,
    pub(crate) pause_on_dead: bool,
    /// Count and window.
    pub(crate) rate: (usize, u64),
    pub(crate) key_rate: (usize, u64),
}

#[derive(Default)]
struct KeyState {
    /// A time, and an order within it.
    served: (u64, u64),
    born: u64,
    paused_until: u64,
    deliveries: Vec<u64>,
}

#[derive(Default)]
pub(crate) struct Flow {
    pub(crate) limits: Limits,
    /// The undelivered entries below the cursor.
    pub(crate) queued: BTreeSet<Id>,
    /// The dead-lettered entries that pause their key.
    pub(crate) dead: BTreeSet<Id>,
    key_of: BTreeMap<Id, Key>,
    keys: BTreeMap<Key, KeyState>,
    paused_until: u64,
    deliveries: Vec<u64>,
    events: u64,
}

impl Flow {
    fn key(&mut self, key: &Key, now: u64) -> &mut KeyState {
        self.events += 1;
        let new = KeyState { served: (now - 10_000, 0), born: self.events, ..KeyState::default() };
        self.keys.entry(key.clone()).or_insert(new)
    }

    fn of<'a>(&self, key: &Key, ids: impl IntoIterator<Item = &'a Id>) -> Vec<Id> {
        ids.into_iter().copied().filter(|id| self.key_of.get(id) == Some(key)).collect()
    }

    fn is_paused(&self, key: &Key) -> bool {
        self.keys[key].paused_until > 0 || !self.of(key, &self.dead).is_empty()
    }

    fn is_throttled(&self, key: &Key) -> bool {
        (1..=self.keys[key].deliveries.len()).contains(&self.limits.key_rate.0)
    }

    /// How many entries of the key may be pending.
    fn limit(&self, key: &Key) -> usize {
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

    pub(super) fn count_delivery(&mut self, id: Id, now: u64) {
        self.deliveries.push(now);
        if let Some(key) = self.key_of.get(&id).cloned() {
            self.key(&key, now).served = (now, self.events);
            self.key(&key, now).deliveries.extend(key.as_ref().map(|_| now));
        }
    }

    pub(super) fn dead_letter(&mut self, id: Id) {
        if self.limits.pause_on_dead && self.key_of[&id].is_some() {
            self.dead.insert(id);
        }
    }

    pub(super) fn pause(&mut self, key: Option<Name>, until: u64, now: u64) {
        let key @ Some(_) = key.map(String::from) else { return self.paused_until = until };
        self.key(&key, now).paused_until = until;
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
    }

    /// Time that passes in a step of the clock does not count for the rates.
    pub(super) fn skip_time(&mut self, ms: u64) {
        self.keys
            .values_mut()
            .flat_map(|key| &mut key.deliveries)
            .chain(&mut self.deliveries)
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

    pub(super) fn set_limits(&mut self, limits: Limits, now: u64) {
        if limits.field != self.flow.limits.field {
            (self.flow.key_of, self.flow.keys, self.flow.dead) = Default::default();
            for (id, row) in self.pending.clone().into_iter().filter(|(_, row)| row.at == PARKED) {
                self.release(id, row.deliveries, row.reason, now);
            }
        }
        self.flow.limits = limits;
    }

    /// Forgets the keys without work, and gives every unfinished entry its key.
    pub(super) fn index(&mut self, entries: &BTreeMap<Id, Entry>, now: u64) {
        self.flow.queued.retain(|id| entries.contains_key(id));
        let (Some(field), flow) = (self.flow.limits.field, &mut self.flow) else { return };
        let held = BTreeSet::from_iter(self.pending.keys().chain(&flow.queued).chain(&flow.dead).copied());
        flow.key_of.retain(|id, _| held.contains(id));
        flow.keys.retain(|key, state| {
            state.paused_until > 0
                || !state.deliveries.is_empty()
                || flow.key_of.values().any(|one| one == key)
        });
        let new = Vec::from_iter(entries.keys().copied().filter(|id| *id > self.cursor));
        for id in new.iter().filter(|id| !self.pending.contains_key(id)) {
            flow.dead.remove(id);
            flow.key_of.remove(id);
            flow.queued.insert(*id);
        }
        self.cursor = new.last().copied().unwrap_or(self.cursor);
        for id in (&held - &flow.queued).iter().chain(&flow.queued.clone()) {
            let words = entries.get(id).map(|entry| fields(entry.value)).unwrap_or_default();
            let key = words.split(' ').skip_while(|word| *word != field).nth(1).map(String::from);
            let key = flow.key_of.entry(*id).or_insert(key).clone();
            flow.key(&key, now);
        }
    }

    /// The key's pending entries that are in flight, and the others.
    fn pending_of(&self, key: &Key) -> (Vec<Id>, Vec<Id>) {
        self.flow.of(key, self.pending.keys()).into_iter().partition(|id| self.pending[id].owner.is_some())
    }

    pub(super) fn may_retry(&self, id: Id) -> bool {
        let Some(key) = self.flow.key_of.get(&id) else { return true };
        let ((in_flight, others), limit) = (self.pending_of(key), self.flow.limit(key));
        in_flight.len() < limit && (in_flight.len() + others.len() <= limit || others[0] == id)
    }

    /// The entry that a key can start, after its rank.
    fn next_of(&self, key: &Key) -> Option<(usize, Id)> {
        let (in_flight, others) = self.pending_of(key);
        let retry = others.iter().find(|id| self.pending[id].at == PARKED).filter(|id| self.may_retry(**id));
        let has_room = in_flight.len() + others.len() < self.flow.limit(key);
        let new = self
            .flow
            .of(key, &self.flow.queued)
            .first()
            .filter(|_| has_room)
            .map(|id| (1 + in_flight.len(), *id));
        retry.map(|id| (0, *id)).or(new)
    }

    pub(super) fn next_queued(&self) -> Option<Id> {
        let ready = self.flow.keys.iter().filter_map(|(key, state)| {
            self.next_of(key).map(|(rank, id)| (rank, state.served, state.born, id))
        });
        let id = if self.is_keyed() { ready.min()?.3 } else { *self.flow.queued.first()? };
        let taken = self.rows(|row| row.owner.is_some() || !self.pending.contains_key(&id)).len();
        (self.room(taken) > 0).then_some(id)
    }

    /// The counters of XINFO FLOW.
    pub(crate) fn flow_counters(&self) -> [(Name, u64); 6] {
        let (flow, keys) = (&self.flow, || self.flow.keys.keys());
        [
            ("paused", (flow.paused_until > 0).into()),
            ("throttled", (1..=flow.deliveries.len()).contains(&flow.limits.rate.0).into()),
            ("queued", flow.queued.len() as u64),
            ("ready-keys", keys().filter_map(|key| self.next_of(key)).count() as u64),
            ("paused-keys", keys().filter(|key| flow.is_paused(key)).count() as u64),
            ("throttled-keys", keys().filter(|key| flow.is_throttled(key)).count() as u64),
        ]
    }

    /// The number of keys in memory, and the first four fields of each row of XINFO KEYS.
    pub(crate) fn show_keys(&self) -> (u64, String) {
        let (flow, mut rows) = (&self.flow, BTreeMap::new());
        for (key, state) in &flow.keys {
            let (queued, pending) = (flow.of(key, &flow.queued), flow.of(key, self.pending.keys()));
            let oldest =
                flow.of(key, &flow.dead).first().or_else(|| queued.iter().chain(&pending).min()).copied();
            if oldest.is_some() || flow.is_paused(key) {
                let (name, id) = (key.as_deref().unwrap_or("nil"), oldest.map_or_else(|| "nil".into(), text));
                rows.insert(
                    (oldest.is_none(), oldest, state.born),
                    format!("{name} {} {} {id}", queued.len(), pending.len()),
                );
            }
        }
        (flow.keys.len() as u64, list(rows.into_values()))
    }
}
