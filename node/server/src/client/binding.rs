//! A connection's session, which binds its writes to the leaders that the shards had when it was opened. See ADR 0056.

use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_cluster::map::ClusterMap;
use weir_cluster::topology::View;
use weir_shard::{Answer, SessionClaim, SessionId};

/// The reply to a write whose session has ended.
pub(crate) const NO_SESSION: &str = "NOSESSION not executed, because this connection's session was revoked or a leader has \
                                     changed: send CLIENT SESSION, and repeat the command";

/// What CLIENT SESSION has recorded.
#[derive(Debug)]
pub(crate) struct Binding {
    id: SessionId,
    migration: u64,
    /// The version of the shared settings.
    settings: u64,
    /// The term of each shard that had a leader, in the order of the shards.
    terms: Vec<(ShardId, u64)>,
}

impl Binding {
    pub(crate) fn new(id: SessionId, view: &View) -> Binding {
        let leaderships = view.map.shards.iter().map(|shard| (shard.id, view.leadership(shard.id)));
        // Until a term has its leader, the leader of an earlier one may still confirm a revocation.
        let led = leaderships.filter(|(_, leadership)| leadership.leader.is_some());
        let terms = led.map(|(shard, leadership)| (shard, leadership.term)).collect();
        Binding {
            id,
            migration: view.map.last_migration(),
            settings: view.map.shared_settings.version(),
            terms,
        }
    }

    pub(crate) fn claim(&self, shard: ShardId) -> SessionClaim {
        let term = self.terms.binary_search_by_key(&shard, |(id, _)| *id).map_or(0, |at| self.terms[at].1);
        SessionClaim { id: self.id, term, migration: self.migration }
    }

    /// Whether `view` shows no reason for the leader of `shard` to refuse the session.
    pub(crate) fn is_current(&self, view: &View, shard: ShardId) -> bool {
        self.claim(shard).term == view.leadership(shard).term && self.migration == view.map.last_migration()
    }

    /// Whether the session may propose a change of the users, functions or settings that is based on `map`.
    pub(crate) fn may_change(&self, map: &ClusterMap) -> bool {
        !map.level().has(Feature::Level10)
            || !map.shared_settings.may_have_made(revocation_id(self.id), self.settings)
    }
}

/// The ID of the empty change of the settings that ends a session's changes of the cluster map.
pub(crate) fn revocation_id(session: SessionId) -> u64 {
    session.0 as u64
}

/// The outcome of a write whose session has ended.
pub(crate) fn expired() -> Answer {
    Answer::Reply { reply: weir_command::error(NO_SESSION), index: 0 }
}

/// Whether this is the result of [`expired`].
pub(crate) fn is_expired(answer: &Answer) -> bool {
    matches!(answer, Answer::Reply { reply, .. } if *reply == weir_command::error(NO_SESSION))
}
