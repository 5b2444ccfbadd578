//! Changes to a large part of the index, such as by a trim or a new limit.
//!
//! They build new tables in one pass over the old ones, which is about ten times as fast as changing row by row. The
//! old tables are returned, so that the caller can free them outside apply.

use super::Flow;
use super::key::KeyState;
use super::summary::{Standing, SummaryBuilder};
use super::tag::{STAGES, Stage, Tag, UNKNOWN, id_of};
use crate::command::{Limits, PRIORITIES, SchedulerState};
use crate::containers::{CowMap, Debris, TupleDebris, TupleSet};
use alloc::vec::Vec;
use core::mem::{replace, take};
use weir_types::EntryId;

/// Removing one entry on its own costs about as much as copying this many entries, or this many keys.
const ENTRIES_PER_REMOVAL: u64 = 48;
const KEYS_PER_REMOVAL: u64 = 8;
/// This many entries are always removed one by one.
const REMOVALS_FEW: u64 = 64;

/// Tables that have been replaced, and are being freed incrementally.
pub(crate) struct FlowDebris {
    keys: Debris<u64, KeyState>,
    sets: Vec<TupleDebris>,
    /// An estimate of their memory.
    pub(crate) bytes: u64,
}

impl FlowDebris {
    /// As [`Debris::drop_slice`].
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        self.keys.drop_slice(budget, drop) || self.sets.iter_mut().any(|set| set.drop_slice(budget, drop))
    }
}

impl Flow {
    pub(crate) fn into_debris(self) -> FlowDebris {
        let bytes = self.memory_bytes();
        let tables = [self.queued, self.started, self.group_usage, self.key_usage, self.grace];
        let sets = tables.into_iter().chain([self.by_tag, self.by_name]).chain(self.summary.into_sets());
        FlowDebris { keys: self.keys.into_debris(), sets: sets.map(TupleSet::into_debris).collect(), bytes }
    }

    /// Removes the queued entries up to `last`.
    pub(super) fn drop_queued(&mut self, last: EntryId) -> Option<FlowDebris> {
        self.queued.first().filter(|first| id_of(*first) <= last)?;
        let few = REMOVALS_FEW
            + self.by_tag.len() / ENTRIES_PER_REMOVAL
            + self.keys.len() as u64 / KEYS_PER_REMOVAL;
        let mut rows = self.queued.iter().take_while(|row| id_of(*row) <= last);
        let (some, more) = (Vec::from_iter(rows.by_ref().take(few as usize)), rows.next());
        drop(rows);
        if more.is_none() {
            some.into_iter().for_each(|row| self.retag(id_of(row), Tag::decode(row[2]), None));
            return None;
        }
        let old = self.clone();
        // The number of removed entries for each tag, in ascending order.
        let mut dropped: Vec<(u64, u32)> = Vec::new();
        self.by_tag = TupleSet::from_sorted(old.by_tag.iter().filter(|&[tag, ms, seq]| {
            let stays = EntryId::new(ms, seq) > last
                || Tag::decode(tag).is_some_and(|tag| tag.stage != Stage::Queued);
            match dropped.last_mut() {
                _ if stays => {}
                Some((previous, count)) if *previous == tag => *count += 1,
                _ => dropped.push((tag, 1)),
            }
            stays
        }));
        let rest = last.next().into_iter().flat_map(|first| old.queued.iter_from([first.ms, first.seq, 0]));
        self.queued = TupleSet::from_sorted(rest);
        let dropped = dropped.into_iter().filter_map(|(tag, count)| Some((Tag::decode(tag)?, count)));
        self.rebuild_keys(dropped);
        Some(old.into_debris())
    }

