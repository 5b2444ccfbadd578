//! From a slot to whoever may answer for it: a local shard, or a redirect.
//!
//! While a migration hands a slot over, or a shard has no live leader (a leader that no quorum answers is none) its commands are held, unproposed,
//! for up to two elections, four of the longest election timeouts. How many may be held, and how many bytes of them, is bounded.

use super::redirect::{NO_LEADER, NOT_SERVED, Redirect, TOO_MANY_HELD};
use crate::telemetry::metrics::Metrics;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::topology::Topology;
use weir_config::Config;
use weir_env::time::{Instant, sleep, timeout_at};
use weir_raft::Peers;
use weir_shard::{ShardHandle, Shards};
use weir_stream::Slot;

/// What a command wants to do with a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// Change it.
    Write,
    /// Read it, linearizably.
    Read,
    /// Read it from any voter (after READONLY).
    FollowerRead,
}

/// The round trips and WAL writes that an election takes, with a margin.
pub(crate) const ELECTION_STEPS: u32 = 8;
/// A leader that loses its quorum only for a moment may cause no change of the topology.
const RECHECK: Duration = Duration::from_millis(250);
/// A stopping node waits for this long a pause in its redirects, at most [`QUIET_CHECKS_MAX`] times.
const QUIET: Duration = Duration::from_millis(50);
const QUIET_CHECKS_MAX: u32 = 8;

/// Routes slots to local replicas or to their leaders.
pub(crate) struct Router {
    pub(crate) config: Arc<Config>,
    pub(crate) topology: Topology,
    pub(crate) shards: Shards,
    pub(crate) peers: Peers,
    pub(crate) held: Held,
    pub(crate) metrics: Arc<Metrics>,
}

impl Router {
    /// The replicas on this node that it does not lead.
    pub(crate) fn followers(&self) -> Vec<ShardHandle> {
        self.shards.all().into_iter().filter(|shard| !shard.serving()).collect()
    }

    /// Waits until `followers` have applied all acknowledged writes, for at most half of the write timeout.
    pub(crate) async fn catch_up(&self, followers: Vec<ShardHandle>) {
        let limit = Duration::from_millis(self.config.write_timeout_ms / 2);
        let _ =
            timeout_at(Instant::now() + limit, join_all(followers.iter().map(ShardHandle::catch_up))).await;
    }

    /// How long a command waits for a leader at the measured latency.
    pub(crate) fn hold_max(&self) -> Duration {
        self.config.hold_max() + self.peers.extra_latency() * ELECTION_STEPS
    }

    /// Finds who answers for `slot`. Returns at once when this node does or when the leader is known; else
    /// holds the caller until then, `until` at the longest ([`Self::hold_max`] after the command
    /// came). `bytes` of it count against `held-bytes-max` while it is held.
    ///
    /// # Errors
    /// The redirect to answer with. Nothing was done.
    pub(crate) async fn route(
        &self,
        slot: Slot,
        access: Access,
        bytes: usize,
        until: Instant,
    ) -> Result<ShardHandle, Redirect> {
        match self.route_now(slot, access) {
            Some(route) => route,
            None => Box::pin(self.hold(slot, access, bytes, until)).await,
        }
    }

    /// Where to send a command that was not done here. Never back to this node: if it serves the slot (again)
    /// by now, the answer is `TRYAGAIN`. Held as [`Self::route`] does.
    pub(crate) async fn redirect(&self, slot: Slot, until: Instant) -> Redirect {
        match self.route(slot, Access::Write, 0, until).await {
            Ok(_) => Redirect::TryAgain,
            Err(redirect) => redirect,
        }
    }

