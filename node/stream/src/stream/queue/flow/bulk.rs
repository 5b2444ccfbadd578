//! Changes to a large part of the index, such as by a trim or a new limit.
//!
//! They build new tables in one pass over the old ones, which is about ten times as fast as changing row by row. The
//! old tables are returned, so that the caller can free them outside apply.

use super::Flow;
use super::key::{KeyState, Lane, ShortId};
use super::parked::ParkedDebris;
use super::summary::{Standing, SummaryRevision};
use super::tag::{STAGES, Stage, Tag, UNKNOWN, id_of};
use crate::command::{Limits, PRIORITIES, SchedulerState};
use crate::containers::{HashDebris, NumberDebris, NumberSet, Revision, Tuple, TupleDebris, TupleSet};
use alloc::{collections::BTreeSet, vec::Vec};
use core::ops::RangeInclusive;
use weir_types::EntryId;

/// Removing one entry on its own costs about as much as copying this many entries, or this many keys.
const ENTRIES_PER_REMOVAL: u64 = 48;
const KEYS_PER_REMOVAL: u64 = 32;
/// This many entries are always removed one by one.
const REMOVALS_FEW: u64 = 64;

/// Tables that have been replaced, and are being freed incrementally.
pub(crate) struct FlowDebris {
    keys: NumberDebris<KeyState>,
    names: HashDebris,
    parked: ParkedDebris,
    sets: Vec<TupleDebris>,
    /// An estimate of their memory.
    pub(crate) bytes: u64,
}

impl FlowDebris {
    /// As [`NumberDebris::drop_slice`].
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        self.keys.drop_slice(budget)
            || self.names.drop_slice(budget, drop)
            || self.parked.drop_slice(budget, drop)
            || self.sets.iter_mut().any(|set| set.drop_slice(budget, drop))
    }
}

impl Flow {
    pub(crate) fn into_debris(self) -> FlowDebris {
        let bytes = self.memory_bytes();
        let tables =
            [self.queued, self.started, self.group_usage, self.key_usage, self.hashed_usage, self.grace];
        let (parked, places) = self.parked.into_debris();
        let sets =
            tables.into_iter().chain([self.by_tag, self.ordinary, places]).chain(self.summary.into_sets());
        FlowDebris {
            keys: self.keys.into_debris(),
            names: self.by_name.into_debris(),
            parked,
            sets: sets.map(TupleSet::into_debris).collect(),
            bytes,
        }
    }

    /// Removes the queued entries in `ids`.
    pub(super) fn drop_queued(&mut self, ids: RangeInclusive<EntryId>) -> Option<FlowDebris> {
        let (start, last) = ([ids.start().ms, ids.start().seq, 0], *ids.end());
        let first = self.queued.first().filter(|first| id_of(*first) <= last)?;
        let few =
            REMOVALS_FEW + self.tracked() / ENTRIES_PER_REMOVAL + self.keys.len() as u64 / KEYS_PER_REMOVAL;
        let mut rows = self.queued.iter_from(start).take_while(|row| id_of(*row) <= last);
        let (some, more) = (Vec::from_iter(rows.by_ref().take(few as usize)), rows.next());
        drop(rows);
        if more.is_none() {
            some.into_iter().for_each(|row| self.retag(id_of(row), Tag::decode(row[2]), None));
            return None;
        }
        let old = self.clone();
        if start <= first {
            self.queued.remove_through([last.ms, last.seq, u64::MAX]);
        } else {
            self.queued = old.queued.revised(|row| !ids.contains(&id_of(*row)), Vec::new());
        }
        if self.tracked() + self.key_usage.len() + self.summary.pauses.len() < few / 2 {
            *self = self.rebuilt();
            return Some(old.into_debris());
        }
        // The number of removed entries for each tag, in ascending order.
        let mut dropped: Vec<(u64, u32)> = Vec::new();
        let stays = |&[tag, ms, seq]: &Tuple| {
            let stays = !ids.contains(&EntryId::new(ms, seq)) || !Tag::is_queued(tag);
            match dropped.last_mut() {
                _ if stays => {}
                Some((previous, count)) if *previous == tag => *count += 1,
                _ => dropped.push((tag, 1)),
            }
            stays
        };
        self.by_tag = old.by_tag.revised(stays, Vec::new());

        let dropped = dropped.iter().filter_map(|(tag, count)| Some((Tag::decode(*tag)?, *count)));
        dropped.clone().for_each(|(tag, count)| self.count_rows(tag, -i64::from(count)));
        let mut dropped = dropped.filter(|(tag, _)| tag.key != UNKNOWN).peekable();
        let mut lost_heads = [0; PRIORITIES];
        self.revise_keys(&old, |number, key| {
            let (mut lost, mut all_lost) = ([0; PRIORITIES], 0);
            while let Some((tag, count)) = dropped.next_if(|(tag, _)| tag.key == number) {
                (lost[tag.level.index()], all_lost) = (count, all_lost + u64::from(count));
            }
            let loses_head = |lane: &Lane| lane.head.get().is_some_and(|head| ids.contains(&head));
            for level in key.lanes.iter().filter(|lane| loses_head(lane)).map(|lane| lane.level.index()) {
                lost[level] += 1;
                lost_heads[level] += 1;
                all_lost += 1;
            }
            if all_lost == 0 {
                return Revision::Keep;
            } else if all_lost == key.counts().total() && !key.has_restrictions() {
                return Revision::Remove;
            }
            let mut key = key.clone();
            for lane in key.lanes.iter_mut() {
                lane.counts[Stage::Queued as usize] -= lost[lane.level.index()];
                lane.head = if loses_head(lane) { ShortId::NONE } else { lane.head };
            }
            Revision::Replace(key)
        });
        self.queued_by_level.iter_mut().zip(lost_heads).for_each(|(queued, lost)| *queued -= lost);
        Some(old.into_debris())
    }

