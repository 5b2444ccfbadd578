//! Key names that are spread evenly over the shards of any cluster.

use weir_harness::slots::{SLOTS, slot_of};

/// Number of streams that writers share.
pub(crate) const STREAMS: usize = 12;

/// Keys that take turns among the twelfths of the slot range, so that they are even over 2, 3, 4, 6 or 12 shards.
/// Consecutive keys lie in different thirds.
pub(crate) fn spread(count: usize) -> Vec<String> {
    (0..count).map(|n| key_in(n, n % 3 * 4 + n / 3 % 4)).collect()
}

/// Keys in different slots of the first shard.
pub(crate) fn on_one_shard(count: usize) -> Vec<String> {
    (0..count).map(|n| key_in(n, 0)).collect()
}

fn key_in(number: usize, twelfth: usize) -> String {
    // Only the middle third of the range counts, because clusters round their boundaries differently.
    let fits =
        |key: &String| usize::from(slot_of(key.as_bytes())) * 36 / usize::from(SLOTS) == twelfth * 3 + 1;
    (0u32..).map(|salt| format!("bench:{number}:{salt}")).find(fits).expect("names cover all slots")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn per_shard(keys: &[String], shards: usize) -> Vec<usize> {
        let shard = |key: &String| usize::from(slot_of(key.as_bytes())) * shards / usize::from(SLOTS);
        (0..shards).map(|n| keys.iter().filter(|key| shard(key) == n).count()).collect()
    }

    #[test]
    fn keys_are_even_over_shards() {
        for shards in [1, 2, 3, 4, 6, 12] {
            assert_eq!(per_shard(&spread(STREAMS), shards), vec![STREAMS / shards; shards]);
        }
        assert_eq!(per_shard(&spread(50), 3), [17, 17, 16]);
        assert_eq!(per_shard(&on_one_shard(STREAMS), 3), [STREAMS, 0, 0]);
    }
}
