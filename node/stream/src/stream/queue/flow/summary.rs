//! Indexes and totals over all ordering keys of a group. They are derived from the keys.

use super::gate::Gate;
use super::key::{KeyState, Lane, Offer};
use super::level7;
use super::tag::{Level, Stage};
use crate::command::PRIORITIES;
use crate::containers::{NumberSet, Tuple, TupleSet};
use alloc::vec::Vec;
use core::num::NonZeroU8;

/// The ready lanes of one priority level, the least busy first. A row is a lane's *rank*: (1 + its
/// entries in flight, its turn, its key).
pub(super) type Ring = TupleSet;

/// The index of the first ring of [fallbacks](Summary::fallback_ring).
const FALLBACKS: usize = Offer::ALL.len() * PRIORITIES;
/// The index of the first ring of [mixed lanes](Summary::mixed_ring).
const MIXED: usize = 2 * FALLBACKS;
const RINGS: usize = 3 * FALLBACKS;

fn ring_of(level: Level, offer: Offer) -> usize {
    Offer::ALL.len() * level.index() + offer as usize
}

#[derive(Clone, Default)]
pub(super) struct Summary {
    rings: [Ring; FALLBACKS],
    /// The rings from [`FALLBACKS`] on. Empty until the first retry, which keeps idle groups small.
    fallbacks: Vec<Ring>,
    /// The keys that XGROUP PAUSE has paused, as (end of the pause, key, 0).
    pub(super) pauses: TupleSet,
    /// The open keys with entries in flight, as (key, 0, 0). Only claims need it, and only to avoid the entries of
    /// closed keys, so it is `None` until such an entry exists.
    pub(super) running: Option<TupleSet>,
    pub(super) totals: Totals,
}

/// Sums over all keys. A key is *closed* while it is paused or has used up its KEYRATE, and *open* otherwise.
#[derive(Debug, Clone, Copy, Default, PartialEq)]
pub(super) struct Totals {
    pub(super) ready: u64,
    /// The keys that a command or a dead letter has paused.
    pub(super) paused: u64,
    /// The pending entries of those keys.
    pub(super) paused_pending: u64,
    /// The keys that have pending entries, and that only dead letters pause.
    pub(super) awaiting_letters: u64,
    pub(super) throttled: u64,
    /// The named keys with pending entries.
    pub(super) busy: u64,
    /// The entries in flight of open keys, and of closed keys.
    pub(super) open_in_flight: u64,
    pub(super) closed_in_flight: u64,
}

impl Totals {
    fn replace(&mut self, before: &Totals, after: &Totals) {
        let swap =
            |sum: &mut u64, before: u64, after: u64| *sum = sum.wrapping_sub(before).wrapping_add(after);
        swap(&mut self.ready, before.ready, after.ready);
        swap(&mut self.paused, before.paused, after.paused);
        swap(&mut self.paused_pending, before.paused_pending, after.paused_pending);
        swap(&mut self.awaiting_letters, before.awaiting_letters, after.awaiting_letters);
        swap(&mut self.throttled, before.throttled, after.throttled);
        swap(&mut self.busy, before.busy, after.busy);
        swap(&mut self.open_in_flight, before.open_in_flight, after.open_in_flight);
        swap(&mut self.closed_in_flight, before.closed_in_flight, after.closed_in_flight);
    }
}

/// How ready lanes are ranked.
#[derive(Clone, Copy, PartialEq)]
pub(super) enum Ranking {
    Fair,
    Level7,
    /// The group has no KEYFIELD, so each level has only one lane, whose rank need not change.
    Constant,
}

/// What one key contributes to the [`Summary`].
pub(super) struct Standing {
    /// One bit for each level whose lane is ready, and the positions of those lanes.
    ready: u8,
    places: [Place; PRIORITIES],
    paused_until_ms: u64,
    totals: Totals,
}

