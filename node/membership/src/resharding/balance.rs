//! Divides the slots among shards by size. Pure and deterministic.
//!
//! Slots leave a shard from one end of its ranges, so that ranges stay few and long. Shares are even only within a
//! tolerance, because the last few percent would cost many small migrations.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use weir_cluster::ShardId;
use weir_cluster::map::ShardEntry;
use weir_stream::transfer::SlotSet;
use weir_stream::{SLOT_COUNT, Slot, SlotRange};

/// With less data than this, sizes say nothing about the future, and only the number of slots counts.
const TINY_BYTES: u64 = 4 << 20;
/// With more data, all slots together get an extra weight of this percentage of the data, so that empty slots
/// are spread evenly too.
const SLOTS_PERCENT: u64 = 10;
/// A shard within this percentage of its share is balanced.
const TOLERANCE_PERCENT: u64 = 5;
/// If no shard is added or removed, slots move only if that reduces some shard's load by this percentage of
/// the mean load.
const WORTHWHILE_PERCENT: u64 = 20;

/// The owner of every slot, while it is being planned.
pub(super) struct Layout {
    weights: Vec<u64>,
    original: Vec<ShardId>,
    owners: Vec<ShardId>,
    shards: BTreeMap<ShardId, Holding>,
}

#[derive(Default)]
struct Holding {
    slots: BTreeSet<u16>,
    load: u64,
}

/// The load that each shard should have.
#[derive(Clone, Copy)]
struct Target {
    share: u64,
    tolerance: u64,
}

impl Layout {
    /// `shards` must own all slots.
    pub(super) fn new(shards: &[ShardEntry], bytes: &BTreeMap<u16, u64>) -> Layout {
        let total: u64 = bytes.values().sum();
        let weight = |slot| match total {
            0..TINY_BYTES => 1,
            _ => total * SLOTS_PERCENT / 100 / u64::from(SLOT_COUNT) + bytes.get(&slot).unwrap_or(&0),
        };
        let weights: Vec<u64> = (0..SLOT_COUNT).map(weight).collect();
        let (mut owners, mut holdings) = (vec![ShardId(0); weights.len()], BTreeMap::<_, Holding>::new());
        for shard in shards {
            let holding = holdings.entry(shard.id).or_default();
            for slot in shard.slots.iter().flat_map(|range| range.first.0..=range.last.0) {
                owners[usize::from(slot)] = shard.id;
                holding.slots.insert(slot);
                holding.load += weights[usize::from(slot)];
            }
        }
        Layout { weights, original: owners.clone(), owners, shards: holdings }
    }

    /// The `count` shards that are cheapest to empty. Among shards of about the same size, the newest.
    pub(super) fn smallest(&self, count: usize) -> BTreeSet<ShardId> {
        let step = (self.mean() / 10).max(1);
        let mut shards: Vec<_> = self.shards.keys().copied().collect();
        shards.sort_by_key(|id| (self.load(*id) > 0, (self.load(*id) + step / 2) / step, Reverse(*id)));
        shards.into_iter().take(count).collect()
    }

    /// Empties the `retiring` shards and balances the others. Returns the slots to move, by source and destination.
    pub(super) fn balance(mut self, retiring: &BTreeSet<ShardId>) -> BTreeMap<(ShardId, ShardId), SlotSet> {
        let before: Vec<_> = self.shards.iter().map(|(id, holding)| (*id, holding.load)).collect();
        let mut open: Vec<_> = self.shards.keys().copied().filter(|id| !retiring.contains(id)).collect();
        let (alone, target) = self.isolate_large_slots(&mut open);
        let mut closed: Vec<_> = retiring.iter().chain(alone.keys()).copied().collect();
        closed.sort_by_key(|id| Reverse(self.load(*id)));
        for shard in closed {
            self.empty(shard, alone.get(&shard).copied(), &open, target);
        }
        self.even_out(&open, target);
        let relief_min = self.mean() * WORTHWHILE_PERCENT / 100;
        let matters = |(id, load): &(ShardId, u64)| *load == 0 || *load >= self.load(*id) + relief_min;
        if retiring.is_empty() && !before.iter().any(matters) {
            return BTreeMap::new();
        }
        let mut moves = BTreeMap::<_, Vec<SlotRange>>::new();
        for (slot, (from, to)) in (0..SLOT_COUNT).map(Slot).zip(self.original.iter().zip(&self.owners)) {
            if from != to {
                moves.entry((*from, *to)).or_default().push(SlotRange { first: slot, last: slot });
            }
        }
        moves.into_iter().map(|(pair, slots)| (pair, SlotSet::new(slots))).collect()
    }

    /// Reserves a shard for each slot that is larger than a shard's fair share, preferring the slot's current
    /// shard. Removes the reserved shards from `open`.
    fn isolate_large_slots(&mut self, open: &mut Vec<ShardId>) -> (BTreeMap<ShardId, u16>, Target) {
        let mut by_weight: Vec<u16> = (0..SLOT_COUNT).collect();
        by_weight.sort_by_key(|slot| Reverse(self.weight(*slot)));
        let (mut rest, mut count) = (self.weights.iter().sum::<u64>(), 0);
        while self.weight(by_weight[count]) > rest / (open.len() - count) as u64 {
            rest -= self.weight(by_weight[count]);
            count += 1;
        }
        let (mut alone, mut displaced) = (BTreeMap::new(), Vec::new());
        for slot in by_weight[..count].iter().copied() {
            match open.iter().position(|id| *id == self.owners[usize::from(slot)]) {
                Some(at) => drop(alone.insert(open.remove(at), slot)),
                None => displaced.push(slot),
            }
        }
        for slot in displaced {
            let to = self.lightest(open);
            open.retain(|id| *id != to);
            self.assign(&[slot], to);
            alone.insert(to, slot);
        }
        let share = rest / open.len() as u64;
        (alone, Target { share, tolerance: (share * TOLERANCE_PERCENT / 100).max(1) })
    }

