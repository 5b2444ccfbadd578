//! What the parts of a plan must know about each other, and the scale on which they draw numbers.

use std::{collections::BTreeSet, ops::RangeInclusive};

use rand::{Rng, rngs::StdRng};

/// Something that one part of a plan does, and that another may be unable to judge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hazard {
    /// A process ends, and its connections with it.
    Crash,
    /// Cluster time departs from the true time.
    WrongClocks,
    /// The clock of one node is wrong.
    WrongClock,
    /// Writes get `OOM`.
    FullDisk,
    /// Memory is so short that only a little more data fits.
    LittleMemory,
    /// Queues are so short that requests get `BUSY`.
    Overload,
    /// A node stops replying to clients, although its peers hear from it.
    SilentToClients,
    /// A node never returns.
    LostNode,
    /// Requests wait for longer than the workloads' deduplication windows and leases.
    LongOutage,
    /// Nodes join or leave.
    Membership,
    /// Slots change their shard.
    Migration,
    /// The cluster starts below the newest format level.
    OlderLevel,
    /// A client adds data or load. Every workload does.
    Traffic,
    /// A client needs the true time from the start.
    TrueTime,
}

/// What the parts of a plan bring, and what they cannot bear.
#[derive(Debug, Default)]
pub(super) struct Hazards {
    brought: BTreeSet<Hazard>,
    excluded: BTreeSet<Hazard>,
}

impl Hazards {
    /// Whether a further part agrees with those so far.
    pub(super) fn allow(&self, brings: &[Hazard], excludes: &[Hazard]) -> bool {
        !brings.iter().any(|hazard| self.excluded.contains(hazard))
            && !excludes.iter().any(|hazard| self.brought.contains(hazard))
    }

    pub(super) fn add(&mut self, brings: &[Hazard], excludes: &[Hazard]) {
        self.brought.extend(brings);
        self.excluded.extend(excludes);
    }

    /// Adds a part if it agrees with those so far.
    pub(super) fn admit(&mut self, brings: &[Hazard], excludes: &[Hazard]) -> bool {
        let is_allowed = self.allow(brings, excludes);
        if is_allowed {
            self.add(brings, excludes);
        }
        is_allowed
    }

    pub(super) fn has(&self, hazard: Hazard) -> bool {
        self.brought.contains(&hazard)
    }
}

/// A number in `range`, whose start must be positive. Each order of magnitude is equally likely.
pub(super) fn logarithmic(rng: &mut StdRng, range: RangeInclusive<u64>) -> u64 {
    // Floating-point functions may round differently on another platform.
    let (least, most) = range.into_inner();
    let bits = rng.random_range(least.ilog2()..=most.ilog2());
    rng.random_range(least.max(1 << bits)..=most.min((2 << bits) - 1))
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng;

    use super::*;

    #[test]
    fn parts_that_disagree_are_not_combined_in_either_order() {
        let (brings, excludes) = ([&[Hazard::Crash][..], &[]], [&[], &[Hazard::Crash][..]]);
        for [first, second] in [[brings, excludes], [excludes, brings]] {
            let mut hazards = Hazards::default();
            assert!(hazards.admit(first[0], first[1]));
            assert!(!hazards.admit(second[0], second[1]));
            assert!(hazards.admit(first[0], first[1]));
        }
    }

    #[test]
    fn each_order_of_magnitude_is_drawn() {
        let mut rng = StdRng::seed_from_u64(1);
        let drawn: Vec<u64> = (0..1000).map(|_| logarithmic(&mut rng, 10..=99_999)).collect();
        assert!(drawn.iter().all(|number| (10..=99_999).contains(number)));
        for digits in 1..5 {
            assert!((150..350).contains(&drawn.iter().filter(|number| number.ilog10() == digits).count()));
        }
    }
}
