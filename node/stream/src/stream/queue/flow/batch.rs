//! Starts and finishes the entries of one command together.
//!
//! The tables are updated once per batch and in their own order, which is much faster than in the order of turns. Two
//! common cases also bypass [`Flow::move_entry`], because their effect on a key's readiness is known:
//!
//! - An *ordered* key, with PERKEY 1, stops being ready when it starts an entry, and is ready again when that finishes.
//! - In a group without KEYFIELD, a lane stays ready at the same rank for as long as it has queued entries.

use super::Flow;
use super::key::{KeyState, ShortId};
use super::summary::queued_rank;
use super::tag::{Level, Stage, Tag};
use crate::command::PRIORITIES;
use crate::containers::Tuple;
use alloc::vec::Vec;
use smallvec::SmallVec;
use weir_types::EntryId;

/// Rows that wait for the end of a batch. Those of one level are usually in order already.
#[derive(Default)]
struct RowsByLevel([Vec<Tuple>; PRIORITIES]);

impl RowsByLevel {
    fn push(&mut self, level: Level, row: Tuple) {
        self.0[level.index()].push(row);
    }

    fn sorted(&mut self) -> impl Iterator<Item = (Level, &[Tuple])> {
        Level::ALL.into_iter().zip(&mut self.0).filter(|(_, rows)| !rows.is_empty()).map(|(level, rows)| {
            rows.sort_unstable();
            (level, &rows[..])
        })
    }
}

/// The entries that one read has started.
#[derive(Default)]
pub(super) struct Started {
    /// Each entry with its previous tag.
    entries: Vec<(EntryId, Tag)>,
    /// The rows to add to [`Flow::by_tag`].
    in_flight: RowsByLevel,
}

/// What remains to be done for the entries that one command has finished.
#[derive(Default)]
struct Finished {
    /// The rows to remove from [`Flow::by_tag`].
    in_flight: RowsByLevel,
    /// The ranks of the ordered keys that are ready again.
    ready: RowsByLevel,
}

impl Flow {
    /// Puts an entry of a ready key in flight. `spend` counts the delivery in that key.
    #[inline]
    pub(super) fn start_entry(
        &mut self,
        batch: &mut Started,
        id: EntryId,
        tag: Tag,
        spend: impl Fn(&mut KeyState),
    ) {
        batch.entries.push((id, tag));
        if self.try_start(batch, id, tag, &spend).is_none() {
            self.move_entry(tag.key, Some((id, tag)), Some((id, tag.in_flight())), spend);
        }
    }

    /// The shortcuts of [`Flow::start_entry`]. Returns `None`, and changes nothing, if neither applies.
    #[inline]
    fn try_start(
        &mut self,
        batch: &mut Started,
        id: EntryId,
        tag: Tag,
        spend: impl Fn(&mut KeyState),
    ) -> Option<()> {
        let (ranking, limits) = (self.ranking(), &self.state.limits);
        if tag.stage != Stage::Queued || limits.key_rate.count > 0 {
            return None;
        }
        let key = self.keys.get_mut(tag.key)?;
        if key.name.is_some() && limits.per_key == 1 {
            let ready = key.lanes.iter_mut().find(|lane| lane.next.is_some())?;
            self.summary.start_key(tag.key, ready, ranking);
            ready.next = None;
            key.add(&mut self.by_tag, id, tag.in_flight(), 0);
        } else if self.summary.ignores_in_flight(key, ranking)
            && key.lane(tag.level)?.count(Stage::Queued) > 1
        {
            key.lane_mut(tag.level, 0).counts[Stage::InFlight as usize] += 1;
            batch.in_flight.push(tag.level, tag.in_flight().row(id));
            self.summary.totals.open_in_flight += 1;
        } else {
            return None;
        }
        key.remove(&mut self.by_tag, id, tag);
        spend(key);
        self.count_rows(tag, -1);
        Some(())
    }