#[derive(Clone, Copy, Default, PartialEq)]
struct Place {
    ring: u8,
    /// Further rings that have a lane with a retry, at the same rank.
    fallback: Option<NonZeroU8>,
    mixed: Option<NonZeroU8>,
    class: u32,
    turn: u64,
}

impl Place {
    #[inline]
    fn of(lane: &Lane, offer: Offer, ranking: Ranking) -> Place {
        let class = lane.counts[Stage::InFlight as usize].saturating_add(1);
        let (class, turn) = match ranking {
            Ranking::Fair => (class, lane.turn),
            Ranking::Level7 => (level7::class(offer, class), lane.turn),
            Ranking::Constant => (1, 0),
        };
        let fallback = lane.fallback.filter(|_| offer == Offer::Retry);
        let fallback =
            fallback.and_then(|other| NonZeroU8::new((FALLBACKS + ring_of(lane.level, other)) as u8));
        Place { ring: ring_of(lane.level, offer) as u8, fallback, mixed: None, class, turn }
    }

    /// The lane's place in each of its rings.
    #[inline]
    fn split(self) -> [Option<Place>; 3] {
        let own = Place { fallback: None, mixed: None, ..self };
        let in_ring = |ring: NonZeroU8| Place { ring: ring.get(), ..own };
        [Some(own), self.fallback.map(in_ring), self.mixed.map(in_ring)]
    }

    fn has_further_rings(self) -> bool {
        self.fallback.is_some() || self.mixed.is_some()
    }

    fn rank(self, number: u64) -> Tuple {
        [self.class.into(), self.turn, number]
    }
}

/// The rank of a lane of the key `number` whose next entry is queued.
pub(super) fn queued_rank(number: u64, lane: &Lane, ranking: Ranking) -> Tuple {
    Place::of(lane, Offer::New, ranking).rank(number)
}

impl Standing {
    fn is_running(&self) -> bool {
        self.totals.open_in_flight > 0
    }

    fn place(&self, level: usize) -> Option<Place> {
        (self.ready >> level & 1 == 1).then(|| self.places[level])
    }

    fn places(&self) -> impl Iterator<Item = Place> {
        (0..PRIORITIES).filter_map(|level| self.place(level)).flat_map(Place::split).flatten()
    }

    /// Uses the readiness that is cached in the key's lanes.
    #[inline(always)]
    pub(super) fn of(gate: &Gate<'_>, ranking: Ranking) -> Standing {
        let (mut places, mut ready) = ([Place::default(); PRIORITIES], 0);
        for lane in gate.key.lanes.iter() {
            if let Some(next) = lane.next {
                let offer = match next {
                    Stage::Parked => Offer::Retry,
                    _ => gate.counts.first_offer(),
                };
                let mut place = Place::of(lane, offer, ranking);
                if offer == Offer::Retry && lane.count(Stage::Queued) > 0 && gate.room() > 0 {
                    place.mixed =
                        NonZeroU8::new((MIXED + ring_of(lane.level, gate.counts.first_offer())) as u8);
                }
                places[lane.level.index()] = place;
                ready |= 1 << lane.level.index();
            }
        }
        let (in_flight, is_open) = (gate.counts.of(Stage::InFlight), gate.is_open());
        let paused_pending = if gate.is_paused() { gate.counts.pending() } else { 0 };
        let totals = Totals {
            ready: (ready != 0).into(),
            paused: gate.is_paused().into(),
            paused_pending,
            awaiting_letters: (paused_pending > 0 && gate.key.paused_until_ms == 0).into(),
            throttled: gate.is_throttled().into(),
            busy: (gate.key.name.is_some() && gate.counts.pending() > 0).into(),
            open_in_flight: if is_open { in_flight } else { 0 },
            closed_in_flight: if is_open { 0 } else { in_flight },
        };
        Standing { ready, places, paused_until_ms: gate.key.paused_until_ms, totals }
    }
}

impl KeyState {
    /// Caches the result of [`Gate::readiness`].
    pub(super) fn set_readiness(&mut self, readiness: [Option<Stage>; PRIORITIES]) {
        self.lanes.iter_mut().zip(readiness).for_each(|(lane, next)| lane.next = next);
    }