    /// Replaces the limits, but not KEYFIELD.
    pub(super) fn replace_limits(&mut self, limits: Limits) -> Option<FlowDebris> {
        let of_keys = |limits: &Limits| (limits.per_key, limits.key_rate.count);
        let changed = of_keys(&replace(&mut self.state.limits, limits)) != of_keys(&self.state.limits);
        (changed && !self.keys.is_empty()).then(|| {
            let old = self.clone();
            self.rebuild_keys(core::iter::empty());
            old.into_debris()
        })
    }

    /// Recomputes all that is derived from the keys. `dropped` has the numbers of entries that were removed from the
    /// tables, in the order of their keys. Keys that this leaves unused are removed.
    fn rebuild_keys(&mut self, dropped: impl Iterator<Item = (Tag, u32)>) {
        let (old, mut dropped) = (take(&mut self.keys), dropped.peekable());
        while let Some((tag, count)) = dropped.next_if(|(tag, _)| tag.key == UNKNOWN) {
            self.count_rows(tag, -i64::from(count));
        }
        let (mut summary, mut names, mut key_bytes) = (SummaryBuilder::default(), Vec::new(), 0);
        let kept = old.iter().filter_map(|(&number, key)| {
            let mut lost = [0; PRIORITIES];
            while let Some((tag, count)) = dropped.next_if(|(tag, _)| tag.key == number) {
                self.count_rows(tag, -i64::from(count));
                lost[tag.level.index()] = count;
            }
            let all_lost: u64 = lost.into_iter().map(u64::from).sum();
            if all_lost > 0 && all_lost == key.counts().total() && !key.has_restrictions() {
                return None;
            }
            let mut key = key.clone();
            key.lanes
                .iter_mut()
                .for_each(|lane| lane.counts[Stage::Queued as usize] -= lost[lane.level.index()]);
            key.set_readiness(self.gate_of(number, &key).readiness());
            summary.add(number, &Standing::of(&self.gate_of(number, &key), self.is_level7()));
            names.push((key.hash, number));
            key_bytes += key.heap_bytes();
            Some((number, key))
        });
        self.keys = CowMap::from_sorted(kept);
        (self.summary, self.key_bytes) = (summary.build(), key_bytes);
        if self.keys.len() < old.len() {
            // The numbers ascend already, so a stable sort by hash orders the pairs.
            names.sort_by_key(|(hash, _)| *hash);
            self.by_name =
                TupleSet::from_sorted(names.into_iter().map(|(hash, number)| [hash.into(), number, 0]));
        }
    }

    /// Returns a copy without ordering keys. It keeps the queued entries and the group's own rate and pause, and also
    /// tracks the entries in `started`, which must be in ID order. The keys of all these entries are unknown.
    pub(super) fn without_keys(&self, started: &[(EntryId, Stage)]) -> Flow {
        let tag = |stage: Stage| Tag::unknown(stage).encode();
        let queued = || self.queued.iter().map(|[ms, seq, _]| (EntryId::new(ms, seq), Stage::Queued));
        let by_id = |(id, stage): (EntryId, Stage)| [id.ms, id.seq, tag(stage)];
        let in_stage = |wanted: Stage| started.iter().copied().filter(move |(_, stage)| *stage == wanted);
        let by_tag = queued().chain(STAGES.into_iter().flat_map(in_stage));
        let mut flow = Flow {
            state: self.state.clone(),
            scheduler: self
                .scheduler
                .clone()
                .map(|state| SchedulerState { passed: Default::default(), ..state }),
            queued: TupleSet::from_sorted(queued().map(by_id)),
            started: TupleSet::from_sorted(started.iter().copied().map(by_id)),
            by_tag: TupleSet::from_sorted(by_tag.map(|(id, stage)| [tag(stage), id.ms, id.seq])),
            group_usage: self.group_usage.clone(),
            used: self.used,
            ..Flow::default()
        };
        flow.count_rows(Tag::unknown(Stage::Queued), self.queued.len() as i64);
        started.iter().for_each(|(_, stage)| flow.count_rows(Tag::unknown(*stage), 1));
        flow
    }
}
