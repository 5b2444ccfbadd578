//! Decides how far ahead of its workers the leader indexes a group's backlog.

use super::budget::Budget;
use super::index_forecast::{ENTRY_BYTES_MAX, open_block_bytes};
use crate::machine::Machine;
use weir_types::Database;

/// The most that a group takes from the pool in one round.
const POOL_STEP_BYTES: u64 = 256 << 10;

/// How much one round of admission may add to an index.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexAllowance {
    /// A round admits at least one entry, even if that needs more.
    pub(crate) bytes: u64,
    /// Whether apply may also admit the entries of the open block.
    pub(crate) catches_up: bool,
}

impl IndexAllowance {
    /// The allowance on a node without `maxmemory`.
    pub const UNLIMITED: IndexAllowance = IndexAllowance { bytes: u64::MAX, catches_up: true };
}

/// Why a group's index may not grow now.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexShortage {
    /// The group has indexed entries that its workers can take first.
    Limited,
    /// The group can deliver nothing until one of its ordering keys is unblocked, or memory is freed.
    Stalled,
}

impl Budget {
    /// How much the leader may add to the index of a group now.
    ///
    /// # Errors
    /// The group has to wait for memory.
    pub fn allowance(
        &self,
        machine: &Machine,
        (database, key, group): (Database, &[u8], &[u8]),
    ) -> Result<IndexAllowance, IndexShortage> {
        let stream = machine.keyspace.database(database).and_then(|keys| keys.get(key)?.stream());
        let Some((stream, flow)) =
            stream.and_then(|stream| Some((stream, stream.groups.get(group)?.index()?)))
        else {
            return Ok(IndexAllowance { bytes: 0, catches_up: false });
        };
        // The group delivers nothing, and so frees nothing, until these entries have their keys. Their memory was
        // checked when the policy was set.
        if flow.has_started_without_key() {
            return Ok(IndexAllowance { bytes: u64::MAX, catches_up: false });
        }
        // The rounds in flight are not visible yet, so each one takes only a part of the free memory.
        let part_of = |bytes: u64| bytes / 2 / self.concurrent_groups.max(1);
        let (free, pool, share) =
            (part_of(self.free_bytes(machine)), self.pool_bytes(machine), self.index_share());
        let unused_share = share.saturating_sub(flow.working_bytes());
        let is_share_low = unused_share < share.div_ceil(2);
        let pool = part_of(pool).min(POOL_STEP_BYTES);
        let reserved = match flow.has_ready_keys() {
            // Wait until a round is worth its log entry.
            true if is_share_low => 0,
            // A group that has never delivered may have no workers, so it first has to use its own share.
            false if is_share_low || flow.state.turn > 0 => unused_share.max(whole_entries(pool)),
            _ => unused_share,
        };
        match reserved.max(whole_entries(free)) {
            0 if flow.has_ready_keys() => Err(IndexShortage::Limited),
            0 => Err(IndexShortage::Stalled),
            bytes => Ok(IndexAllowance { bytes, catches_up: free >= open_block_bytes(stream) }),
        }
    }
}

/// Rounds down to the memory of a whole number of entries.
fn whole_entries(bytes: u64) -> u64 {
    bytes - bytes % ENTRY_BYTES_MAX
}
