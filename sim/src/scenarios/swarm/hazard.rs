//! What the parts of a plan must know about each other, and the scale on which they draw numbers.

use std::{collections::BTreeSet, ops::RangeInclusive};

use rand::{Rng, rngs::StdRng};

/// Something that a fault or an operation does, and that a workload may be unable to judge.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Hazard {
    /// A process ends, and its connections with it.
    Crash,
    /// Cluster time departs from the true time.
    WrongClocks,
    /// Writes get `OOM`.
    FullDisk,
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
}

pub(super) type Hazards = BTreeSet<Hazard>;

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
    fn each_order_of_magnitude_is_drawn() {
        let mut rng = StdRng::seed_from_u64(1);
        let drawn: Vec<u64> = (0..1000).map(|_| logarithmic(&mut rng, 10..=99_999)).collect();
        assert!(drawn.iter().all(|number| (10..=99_999).contains(number)));
        for digits in 1..5 {
            assert!((150..350).contains(&drawn.iter().filter(|number| number.ilog10() == digits).count()));
        }
    }
}
