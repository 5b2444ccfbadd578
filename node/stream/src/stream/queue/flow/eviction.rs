//! Moves the ends of long lanes out of the index, and *recalls* them when those lanes run low.
//!
//! The leader decides when, and reads the fields of the entries to recall. Apply checks each step against the current
//! state, so a late or repeated one can neither lose nor reorder entries. In this module, all lanes of an ordered key
//! count as one.

use super::Flow;
use super::admission::level_of;
use super::bulk::FlowDebris;
use super::deferred::Deferred;
use super::key::{KeyState, Lane};
use super::tag::{Level, Stage, Tag, id_of};
use crate::command::{Bookmark, LaneName, Placement};
use crate::containers::{CowMap, Start};
use crate::stream::EntryStore;
use alloc::{collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use core::fmt;
use weir_types::EntryId;

/// The most entries that one command evicts. This and [`length_max`] are part of format level 9.
const EVICTED_MAX: usize = 8192;

/// The length above which a lane is cut to `depth`. A shorter end would take no more memory than its bookmark.
fn length_max(depth: u64) -> u64 {
    depth.saturating_add(depth / 2).saturating_add(16)
}

fn queued_in<'a>(lanes: impl IntoIterator<Item = &'a Lane>) -> u64 {
    lanes.into_iter().map(|lane| lane.count(Stage::Queued)).sum()
}

fn lane_name(per_key: u64, key: Option<&[u8]>, level: Level) -> LaneName {
    let is_ordered = key.is_some() && per_key == 1;
    LaneName { key: key.map(Bytes::copy_from_slice), priority: (!is_ordered).then(|| level.priority()) }
}

/// The lanes whose new entries are deferred, and so add nothing to the index.
pub(crate) struct DeferredLanes {
    per_key: u64,
    bookmarks: CowMap<LaneName, Bookmark>,
}

impl DeferredLanes {
    pub(crate) fn contains(&self, placed: &Placement) -> bool {
        !self.bookmarks.is_empty()
            && self.bookmarks.contains_key(&lane_name(self.per_key, placed.key.as_deref(), level_of(placed)))
    }
}

impl fmt::Debug for DeferredLanes {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_map().entries(self.bookmarks.iter()).finish()
    }
}

impl Flow {
    /// The number of deferred entries.
    pub(crate) fn deferred(&self) -> u64 {
        self.deferred.ids.len()
    }

