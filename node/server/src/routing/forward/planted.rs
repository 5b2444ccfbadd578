//! Hooks for the bugs that the simulator plants in forwarding, to prove that its checks find them.

use super::Forwarded;
use weir_env::planted::{Bug, planted};

/// Whether to send a write again after its reply was lost, which may apply it twice. Correct code finds out its outcome.
#[inline]
pub(super) fn resends_unanswered_write(work: &Forwarded) -> bool {
    matches!(work, Forwarded::Write(..)) && planted(Bug::ForwardAgain)
}
