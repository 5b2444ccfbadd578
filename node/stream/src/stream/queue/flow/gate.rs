//! Decides which entries one ordering key may deliver, given its pause, PERKEY and KEYRATE.

use super::key::{Counts, KeyState, Lane, Offer};
use super::tag::{Stage, Tag};
use crate::command::{Limits, PRIORITIES};
use crate::containers::TupleSet;
use weir_types::EntryId;

/// A view of one key together with the group's limits.
pub(super) struct Gate<'a> {
    pub(super) number: u64,
    pub(super) key: &'a KeyState,
    pub(super) counts: Counts,
    limits: &'a Limits,
    by_tag: &'a TupleSet,
}

impl<'a> Gate<'a> {
    pub(super) fn new(number: u64, key: &'a KeyState, limits: &'a Limits, by_tag: &'a TupleSet) -> Self {
        Gate::with_counts(number, key, key.counts(), limits, by_tag)
    }

    /// Like [`Gate::new`], for a caller that already has [`KeyState::counts`].
    pub(super) fn with_counts(
        number: u64,
        key: &'a KeyState,
        counts: Counts,
        limits: &'a Limits,
        by_tag: &'a TupleSet,
    ) -> Self {
        Gate { number, key, counts, limits, by_tag }
    }

    /// The most entries of the key that may be pending.
    pub(super) fn limit(&self) -> u64 {
        if self.key.name.is_some() { self.limits.per_key } else { u64::MAX }
    }

    /// Whether the key delivers in ID order across all its lanes, because it has PERKEY 1.
    pub(super) fn is_ordered(&self) -> bool {
        self.limit() == 1
    }

    /// Whether the key has more pending entries than PERKEY, as after a replay or a change of the policy.
    pub(super) fn is_overfull(&self) -> bool {
        self.counts.pending() > self.limit()
    }

    pub(super) fn is_throttled(&self) -> bool {
        (1..=self.key.usage()).contains(&self.limits.key_rate.count)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.key.paused_until_ms > 0 || self.counts.of(Stage::Dead) > 0
    }

    pub(super) fn is_open(&self) -> bool {
        !self.is_paused() && !self.is_throttled()
    }

    /// The first entry in `stage` of one of the key's lanes.
    #[inline]
    fn first_in(&self, lane: &Lane, stage: Stage) -> Option<(EntryId, Tag)> {
        let tag = Tag { key: self.number, level: lane.level, stage };
        if let Some(head) = lane.head.get().filter(|_| stage == Stage::Queued) {
            return Some((head, tag));
        }
        let inline = self.key.inline(lane.level, stage);
        let row =
            (lane.count(stage) > inline.is_some().into()).then(|| self.by_tag.ceiling(tag.row(EntryId::MIN)));
        let first =
            row.flatten().map(|[_, ms, seq]| EntryId::new(ms, seq)).into_iter().chain(inline).min()?;
        Some((first, tag))
    }

    /// The key's first entry in `stage`, at any level.
    #[inline]
    pub(super) fn first(&self, stage: Stage) -> Option<(EntryId, Tag)> {
        let lanes = self.key.lanes.iter().filter(|lane| lane.count(stage) > 0);
        lanes.filter_map(|lane| self.first_in(lane, stage)).min_by_key(|(id, _)| *id)
    }

    /// The entry in `stage` that is delivered when `lane` has its turn. A lane without a retry of its own lends its
    /// turn to a retry in another lane, but never to a queued entry.
    #[inline]
    pub(super) fn head(&self, lane: &Lane, stage: Stage) -> Option<(EntryId, Tag)> {
        if self.is_ordered() || stage == Stage::Parked && lane.count(stage) == 0 {
            self.first(stage)
        } else {
            self.first_in(lane, stage)
        }
    }

    /// Like [`Gate::head`] for a retry, but among the rows of `ordinary`. Returns `None` if that retry must wait for a suspect.
    pub(super) fn ordinary_retry(&self, lane: &Lane, ordinary: &TupleSet) -> Option<(EntryId, Tag)> {
        let lends_turn = self.is_ordered() || lane.count(Stage::Parked) == 0;
        let lanes = self.key.lanes.iter().filter(|other| lends_turn || other.level == lane.level);
        let firsts = lanes.filter_map(|other| {
            let tag = Tag { key: self.number, level: other.level, stage: Stage::Parked };
            let [found, ms, seq] = ordinary.ceiling(tag.row(EntryId::MIN))?;
            (found == tag.encode()).then_some((EntryId::new(ms, seq), tag))
        });
        firsts.min_by_key(|(id, _)| *id).filter(|(id, _)| self.may_retry(*id))
    }

    /// The [`Lane::fallback`] of each lane, in their order. Uses the readiness that is cached in them.
    pub(super) fn fallbacks(&self, ordinary: &TupleSet) -> [Option<Offer>; PRIORITIES] {
        core::array::from_fn(|at| {
            let lane = self.key.lanes.get(at).filter(|lane| lane.next == Some(Stage::Parked))?;
            if self.ordinary_retry(lane, ordinary).is_some() {
                return Some(Offer::Retry);
            }
            (self.room() > 0 && lane.count(Stage::Queued) > 0).then(|| self.counts.first_offer())
        })
    }

    /// The number of queued entries that PERKEY allows to be delivered now.
    pub(super) fn room(&self) -> u64 {
        self.limit().saturating_sub(self.counts.pending()).min(self.counts.of(Stage::Queued))
    }

    /// Whether the key may redeliver the entry `id` now. A key can have more pending entries than PERKEY allows if
    /// they predate that setting, and those are retried in ID order.
    pub(super) fn may_retry(&self, id: EntryId) -> bool {
        let is_first = |stage| self.first(stage).is_none_or(|(first, _)| first >= id);
        self.is_open()
            && self.counts.of(Stage::InFlight) < self.limit()
            && (self.counts.pending() <= self.limit() || is_first(Stage::Released) && is_first(Stage::Parked))
    }

    /// For each lane, in their order, the stage of the entry that it can deliver now.
    ///
    /// An ordered key is ready only in its most urgent lane that has waiting entries, although it may then deliver an
    /// earlier entry of another lane. Likewise, if retries use up PERKEY, they inherit the level of the queued entries
    /// that wait for them.
    #[inline]
    pub(super) fn readiness(&self) -> [Option<Stage>; PRIORITIES] {
        let mut readiness = [None; PRIORITIES];
        let (has_room, has_retries) = (self.room() > 0, self.counts.of(Stage::Parked) > 0);
        if !(has_room || has_retries) || !self.is_open() {
            return readiness;
        }
        for (lane, next) in self.key.lanes.iter().zip(&mut readiness) {
            let (queued, parked) = (lane.count(Stage::Queued), lane.count(Stage::Parked));
            if queued + parked == 0 {
                continue;
            }
            let offers_retry = parked > 0 || has_retries && !has_room;
            if offers_retry && self.head(lane, Stage::Parked).is_some_and(|(id, _)| self.may_retry(id)) {
                *next = Some(Stage::Parked);
            } else if has_room && queued > 0 {
                *next = Some(Stage::Queued);
            }
            if self.is_ordered() {
                break;
            }
        }
        readiness
    }
}
