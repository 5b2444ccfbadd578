//! Moves leadership to the nodes that are best suited for it. See ADR 0055.
//!
//! A leader hands its groups to a voter with a better [`Rank`], at once if its sickness affects clients. Each shard
//! returns to its preferred leader, which is its first replica, once that node is fit and has caught up. To prevent
//! flapping, shards return one at a time, and never right after an election. A shard whose membership is changing is left
//! to its reconciler, unless its leader is sick.

use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::health::{Failure, Rank};
use weir_cluster::topology::{Health, Topology, View};
use weir_env::mark;
use weir_env::time::{Instant, sleep, timeout_at};
use weir_raft::{Group, GroupStatus, NodeId};
use weir_shard::{ShardHandle, Shards};
use weir_stream::Command;

const CHECK_INTERVAL: Duration = Duration::from_millis(500);
/// After its leader has changed, a group is not transferred for this long, unless that leader is sick.
const SETTLED_AFTER: Duration = Duration::from_secs(2);
/// The target must have been caught up in this many consecutive checks.
const CAUGHT_UP_CHECKS_MIN: u32 = 3;
/// A follower that is at most this many entries behind can count as caught up. The transfer itself waits for the rest.
pub(crate) const LAG_MAX: u64 = 256;
/// After an attempted transfer, this node does not try the same group and target again for this long.
const PAUSE_AFTER_FAILURE: Duration = Duration::from_secs(10);
/// The same if this node is sick.
const PAUSE_WHILE_SICK: Duration = Duration::from_secs(2);
/// A leader counts as sick if its heartbeats arrive, but for this long no other call to a majority has. After a partition,
/// those calls succeed sooner than that.
const UNHEARD_FOR: Duration = Duration::from_millis(900);
/// Replaces [`CHECK_INTERVAL`] while this node may be sick.
const SICK_CHECK_INTERVAL: Duration = Duration::from_millis(100);

/// Watches the groups that this node leads.
pub(crate) struct Balancer {
    meta: Group,
    shards: Shards,
    topology: Topology,
    states: BTreeMap<u32, GroupState>,
}

/// Why a group is handed over.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Reason {
    /// This node is sick.
    Sick,
    /// The target has a better rank.
    Better,
    /// The target is the preferred leader.
    Preferred,
}

impl Balancer {
    pub(crate) fn new(meta: Group, shards: Shards, topology: Topology) -> Balancer {
        Balancer { meta, shards, topology, states: BTreeMap::new() }
    }

    /// Runs until the node stops.
    pub(crate) async fn run(mut self) {
        loop {
            self.pause().await;
            let view = self.topology.view();
            let mut led: Vec<Group> = self.shards.all().iter().map(|shard| shard.group().clone()).collect();
            led.push(self.meta.clone());
            self.states.retain(|id, _| led.iter().any(|group| group.id().0 == *id));
            led.retain(|group| group.status().borrow().is_leader);
            let mut transfers = Vec::new();
            for group in &led {
                let Some((to, reason)) = self.check(&view, group) else { continue };
                if reason != Reason::Preferred || transfers.is_empty() {
                    transfers.push((group, to, reason));
                }
            }
            join_all(transfers.iter().map(|(group, to, reason)| self.transfer(group, *to, *reason))).await;
            for (group, to, _) in transfers {
                let state = self.states.entry(group.id().0).or_default();
                state.tried.insert(to, Instant::now());
                state.target = None;
            }
        }
    }

    /// Waits for the next check, which is early if this node may have fallen sick.
    async fn pause(&self) {
        let is_sick = || {
            let view = self.topology.view();
            let is_cut_off = |shard: &ShardHandle| {
                let status = shard.group().status();
                let status = status.borrow();
                status.is_leader && !view.reaches_majority(&status.voters)
            };
            view.symptom(view.me).is_some() || self.shards.all().iter().any(is_cut_off)
        };
        if is_sick() {
            return sleep(SICK_CHECK_INTERVAL).await;
        }
        let mut changed = self.topology.changed();
        let _ = timeout_at!(Instant::now() + CHECK_INTERVAL, changed.wait_for(|_| is_sick())).await;
    }

    /// Returns the node to which the group should be transferred now, if there is one.
    fn check(&mut self, view: &View, group: &Group) -> Option<(NodeId, Reason)> {
        let status = group.status().borrow().clone();
        let state = self.states.entry(group.id().0).or_default();
        let committed_before = state.follow(view, &status);
        if group.is_transferring() {
            return None;
        }
        if view.symptom(view.me).is_some() || state.is_unheard() {
            return state.successor(view, group).map(|node| (node, Reason::Sick));
        }
        // A sick leader's quorum comes and goes, so only a healthy one waits for it.
        if !status.quorum_alive {
            return None;
        }
        // On a slow link even one entry can take long, and the group accepts no writes during a transfer.
        let needed = committed_before.max(status.last_index.saturating_sub(LAG_MAX));
        let Some((to, reason)) = better_leader(view, group, needed) else {
            state.target = None;
            return None;
        };
        let checks = state.target.filter(|(node, _)| *node == to).map_or(1, |(_, checks)| checks + 1);
        state.target = Some((to, checks));
        let shard = ShardId::of(group.id()).and_then(|id| self.shards.get(id));
        if let Some(shard) = shard.filter(|_| checks == 1) {
            // On an idle shard, nothing else would show whether the target can store an entry.
            drop(shard.write(Command::ExpireDue { keys: Vec::new() }, None, None));
        }
        let is_due = state.settled_at.is_some_and(|at| Instant::now() >= at)
            && !state.has_tried(to, PAUSE_AFTER_FAILURE);
        (is_due && checks >= CAUGHT_UP_CHECKS_MIN).then_some((to, reason))
    }