    /// Caches the result of [`Gate::fallbacks`].
    pub(super) fn set_fallbacks(&mut self, fallbacks: [Option<Offer>; PRIORITIES]) {
        self.lanes.iter_mut().zip(fallbacks).for_each(|(lane, offer)| lane.fallback = offer);
    }
}

impl Summary {
    /// The lanes of `level` that make this offer.
    pub(super) fn ring(&self, level: Level, offer: Offer) -> &Ring {
        &self.rings[ring_of(level, offer)]
    }

    /// The lanes of `level` whose next entry is a retry, and which make this offer to a reader that takes no suspects.
    pub(super) fn fallback_ring(&self, level: Level, offer: Offer) -> &Ring {
        self.further_ring(FALLBACKS + ring_of(level, offer))
    }

    /// The lanes of `level` whose next entry is a retry, and which could also start a new entry with this offer.
    pub(super) fn mixed_ring(&self, level: Level, offer: Offer) -> &Ring {
        self.further_ring(MIXED + ring_of(level, offer))
    }

    fn further_ring(&self, index: usize) -> &Ring {
        static NONE: Ring = Ring::EMPTY;
        self.fallbacks.get(index - FALLBACKS).unwrap_or(&NONE)
    }

    #[inline]
    fn ring_mut(&mut self, index: usize) -> &mut Ring {
        let Some(fallback) = index.checked_sub(FALLBACKS) else { return &mut self.rings[index] };
        self.fallbacks.resize_with(RINGS - FALLBACKS, Ring::default);
        &mut self.fallbacks[fallback]
    }

    #[inline]
    fn move_lane(&mut self, number: u64, before: Option<Place>, after: Option<Place>) {
        if before != after {
            // Insert first, so that a ring with one lane keeps its memory.
            after.map(|place| self.ring_mut(place.ring.into()).insert(place.rank(number)));
            before.map(|place| self.ring_mut(place.ring.into()).remove(place.rank(number)));
        }
    }

    fn move_in_all_rings(&mut self, number: u64, before: Option<Place>, after: Option<Place>) {
        let [before, after] = [before, after].map(|place| place.map_or([None; 3], Place::split));
        for (before, after) in before.into_iter().zip(after) {
            self.move_lane(number, before, after);
        }
    }

    /// Updates the summary after the key `number` has changed.
    #[inline]
    pub(super) fn update(&mut self, number: u64, before: &Standing, after: &Standing) {
        let mut levels = before.ready | after.ready;
        while levels != 0 {
            let level = levels.trailing_zeros() as usize;
            levels &= levels - 1;
            let before = before.place(level);
            let after = after.place(level);
            if before.is_some_and(Place::has_further_rings) || after.is_some_and(Place::has_further_rings) {
                self.move_in_all_rings(number, before, after);
            } else {
                self.move_lane(number, before, after);
            }
        }
        if before.paused_until_ms != after.paused_until_ms {
            self.pauses.remove([before.paused_until_ms, number, 0]);
            self.pauses.set([after.paused_until_ms, number, 0], after.paused_until_ms > 0);
        }
        if let Some(running) = self.running.as_mut().filter(|_| before.is_running() != after.is_running()) {
            running.set([number, 0, 0], after.is_running());
        }
        self.totals.replace(&before.totals, &after.totals);
    }

    /// A shortcut of [`Summary::update`] for a new key, whose only lane has a queued entry.
    pub(super) fn add_ready_key(&mut self, number: u64, lane: &Lane, ranking: Ranking) {
        let place = Place::of(lane, Offer::New, ranking);
        self.rings[usize::from(place.ring)].insert(place.rank(number));
        self.totals.ready += 1;
    }

