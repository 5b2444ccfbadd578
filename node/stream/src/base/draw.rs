//! Pseudo-random numbers that are the same on every replica, because they are derived from the time and the state.

use alloc::collections::BTreeSet;

/// A deterministic random number generator. Equal seeds give equal sequences.
pub(crate) struct Draw {
    state: u64,
}

impl Draw {
    /// `now_ms` is the time of the batch or query. `salt` distinguishes generators within one millisecond. Writes
    /// pass the version of the keyspace, which every change increases.
    pub(crate) fn new(now_ms: u64, salt: u64) -> Draw {
        let mut draw = Draw { state: now_ms };
        draw.state = draw.next() ^ salt;
        draw
    }

    /// Returns the next number, using SplitMix64.
    pub(crate) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// Returns a uniformly distributed number below `bound`, or 0 if `bound` is 0.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        // Take the high half of the product. The bias is negligible for the bounds that occur.
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// Returns `count` distinct numbers below `bound`, or all of them if there are fewer. Every subset is equally
    /// likely.
    pub(crate) fn some_below(&mut self, count: u64, bound: u64) -> BTreeSet<u64> {
        let mut chosen = BTreeSet::new();
        // Floyd's algorithm: if a number was already chosen, take the current upper end instead.
        for end in bound.saturating_sub(count)..bound {
            let number = self.below(end + 1);
            if !chosen.insert(number) {
                chosen.insert(end);
            }
        }
        chosen
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn draws_are_spread_evenly() {
        let mut seen = [0u32; 7];
        for now_ms in 0..700 {
            for salt in 0..10 {
                let mut draw = Draw::new(now_ms, salt);
                seen[draw.below(7) as usize] += 1;
            }
        }
        assert!(seen.iter().all(|times| (900..1100).contains(times)), "{seen:?}");
        let mut seen = [0u32; 7];
        for salt in 0..7000 {
            let chosen = Draw::new(1, salt).some_below(3, 7);
            assert_eq!(chosen.len(), 3);
            chosen.into_iter().for_each(|number| seen[number as usize] += 1);
        }
        assert!(seen.iter().all(|times| (2800..3200).contains(times)), "{seen:?}");
        assert_eq!(
            Draw::new(1, 1).some_below(9, 4).into_iter().collect::<alloc::vec::Vec<_>>(),
            [0, 1, 2, 3]
        );
        assert_eq!(Draw::new(1, 1).below(0), 0);
    }
}
