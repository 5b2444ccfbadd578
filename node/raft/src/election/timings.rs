//! The configured heartbeat interval and election timeouts.

use std::time::Duration;

/// The timing of elections, in milliseconds. All nodes of a cluster use the same.
///
/// A follower grants no vote for `election_max_ms` after it heard from a leader. If the leader's connections have
/// closed, an election starts then. If it is only silent, followers wait another
/// `election_min_ms..election_max_ms`. Slow links and disks extend these times by their measured latency.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimings {
    /// Between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout.
    pub election_min_ms: u64,
    /// The longest election timeout; also how long a quorum's acknowledgement counts.
    pub election_max_ms: u64,
}

impl Default for RaftTimings {
    fn default() -> Self {
        Self { heartbeat_ms: 150, election_min_ms: 300, election_max_ms: 450 }
    }
}

impl RaftTimings {
    pub(crate) fn election_min(&self) -> Duration {
        Duration::from_millis(self.election_min_ms)
    }

    /// The longest election timeout.
    pub fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }
}
