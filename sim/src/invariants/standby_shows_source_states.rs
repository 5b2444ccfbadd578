//! The slots that a standby's shard shares with one shard of the primary are always as they once were on that shard.
//!
//! They change only with a round, and the round's [`Arrival`] identifies the state that they must then have.

use std::collections::{BTreeMap, BTreeSet};

use weir_stream::transfer::{Arrival, Mode, ShardRole, SlotSet};
use weir_types::{Slot, SlotRange};

use super::{Evidence, evidence};

pub(crate) const NAME: &str = "standby_shows_source_states";

/// A replica's state between two log entries.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    pub(crate) applied: u64,
    pub(crate) role: ShardRole,
    pub(crate) owned: SlotSet,
    pub(crate) stamp_ms: u64,
    pub(crate) version: u64,
    pub(crate) arrivals: Vec<(SlotRange, Arrival)>,
    /// A hash of the contents of each slot that has keys. A numbered database counts for its home slot.
    pub(crate) digests: BTreeMap<Slot, u64>,
}

/// The states that the shards of both clusters have had.
#[derive(Debug, Default)]
pub(crate) struct States {
    /// The states that a round can come from, by cluster, last timestamp and last version.
    sources: BTreeMap<(usize, u64, u64), Vec<State>>,
    /// The digests of all those states.
    written: BTreeSet<(Slot, u64)>,
    /// The newest state of each shard, by cluster and shard.
    newest: BTreeMap<(usize, u32), State>,
}

impl States {
    pub(crate) fn saw(&mut self, side: usize, shard: u32, state: State) -> Result<(), Evidence> {
        if state.role.mode != Mode::Following {
            self.written.extend(state.digests.iter().map(|(slot, digest)| (*slot, *digest)));
            self.sources.entry((side, state.stamp_ms, state.version)).or_default().push(state.clone());
        }
        let none = State::default();
        let before = self.newest.get(&(side, shard)).unwrap_or(&none);
        if state.applied <= before.applied {
            return Ok(());
        }
        if state.role.mode == Mode::Following {
            let at = |text| evidence!("shard {shard} of cluster {side}, at index {}: {text}", state.applied);
            self.check(1 - side, before, &state).map_err(at)?;
        }
        self.newest.insert((side, shard), state);
        Ok(())
    }

    /// The logs of `side` go back to earlier indexes.
    pub(crate) fn allow_rollback(&mut self, side: usize) {
        self.newest.retain(|(other, _), _| *other != side);
    }

    fn check(&self, primary: usize, before: &State, after: &State) -> Result<(), Evidence> {
        let kept = before.owned.intersection(&after.owned);
        let earlier = if before.role.epoch == after.role.epoch { &before.arrivals[..] } else { &[] };
        let mut unchanged = kept.clone();
        for (slots, arrival) in new_rounds(earlier, &after.arrivals) {
            // A late step of a migration can bring an older arrival, but no keys.
            let is_older = earlier.iter().any(|(range, known)| {
                known.as_of_ms > arrival.as_of_ms && slots.overlaps(&SlotSet::new(vec![*range]))
            });
            if !is_older || first_difference(before, after, &slots.intersection(&kept)).is_some() {
                self.check_round(primary, after, &slots.intersection(&kept), arrival)?;
            }
            unchanged = unchanged.without(&slots);
        }
        if before.role.mode != Mode::Writable
            && let Some(slot) = first_difference(before, after, &unchanged)
        {
            return Err(evidence!("slot {} has changed, although no round has ended", slot.0));
        }
        // A migration brings slots from another round than those that the shard has.
        let is_invented = |(slot, digest): &(&Slot, &u64)| {
            !kept.contains(**slot) && !self.written.contains(&(**slot, **digest))
        };
        match after.digests.iter().find(is_invented) {
            Some((slot, _)) => {
                Err(evidence!("slot {} has moved here with contents that it never had", slot.0))
            }
            None => Ok(()),
        }
    }

    /// Rounds from several shards can have equal arrivals, so each source state accounts for its own slots.
    fn check_round(
        &self,
        primary: usize,
        state: &State,
        slots: &SlotSet,
        of: Arrival,
    ) -> Result<(), Evidence> {
        let (mut unexplained, mut differing) = (slots.clone(), None);
        for source in self.sources.get(&(primary, of.stamp_ms, of.version)).into_iter().flatten() {
            match first_difference(source, state, &slots.intersection(&source.owned)) {
                Some(slot) => differing = Some(slot),
                None => unexplained = unexplained.without(&source.owned),
            }
        }
        let source = format!("state with timestamp {} and version {}", of.stamp_ms, of.version);
        match differing {
            _ if unexplained.is_empty() => Ok(()),
            Some(slot) => Err(evidence!("slot {} differs from the primary's {source}", slot.0)),
            None => Err(evidence!("the primary had no {source}")),
        }
    }
}

/// The slots for which `now` has another round than `earlier`, by round.
fn new_rounds(earlier: &[(SlotRange, Arrival)], now: &[(SlotRange, Arrival)]) -> Vec<(SlotSet, Arrival)> {
    let mut rounds: Vec<(SlotSet, Arrival)> = Vec::new();
    for (range, arrival) in now {
        let known = earlier.iter().filter(|(_, known)| known == arrival);
        let slots =
            SlotSet::new(vec![*range]).without(&SlotSet::new(known.map(|(range, _)| *range).collect()));
        match rounds.iter_mut().find(|(_, other)| other == arrival) {
            Some((others, _)) => *others = others.with(&slots),
            None => rounds.push((slots, *arrival)),
        }
    }
    rounds.retain(|(slots, _)| !slots.is_empty());
    rounds
}

fn first_difference(first: &State, second: &State, slots: &SlotSet) -> Option<Slot> {
    let mut used = first.digests.keys().chain(second.digests.keys()).copied();
    used.find(|slot| slots.contains(*slot) && first.digests.get(slot) != second.digests.get(slot))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A primary's shard after `version` writes, each of which has changed slots 1 and 2.
    fn source(version: u64) -> State {
        let digests = BTreeMap::from([(Slot(1), version), (Slot(2), version)]);
        State { applied: version, owned: SlotSet::all(), version, digests, ..State::default() }
    }

    /// Checks a standby that goes from the first state to `digests`, and reports the arrival of `version`.
    fn follow(version: u64, digests: [u64; 2]) -> Result<(), Evidence> {
        let standby = |applied, version, digests: [u64; 2]| State {
            applied,
            role: ShardRole { mode: Mode::Following, ..ShardRole::default() },
            arrivals: vec![(SlotSet::all().ranges()[0], Arrival { version, ..Arrival::default() })],
            digests: [Slot(1), Slot(2)].into_iter().zip(digests).collect(),
            ..source(version)
        };
        let mut states = States::default();
        (1..=2).try_for_each(|version| states.saw(0, 0, source(version)))?;
        states.saw(1, 0, standby(1, 1, [1, 1]))?;
        states.saw(1, 0, standby(2, version, digests))
    }

    #[test]
    fn a_whole_round_and_an_unchanged_state_pass() {
        assert_eq!(follow(2, [2, 2]), Ok(()));
        assert_eq!(follow(1, [1, 1]), Ok(()));
    }

    #[test]
    fn half_a_round_a_missed_change_and_an_unknown_source_are_seen() {
        assert!(follow(2, [2, 1]).is_err());
        assert!(follow(2, [1, 1]).is_err());
        assert!(follow(3, [2, 2]).is_err());
    }

    #[test]
    fn a_change_without_a_round_is_seen() {
        assert!(follow(1, [2, 2]).is_err());
    }
}
