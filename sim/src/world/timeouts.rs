//! Makes some of the server's timeouts expire early, as if what they wait for had been slow.
//!
//! Real faults would have to last for up to minutes, and begin in the right millisecond, to reach most of them.

use std::{cell::RefCell, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};

use super::{TICK, trace::Digest};

/// A shortened timeout has at most `2^BITS_MAX` ticks.
const BITS_MAX: u32 = 9;

struct Shortening {
    seed: u64,
    percent: u64,
    rng: StdRng,
}

thread_local! {
    static SHORTENING: RefCell<Option<Shortening>> = const { RefCell::new(None) };
}

/// Chooses `percent` of the places in the source that have a timeout. Until [`end`], half of their timeouts are short.
pub(crate) fn begin(seed: u64, percent: u64) {
    weir_env::thresholds::shorten_timeouts(shorten);
    SHORTENING.set(Some(Shortening { seed, percent, rng: StdRng::seed_from_u64(seed) }));
}

pub(crate) fn end() {
    SHORTENING.set(None);
}

fn shorten(name: &'static str, limit: Duration) -> Duration {
    SHORTENING.with_borrow_mut(|shortening| {
        let Some(Shortening { seed, percent, rng }) = shortening else { return limit };
        let mut digest = Digest::default();
        digest.add(&seed.to_le_bytes());
        digest.add(name.as_bytes());
        if (digest.0 >> 16) % 100 >= *percent || rng.random() {
            return limit;
        }
        // Most waits take only a few ticks.
        let bits = if rng.random() { 0 } else { rng.random_range(1..=BITS_MAX) };
        limit.min(TICK * rng.random_range(1..=1 << bits))
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_chosen_places_are_shortened_and_only_for_a_while() {
        let limit = Duration::from_secs(60);
        let short_count = |name| (0..100).filter(|_| shorten(name, limit) < limit).count();
        begin(1, 50);
        let counts = ["a", "bb", "ccc", "dddd", "eeeee", "ffffff", "ggggggg", "hhhhhhhh"].map(short_count);
        assert!(counts.contains(&0) && counts.iter().any(|count| (30..70).contains(count)), "{counts:?}");
        begin(1, 100);
        end();
        assert_eq!(short_count("a"), 0);
    }
}
