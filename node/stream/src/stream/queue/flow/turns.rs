//! Chooses the next entry to deliver: first a priority level, then a lane of that level, then the lane's entry.
//!
//! Within a level, the lane with the oldest turn goes first. A delivery gives its lane the newest turn, and a new lane
//! starts with the newest turn too. No lane can therefore be served twice while an equal one waits, and none that arrives
//! later can overtake it.
//!
//! A lane with more entries in flight than another ready lane has a [`handicap`], so that slow jobs do not take over the
//! workers. Before format level 9 the handicap had no limit, and one long job could stop its lane.

use super::Flow;
use super::batch::Started;
use super::gate::Gate;
use super::key::{KeyState, Lane, Offer};
use super::summary::Ring;
use super::tag::{Level, Stage, Tag, id_of};
use crate::command::{PRIORITIES, Rules};
use crate::containers::Tuple;
use crate::stream::queue::alternation::Preference;
use core::iter::successors;
use weir_types::EntryId;

/// The maximum number of lanes that a reader skips because their retry is meant for other consumers.
const SKIPPED_MAX: usize = 16;
/// The maximum number of lanes whose entries [`Flow::startable`] counts. It assumes one entry for each further lane.
const LANES_COUNTED_MAX: usize = 4;

/// The number of deliveries by which a lane's turn is postponed, if it has `excess` more entries in flight than the least
/// busy ready lane. It is part of format level 9.
fn handicap(excess: u64) -> u64 {
    excess.min(16).pow(2)
}

/// The consumer that asks for entries.
#[derive(Clone, Copy)]
pub(crate) struct Reader {
    pub(crate) consumer: u32,
    pub(crate) now_ms: u64,
}

/// How many deliveries of each [`Offer`] the limits of the whole group allow.
#[derive(Clone, Copy)]
pub(super) struct Rooms {
    pub(super) new: u64,
    pub(super) new_after_failure: u64,
    pub(super) retries: u64,
    /// Whether the reader has no room for another suspect.
    pub(super) skips_suspects: bool,
}

impl Rooms {
    fn of(self, offer: Offer) -> u64 {
        match offer {
            Offer::New => self.new,
            Offer::NewAfterFailure => self.new_after_failure.min(self.new),
            Offer::Retry => self.retries,
        }
    }

    /// Counts a delivery, after which RATE allows `allowance` more.
    pub(super) fn spend(&mut self, is_new: bool, allowance: u64) {
        self.new = (self.new - u64::from(is_new)).min(allowance);
        self.new_after_failure = self.new_after_failure.saturating_sub(is_new.into());
        self.retries = self.retries.saturating_sub(1);
    }
}

/// What a reader can take.
pub(super) struct Demand<'a> {
    pub(super) rooms: Rooms,
    /// See [`crate::command::Rule::BusyLanesKeepTurns`]. It affects which entry is next, but not whether there is one.
    pub(super) busy_lanes_keep_turns: bool,
    /// It too affects only which entry is next.
    pub(super) preference: Preference,
    /// Whether a lane offers the retry that has waited longest, instead of the one with the lowest ID. Likewise.
    pub(super) retries_in_order: bool,
    /// Whether a retry is meant for other consumers. `None` if no retry is.
    pub(super) is_withheld: Option<&'a dyn Fn(EntryId) -> bool>,
}

impl Demand<'_> {
    /// The entry that the reader would get from a key's lane.
    fn entry(&self, flow: &Flow, gate: &Gate<'_>, lane: &Lane) -> Option<(EntryId, Tag)> {
        let has_retry = lane.next? == Stage::Parked;
        if has_retry
            && self.preference == Preference::NewJob
            && let Some(new) = self.new_entry(gate, lane)
        {
            return Some(new);
        }
        let retry = (has_retry && self.rooms.retries > 0).then(|| match self.rooms.skips_suspects {
            true => gate.ordinary_retry(lane, &flow.ordinary),
            false => gate.head(lane, Stage::Parked),
        });
        match retry.flatten() {
            Some((id, _)) if self.is_withheld(id) => {}
            Some((id, tag)) => return Some((self.longest_waiting(flow, gate, tag).unwrap_or(id), tag)),
            None => {}
        }
        self.new_entry(gate, lane)
    }

    fn is_withheld(&self, id: EntryId) -> bool {
        self.is_withheld.is_some_and(|is_withheld| is_withheld(id))
    }

    /// The retry with `tag` that goes before the one with the lowest ID, unless the order of the key binds.
    fn longest_waiting(&self, flow: &Flow, gate: &Gate<'_>, tag: Tag) -> Option<EntryId> {
        if !self.retries_in_order || gate.is_ordered() || gate.is_overfull() {
            return None;
        }
        flow.parked.first(tag, self.rooms.skips_suspects).filter(|id| !self.is_withheld(*id))
    }

    /// The first queued entry of a ready lane, if it can start.
    #[inline]
    fn new_entry(&self, gate: &Gate<'_>, lane: &Lane) -> Option<(EntryId, Tag)> {
        let offer = gate.counts.first_offer();
        (self.rooms.of(offer) > 0 && gate.room() > 0).then(|| gate.head(lane, Stage::Queued))?
    }
}

