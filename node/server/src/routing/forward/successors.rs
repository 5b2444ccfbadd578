//! Gives a new leader one attempt, even if a command's time to wait for a leader ran out while it was elsewhere.
//!
//! An old leader behind a slow link can take longer to reject a command than its successor takes to be elected.

use super::{Forwarder, planted};
use weir_cluster::ShardId;
use weir_env::time::Instant;

/// The leaders that one command has met.
#[derive(Default)]
pub(super) struct Successors {
    /// The highest sum of their terms.
    terms: u64,
}

impl Successors {
    /// Whether to try again after a failed attempt. Past the deadline `until`, all `shards` must have a leader, and one of
    /// those must be new. Elections that never end extend the deadline by one write timeout at most.
    pub(super) fn may_retry(
        &mut self,
        forwarder: &Forwarder,
        shards: impl IntoIterator<Item = ShardId>,
        until: Instant,
    ) -> bool {
        let (view, now) = (forwarder.router.topology.view(), Instant::now());
        let term = |shard| view.live_leader(shard).map(|_| view.leadership(shard).term);
        let terms = shards.into_iter().map(term).sum::<Option<u64>>().unwrap_or(0);
        let is_new = terms > self.terms && !planted::waits_for_old_leader();
        self.terms = self.terms.max(terms);
        now < until || is_new && now < until + forwarder.write_timeout()
    }
}
