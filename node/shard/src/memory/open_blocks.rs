//! Decides how much memory the open blocks of a node's streams may take. See ADR 0058.

use std::sync::atomic::AtomicBool;
use tokio::sync::Notify;
use weir_env::thresholds::shrunk;

/// Open blocks may always take `maxmemory` divided by this number, so that busy streams keep theirs.
const FLOOR_DIVISOR: u64 = 32;
/// A shard does not look for idle streams to free less than this.
const EXCESS_BYTES_MIN: u64 = 16 << 10;
/// A shard with less than the node's average divided by this number seals nothing, because that would bring no relief.
const MINOR_DIVISOR: u64 = 4;

/// What apply, the sealing task and the batcher tell each other.
#[derive(Default)]
pub(crate) struct Sealing {
    /// Wakes the sealing task.
    pub(crate) needed: Notify,
    /// Writes add open blocks faster than they are sealed.
    pub(crate) is_behind: AtomicBool,
}

/// The open blocks of all replicas on a node.
#[derive(Debug, Clone, Copy)]
pub(crate) struct OpenBlocks {
    pub(crate) bytes: u64,
    pub(crate) bytes_max: u64,
}

/// How much one shard should seal.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Excess {
    pub(crate) bytes: u64,
    /// Writes should slow down until that is done.
    pub(crate) is_urgent: bool,
}

impl OpenBlocks {
    /// Open blocks get half of what the other pinned data leaves. `pinned_bytes` includes their `bytes`.
    pub(crate) fn within(maxmemory: u64, pinned_bytes: u64, bytes: u64) -> OpenBlocks {
        let left_bytes = maxmemory.saturating_sub(pinned_bytes.saturating_sub(bytes));
        OpenBlocks { bytes, bytes_max: (left_bytes / 2).max(OpenBlocks::floor_bytes(maxmemory)) }
    }

    pub(crate) fn floor_bytes(maxmemory: u64) -> u64 {
        maxmemory / FLOOR_DIVISOR
    }

    /// The share of a shard with `own_bytes`, among `replicas` with open blocks. If all leaders seal theirs, three quarters
    /// of the limit remain in use.
    pub(crate) fn excess(self, own_bytes: u64, replicas: u64) -> Option<Excess> {
        let OpenBlocks { bytes, bytes_max } = self;
        let is_due = bytes > bytes_max && own_bytes * replicas * MINOR_DIVISOR >= bytes;
        let surplus = is_due.then(|| bytes - bytes_max / 4 * 3)?;
        let share = (u128::from(own_bytes) * u128::from(surplus) / u128::from(bytes)) as u64;
        let is_urgent = bytes > bytes_max + bytes_max / 4;
        (share >= shrunk(EXCESS_BYTES_MIN)).then_some(Excess { bytes: share, is_urgent })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const MIB: u64 = 1 << 20;

    fn excess(other_mib: u64, open_mib: u64, own_bytes: u64) -> Option<(u64, bool)> {
        let node = OpenBlocks::within(64 * MIB, (other_mib + open_mib) * MIB, open_mib * MIB);
        node.excess(own_bytes, 4).map(|excess| (excess.bytes / MIB, excess.is_urgent))
    }

    #[test]
    fn shards_seal_in_proportion_once_half_of_the_free_memory_is_used() {
        assert_eq!(excess(0, 32, 32 * MIB), None);
        assert_eq!(excess(0, 36, 36 * MIB), Some((12, false)));
        assert_eq!(excess(0, 48, 12 * MIB), Some((6, true)));
        assert_eq!(excess(48, 10, 10 * MIB), Some((4, false)));
    }

    #[test]
    fn a_shard_does_not_pay_for_the_blocks_of_others() {
        assert_eq!(excess(0, 48, MIB), None);
    }

    #[test]
    fn a_few_busy_streams_keep_their_blocks_on_a_full_node() {
        assert_eq!(excess(70, 2, 2 * MIB), None);
        assert_eq!(excess(70, 10, 14 << 10), None);
    }
}