/// The next delivery.
pub(super) struct Choice {
    pub(super) id: EntryId,
    pub(super) tag: Tag,
    /// The level whose turn it is, and that of the key's lane which uses the turn. The entry itself may be in yet another
    /// lane.
    level: Level,
    lane: Level,
    /// Whether a less urgent level has ready work, in the whole group and within the key.
    passes_level: bool,
    passes_lane: bool,
}

/// Among `ready` items, which start with the most urgent, returns the first that has not used up its ratio, or else
/// the last.
fn by_ratio<T>(ready: impl Iterator<Item = T>, is_used_up: impl Fn(&T) -> bool) -> Option<T> {
    let mut last = None;
    for item in ready {
        if !is_used_up(&item) {
            return Some(item);
        }
        last = Some(item);
    }
    last
}

impl Flow {
    /// Returns the next delivery of an indexed group.
    pub(super) fn choose(&self, demand: &Demand<'_>) -> Option<Choice> {
        let ratio = self.selection().priority_ratio;
        let passed = self.scheduler.as_ref().map_or([0; PRIORITIES], |scheduler| scheduler.passed);
        let mut ready = Level::ALL.into_iter().filter(|level| self.has_front(*level, demand));
        let level = by_ratio(&mut ready, |level| ratio > 0 && passed[level.index()] >= ratio)?;
        let passes_level = ready.next().is_some();
        let with_new = (demand.preference != Preference::Usual).then(|| self.front_with_new(level, demand));
        let [.., number] = with_new.flatten().or_else(|| self.front(level, demand))?;

        // A key whose urgent entries always use up its limits is rarely ready when a lower level has its turn. The
        // ratio therefore also applies within the key.
        let gate = self.gate(number)?;
        let lanes = gate.key.lanes.iter().filter(|lane| lane.level >= level);
        let offers = lanes.filter_map(|lane| Some((lane, demand.entry(self, &gate, lane)?)));
        let lane_ratio = ratio.min(u16::MAX.into());
        let (lane, (id, tag)) =
            by_ratio(offers, |(lane, _)| ratio > 0 && u64::from(lane.passed) >= lane_ratio)?;

        let lane = lane.level;
        Some(Choice { id, tag, level, lane, passes_level, passes_lane: is_ready_below(gate.key, lane) })
    }

    /// The rings, apart from empty ones, with the lanes of `level` that make `offer` to a reader.
    #[inline(always)]
    pub(super) fn rings(
        &self,
        level: Level,
        offer: Offer,
        skips_suspects: bool,
    ) -> impl Iterator<Item = &Ring> {
        let own = (!skips_suspects || offer != Offer::Retry).then(|| self.summary.ring(level, offer));
        let fallback = skips_suspects.then(|| self.summary.fallback_ring(level, offer));
        own.into_iter().chain(fallback).filter(|ring| ring.len() > 0)
    }

    /// Whether [`Flow::front`] finds a lane.
    #[inline(always)]
    fn has_front(&self, level: Level, demand: &Demand<'_>) -> bool {
        let is_wanted = |offer| {
            self.rings(level, offer, demand.rooms.skips_suspects).next().is_some()
                && demand.rooms.of(offer) > 0
        };
        is_wanted(Offer::New)
            || is_wanted(Offer::NewAfterFailure)
            || is_wanted(Offer::Retry) && self.least_busy(level, demand, 0).is_some()
    }

    /// The rank of the lane of `level` whose turn it is, among those that have an entry for the reader.
    #[inline]
    fn front(&self, level: Level, demand: &Demand<'_>) -> Option<Tuple> {
        self.first_by_turn(demand, |class| self.least_busy(level, demand, class))
    }

    /// Like [`Flow::front`], among the lanes that can start a new entry, whether or not they also have a retry.
    #[inline]
    fn front_with_new(&self, level: Level, demand: &Demand<'_>) -> Option<Tuple> {
        // Without retries, these are the usual lanes.
        if self.summary.ring(level, Offer::Retry).len() == 0 {
            return None;
        }
        self.first_by_turn(demand, |class| {
            let offers =
                [Offer::New, Offer::NewAfterFailure].into_iter().filter(|offer| demand.rooms.of(*offer) > 0);
            let rings = offers
                .flat_map(|offer| [self.summary.ring(level, offer), self.summary.mixed_ring(level, offer)]);
            rings.filter_map(|ring| ring.ceiling([class, 0, 0])).min()
        })
    }

