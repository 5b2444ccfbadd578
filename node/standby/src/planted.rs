//! The hooks of this crate's planted bugs. Unless a test has planted its bug, a hook changes nothing.

use crate::protocol::Origin;
use weir_cluster::map::pairing::Role;
use weir_env::planted::{Bug, planted};
use weir_stream::transfer::{Fragment, Relation};

/// [`Bug::TwoPrimaries`]: a standby that is being promoted takes over before its primary has stopped taking writes.
#[inline]
pub(crate) fn takes_over_at_once(role: Role) -> bool {
    planted(Bug::TwoPrimaries) && role == Role::Promoting
}

/// Returns the chunks of a round, each of which becomes one log entry.
///
/// With [`Bug::HalfTransaction`], each fragment becomes a chunk of its own.
#[inline]
pub(crate) fn chunks(chunks: Vec<Vec<Fragment>>) -> Vec<Vec<Fragment>> {
    if planted(Bug::HalfTransaction) {
        return chunks.into_iter().flatten().map(|fragment| vec![fragment]).collect();
    }
    chunks
}

/// Returns whether a chunk is staged until its round is complete.
///
/// With [`Bug::PublishBySection`] or [`Bug::HalfTransaction`], only the last chunk of a round is.
#[inline]
pub(crate) fn stages_chunk(stages: bool, is_last: bool) -> bool {
    if planted(Bug::PublishBySection) || planted(Bug::HalfTransaction) { stages && is_last } else { stages }
}

/// Returns whether a chunk ends its round. With [`Bug::HalfTransaction`], every chunk does.
#[inline]
pub(crate) fn ends_round(is_last: bool) -> bool {
    is_last || planted(Bug::HalfTransaction)
}

/// Returns whether the primary's users and functions are older than the standby's.
///
/// With [`Bug::FollowRollback`], the standby never notices that they are.
#[inline]
pub(crate) fn catalog_rolled_back(rolled_back: bool) -> bool {
    rolled_back && !planted(Bug::FollowRollback)
}

/// Returns how the primary's history relates to the standby's.
///
/// With [`Bug::FollowRollback`], a primary that has lost writes treats the relation as unknown.
#[inline]
pub(crate) fn relation(relation: Option<Relation>) -> Option<Relation> {
    match relation {
        Some(Relation::RolledBack) if planted(Bug::FollowRollback) => None,
        _ => relation,
    }
}

/// [`Bug::TrustVersions`]: the primary compares keys by version if the standby offers it, although the two histories
/// do not prove that equal versions mean equal contents.
#[inline]
pub(crate) fn trusts_unproven_versions(is_offered: bool) -> bool {
    planted(Bug::TrustVersions) && is_offered
}

/// Returns the origin of a round, which names the users and functions that the standby must have for it.
///
/// With [`Bug::LagWithoutCatalog`], the standby ignores the origin, and reports the round without them.
#[inline]
pub(crate) fn catalog_origin(origin: Option<Origin>) -> Option<Origin> {
    if planted(Bug::LagWithoutCatalog) { None } else { origin }
}

/// Returns the time from which a promoted standby continues, which is the primary's.
///
/// With [`Bug::OwnClockAfterPromotion`], the standby jumps to its own wall clock if that is ahead.
#[inline]
pub(crate) fn time_after_promotion(primary_ms: u64, wall_ms: u64) -> u64 {
    if planted(Bug::OwnClockAfterPromotion) { primary_ms.max(wall_ms) } else { primary_ms }
}