    /// A shortcut of [`Summary::update`] for a key that starts a queued entry. It had one ready lane and nothing in
    /// flight, and stays open but not ready.
    #[inline]
    pub(super) fn start_key(&mut self, number: u64, lane: &Lane, ranking: Ranking) {
        let place = Place::of(lane, Offer::New, ranking);
        self.rings[usize::from(place.ring)].remove_front(place.rank(number));
        self.running.iter_mut().for_each(|running| _ = running.insert([number, 0, 0]));
        self.totals.ready -= 1;
        self.totals.busy += 1;
        self.totals.open_in_flight += 1;
    }

    /// As [`Summary::add_ready_key`], for many keys whose lanes have one level. `ranks` come from [`queued_rank`], and
    /// must ascend.
    pub(super) fn add_ready_keys(&mut self, level: Level, ranks: &[Tuple]) {
        self.rings[ring_of(level, Offer::New)].insert_sorted(ranks);
        self.totals.ready += ranks.len() as u64;
    }

    /// A shortcut of [`Summary::update`] for an open key that is not ready, and finishes its only entry in flight.
    pub(super) fn remove_running_key(&mut self, number: u64, key: &KeyState) {
        self.totals.busy -= u64::from(key.name.is_some());
        self.running.iter_mut().for_each(|running| _ = running.remove([number, 0, 0]));
        self.totals.open_in_flight -= 1;
    }

    /// Whether the number of an open key's entries in flight affects nothing but their total.
    pub(super) fn ignores_in_flight(&self, key: &KeyState, ranking: Ranking) -> bool {
        ranking == Ranking::Constant && !key.name.is_some() && self.running.is_none()
    }

    pub(super) fn into_sets(self) -> impl Iterator<Item = TupleSet> {
        self.rings.into_iter().chain(self.fallbacks).chain([self.pauses]).chain(self.running)
    }
}

/// Collects the changes of many keys, and applies them in one pass over each ring. The pauses must not change.
pub(super) struct SummaryRevision {
    /// The keys whose rows are removed, in ascending order, and the rows that replace them.
    moved: Vec<u64>,
    rings: [Vec<Tuple>; RINGS],
    running: Vec<Tuple>,
    /// The change of each total, which wraps around if it is negative.
    totals: Totals,
}

impl Default for SummaryRevision {
    fn default() -> SummaryRevision {
        let rings = [const { Vec::new() }; RINGS];
        SummaryRevision { moved: Vec::new(), rings, running: Vec::new(), totals: Totals::default() }
    }
}

impl SummaryRevision {
    /// Records the removal of an open key whose entries were all queued.
    pub(super) fn remove_waiting_key(&mut self, gate: &Gate<'_>) {
        let was_ready = gate.key.lanes.iter().any(|lane| lane.next.is_some());
        self.totals.ready = self.totals.ready.wrapping_sub(was_ready.into());
        self.totals.throttled = self.totals.throttled.wrapping_sub(gate.is_throttled().into());
        self.moved.push(gate.number);
    }

    /// Records the change of a key. Changes and removals must be recorded in ascending order of their keys.
    pub(super) fn update(&mut self, number: u64, before: &Standing, after: &Standing) {
        self.totals.replace(&before.totals, &after.totals);
        if after.places().eq(before.places()) && after.is_running() == before.is_running() {
            return;
        }
        self.moved.push(number);
        for place in after.places() {
            self.rings[usize::from(place.ring)].push(place.rank(number));
        }
        self.running.extend(after.is_running().then_some([number, 0, 0]));
    }

    pub(super) fn apply(self, summary: &mut Summary) {
        summary.totals.replace(&Totals::default(), &self.totals);
        let Some(moved) = NumberSet::of(&self.moved) else { return };
        for (index, added) in self.rings.into_iter().enumerate() {
            if index < FALLBACKS + summary.fallbacks.len() || !added.is_empty() {
                let ring = summary.ring_mut(index);
                *ring = ring.revised(|rank| !moved.contains(rank[2]), added);
            }
        }
        if let Some(running) = &mut summary.running {
            *running = running.revised(|row| !moved.contains(row[0]), self.running);
        }
    }
}
