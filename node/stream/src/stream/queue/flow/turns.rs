//! Chooses the next entry to deliver: first a priority level, then a lane of that level, then the lane's entry.
//!
//! Within a level, the lane with the fewest entries in flight goes first, and among equals the one with the oldest
//! turn. A delivery gives its lane the newest turn, and a new lane starts with the newest turn too. No lane can
//! therefore be served twice while an equal one waits, and none that arrives later can overtake it.

use super::Flow;
use super::batch::Started;
use super::gate::Gate;
use super::key::{KeyState, Lane};
use super::tag::{Level, Stage, Tag, id_of};
use crate::command::PRIORITIES;
use crate::containers::Tuple;
use weir_types::EntryId;

/// The maximum number of lanes that a reader skips because their retry is meant for other consumers.
const SKIPPED_MAX: usize = 16;
/// The maximum number of lanes whose entries [`Flow::startable`] counts. It assumes one entry for each further lane.
const LANES_COUNTED_MAX: usize = 4;

/// The consumer that asks for entries.
#[derive(Clone, Copy)]
pub(crate) struct Reader {
    pub(crate) consumer: u32,
    pub(crate) now_ms: u64,
}

/// What a reader can take.
pub(super) struct Demand<'a> {
    /// How many new entries and how many retries the limits of the whole group allow.
    pub(super) new: u64,
    pub(super) retries: u64,
    /// Whether a retry is meant for other consumers. `None` if no retry is.
    pub(super) is_withheld: Option<&'a dyn Fn(EntryId) -> bool>,
}

impl Demand<'_> {
    /// The entry that the reader would get from a key's lane.
    fn entry(&self, gate: &Gate<'_>, lane: &Lane) -> Option<(EntryId, Tag)> {
        let retry = (lane.next? == Stage::Parked && self.retries > 0).then(|| gate.head(lane, Stage::Parked));
        match retry.flatten() {
            Some((id, _)) if self.is_withheld.is_some_and(|is_withheld| is_withheld(id)) => {}
            Some(retry) => return Some(retry),
            None => {}
        }
        (self.new > 0 && gate.room() > 0).then(|| gate.head(lane, Stage::Queued))?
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
        let [.., number] = self.front(level, demand)?;

        // A key whose urgent entries always use up its limits is rarely ready when a lower level has its turn. The
        // ratio therefore also applies within the key.
        let gate = self.gate(number)?;
        let lanes = gate.key.lanes.iter().filter(|lane| lane.level >= level);
        let offers = lanes.filter_map(|lane| Some((lane, demand.entry(&gate, lane)?)));
        let lane_ratio = ratio.min(u16::MAX.into());
        let (lane, (id, tag)) =
            by_ratio(offers, |(lane, _)| ratio > 0 && u64::from(lane.passed) >= lane_ratio)?;

        let lane = lane.level;
        Some(Choice { id, tag, level, lane, passes_level, passes_lane: is_ready_below(gate.key, lane) })
    }

    /// Whether [`Flow::front`] finds a lane.
    #[inline(always)]
    fn has_front(&self, level: Level, demand: &Demand<'_>) -> bool {
        self.summary.ring(level, Stage::Queued).len() > 0 && demand.new > 0
            || self.summary.ring(level, Stage::Parked).len() > 0 && self.front(level, demand).is_some()
    }

    /// The rank of the first lane of `level` that has an entry for the reader.
    #[inline]
    fn front(&self, level: Level, demand: &Demand<'_>) -> Option<Tuple> {
        let (fresh, retrying) =
            (self.summary.ring(level, Stage::Queued), self.summary.ring(level, Stage::Parked));
        if fresh.len() + retrying.len() == 0 {
            return None;
        }
        let fresh = fresh.first().filter(|_| demand.new > 0);
        if retrying.len() == 0 || demand.retries == 0 {
            return fresh;
        }
        let has_entry = |rank: &Tuple| {
            self.gate(rank[2]).and_then(|gate| demand.entry(&gate, gate.key.lane(level)?)).is_some()
        };
        let retrying = match demand.is_withheld {
            None => retrying.first(),
            Some(_) => retrying.iter().take(SKIPPED_MAX).find(has_entry),
        };
        fresh.into_iter().chain(retrying).min()
    }

    /// Starts the chosen entry, and counts its delivery. The caller must [end the batch](Flow::end_batch) before it uses
    /// the index for anything but the next choice.
    pub(super) fn start(&mut self, batch: &mut Started, choice: &Choice, now_ms: u64) {
        let Choice { id, tag, level, lane, passes_level, passes_lane } = *choice;
        let turn = self.spend(tag.key, now_ms);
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

    /// The first queued entry of a group that is no longer indexed.
    pub(super) fn first_unindexed(&self) -> Option<(EntryId, Tag)> {
        self.queued.first().and_then(|row| Some((id_of(row), Tag::decode(row[2])?)))
    }

    /// Estimates how many entries [`Flow::choose`] could return one after another. The estimate is 0 only if there are
    /// none.
    pub(super) fn startable(&self, demand: &Demand<'_>) -> u64 {
        if self.summary.totals.ready == 0 || demand.is_withheld.is_some() && self.choose(demand).is_none() {
            return 0;
        }
        let entries = |next: Stage| {
            let rings = Level::ALL.map(|level| self.summary.ring(level, next));
            let ranks = rings.iter().filter(|ring| ring.len() > 0).flat_map(|ring| ring.iter());
            let gates = ranks.take(LANES_COUNTED_MAX).filter_map(|rank| self.gate(rank[2]));
            let more = gates.map(|gate| (gate.room() + gate.counts.of(Stage::Parked)).saturating_sub(1));
            rings.iter().map(|ring| ring.len()).sum::<u64>() + more.sum::<u64>()
        };
        (entries(Stage::Queued).min(demand.new) + entries(Stage::Parked)).min(demand.retries)
    }
}

/// Whether a lane of the key that is less urgent than `level` is ready.
fn is_ready_below(key: &KeyState, level: Level) -> bool {
    key.lanes.iter().any(|lane| lane.level > level && lane.next.is_some())
}
