//! Random draws that every replica makes alike: they follow from the time and the state, and look like chance.

use alloc::collections::BTreeSet;

/// A source of numbers. Two with equal seeds draw the same.
pub(crate) struct Draw {
    state: u64,
}

impl Draw {
    /// `now_ms` is that of the stamp or query. `salt` tells apart what is drawn in one millisecond: for a write the
    /// version of the keyspace, which every change raises.
    pub(crate) fn new(now_ms: u64, salt: u64) -> Draw {
        let mut draw = Draw { state: now_ms };
        draw.state = draw.next() ^ salt;
        draw
    }

    /// Any number (SplitMix64).
    pub(crate) fn next(&mut self) -> u64 {
        self.state = self.state.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut mixed = self.state;
        mixed = (mixed ^ mixed >> 30).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        mixed = (mixed ^ mixed >> 27).wrapping_mul(0x94d0_49bb_1331_11eb);
        mixed ^ mixed >> 31
    }

    /// A number below `bound`, each as likely as the others; 0 if there is none.
    pub(crate) fn below(&mut self, bound: u64) -> u64 {
        // The high half of the product. No bound is large enough for its error to be noticed.
        ((u128::from(self.next()) * u128::from(bound)) >> 64) as u64
    }

    /// `count` different numbers below `bound`, or all of them; each choice as likely as the others.
    pub(crate) fn some_below(&mut self, count: u64, bound: u64) -> BTreeSet<u64> {
        let mut chosen = BTreeSet::new();
        // Floyd's way: whenever a number is there already, the new upper end takes its place.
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