    /// Gives all slots of `from` except `kept` to the `open` shards.
    fn empty(&mut self, from: ShardId, kept: Option<u16>, open: &[ShardId], target: Target) {
        loop {
            let rest: Vec<u16> =
                self.shards[&from].slots.iter().copied().filter(|slot| Some(*slot) != kept).collect();
            let Some(largest) = rest.iter().copied().max_by_key(|slot| self.weight(*slot)) else { return };
            let load = self.total(&rest);
            let fitting = open.iter().filter(|id| self.load(**id) + load <= target.share + target.tolerance);
            if let Some(to) = fitting.min_by_key(|id| (self.added_ranges(&rest, **id), self.load(**id))) {
                return self.assign(&rest, *to);
            }
            let to = self.lightest(open);
            let room = target.share.saturating_sub(self.load(to));
            let slots = self.cut(rest.iter().copied(), to, room, target.tolerance);
            // If the largest slot fits nowhere, assign it first, so that the smaller slots can even out the
            // imbalance.
            let fits = !slots.is_empty() && self.weight(largest) < 2 * room;
            self.assign(&if fits { slots } else { vec![largest] }, to);
        }
    }

    /// Moves slots from the heaviest shard to the lightest, as long as that helps.
    fn even_out(&mut self, open: &[ShardId], Target { share, tolerance }: Target) {
        let mut donors = open.to_vec();
        // Every move lowers the sum of the squared loads, so this ends.
        while let Some(from) = donors.iter().copied().max_by_key(|id| (self.load(*id), Reverse(*id))) {
            let to = self.lightest(open);
            let (high, low) = (self.load(from), self.load(to));
            let (excess, deficit) = (high.saturating_sub(share), share.saturating_sub(low));
            if excess.max(deficit) <= tolerance || high - low <= tolerance {
                return;
            }
            let half_gap = (high - low) / 2;
            let attempt = |amount: u64| {
                let slots = self.cut(self.shards[&from].slots.iter().copied(), to, amount, tolerance);
                (amount.div_ceil(2).max(1)..high - low).contains(&self.total(&slots)).then_some(slots)
            };
            match attempt(excess.min(deficit).max(tolerance / 2).min(half_gap)).or_else(|| attempt(half_gap))
            {
                Some(slots) => self.assign(&slots, to),
                None => donors.retain(|id| *id != from),
            }
        }
    }

    /// Chooses slots that weigh about `amount` from the better end of `slots`, to give to `to`.
    fn cut(
        &self,
        slots: impl DoubleEndedIterator<Item = u16> + Clone,
        to: ShardId,
        amount: u64,
        tolerance: u64,
    ) -> Vec<u16> {
        let take = |slots: &mut dyn Iterator<Item = u16>| {
            let (mut taken, mut missing) = (Vec::new(), amount);
            for slot in slots {
                if self.weight(slot) < 2 * missing {
                    taken.push(slot);
                    missing = missing.saturating_sub(self.weight(slot));
                } else if missing <= tolerance {
                    break;
                }
            }
            taken.sort_unstable();
            taken
        };
        let cost =
            |taken: &Vec<u16>| (self.total(taken).abs_diff(amount) / tolerance, self.added_ranges(taken, to));
        std::cmp::min_by_key(take(&mut slots.clone().rev()), take(&mut slots.clone()), cost)
    }

    /// How many more ranges `to` would have with the sorted `slots`.
    fn added_ranges(&self, slots: &[u16], to: ShardId) -> isize {
        let joins = |slot: u16| isize::from(self.owners.get(usize::from(slot)) == Some(&to));
        let runs = slots.chunk_by(|a, b| a + 1 == *b);
        runs.map(|run| 1 - joins(run[0].wrapping_sub(1)) - joins(run[run.len() - 1] + 1)).sum()
    }

    fn assign(&mut self, slots: &[u16], to: ShardId) {
        for &slot in slots {
            let (from, weight) =
                (std::mem::replace(&mut self.owners[usize::from(slot)], to), self.weight(slot));
            let source = self.shards.entry(from).or_default();
            source.slots.remove(&slot);
            source.load -= weight;
            let destination = self.shards.entry(to).or_default();
            destination.slots.insert(slot);
            destination.load += weight;
        }
    }

    fn lightest(&self, shards: &[ShardId]) -> ShardId {
        *shards.iter().min_by_key(|id| self.load(**id)).expect("one shard always stays open")
    }

    fn load(&self, shard: ShardId) -> u64 {
        self.shards[&shard].load
    }

    fn mean(&self) -> u64 {
        self.weights.iter().sum::<u64>() / self.shards.len() as u64
    }

    fn weight(&self, slot: u16) -> u64 {
        self.weights[usize::from(slot)]
    }

    fn total(&self, slots: &[u16]) -> u64 {
        slots.iter().map(|slot| self.weight(*slot)).sum()
    }
}