    /// The answer if it is known without waiting.
    pub(crate) fn route_now(&self, slot: Slot, access: Access) -> Option<Result<ShardHandle, Redirect>> {
        let view = self.topology.view();
        let Some(shard) = view.shard_of(slot) else {
            // Before the map is known everything waits; a slot without owner in a known map does not.
            return (view.map.epoch > 0).then_some(Err(NOT_SERVED));
        };
        if let Some(local) = self.shards.get(shard.id)
            && (local.serving() || access == Access::FollowerRead && shard.replicas.contains(&view.me))
        {
            return (!local.is_paused(|slots| slots.contains(slot))).then_some(Ok(local));
        }
        // The slot has arrived here before the new map. A redirect would only come back.
        let arrived = view.map.migration().and_then(|migration| self.shards.get(migration.to));
        if arrived.is_some_and(|local| local.serving() && local.machine(|machine| machine.owns(slot))) {
            return None;
        }
        let leader = view.live_leader(shard.id).filter(|leader| leader.number != view.me)?;
        Some(Err(Redirect::Moved {
            node: leader.number,
            slot,
            host: leader.host.clone(),
            port: leader.port,
            tls_port: view.map.client_port(leader, true),
        }))
    }

    /// After this node has transferred its shards, waits until active clients have their replies and have followed
    /// their redirects. A connection that closed earlier would leave its last write without an outcome.
    pub(crate) async fn redirects_settled(&self) {
        let redirects = || self.metrics.errors().get("MOVED").copied();
        let unanswered = |shard: &ShardHandle| !shard.serving() && shard.unanswered().commands > 0;
        for _ in 0..QUIET_CHECKS_MAX {
            let before = redirects();
            sleep(QUIET).await;
            if redirects() == before && self.held.commands() == 0 && !self.shards.all().iter().any(unanswered)
            {
                return;
            }
        }
    }

    async fn hold(
        &self,
        slot: Slot,
        access: Access,
        bytes: usize,
        until: Instant,
    ) -> Result<ShardHandle, Redirect> {
        let Some(_place) = self.held.enter(bytes) else {
            self.metrics.cluster_down.inc();
            return Err(TOO_MANY_HELD);
        };
        let mut changed = self.topology.changed();
        loop {
            changed.borrow_and_update();
            if let Some(route) = self.route_now(slot, access) {
                return route;
            }
            let now = Instant::now();
            if now >= until
                || matches!(timeout_at(until.min(now + RECHECK), changed.changed()).await, Ok(Err(_)))
            {
                self.metrics.cluster_down.inc();
                return Err(NO_LEADER);
            }
        }
    }
}

/// Counts what is held, against its bounds. Clones share the count.
#[derive(Debug, Clone)]
pub struct Held {
    now: Arc<parking_lot::Mutex<(usize, usize)>>,
    commands_max: usize,
    bytes_max: usize,
}

/// A place among the held commands; given back when dropped.
#[derive(Debug)]
pub struct HeldPlace<'a> {
    held: &'a Held,
    bytes: usize,
}

impl Held {
    /// Bounds: `held-commands-max` and `held-bytes-max`.
    pub fn new(commands_max: usize, bytes_max: usize) -> Self {
        Held { now: Arc::default(), commands_max, bytes_max }
    }

    /// A place, unless a bound is reached.
    pub fn enter(&self, bytes: usize) -> Option<HeldPlace<'_>> {
        let mut now = self.now.lock();
        if now.0 >= self.commands_max || now.1 + bytes > self.bytes_max {
            return None;
        }
        *now = (now.0 + 1, now.1 + bytes);
        Some(HeldPlace { held: self, bytes })
    }

    /// Number held now.
    pub fn commands(&self) -> usize {
        self.now.lock().0
    }
}

impl Drop for HeldPlace<'_> {
    fn drop(&mut self) {
        let mut now = self.held.now.lock();
        *now = (now.0 - 1, now.1 - self.bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn held_commands_are_bounded_by_count_and_bytes_and_places_come_back() {
        let held = Held::new(2, 100);
        let first = held.enter(60);
        assert!(first.is_some());
        assert!(held.enter(60).is_none());
        let _second = held.enter(40);
        assert!(held.enter(0).is_none());
        drop(first);
        assert!(held.enter(60).is_some());
    }
}
