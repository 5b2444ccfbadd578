//! Finds and changes ordering keys, and moves entries between stages. Every change keeps the derived state consistent.

use super::gate::Gate;
use super::key::{KeyState, Lane, Lanes};
use super::name::hash;
use super::summary::{Ranking, Standing};
use super::tag::{Level, Stage, Tag, UNKNOWN};
use super::{Flow, level7};
use crate::containers::TupleSet;
use crate::stream::Place;
use weir_types::EntryId;

impl Flow {
    pub(super) fn gate(&self, number: u64) -> Option<Gate<'_>> {
        Some(self.gate_of(number, self.keys.get(number)?))
    }

    pub(super) fn gate_of<'a>(&'a self, number: u64, key: &'a KeyState) -> Gate<'a> {
        Gate::new(number, key, &self.state.limits, &self.by_tag)
    }

    pub(super) fn ranking(&self) -> Ranking {
        match (self.is_level7(), self.is_keyed()) {
            (true, _) => Ranking::Level7,
            (false, true) => Ranking::Fair,
            (false, false) => Ranking::Constant,
        }
    }

    pub(super) fn standing(&self, number: u64) -> Option<Standing> {
        Some(Standing::of(&self.gate(number)?, self.ranking()))
    }

    pub(super) fn find_key(&self, name: Option<&[u8]>) -> Option<u64> {
        self.find_hashed_key(name, hash(name))
    }

    fn find_hashed_key(&self, name: Option<&[u8]>, hash: u32) -> Option<u64> {
        self.by_name.find(hash, |number| self.keys.get(number).is_some_and(|key| key.name.get() == name))
    }

    /// Returns the number of the key `name`. A new key gets a lane at `level`, behind all lanes that are waiting.
    pub(super) fn find_or_add_key(&mut self, name: Option<&[u8]>, level: Level, now_ms: u64) -> u64 {
        let hash = hash(name);
        self.find_hashed_key(name, hash).unwrap_or_else(|| {
            let (number, key) = self.new_key(name, hash, level, now_ms);
            self.insert_key(number, key);
            self.load_hashed_usage(number);
            number
        })
    }

    fn new_key(&mut self, name: Option<&[u8]>, hash: u32, level: Level, now_ms: u64) -> (u64, KeyState) {
        self.state.last_key = 1 + self.keys.last().unwrap_or(0).max(self.state.last_key);
        let turn = if self.is_level7() { level7::first_turn(now_ms) } else { self.state.turn };
        (self.state.last_key, KeyState::new(name, hash, Lanes::One(Lane::new(level, turn))))
    }

    /// Queues an entry that is not tracked under the key `name`, and creates that key if necessary.
    pub(super) fn queue(&mut self, id: EntryId, name: Option<&[u8]>, level: Level, now_ms: u64) {
        let (hash, stage) = (hash(name), Stage::Queued);
        if let Some(key) = self.find_hashed_key(name, hash) {
            return self.queue_behind(id, Tag { key, level, stage });
        }
        // Without its hashed usage, a new key is ready under any limits.
        let (number, mut key) = self.new_key(name, hash, level, now_ms);
        let tag = Tag { key: number, level, stage };
        self.queued.insert(tag.row_by_id(id));
        self.count_rows(tag, 1);
        key.add(&mut self.by_tag, id, tag, 0);
        key.lanes[0].next = Some(stage);
        self.summary.add_ready_key(number, &key.lanes[0], self.ranking());
        self.insert_key(number, key);
        self.load_hashed_usage(number);
    }

    /// Queues an entry that is not tracked under an existing key.
    fn queue_behind(&mut self, id: EntryId, tag: Tag) {
        let has_backlog =
            |key: &&mut KeyState| key.lane(tag.level).is_some_and(|lane| lane.count(Stage::Queued) > 0);
        let Some(key) = self.keys.get_mut(tag.key).filter(has_backlog) else {
            self.set_tag(id, tag, true);
            return;
        };
        // A longer backlog changes neither the readiness of a lane nor its rank.
        if self.queued.insert(tag.row_by_id(id)) {
            key.add(&mut self.by_tag, id, tag, self.state.turn);
            self.count_rows(tag, 1);
        }
    }

    /// Adds a key, but not to the summary.
    pub(super) fn insert_key(&mut self, number: u64, key: KeyState) {
        self.by_name.insert(key.hash, number);
        self.key_bytes += key.heap_bytes();
        self.keys.insert(number, key);
    }

    pub(super) fn remove_key(&mut self, number: u64) {
        if let Some(key) = self.keys.remove(number) {
            if key.hashed > 0 && self.gate_of(number, &key).is_throttled() {
                self.summary.totals.throttled -= 1;
            }
            self.by_name.remove(key.hash, number);
            self.key_bytes -= key.heap_bytes();
        }
    }

    /// Changes a key, and removes it if it is then unused.
    pub(super) fn change_key(&mut self, number: u64, change: impl FnOnce(&mut KeyState)) {
        if self.update_key(number, change) {
            self.remove_key(number);
        }
    }

    /// Changes a key and updates what is derived from it. Returns whether it is unused.
    pub(super) fn update_key(&mut self, number: u64, change: impl FnOnce(&mut KeyState)) -> bool {
        self.move_entry(number, None, None, change)
    }

    /// Removes one entry from the key `number` and adds one, applies `change` to the key, and updates what is derived
    /// from it. Returns whether it is unused. It does not change the tables by ID.
    #[inline]
    pub(super) fn move_entry(
        &mut self,
        number: u64,
        removed: Option<(EntryId, Tag)>,
        added: Option<(EntryId, Tag)>,
        change: impl FnOnce(&mut KeyState),
    ) -> bool {
        removed.inspect(|(_, tag)| self.count_rows(*tag, -1));
        added.inspect(|(_, tag)| self.count_rows(*tag, 1));
        if let Some((id, tag)) = removed.filter(|(_, tag)| tag.stage == Stage::Parked) {
            self.ordinary.remove(tag.row(id));
            self.parked.remove(id, tag);
        }
        if let Some((id, tag)) = added.filter(|(_, tag)| tag.stage == Stage::Parked) {
            self.ordinary.insert(tag.row(id));
        }
        let (ranking, limits, by_tag) = (self.ranking(), &self.state.limits, &mut self.by_tag);
        let Some(key) = self.keys.get_mut(number) else {
            removed.map(|(id, tag)| by_tag.remove(tag.row(id)));
            added.map(|(id, tag)| by_tag.insert(tag.row(id)));
            return false;
        };
        let before = Standing::of(&Gate::new(number, key, limits, by_tag), ranking);
        self.key_bytes -= key.heap_bytes();
        if let Some((id, tag)) = removed {
            key.remove(by_tag, id, tag);
        }
        if let Some((id, tag)) = added {
            key.add(by_tag, id, tag, self.state.turn);
        }
        change(key);
        self.key_bytes += key.heap_bytes();
        let counts = key.counts();
        key.set_readiness(Gate::with_counts(number, key, counts, limits, by_tag).readiness());
        if counts.of(Stage::Parked) > 0 {
            key.set_fallbacks(
                Gate::with_counts(number, key, counts, limits, by_tag).fallbacks(&self.ordinary),
            );
        }
        let after = Standing::of(&Gate::with_counts(number, key, counts, limits, by_tag), ranking);
        let is_unused = counts.total() == 0 && !key.has_restrictions();
        self.summary.update(number, &before, &after);
        self.track_running_keys();
        is_unused
    }

    /// Whether a tracked entry is a parked suspect.
    #[inline]
    pub(super) fn is_suspect(&self, id: EntryId, tag: Tag) -> bool {
        tag.stage == Stage::Parked && self.ordinary.ceiling(tag.row(id)) != Some(tag.row(id))
    }

    /// Records the place of an entry, if it is parked. Until then, an entry with a new tag counts as no suspect.
    #[inline]
    pub(super) fn set_place(&mut self, id: EntryId, tag: Tag, place: Place) {
        if tag.stage != Stage::Parked {
            return;
        }
        self.parked.insert(id, tag, place);
        if self.ordinary.set(tag.row(id), !place.is_suspect()) {
            self.update_key(tag.key, |_| {});
        }
    }

    /// Creates [`super::Summary::running`] if it has become necessary.
    pub(super) fn track_running_keys(&mut self) {
        if self.summary.totals.closed_in_flight > 0 && self.summary.running.is_none() {
            let gates = self.keys.iter().map(|(number, key)| self.gate_of(number, key));
            let running = gates.filter(|gate| gate.is_open() && gate.counts.of(Stage::InFlight) > 0);
            self.summary.running = Some(TupleSet::from_sorted(running.map(|gate| [gate.number, 0, 0])));
        }
    }

    pub(super) fn tag_of(&self, id: EntryId) -> Option<Tag> {
        Tag::decode(self.started.get(id.ms, id.seq).or_else(|| self.queued.get(id.ms, id.seq))?)
    }

    /// The entries with `tag` that are in the table, in ID order. With an unknown key, those are all.
    pub(super) fn entries_with(&self, tag: Tag) -> impl Iterator<Item = EntryId> + '_ {
        let rows = self.by_tag.iter_from([tag.encode(), 0, 0]).take_while(move |row| row[0] == tag.encode());
        rows.map(|[_, ms, seq]| EntryId::new(ms, seq))
    }

    /// Moves an entry from one tag to another. `None` means that it is not tracked.
    pub(super) fn retag(&mut self, id: EntryId, from: Option<Tag>, to: Option<Tag>) {
        match (from, to) {
            _ if from == to => {}
            (Some(from), Some(to)) if from.key == to.key => {
                let (removed, added) = self.move_row(id, from, to);
                self.move_entry(to.key, removed.then_some((id, from)), added.then_some((id, to)), |_| {});
            }
            _ => {
                to.map(|to| self.set_tag(id, to, true));
                if let Some(unused) = from.filter(|from| self.set_tag(id, *from, false)) {
                    self.remove_key(unused.key);
                }
            }
        }
    }

    /// Gives an entry another tag in the tables by ID, and returns whether the old row was removed and the new one added.
    /// [`Flow::move_entry`] makes the same change to its key.
    fn move_row(&mut self, id: EntryId, from: Tag, to: Tag) -> (bool, bool) {
        let (old, new) = (from.row_by_id(id), to.row_by_id(id));
        match (from.stage, to.stage) {
            (Stage::Queued, Stage::Queued) => self.queued.replace(old, new),
            (Stage::Queued, _) => (self.queued.remove(old), self.started.insert(new)),
            (_, Stage::Queued) => (self.started.remove(old), self.queued.insert(new)),
            _ => self.started.replace(old, new),
        }
    }

    /// Adds or removes one entry, and returns whether its key is then unused.
    pub(super) fn set_tag(&mut self, id: EntryId, tag: Tag, present: bool) -> bool {
        let table = if tag.stage == Stage::Queued { &mut self.queued } else { &mut self.started };
        let (removed, added) = ((!present).then_some((id, tag)), present.then_some((id, tag)));
        table.set(tag.row_by_id(id), present) && self.move_entry(tag.key, removed, added, |_| {})
    }

    /// Updates the group's totals after entries with `tag` were added or removed.
    pub(super) fn count_rows(&mut self, tag: Tag, more: i64) {
        let add = |total: &mut u64| *total = total.wrapping_add_signed(more);
        if tag.key == UNKNOWN {
            add(&mut self.unknown[tag.stage as usize]);
        }
        if tag.stage == Stage::Queued {
            add(&mut self.queued_by_level[tag.level.index()]);
        } else if tag.stage == Stage::Parked {
            self.parked.count_tagged(more);
        }
    }
}
