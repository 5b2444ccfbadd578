//! Decides how far ahead of its workers the leader indexes a group's backlog, and when it defers or recalls the ends of
//! long lanes. See ADR 0051.

use super::budget::Budget;
use super::index_forecast::{ENTRY_BYTES_MAX, open_block_bytes};
use crate::command::{DeferralStep, Rule};
use crate::machine::Machine;
use crate::stream::{Flow, KEY_BYTES, ROW_BYTES};
use weir_types::Database;

/// The most that a group takes from the pool in one round.
const POOL_STEP_BYTES: u64 = 256 << 10;
/// A key's lane keeps its part of the group's memory divided by this number. With five lanes per key, each somewhat longer
/// than that, half of the memory is still left for new keys.
const LANES_DIVISOR: u64 = 16;
/// The fewest entries that a lane keeps, so that it can deliver while it is being refilled.
const DEPTH_MIN: u64 = 2;

/// How much one round of admission may add to an index.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct IndexAllowance {
    /// A round admits at least one entry, even if that needs more.
    pub(crate) bytes: u64,
    /// Whether apply may also admit the entries of the open block.
    pub(crate) catches_up: bool,
    pub(crate) deferral: Deferral,
}

/// What a round may do besides admission. `depth` is the number of queued entries that a lane should have.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Deferral {
    None,
    Evict { depth: u64 },
    Recall { depth: u64 },
    HashUsage,
}

impl IndexAllowance {
    /// The allowance on a node without `maxmemory`.
    pub const UNLIMITED: IndexAllowance =
        IndexAllowance { bytes: u64::MAX, catches_up: true, deferral: Deferral::Recall { depth: u64::MAX } };

    fn of_bytes(bytes: u64) -> IndexAllowance {
        IndexAllowance { bytes, catches_up: false, deferral: Deferral::None }
    }
}

