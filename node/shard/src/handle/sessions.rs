//! Keeps the late writes of a client session from taking effect. See ADR 0056.

use crate::handle::ShardHandle;
use crate::planted;
use crate::request::sessions::SessionId;
use crate::request::{Answer, ReadMode};
use weir_env::time::{Duration, sleep};
use weir_stream::{Query, Reply, Slot};

/// How often a revocation checks whether the session's requests have ended.
const REVOKE_POLL: Duration = Duration::from_millis(5);

/// What a session knew about one shard when it was opened.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct SessionClaim {
    /// The session.
    pub id: SessionId,
    /// The term of the shard's leader, or 0 if it had none.
    pub term: u64,
    /// The last migration that had moved slots.
    pub migration: u64,
}

impl ShardHandle {
    /// Returns the handle through which to submit the session's writes, or `None` if the session has ended for this shard.
    /// A revocation waits for that handle, so drop it once they are submitted.
    ///
    /// This does not depend on the format level, because a node that knows of a finalize can revoke a session at once.
    #[doc(hidden)]
    pub fn for_session(&self, claim: SessionClaim) -> Option<ShardHandle> {
        let core = &self.0.core;
        let map = core.node.services()?.topology.map();
        if planted::admits_ended_sessions() {
            return Some(self.clone());
        }
        // An earlier leader, or another owner of the slot, may have revoked it.
        if claim.term != core.status.term() || claim.migration < map.last_migration() {
            return None;
        }
        Some(ShardHandle(self.0.clone(), Some(core.sessions.admit(claim.id)?)))
    }

    /// Ends a session. After an OK, none of its writes to `slot` can be logged after a write that is submitted later.
    /// Returns [`Answer::Moved`] unless this replica leads the shard that owns `slot`.
    #[doc(hidden)]
    pub async fn revoke_session(&self, id: SessionId, slot: Slot) -> Answer {
        let running = self.0.core.sessions.revoke(id, self.0.core.clock.now_ms());
        while running.strong_count() > 1 {
            // This ends the session's blocked commands.
            self.review_waiters();
            sleep(REVOKE_POLL).await;
        }
        // The session may belong to a later term, which a deposed leader does not know yet.
        let confirmation = self.read(Query::KeyCount, ReadMode::Leader, None, None).await;
        if matches!(confirmation, Answer::Reply { .. }) && self.machine(|machine| machine.owns(slot)) {
            Answer::Reply { reply: Reply::Ok, index: 0 }
        } else {
            Answer::Moved
        }
    }
}
