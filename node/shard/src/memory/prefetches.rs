//! Limits how much all readers together read ahead.
//!
//! The cache evicts in the order of insertion. With many readers, a payload that is loaded far ahead would be evicted before
//! its reader arrives, and would itself displace the payloads in use.

use std::collections::BTreeMap;

/// Payloads that wait for their reader may take this fraction of what the cache keeps.
const SHARE_DIVISOR: u64 = 4;

/// The payloads that were read ahead, and that no reader has asked for since.
#[derive(Default)]
pub(super) struct Prefetches {
    by_id: BTreeMap<u64, Prefetch>,
    bytes: u64,
}

struct Prefetch {
    bytes: u64,
    /// The bytes that the cache had loaded before it.
    position: u64,
}

impl Prefetches {
    /// Counts a payload of `bytes`, unless it must not be read ahead. The cache has loaded `position` bytes so far, and keeps
    /// at least the last `kept_bytes` of them.
    pub(super) fn admit(&mut self, id: u64, bytes: u64, position: u64, kept_bytes: u64) -> bool {
        let bytes_max = kept_bytes / SHARE_DIVISOR;
        if self.bytes + bytes > bytes_max {
            // Their readers have left.
            self.by_id.retain(|_, earlier| position - earlier.position < kept_bytes);
            self.bytes = self.by_id.values().map(|earlier| earlier.bytes).sum();
        }
        if self.bytes + bytes > bytes_max {
            return false;
        }
        self.remove(id);
        self.by_id.insert(id, Prefetch { bytes, position });
        self.bytes += bytes;
        true
    }

    /// Stops counting a payload, because it was read or deleted.
    pub(super) fn remove(&mut self, id: u64) {
        self.bytes -= self.by_id.remove(&id).map_or(0, |prefetch| prefetch.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_prefetch_counts_until_it_is_read_or_outdated() {
        let mut prefetches = Prefetches::default();
        assert_eq!([1, 2, 3].map(|id| prefetches.admit(id, 10, 0, 80)), [true, true, false]);
        prefetches.remove(1);
        assert_eq!([3, 4].map(|id| prefetches.admit(id, 10, 79, 80)), [true, false]);
        assert_eq!([4, 5].map(|id| prefetches.admit(id, 10, 80, 80)), [true, false]);
    }
}