    /// Returns a copy that is derived from the stored tables, and has only the keys that still have rows or a pause. It
    /// does not visit the other keys.
    fn rebuilt(&self) -> Flow {
        let mut flow = Flow {
            state: self.state.clone(),
            scheduler: self.scheduler.clone(),
            group_usage: self.group_usage.clone(),
            key_usage: self.key_usage.clone(),
            hashed_usage: self.hashed_usage.clone(),
            grace: self.grace.clone(),
            deferred: self.deferred.clone(),
            used: self.used,
            ..Flow::default()
        };
        let rows = self.started.iter().chain(self.queued.iter());
        let entries = Vec::from_iter(rows.filter_map(|row| Some((id_of(row), Tag::decode(row[2])?))));
        let restricted = self.key_usage.iter().chain(self.summary.pauses.iter()).map(|row| row[1]);
        for number in BTreeSet::from_iter(entries.iter().map(|(_, tag)| tag.key).chain(restricted)) {
            let Some(old) = self.keys.get(number) else { continue };
            let lanes =
                old.lanes.iter().map(|lane| Lane { passed: lane.passed, ..Lane::new(lane.level, lane.turn) });
            flow.insert_key(number, KeyState::new(old.name.get(), old.hash, Vec::from_iter(lanes).into()));
            flow.update_key(number, |key| (key.paused_until_ms, key.used) = (old.paused_until_ms, old.used));
            flow.load_hashed_usage(number);
        }
        for (id, tag) in entries {
            flow.set_tag(id, tag, true);
            if let Some(place) = self.parked.place_of(id) {
                flow.set_place(id, tag, place);
            }
        }
        flow
    }

    /// Replaces the limits, and keeps the keys.
    pub(super) fn replace_limits(&mut self, limits: Limits) -> Option<FlowDebris> {
        let of_keys = |limits: &Limits| (limits.per_key, limits.key_rate.count, limits.key_field.is_some());
        let changes_keys = of_keys(&limits) != of_keys(&self.state.limits) && self.keys.len() > 0;
        let old = changes_keys.then(|| self.clone());
        self.state.limits = limits;
        let old = old?;
        let reranks = self.ranking() != old.ranking();
        self.revise_keys(&old, |_, key| {
            // A key with one lane that has started nothing is ready under any limits.
            let is_affected = reranks || key.usage() > 0 || key.lanes.len() > 1 || key.counts().pending() > 0;
            if is_affected { Revision::Replace(key.clone()) } else { Revision::Keep }
        });
        Some(old.into_debris())
    }

    /// Applies `revise` to each key in ascending order, and updates what is derived from those that it does not keep.
    /// `old` is the state before the current change, and the tables and limits must already be the new ones.
    /// `revise` may remove only keys that have no restrictions, and no entries but queued ones.
    fn revise_keys(&mut self, old: &Flow, mut revise: impl FnMut(u64, &KeyState) -> Revision<KeyState>) {
        let (mut summary, mut removed, mut key_bytes) =
            (SummaryRevision::default(), Vec::new(), self.key_bytes);
        let standing =
            |flow: &Flow, number, key: &KeyState| Standing::of(&flow.gate_of(number, key), flow.ranking());
        self.keys = old.keys.revised(|number, key| {
            let mut revision = revise(number, key);
            match &mut revision {
                Revision::Keep => {}
                Revision::Replace(new) => {
                    new.set_readiness(self.gate_of(number, new).readiness());
                    new.set_fallbacks(self.gate_of(number, new).fallbacks(&self.ordinary));
                    summary.update(number, &standing(old, number, key), &standing(self, number, new));
                }
                Revision::Remove => {
                    summary.remove_waiting_key(&old.gate_of(number, key));
                    removed.push(number);
                    key_bytes -= key.heap_bytes();
                }
            }
            revision
        });
        self.key_bytes = key_bytes;
        summary.apply(&mut self.summary);
        self.track_running_keys();
        if let Some(removed) = NumberSet::of(&removed) {
            self.by_name = self.by_name.filtered(|number| !removed.contains(number));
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
            deferred: self.deferred.clone(),
            used: self.used,
            ..Flow::default()
        };
        flow.count_rows(Tag::unknown(Stage::Queued), self.queued.len() as i64);
        started.iter().for_each(|(_, stage)| flow.count_rows(Tag::unknown(*stage), 1));
        flow
    }
}
