//! Extends the write timeout while the log makes progress, so that large or slow writes get their real reply
//! instead of `UNKNOWN`.

use crate::state::Core;
use weir_env::time::{Duration, Instant};
use weir_raft::Group;

/// Watches whether a shard's proposals are advancing.
pub(crate) struct Progress {
    group: Group,
    write_timeout: Duration,
    committed: u64,
    committed_at: Instant,
}

impl Progress {
    pub(crate) fn new(group: Group, write_timeout: Duration) -> Self {
        Self { group, write_timeout, committed: 0, committed_at: Instant::now() }
    }

    /// Restarts the write timeout while a quorum responds and entries are being sent, committed or applied.
    pub(crate) fn extend_deadlines(&mut self, core: &Core, now: Instant) {
        let Some(oldest) = core.proposals.in_flight().oldest() else { return };
        let committed = self.group.status().borrow().committed;
        if committed > self.committed {
            (self.committed, self.committed_at) = (committed, now);
        }
        let waited = now.saturating_duration_since(oldest.max(self.committed_at));
        if core.may_propose() && (committed > core.applied.index() || waited <= self.group.commit_allowance())
        {
            core.proposals.in_flight().postpone(now + self.write_timeout);
        }
    }
}