    /// Updates the tables, and returns the started entries in ID order with their previous tags.
    pub(super) fn end_batch(
        &mut self,
        Started { mut entries, mut in_flight }: Started,
    ) -> Vec<(EntryId, Tag)> {
        entries.sort_unstable_by_key(|(id, _)| *id);
        in_flight.sorted().for_each(|(_, rows)| self.by_tag.insert_sorted(rows));
        let mut rows = Vec::with_capacity(entries.len());
        for &(id, tag) in &entries {
            match tag.stage {
                Stage::Queued => rows.push(tag.row_by_id(id)),
                _ => _ = self.started.remove(tag.row_by_id(id)),
            }
            self.end_grace(id);
        }
        self.queued.remove_sorted(&rows);
        rows.clear();
        rows.extend(entries.iter().map(|(id, tag)| tag.in_flight().row_by_id(*id)));
        self.started.insert_sorted(&rows);
        entries
    }

    /// Stops tracking entries that are no longer pending, except those that block their keys as dead letters. `ids` must
    /// be strictly ascending.
    pub(crate) fn finish(&mut self, ids: &[EntryId]) {
        if !self.is_indexed() {
            return;
        }
        ids.iter().for_each(|id| self.end_grace(*id));
        let mut taken = SmallVec::<(EntryId, Tag), 1>::with_capacity(ids.len());
        let takes = |id: &EntryId, [ms, seq, tag]: Tuple| {
            let tag = Tag::decode(tag).filter(|tag| EntryId::new(ms, seq) == *id && tag.stage != Stage::Dead);
            tag.inspect(|tag| taken.push((*id, *tag))).is_some()
        };
        self.started.take_sorted(ids, |id| [id.ms, id.seq, 0], takes);

        let mut batch = Finished::default();
        for &(id, tag) in &taken {
            let is_unused = self.try_finish(&mut batch, id, tag);
            if is_unused.unwrap_or_else(|| self.move_entry(tag.key, Some((id, tag)), None, |_| {})) {
                self.remove_key(tag.key);
            }
        }
        batch.in_flight.sorted().for_each(|(_, rows)| self.by_tag.remove_sorted(rows));
        batch.ready.sorted().for_each(|(level, ranks)| self.summary.add_ready_keys(level, ranks));

        if taken.len() < ids.len() {
            for &id in ids.iter().filter(|id| taken.binary_search_by_key(id, |(id, _)| id).is_err()) {
                self.retag(id, self.tag_of(id).filter(|tag| tag.stage != Stage::Dead), None);
            }
        }
    }

    /// The shortcuts of [`Flow::finish`]. Returns whether the entry's key is now unused, or `None` if no shortcut applies.
    #[inline]
    fn try_finish(&mut self, batch: &mut Finished, id: EntryId, tag: Tag) -> Option<bool> {
        let ranking = self.ranking();
        let key = self
            .keys
            .get_mut(tag.key)
            .filter(|key| tag.stage == Stage::InFlight && !key.has_restrictions() && key.hashed == 0)?;
        let counts = key.counts();
        let (queued, total) = (counts.of(Stage::Queued), counts.total());
        let is_inline = key.in_flight.0.get() == Some(id);
        let is_ordered = key.name.is_some() && self.state.limits.per_key == 1;
        if is_inline && total == queued + 1 && (is_ordered || queued == 0) {
            key.in_flight.0 = ShortId::NONE;
            key.lane_mut(tag.level, 0).counts[Stage::InFlight as usize] = 0;
            self.summary.remove_running_key(tag.key, key);
            if let Some(lane) = key.lanes.iter_mut().find(|lane| lane.count(Stage::Queued) > 0) {
                lane.next = Some(Stage::Queued);
                batch.ready.push(lane.level, queued_rank(tag.key, lane, ranking));
            }
        } else if !is_inline && counts.of(Stage::Dead) == 0 && self.summary.ignores_in_flight(key, ranking) {
            key.lane_mut(tag.level, 0).counts[Stage::InFlight as usize] -= 1;
            batch.in_flight.push(tag.level, tag.row(id));
            self.summary.totals.open_in_flight -= 1;
        } else {
            return None;
        }
        Some(total == 1)
    }
}