    /// The deferred entries from `from` on that a recall can take.
    pub(crate) fn recallable_from(&self, from: EntryId) -> impl Iterator<Item = EntryId> + '_ {
        self.deferred.placed_from(from)
    }

    /// The number of deferred entries of the ordering key `name`. It may include deleted ones.
    pub(super) fn deferred_of(&self, name: Option<&[u8]>) -> u64 {
        if self.deferred() == 0 {
            return 0;
        }
        let first = LaneName { key: name.map(Bytes::copy_from_slice), priority: None };
        let own = self
            .deferred
            .bookmarks
            .iter_from(Start::At(&first))
            .take_while(|(lane, _)| lane.key == first.key);
        own.map(|(_, mark)| mark.count.min(self.deferred())).sum()
    }

    /// The last deferred entry of the ordered key `name`.
    pub(super) fn last_deferred_of(&self, name: Option<&[u8]>) -> Option<EntryId> {
        self.deferred.bookmarks.get(&lane_name(1, name, Level::DEFAULT)).map(|mark| mark.last)
    }

    fn lane_for(&self, placed: &Placement<impl AsRef<[u8]>>) -> LaneName {
        lane_name(self.state.limits.per_key, placed.key.as_ref().map(AsRef::as_ref), level_of(placed))
    }

    pub(crate) fn deferred_lanes(&self) -> DeferredLanes {
        DeferredLanes { per_key: self.state.limits.per_key, bookmarks: self.deferred.bookmarks.clone() }
    }

    fn length_of(&self, name: &LaneName) -> u64 {
        let key = self.find_key(name.key.as_deref()).and_then(|number| self.keys.get(number));
        let is_named = |lane: &&Lane| name.priority.is_none_or(|priority| priority == lane.level.priority());
        key.map_or(0, |key| queued_in(key.lanes.iter().filter(is_named)))
    }

    /// If the entry has to wait behind deferred entries of its lane, extends that lane's bookmark and returns `true`. The
    /// caller must then add it to the deferred IDs.
    #[inline]
    pub(super) fn extend_bookmark(&mut self, id: EntryId, placed: &Placement<impl AsRef<[u8]>>) -> bool {
        if self.deferred.bookmarks.is_empty() {
            return false;
        }
        let lane = self.lane_for(placed);
        let Some(mark) = self.deferred.bookmarks.get_mut(&lane).filter(|mark| mark.from <= id) else {
            return false;
        };
        // An entry that is admitted again has been counted already.
        if mark.last < id {
            (mark.last, mark.count) = (id, mark.count.saturating_add(1));
        }
        true
    }

    fn long_lanes(&self, depth: u64) -> impl Iterator<Item = (u64, &KeyState, &[Lane])> {
        let all = self.keys.iter().flat_map(|(number, key)| {
            let together = if self.gate_of(number, key).is_ordered() { key.lanes.len() } else { 1 };
            key.lanes.chunks(together).map(move |lanes| (number, key, lanes))
        });
        all.filter(move |(.., lanes)| queued_in(*lanes) > length_max(depth))
    }

    /// Whether [`Flow::evict`] would defer anything. It may visit all keys.
    pub(crate) fn has_long_lanes(&self, depth: u64) -> bool {
        self.long_lanes(depth).next().is_some()
    }

    /// Whether the average key has as many queued entries as a long lane.
    pub(crate) fn is_long_on_average(&self, depth: u64) -> bool {
        self.queued_with_key() > length_max(depth).saturating_mul(self.keys.len() as u64)
    }

    /// Defers the last entries of long lanes, and leaves each at least `depth`.
    pub(crate) fn evict(&mut self, depth: u64) {
        let (mut rows, mut marks) = (Vec::new(), Vec::new());
        for (number, key, lanes) in self.long_lanes(depth) {
            let count = (queued_in(lanes) - depth).min((EVICTED_MAX - rows.len()) as u64);
            let end = self.last_queued(number, lanes, count);
            let Some((&(from, tag), &(last, _))) = end.first().zip(end.last()) else { break };
            marks.push((
                lane_name(self.state.limits.per_key, key.name.get(), tag.level),
                Bookmark { from, last, count },
            ));
            rows.extend(end);
        }
        for (lane, mut mark) in marks {
            if let Some(old) = self.deferred.bookmarks.get(&lane) {
                mark.count = mark.count.saturating_add(old.count);
                (mark.from, mark.last) = (mark.from.min(old.from), mark.last.max(old.last));
            }
            self.deferred.set_bookmark(&lane, Some(mark));
        }
        self.defer_queued(rows);
    }

    /// The last `count` queued entries in some lanes of one key, in ID order.
    fn last_queued(&self, key: u64, lanes: &[Lane], count: u64) -> Vec<(EntryId, Tag)> {
        let mut rows = Vec::new();
        for lane in lanes {
            let tag = Tag { key, level: lane.level, stage: Stage::Queued };
            let ids = lane.head.get().into_iter().chain(self.entries_with(tag));
            rows.extend(
                ids.skip(lane.count(Stage::Queued).saturating_sub(count) as usize).map(|id| (id, tag)),
            );
        }
        rows.sort_by_key(|(id, _)| *id);
        rows.split_off(rows.len().saturating_sub(count as usize))
    }

    fn defer_queued(&mut self, mut rows: Vec<(EntryId, Tag)>) {
        rows.sort_by_key(|(id, _)| *id);
        rows.iter().for_each(|(id, tag)| self.retag(*id, Some(*tag), None));
        self.deferred.ids.set_all(&Vec::from_iter(rows.into_iter().map(|(id, _)| id)), true);
    }

    /// The positions of the bookmarks whose lanes have at most half of `depth` left. It visits all bookmarks.
    pub(crate) fn due_recalls(&self, depth: u64) -> impl Iterator<Item = EntryId> + '_ {
        let placed = self.deferred.bookmarks.iter().filter(|(_, mark)| self.deferred.is_placed(mark.from));
        placed.filter(move |(lane, _)| self.length_of(lane) <= depth / 2).map(|(_, mark)| mark.from)
    }

    /// Goes through the deferred entries from `from` on, for as long as `placed` or the open block has their fields, and
    /// fills their lanes up to `depth`. A lane whose bookmark is before `from` gets none, because it may have earlier
    /// entries.
    pub(crate) fn recall(
        &mut self,
        entries: &EntryStore,
        (from, placed): (EntryId, &[(EntryId, Placement)]),
        depth: u64,
        now_ms: u64,
    ) {
        let (mut full, mut recalled, mut next) = (BTreeSet::new(), Vec::new(), None);
        for id in self.deferred.ids.clone().iter_from(from) {
            let placed = match placed.binary_search_by_key(&id, |(id, _)| *id) {
                Ok(at) => Some(placed[at].1.clone()),
                Err(_) => self.place_in_open_block(entries, id),
            };
            let Some(placed) = placed.filter(|_| self.deferred.is_placed(id)) else {
                next = Some(id);
                break;
            };
            let lane = self.lane_for(&placed);
            let is_full = self.length_of(&lane) >= depth;
            match self.deferred.bookmarks.get_mut(&lane) {
                Some(mark) if mark.from < from || full.contains(&lane) => continue,
                Some(mark) if is_full => {
                    mark.from = id;
                    full.insert(lane);
                    continue;
                }
                Some(mark) => mark.count = mark.count.saturating_sub(1),
                None => {}
            }
            self.queue(id, placed.key.as_deref(), level_of(&placed), now_ms);
            recalled.push(id);
        }
        self.advance_bookmarks(from, next, &full);
        self.deferred.remove(&recalled);
    }

    fn place_in_open_block(&self, entries: &EntryStore, id: EntryId) -> Option<Placement> {
        Some(self.place(entries.open.as_ref()?.find(id)?.strings()).copied())
    }

    /// Moves the bookmarks that a recall has passed to `next`, the first deferred entry that it did not examine.
    fn advance_bookmarks(&mut self, from: EntryId, next: Option<EntryId>, full: &BTreeSet<LaneName>) {
        let passed = self.deferred.bookmarks.iter().filter(|(lane, mark)| {
            from <= mark.from && next.is_none_or(|next| mark.from < next) && !full.contains(lane)
        });
        for (lane, mark) in Vec::from_iter(passed.map(|(lane, mark)| (lane.clone(), *mark))) {
            let rest = next.filter(|next| *next <= mark.last).map(|from| Bookmark { from, ..mark });
            self.deferred.set_bookmark(&lane, rest);
        }
    }

    /// Defers the last queued entries, and leaves at least `kept`. Unlike an eviction, this also frees their keys.
    pub(crate) fn rewind(&mut self, kept: u64) {
        let kept = kept.max(self.queued.len().saturating_sub(EVICTED_MAX as u64));
        if let Some(row) = usize::try_from(kept).ok().and_then(|kept| self.queued.nth(kept)) {
            self.unplace_from(id_of(row));
        }
    }

    /// Discards the bookmarks, because the lanes are about to be redefined.
    pub(super) fn forget_bookmarks(&mut self) -> Option<FlowDebris> {
        let first = self.deferred.ids.first()?;
        self.deferred = Deferred { ids: core::mem::take(&mut self.deferred.ids), ..Deferred::default() };
        self.unplace_from(first)
    }

    /// Defers all queued entries from `from` on, so that admission puts them and the deferred ones among them into their
    /// lanes again, in ID order.
    fn unplace_from(&mut self, from: EntryId) -> Option<FlowDebris> {
        let later = Vec::from_iter(self.queued.iter_from([from.ms, from.seq, 0]).map(id_of));
        let debris = self.drop_queued(from..=EntryId::MAX);
        self.deferred.ids.set_all(&later, true);
        let bookmarks = self.deferred.bookmarks.clone();
        for (lane, _) in bookmarks.iter().filter(|(_, mark)| mark.from >= from) {
            self.deferred.set_bookmark(lane, None);
        }
        self.deferred.unplaced_from = Some(self.deferred.unplaced_from.map_or(from, |old| old.min(from)));
        debris
    }

    /// Admits entries again after [`Flow::unplace_from`], up to the first one that `placed` lacks.
    pub(super) fn readmit(&mut self, placed: &[(EntryId, Placement<impl AsRef<[u8]>>)], now_ms: u64) {
        let Some(from) = self.deferred.unplaced_from.take() else { return };
        let (mut placed, mut queued) = (placed.iter(), Vec::new());
        for id in self.deferred.ids.clone().iter_from(from) {
            let Some((_, placed)) = placed.find(|(other, _)| *other == id) else {
                self.deferred.unplaced_from = Some(id);
                break;
            };
            if !self.extend_bookmark(id, placed) {
                self.queue(id, placed.key.as_ref().map(AsRef::as_ref), level_of(placed), now_ms);
                queued.push(id);
            }
        }
        self.deferred.remove(&queued);
    }
}
