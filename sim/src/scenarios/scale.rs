//! The scale on which sizes and times are drawn.

use std::ops::RangeInclusive;

use rand::{RngExt, rngs::StdRng};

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
