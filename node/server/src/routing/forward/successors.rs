//! Gives a new leader one attempt, even if a command's time to wait for a leader ran out while it was elsewhere.
//!
//! An old leader behind a slow link can take longer to reject a command than its successor takes to be elected.

use super::{Forwarder, planted};
use std::collections::BTreeMap;
use weir_cluster::ShardId;
use weir_env::time::Instant;

/// The latest term in which a command has seen a leader of each of its shards.
#[derive(Default)]
pub(super) struct Successors(BTreeMap<ShardId, u64>);

impl Successors {
    /// Only the leaders after the present one of `shard` count as new.
    pub(super) fn of(forwarder: &Forwarder, shard: ShardId) -> Successors {
        let mut successors = Successors::default();
        successors.has_new_leader(forwarder, [shard]);
        successors
    }

    /// Whether to try again after a failed attempt. Past the deadline `until`, that needs a new leader. Elections that never
    /// end extend the deadline by one write timeout at most.
    pub(super) fn may_retry(
        &mut self,
        forwarder: &Forwarder,
        shards: impl IntoIterator<Item = ShardId>,
        until: Instant,
    ) -> bool {
        let is_new = self.has_new_leader(forwarder, shards) && !planted::waits_for_old_leader();
        let now = Instant::now();
        now < until || is_new && now < until + forwarder.write_timeout()
    }

    /// Whether one of the `shards` has got a leader since the previous call.
    fn has_new_leader(&mut self, forwarder: &Forwarder, shards: impl IntoIterator<Item = ShardId>) -> bool {
        let (view, mut is_new) = (forwarder.router.topology.view(), false);
        for shard in shards.into_iter().filter(|shard| view.live_leader(*shard).is_some()) {
            let term = view.leadership(shard).term;
            is_new |= self.0.insert(shard, term).is_none_or(|known| known < term);
        }
        is_new
    }
}
