//! Maps a slot to the local replica that can serve it, or to a redirect.
//!
//! A command is *held*, without being proposed, while a migration hands its slot over or its shard has no live leader. A
//! leader that has lost its quorum does not count as live. The command is held for up to two elections, which is four times
//! the longest election timeout. `held-commands-max` and `held-bytes-max` limit how much is held.
//!
//! A migration also pauses its slots before the handover, repeatedly. A held command gets extra time for such a pause,
//! and runs when it ends, even if the next has begun.

use super::redirect::{NO_LEADER, NOT_SERVED, Redirect, TOO_MANY_HELD};
use crate::telemetry::metrics::Metrics;
use futures_util::future::join_all;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::topology::Topology;
use weir_config::Config;
use weir_env::mark;
use weir_env::time::{Instant, sleep, timeout_at};
use weir_membership::departure::is_removal_due;
use weir_raft::Peers;
use weir_shard::{ShardHandle, Shards};
use weir_stream::Slot;
use weir_stream::transfer::SlotSet;

/// What a command wants to do with a slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// A write, which needs the leader.
    Write,
    /// A linearizable read, which needs the leader.
    Read,
    /// A read that any voter may serve, because the client has sent READONLY.
    FollowerRead,
}

/// The number of round trips and WAL writes that an election takes, with a margin.
pub(crate) const ELECTION_STEPS: u32 = 8;
/// How often a held command is routed again without a topology change. A leader that loses its quorum only briefly may
/// recover without causing one.
const RECHECK: Duration = Duration::from_millis(250);
/// A stopping node waits until it has sent no redirect for this long, and checks at most [`QUIET_CHECKS_MAX`] times.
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
            timeout_at!(Instant::now() + limit, join_all(followers.iter().map(ShardHandle::catch_up))).await;
    }

    /// How long a command may wait for a leader. The configured time is extended by the measured latency between nodes.
    pub(crate) fn hold_max(&self) -> Duration {
        self.config.hold_max() + self.peers.extra_latency() * ELECTION_STEPS
    }

    /// Whether `shard` has a leader that this node cannot call, while it can call a majority of the replicas. Such a leader
    /// hands over within seconds, which a forwarded command waits for.
    pub(crate) fn awaits_sick_leader(&self, shard: ShardId) -> bool {
        let view = self.topology.view();
        view.leader(shard).is_some_and(|leader| !view.reachable(leader.number))
            && view.map.shard(shard).is_some_and(|shard| view.reaches_majority(&shard.replicas))
    }

    /// Returns the local replica that serves `slot`. If no node is known to serve it, waits for one up to the deadline `until`,
    /// which is [`Self::hold_max`] after the command arrived, or longer for a migration. Meanwhile `bytes` count against `held-bytes-max`.
    ///
    /// # Errors
    /// The redirect to reply with. The command had no effect.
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

    /// Returns the redirect for a command that the local replica has rejected. It never names this node: if this node serves
    /// the slot by now, the result is `TRYAGAIN`. It waits for a leader as [`Self::route`] does.
    pub(crate) async fn redirect(&self, slot: Slot, until: Instant) -> Redirect {
        match self.route(slot, Access::Write, 0, until).await {
            Ok(_) => Redirect::TryAgain,
            Err(redirect) => redirect,
        }
    }

    /// Like [`Self::route`], but returns `None` instead of waiting.
    pub(crate) fn route_now(&self, slot: Slot, access: Access) -> Option<Result<ShardHandle, Redirect>> {
        let is_paused = |local: &ShardHandle| local.is_paused(|slots| slots.contains(slot));
        self.route_ignoring_pause(slot, access).filter(|route| !route.as_ref().is_ok_and(is_paused))
    }

    fn route_ignoring_pause(&self, slot: Slot, access: Access) -> Option<Result<ShardHandle, Redirect>> {
        let view = self.topology.view();
        let Some(shard) = view.shard_of(slot) else {
            // Commands wait until the node has a cluster map. Once it has one, a slot without an owner is an error.
            return (view.map.epoch > 0).then_some(Err(NOT_SERVED));
        };
        if let Some(local) = self.shards.get(shard.id)
            && (local.serving() || access == Access::FollowerRead && shard.replicas.contains(&view.me))
        {
            return Some(Ok(local));
        }
        // A migration has moved the slot here, but the map does not show it yet. The old owner would redirect the client back.
        let arrived = view.map.migration().and_then(|migration| self.shards.get(migration.to));
        if arrived.is_some_and(|local| local.serving() && local.machine(|machine| machine.owns(slot))) {
            return None;
        }
        // Peers do not reply to a removed node, so it would wait for a live leader in vain.
        let is_leaving = || view.map.is_removed(view.me) || is_removal_due(&view.map, view.me);
        let leader =
            view.leader_for_clients(shard.id).or_else(|| view.leader(shard.id).filter(|_| is_leaving()));
        let leader = leader.filter(|leader| leader.number != view.me)?;
        Some(Err(Redirect::Moved {
            node: leader.number,
            slot,
            host: leader.host.clone(),
            port: leader.port,
            tls_port: view.map.client_port(leader, true),
        }))
    }

    /// After this node has transferred its leaderships, waits until active clients have their replies and have followed their
    /// redirects. If their connections closed earlier, they would not learn the outcome of their last writes.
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
        let touches = |slots: &SlotSet| slots.contains(slot);
        let mut changed = self.topology.changed();
        // `until` may have passed while earlier commands of the pipeline ran.
        let handover_deadline = until.max(Instant::now() + self.hold_max());
        let (mut deadline, mut pause_has_ended) = (until, false);
        loop {
            changed.borrow_and_update();
            let paused = match self.route_ignoring_pause(slot, access) {
                // The next pause may have begun before this task was scheduled.
                Some(Ok(local)) if !pause_has_ended && local.is_paused(touches) => Some(local),
                Some(route) => return route,
                None => None,
            };
            if let Some(local) = &paused {
                let is_frozen = !local.machine(|machine| machine.owns(slot));
                let extra = if is_frozen { Duration::ZERO } else { weir_migration::PAUSE_MAX };
                deadline = deadline.max(handover_deadline + extra);
            }
            let pause_end = async {
                match &paused {
                    Some(local) => local.unpaused(touches).await,
                    None => std::future::pending().await,
                }
            };
            let now = Instant::now();
            if now >= deadline {
                break;
            }
            pause_has_ended = tokio::select! {
                biased;
                () = pause_end => true,
                change = timeout_at!(deadline.min(now + RECHECK), changed.changed()) => match change {
                    Ok(Err(_)) => break,
                    _ => false,
                },
            };
        }
        self.metrics.cluster_down.inc();
        Err(NO_LEADER)
    }
}