    async fn transfer(&self, group: &Group, to: NodeId, reason: Reason) {
        let (id, me) = (group.id().0, self.topology.view().me);
        match (reason, ShardId::of(group.id())) {
            (Reason::Preferred, Some(shard)) => {
                mark!("leadership returns to the preferred node");
                tracing::info!(shard = shard.0, to, "transferring leadership to the preferred leader");
            }
            (Reason::Sick, _) => {
                tracing::info!(group = id, to, "transferring leadership, because this node is sick")
            }
            _ => tracing::info!(group = id, to, "transferring leadership to a node that is better suited"),
        }
        let term = group.status().borrow().term;
        // The peers' reports vouch for the successor of a sick leader, whose own calls may fail.
        let result =
            if reason == Reason::Sick { group.abdicate(to).await } else { group.transfer_leader(to).await };
        let has_begun = group.is_transferring() || group.status().borrow().term > term;
        if let Err(error) = &result {
            tracing::debug!(group = id, to, %error, "leadership transfer failed");
        }
        // A sick node may be unable to hear that its successor has taken over.
        let failed = if reason == Reason::Sick { Some(me) } else { result.is_err().then_some(to) };
        if let Some(node) = failed.filter(|_| has_begun) {
            self.topology.with_failures(|failures| failures.add(node, Failure::Stall, Instant::now()));
            self.topology.touch();
        }
    }
}

#[derive(Default)]
struct GroupState {
    term: u64,
    settled_at: Option<Instant>,
    /// The commit index at the previous check.
    committed: u64,
    /// The node that should lead, and the number of consecutive checks in which it was caught up.
    target: Option<(NodeId, u32)>,
    /// When a transfer to each node was last attempted.
    tried: BTreeMap<NodeId, Instant>,
    /// While no majority of the voters is reachable: when heartbeats were first and last seen to reach one all the same.
    unheard: Option<(Instant, Instant)>,
}

impl GroupState {
    /// Returns the commit index at the previous check.
    fn follow(&mut self, view: &View, status: &GroupStatus) -> u64 {
        if status.term != self.term {
            self.term = status.term;
            self.settled_at = Some(Instant::now() + SETTLED_AFTER);
            self.target = None;
            self.unheard = None;
        }
        let (now, is_cut_off) = (Instant::now(), !view.reaches_majority(&status.voters));
        self.unheard.take_if(|(_, last)| !is_cut_off || now > *last + UNHEARD_FOR);
        if is_cut_off && status.quorum_alive {
            self.unheard = Some((self.unheard.map_or(now, |(first, _)| first), now));
        }
        std::mem::replace(&mut self.committed, status.committed)
    }

    /// Only small packets get through, so this node cannot even learn that it is sick.
    fn is_unheard(&self) -> bool {
        self.unheard.is_some_and(|(first, last)| last >= first + UNHEARD_FOR)
    }

    fn has_tried(&self, node: NodeId, within: Duration) -> bool {
        self.tried.get(&node).is_some_and(|at| at.elapsed() < within)
    }

    /// The best voter to take over from a sick leader.
    fn successor(&self, view: &View, group: &Group) -> Option<NodeId> {
        let own = if self.is_unheard() { Rank::Disabled } else { view.rank(view.me) };
        let shard = ShardId::of(group.id()).and_then(|id| view.map.shard(id));
        let is_loading = |node| shard.is_some_and(|shard| view.health(shard, node) == Health::Loading);
        let is_behind = |matched: u64| self.committed.saturating_sub(matched) > LAG_MAX;
        let is_eligible = |node: NodeId, matched: u64| {
            let rank = view.rank(node);
            // If load is what makes a leader slow, it follows the lead. Probation then keeps it from going round and round.
            let is_better =
                if own == Rank::Slow { rank == Rank::Fit && !is_behind(matched) } else { rank < own };
            is_better
                && (view.reachable(node) && !is_loading(node) || self.is_unheard())
                && !self.has_tried(node, PAUSE_WHILE_SICK)
        };
        let candidates = group.matched().into_iter().filter(|(node, matched)| is_eligible(*node, *matched));
        let best = candidates
            .min_by_key(|(node, matched)| (is_behind(*matched), view.rank(*node), spread(group, *node)));
        best.map(|(node, _)| node)
    }
}

/// Returns the voter that should lead instead of this node, among those whose log reaches the index `needed`.
fn better_leader(view: &View, group: &Group, needed: u64) -> Option<(NodeId, Reason)> {
    let own = view.rank(view.me);
    let shard = ShardId::of(group.id()).and_then(|id| view.map.shard(id));
    // A new leader would start the copy of a slot migration again.
    let is_migrating = view.map.migration().is_some_and(|migration| migration.from.group() == group.id());
    if view.map.moving(group.id()).is_some() || is_migrating && own < Rank::NoLead {
        return None;
    }
    let is_online =
        |node| shard.map_or_else(|| view.reachable(node), |shard| view.health(shard, node) == Health::Online);
    let caught_up =
        group.matched().into_iter().filter(|(node, matched)| *matched >= needed && is_online(*node));
    let preferred = shard.and_then(|shard| shard.replicas.first().copied());
    let best = caught_up
        .map(|(node, _)| node)
        .min_by_key(|node| (view.rank(*node), Some(*node) != preferred, spread(group, *node)))?;
    if view.rank(best) < own {
        Some((best, Reason::Better))
    } else {
        (view.rank(best) == Rank::Fit && Some(best) == preferred).then_some((best, Reason::Preferred))
    }
}

/// Orders equally good nodes differently for each group, so that one node does not inherit all of them.
fn spread(group: &Group, node: NodeId) -> u64 {
    (node + u64::from(group.id().0) * 0x9e37).wrapping_mul(0x9e37_79b9_7f4a_7c15)
}