/// Why a group's index may not grow now.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum IndexShortage {
    /// The group has indexed entries that its workers can take first.
    Limited,
    /// The group can deliver nothing until one of its ordering keys is unblocked, or memory is freed.
    Stalled,
    /// Only deferred entries are left, and their lanes do not need them yet.
    Deferred,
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
        let group = stream.and_then(|stream| stream.groups.get(group));
        let (Some(stream), Some(group), Some(flow)) = (stream, group, group.and_then(|group| group.index()))
        else {
            return Ok(IndexAllowance::of_bytes(0));
        };
        // The group delivers nothing, and so frees nothing, until these entries have their keys. Their memory was
        // checked when the policy was set.
        if flow.has_started_without_key() {
            return Ok(IndexAllowance::of_bytes(u64::MAX));
        }
        let (free, pool) = (self.per_round(self.free_bytes(machine)), self.pool_step(machine));
        let share = self.index_share();
        let (is_behind, has_ready_keys) = (group.needs_admission(&stream.entries), group.has_ready_keys());
        // A group that has never delivered may have no workers, so it first has to use its own share.
        let has_workers = flow.state.turn > 0;
        let may_defer =
            machine.rules().has(Rule::DeferredKeys) && !flow.is_level7() && (has_workers || !has_ready_keys);

        let unused_share = share.saturating_sub(charged_bytes(flow, may_defer));
        let is_share_low = unused_share < share.div_ceil(2);
        let reserved = match has_ready_keys {
            // Wait until a round is worth its log entry.
            true if is_share_low => 0,
            false if is_share_low || has_workers => unused_share.max(pool),
            _ => unused_share,
        };
        let bytes = if is_behind { reserved.max(free) } else { 0 };

        let depth = depth_within(share + free, flow);
        let is_crowded =
            is_behind && free <= share / 8 && flow.look_ahead_bytes() + flow.key_rate_bytes() > share / 2;
        // A waiting group is checked after every write, which is too often to visit all its keys.
        let is_worth_a_search = bytes > 0 || flow.is_long_on_average(depth);
        if may_defer && is_crowded && is_worth_a_search && flow.has_long_lanes(depth) {
            return Ok(IndexAllowance { deferral: Deferral::Evict { depth }, ..IndexAllowance::of_bytes(0) });
        }
        let is_recall_due = flow.due_recalls(depth).next().is_some();
        let recalls = is_recall_due && (pool > 0 || flow.key_rate_bytes() < share);
        let is_stalled = bytes == 0 && !recalls && !has_ready_keys;
        let exact_bytes_max = if is_stalled { 0 } else { share / 4 };
        if (is_behind || is_recall_due)
            && free <= share / 8
            && has_usage_to_hash(machine, flow, exact_bytes_max)
        {
            return Ok(IndexAllowance { deferral: Deferral::HashUsage, ..IndexAllowance::of_bytes(0) });
        }
        if bytes == 0 && !recalls {
            return Err(match (is_behind || is_recall_due, has_ready_keys) {
                (false, _) => IndexShortage::Deferred,
                (true, true) => IndexShortage::Limited,
                (true, false) => IndexShortage::Stalled,
            });
        }
        let deferral = if recalls { Deferral::Recall { depth } } else { Deferral::None };
        Ok(IndexAllowance { bytes, catches_up: free >= open_block_bytes(stream), deferral })
    }

    /// The next step by which an index gives back what it took beyond its share while memory was free. It leaves what one
    /// round of admission may add, so that the two do not undo each other.
    pub(super) fn shrinking_step(&self, machine: &Machine, flow: &Flow) -> Option<DeferralStep> {
        let share = self.index_share();
        if flow.is_level7() || self.free_bytes(machine) > 0 {
            return None;
        }
        if has_usage_to_hash(machine, flow, share) {
            return Some(DeferralStep::HashUsage);
        }
        if flow.look_ahead_bytes() <= share {
            return None;
        }
        let depth = depth_within(share, flow);
        if flow.is_long_on_average(depth) && flow.has_long_lanes(depth) {
            return Some(DeferralStep::Evict { depth });
        }
        let kept = 1 + (share + 2 * self.pool_step(machine)) / KEY_BYTES;
        let waiting_keys = flow.stats().ready_keys.saturating_sub(flow.held_keys());
        (waiting_keys > kept).then_some(DeferralStep::Rewind { kept })
    }

    fn pool_step(&self, machine: &Machine) -> u64 {
        self.per_round(self.pool_bytes(machine)).min(POOL_STEP_BYTES)
    }

    /// The rounds in flight are not visible yet, so each one takes only a part of the available memory.
    fn per_round(&self, bytes: u64) -> u64 {
        whole_entries(bytes / 2 / self.concurrent_groups.max(1))
    }
}

/// Whether the window of KEYRATE, with the keys that it keeps in the index, may take more than `bytes_max`.
fn has_usage_to_hash(machine: &Machine, flow: &Flow, bytes_max: u64) -> bool {
    flow.hashable_bytes() > bytes_max && machine.rules().has(Rule::HashedUsage) && !flow.is_level7()
}

/// The number of queued entries that each lane keeps, if the index may take `bytes`.
fn depth_within(bytes: u64, flow: &Flow) -> u64 {
    (bytes / LANES_DIVISOR / ROW_BYTES / flow.width().max(1)).max(DEPTH_MIN)
}

/// The memory of an index that counts toward its group's share.
///
/// Keys with pending entries or a pause have bounds of their own, and must not keep other keys out. If their lanes can be
/// kept short, each is therefore left out with an average part of the index.
fn charged_bytes(flow: &Flow, may_defer: bool) -> u64 {
    let bytes = flow.look_ahead_bytes();
    let exempt = match may_defer {
        true => bytes / flow.width().max(1) * flow.held_keys(),
        false => flow.paused_key_bytes(),
    };
    bytes.saturating_sub(exempt) + flow.key_rate_bytes()
}

/// Rounds down to the memory of a whole number of entries.
fn whole_entries(bytes: u64) -> u64 {
    bytes - bytes % ENTRY_BYTES_MAX
}