/// Counts the commands that wait for a leader, and enforces their limits. Clones share the count.
#[derive(Debug, Clone)]
pub struct Held {
    /// The number of held commands, and their total size.
    now: Arc<parking_lot::Mutex<(usize, usize)>>,
    commands_max: usize,
    bytes_max: usize,
}

/// Counts one command as held until it is dropped.
#[derive(Debug)]
pub struct HeldPlace<'a> {
    held: &'a Held,
    bytes: usize,
}

impl Held {
    /// The limits are the settings `held-commands-max` and `held-bytes-max`.
    pub fn new(commands_max: usize, bytes_max: usize) -> Self {
        Held { now: Arc::default(), commands_max, bytes_max }
    }

    /// Counts a command of size `bytes` as held. Returns `None` if that would exceed a limit.
    pub fn enter(&self, bytes: usize) -> Option<HeldPlace<'_>> {
        let mut now = self.now.lock();
        if now.0 >= self.commands_max || now.1 + bytes > self.bytes_max {
            mark!("too many held commands");
            return None;
        }
        *now = (now.0 + 1, now.1 + bytes);
        Some(HeldPlace { held: self, bytes })
    }

    /// The number of commands that are currently held.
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
    fn held_commands_are_limited_by_count_and_bytes_and_released_on_drop() {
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