    /// Applies the [`handicap`]. `least_busy` returns the lowest rank from a class on.
    #[inline(always)]
    fn first_by_turn(&self, demand: &Demand<'_>, least_busy: impl Fn(u64) -> Option<Tuple>) -> Option<Tuple> {
        let first = least_busy(0)?;
        if !demand.busy_lanes_keep_turns || !self.may_have_busy_lanes() {
            return Some(first);
        }
        let fronts = successors(Some(first), |[class, ..]| least_busy(class + 1));
        fronts.min_by_key(|[class, turn, _]| turn.saturating_add(handicap(class - first[0])))
    }

    /// Whether the ready lanes of a level can differ in their entries in flight.
    #[inline]
    fn may_have_busy_lanes(&self) -> bool {
        self.is_keyed() && (self.state.limits.per_key > 1 || self.find_key(None).is_some())
    }

    /// The lowest rank from `class` on, among the lanes of `level` that have an entry for the reader.
    #[inline]
    fn least_busy(&self, level: Level, demand: &Demand<'_>, class: u64) -> Option<Tuple> {
        let has_entry = |rank: &Tuple| {
            self.gate(rank[2]).and_then(|gate| demand.entry(self, &gate, gate.key.lane(level)?)).is_some()
        };
        let first_in = |ring: &Ring, offer: Offer| {
            if demand.rooms.of(offer) == 0 {
                None
            } else if offer == Offer::Retry && demand.is_withheld.is_some() {
                ring.iter_from([class, 0, 0]).take(SKIPPED_MAX).find(has_entry)
            } else if class == 0 {
                ring.first()
            } else {
                ring.ceiling([class, 0, 0])
            }
        };
        let first_of = |offer: Offer| {
            self.rings(level, offer, demand.rooms.skips_suspects)
                .filter_map(|ring| first_in(ring, offer))
                .min()
        };
        Offer::ALL.into_iter().filter_map(first_of).min()
    }

    /// Starts the chosen entry, and counts its delivery. The caller must [end the batch](Flow::end_batch) before it uses
    /// the index for anything but the next choice.
    pub(super) fn start(&mut self, batch: &mut Started, choice: &Choice, now_ms: u64, rules: Rules) {
        let Choice { id, tag, level, lane, passes_level, passes_lane } = *choice;
        let turn = self.spend(tag.key, now_ms, rules);
        self.start_entry(batch, id, tag, |key| {
            turn.apply(key, &[level, lane]);
            key.lanes.iter_mut().filter(|other| other.level < lane).for_each(|other| other.passed = 0);
        });
        if passes_lane && self.keys.get(tag.key).is_some_and(|key| !is_ready_below(key, lane)) {
            self.update_key(tag.key, |key| {
                let lane = key.lane_mut(lane, 0);
                lane.passed = lane.passed.saturating_add(1);
            });
        }
        if let Some(scheduler) = &mut self.scheduler {
            scheduler.passed[..level.index()].fill(0);
            let passed = &mut scheduler.passed[level.index()];
            *passed = passed.saturating_add(passes_level.into());
        }
    }

    /// Removes and returns the next entry of a group that is no longer indexed. Its queued entries precede the deferred ones.
    pub(super) fn take_unindexed(&mut self) -> Option<EntryId> {
        let Some(row) = self.queued.first() else {
            return self.deferred.ids.first().inspect(|id| self.deferred.remove(&[*id]));
        };
        self.retag(id_of(row), Tag::decode(row[2]), None);
        Some(id_of(row))
    }

    /// Estimates how many entries [`Flow::choose`] could return one after another. The estimate is 0 only if there are
    /// none.
    pub(super) fn startable(&self, demand: &Demand<'_>) -> u64 {
        if self.summary.totals.ready == 0 || demand.is_withheld.is_some() && self.choose(demand).is_none() {
            return 0;
        }
        let skips_suspects = demand.rooms.skips_suspects;
        let entries = |offer: Offer| {
            let rings =
                || Level::ALL.into_iter().flat_map(move |level| self.rings(level, offer, skips_suspects));
            let ranks = rings().flat_map(|ring| ring.iter());
            let gates = ranks.take(LANES_COUNTED_MAX).filter_map(|rank| self.gate(rank[2]));
            let more = gates.map(|gate| (gate.room() + gate.counts.of(Stage::Parked)).saturating_sub(1));
            (rings().map(|ring| ring.len()).sum::<u64>() + more.sum::<u64>()).min(demand.rooms.of(offer))
        };
        let new = (entries(Offer::New) + entries(Offer::NewAfterFailure)).min(demand.rooms.new);
        (new + entries(Offer::Retry)).min(demand.rooms.retries)
    }
}

/// Whether a lane of the key that is less urgent than `level` is ready.
fn is_ready_below(key: &KeyState, level: Level) -> bool {
    key.lanes.iter().any(|lane| lane.level > level && lane.next.is_some())
}
