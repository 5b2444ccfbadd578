//! The hooks of this crate's planted bugs. Unless a test has planted its bug, a hook changes nothing.

use crate::error::Error;
use weir_env::planted::{Bug, planted};
use weir_stream::transfer::Decision;

/// [`Bug::TwoOwners`]: the source hands its slots over without freezing them, and so keeps accepting writes.
#[inline]
pub(crate) fn skips_freeze() -> bool {
    planted(Bug::TwoOwners)
}

/// Returns the destination's decision unchanged.
///
/// With [`Bug::ThawOnTimeout`], a failure to learn the decision counts as an abort.
#[inline]
pub(crate) fn destination_decision(decision: Result<Decision, Error>) -> Result<Decision, Error> {
    if planted(Bug::ThawOnTimeout) { decision.or(Ok(Decision::Aborted)) } else { decision }
}
