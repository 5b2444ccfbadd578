//! Hooks for the bugs that tests plant in this crate; see [`weir_env::planted`].
//!
//! Unless its bug is planted, a hook returns `false` or the value that it was given. Release builds contain no bugs, so
//! the hooks compile to nothing there.

use std::time::Duration;
use weir_env::planted::{Bug, planted};
use weir_raft::Roster;

/// `reused-raft-id`: a replacement node takes the number of the node that it replaces.
#[inline]
pub(crate) fn reuses_raft_id() -> bool {
    planted(Bug::ReusedRaftId)
}

/// `abandoned-joint`: a leader that finds its group in a joint configuration does not finish the change.
#[inline]
pub(crate) fn abandons_joint_configuration(roster: &Roster) -> bool {
    planted(Bug::AbandonedJoint) && roster.configs.len() > 1
}

/// `early-promotion`: the leader does not wait for learners to catch up.
#[inline]
pub(crate) fn promotion_wait(wait: Duration) -> Duration {
    if planted(Bug::EarlyPromotion) { Duration::ZERO } else { wait }
}

/// `early-promotion`: learners become voters whether or not they have caught up.
#[inline]
pub(crate) fn ready_for_promotion(ready: bool) -> bool {
    ready || planted(Bug::EarlyPromotion)
}

/// `no-fence`: a node keeps running after it learns that its directory was rolled back. Fencing is also off for three
/// other bugs, because it would hide their effects from the checks under test.
#[inline]
pub(crate) fn skips_fencing() -> bool {
    [Bug::NoFence, Bug::VoteInMemory, Bug::NoSync, Bug::ReusedRaftId].into_iter().any(planted)
}

/// `skip-shard-repair`: automatic repair moves only the metadata group.
#[inline]
pub(crate) fn skips_shard_repair() -> bool {
    planted(Bug::SkipShardRepair)
}

/// `plan-by-count`: a drain, a removal or a rebalance knows no sizes.
#[inline]
pub(crate) fn plans_by_count() -> bool {
    planted(Bug::PlanByCount)
}
