//! Recognizes the calls that have waited for this node while it was stalled. See ADR 0056.
//!
//! Each reply has the number of the leader's stalls, and each call with writes has the last number that the caller has seen.
//! A call with another number may be older than the last stall, and its client may have left since.

use super::wire::Tracking;
use crate::client::stalls::{Stalls, UNREAD_BYTES_MAX};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_raft::NodeId;

/// Receiving a very large call may itself stall a leader. Once it has been returned this often, it runs whatever happens.
const LARGE_RETURNS_MAX: u32 = 3;

/// Whether the leader may refuse a call as stale that has been returned `returns` times.
pub(super) fn is_checked(returns: u32, bytes: impl FnOnce() -> usize) -> bool {
    returns < LARGE_RETURNS_MAX || bytes() <= UNREAD_BYTES_MAX
}

/// The stalls of this node and of the leaders that it calls.
pub(crate) struct StallCounts {
    own: Arc<Stalls>,
    /// A random number that is added to this node's count, so that the counts of its earlier processes do not match it.
    offset: u32,
    leaders: Mutex<BTreeMap<NodeId, u64>>,
}

impl StallCounts {
    pub(crate) fn new(own: Arc<Stalls>, offset: u32) -> StallCounts {
        StallCounts { own, offset, leaders: Mutex::default() }
    }

    pub(super) fn own(&self) -> u64 {
        // Callers assume 0 until their first reply.
        match self.own.count() {
            0 => 0,
            count => count + u64::from(self.offset),
        }
    }

    /// The number in the last reply from `leader`.
    pub(super) fn of(&self, leader: NodeId) -> u64 {
        self.leaders.lock().get(&leader).copied().unwrap_or(0)
    }

    pub(super) fn note(&self, leader: NodeId, stalls: u64) {
        self.leaders.lock().insert(leader, stalls);
    }

    /// Whether a call must go back to its caller.
    pub(super) fn is_stale(&self, tracking: Option<Tracking>) -> bool {
        tracking.and_then(|tracking| tracking.seen_stalls).is_some_and(|seen| seen != self.own())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    #[tokio::test(start_paused = true)]
    async fn the_counts_of_two_processes_match_only_without_a_stall() {
        let stalls = Arc::new(Stalls::default());
        let [old, new] = [100, 900].map(|offset| StallCounts::new(stalls.clone(), offset));
        stalls.tick();
        assert_eq!([old.own(), new.own()], [0, 0]);
        weir_env::time::sleep(Duration::from_secs(1)).await;
        assert_eq!([old.own(), new.own()], [101, 901]);
    }

    #[test]
    fn only_a_large_call_that_is_returned_again_and_again_stops_being_checked() {
        assert!(is_checked(100, || UNREAD_BYTES_MAX));
        assert!(is_checked(LARGE_RETURNS_MAX - 1, || usize::MAX));
        assert!(!is_checked(LARGE_RETURNS_MAX, || usize::MAX));
    }
}
