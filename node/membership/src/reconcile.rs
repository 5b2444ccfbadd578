//! A group's leader brings its Raft membership to the goal in the cluster map.
//!
//! The next step follows from the membership and the goal alone, so a new leader continues where the last one stopped.

use crate::context::{Cluster, QUICK, SLOW};
use crate::messages::Request;
use crate::planted;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use weir_cluster::health::Rank;
use weir_cluster::ids::META;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::membership::Floor;
use weir_env::time::{Instant, sleep, timeout};
use weir_raft::{Group, NodeId, Roster};
use weir_store::GroupId;

const PROGRESS_POLL: Duration = Duration::from_millis(2);
const RETRY: Duration = Duration::from_millis(100);
/// A replica has caught up if it applies the leader's commit index within a time limit. Writes stall for
/// about as long once the replica is needed, so the limit starts at this value and grows only while replicas
/// miss it.
const LAG_MIN: Duration = Duration::from_millis(20);
const LAG_MAX: Duration = Duration::from_secs(1);
/// A new replica waits this long for a snapshot that would shorten its copy.
const SNAPSHOT_WAIT_MAX: Duration = Duration::from_secs(1);
/// A leader works on one shard at a time, but gives the others a turn after this long. A throttled copy keeps its turn,
/// because two copies would exceed the rate.
const TURN_MAX: Duration = Duration::from_secs(120);

type Nodes = BTreeSet<NodeId>;

#[derive(Debug, PartialEq, Eq)]
enum Step {
    /// Leaves a joint configuration for these voters.
    LeaveJoint(Nodes),
    SetLearners(Nodes),
    /// Enters a joint configuration with these voters, once they have caught up.
    EnterJoint(Nodes),
    /// Transfers leadership to a node of the goal, which then removes this one. That avoids an election timeout.
    HandOver,
    Done,
}

/// Returns the next step toward `goal`. `members` are all nodes that should receive the log, and `up` returns
/// whether a node is reachable.
fn next_step(
    roster: &Roster,
    me: NodeId,
    goal: &Nodes,
    members: &Nodes,
    up: impl Fn(NodeId) -> bool,
) -> Step {
    let voters = roster.configs.last().cloned().unwrap_or_default();
    let with_leader = goal | &Nodes::from([me]);
    if roster.configs.len() > 1 {
        // If the leader is only among the old voters, it reverts the group to the old voters.
        Step::LeaveJoint(if voters.contains(&me) { voters } else { roster.configs[0].clone() })
    } else if !goal.contains(&me) && voters.intersection(goal).any(|node| up(*node)) {
        // Transfer leadership as early as possible. If this node stayed as an extra voter, one zone could
        // hold half of the votes.
        Step::HandOver
    } else if roster.learners != members - &voters {
        Step::SetLearners(members - &voters)
    } else if voters != with_leader {
        Step::EnterJoint(with_leader)
    } else if !goal.contains(&me) {
        Step::HandOver
    } else {
        Step::Done
    }
}

/// Returns the nodes that should receive the group's log. For the meta group, that is every node.
fn members(map: &ClusterMap, group: GroupId) -> Nodes {
    if group == META {
        map.nodes.iter().map(|node| node.number).collect()
    } else {
        map.goal(group).into_iter().collect()
    }
}

/// Reconciles the meta group while this node leads it.
pub(crate) async fn run_meta(cluster: &Cluster) {
    let (mut maps, mut status) = (cluster.maps.subscribe(), cluster.meta.status());
    loop {
        let (map, now) = (maps.borrow_and_update().clone(), status.borrow_and_update().clone());
        let present: Nodes = now.voters.iter().chain(&now.learners).copied().collect();
        if now.ready && map.epoch > 0 && (map.moving(META).is_some() || present != members(&map, META)) {
            Reconciler { cluster, group: &cluster.meta }.run(&mut 0).await;
            sleep(RETRY).await;
            continue;
        }
        tokio::select! {
            biased;
            _ = maps.changed() => {}
            changed = status.changed() => if changed.is_err() { return },
        }
    }
}

/// Reconciles the shards that this node leads.
pub(crate) async fn run_shards(cluster: &Cluster) {
    let mut maps = cluster.maps.subscribe();
    let mut offered = BTreeMap::new();
    while maps.wait_for(|map| !map.membership.moves.is_empty()).await.is_ok() {
        for group in cluster.groups.all() {
            if group.id() != META
                && cluster.map().moving(group.id()).is_some()
                && group.status().borrow().ready
            {
                Reconciler { cluster, group: &group }.run(offered.entry(group.id()).or_default()).await;
            }
        }
        sleep(RETRY).await;
    }
}

struct Reconciler<'a> {
    cluster: &'a Cluster,
    group: &'a Group,
}

impl Reconciler<'_> {
    /// Takes steps until the move has ended, or `None` if it cannot proceed now. `offered` is the version of the last
    /// move in which this node offered leadership to the preferred leader.
    async fn run(&self, offered: &mut u64) -> Option<()> {
        let (id, me) = (self.group.id(), self.cluster.me());
        let first = self.group.roster().await.ok()?;
        if planted::abandons_joint_configuration(&first) {
            return None;
        }
        // Wait for the latest map, because an earlier leader may have acted on a newer goal than this node
        // knows. Once per term is enough.
        self.cluster.map_at(self.cluster.call_leader(Request::Version).await.ok()?, QUICK).await?;
        let (began, mut lag) = (Instant::now(), LAG_MIN);
        while (began.elapsed() < TURN_MAX || self.group.is_copying_at_limit())
            && self.group.status().borrow().quorum_alive
        {
            let roster =
                self.group.roster().await.ok().filter(|now| now.term == first.term && now.committed)?;
            let map = self.cluster.map();
            let version =
                map.moving(id).map(|moving| moving.version).or_else(|| (id == META).then_some(0))?;
            let (goal, members) = (map.goal(id), members(&map, id));
            let goal_set = goal.iter().copied().collect();
            match next_step(&roster, me, &goal_set, &members, |node| {
                self.cluster.topology.view().reachable(node) && self.group.has_files(node)
            }) {
                Step::LeaveJoint(voters) => {
                    let present = roster.configs.iter().fold(roster.learners.clone(), |all, set| &all | set);
                    let learners = &(&present & &members) - &voters;
                    self.commit(&roster, vec![voters], learners).await?;
                }
                Step::SetLearners(mut learners) => {
                    if id != META {
                        let ready =
                            self.probe(&(&learners - &roster.learners), version, Duration::ZERO).await;
                        learners.retain(|node| roster.learners.contains(node) || ready.contains_key(node));
                    }
                    if learners == roster.learners {
                        return None;
                    }
                    if id != META && !learners.is_subset(&roster.learners) {
                        // The turn on the new node must not lapse meanwhile.
                        let _ = timeout!(SNAPSHOT_WAIT_MAX, self.group.shorten_copy()).await;
                    }
                    self.commit(&roster, roster.configs.clone(), learners).await?;
                }
                Step::EnterJoint(voters) => {
                    let wait = planted::promotion_wait(lag);
                    let replies = self.probe(&voters, version, wait).await;
                    let suffice = |nodes: Nodes| {
                        nodes.len() * 2 > voters.len() && (&voters & &roster.learners).is_subset(&nodes)
                    };
                    let ready = suffice(caught_up(&replies));
                    if planted::ready_for_promotion(ready) {
                        let learners = &roster.learners - &voters;
                        self.commit(&roster, vec![roster.configs[0].clone(), voters], learners).await?;
                    } else if suffice(replies.into_keys().collect()) {
                        lag = (lag + LAG_MIN).min(LAG_MAX);
                        continue;
                    } else {
                        return None;
                    }
                }
                Step::HandOver => {
                    let replies = self.probe(&(&goal_set & &roster.configs[0]), version, lag).await;
                    let view = self.cluster.topology.view();
                    let ready = goal.iter().filter(|node| replies.get(node) == Some(&true));
                    if let Some(to) = ready.min_by_key(|node| view.rank(**node)) {
                        return self.group.transfer_leader(*to).await.ok();
                    }
                    lag = (!replies.is_empty()).then_some((lag + LAG_MIN).min(LAG_MAX))?;
                    continue;
                }
                Step::Done => {
                    let preferred = goal[0];
                    if id != META
                        && preferred != me
                        && std::mem::replace(offered, version) != version
                        && self.can_lead(preferred, version).await
                    {
                        return self.group.transfer_leader(preferred).await.ok();
                    }
                    let floor = roster.at.map(|at| Floor { term: at.term, index: at.index })?;
                    return self
                        .cluster
                        .call_leader(Request::Settle { group: id.0, version, floor })
                        .await
                        .ok();
                }
            }
            lag = LAG_MIN;
        }
        None
    }

    async fn can_lead(&self, node: NodeId, version: u64) -> bool {
        self.cluster.topology.view().rank(node) == Rank::Fit
            && caught_up(&self.probe(&[node].into(), version, LAG_MIN * 2).await).contains(&node)
    }

    /// For each of `nodes` that runs its replica: whether it stored and applied the current commit index within `lag`.
    async fn probe(&self, nodes: &Nodes, version: u64, lag: Duration) -> BTreeMap<NodeId, bool> {
        let index = self.group.status().borrow().committed.max(self.group.applied().get());
        let wait = if lag.is_zero() { lag } else { lag + self.cluster.peers.extra_latency() * 2 };
        let request =
            &Request::Reach { group: self.group.id().0, version, index, wait_ms: wait.as_millis() as u64 };
        let view = self.cluster.topology.view();
        let calls = nodes.iter().filter(|node| view.reachable(**node) && self.group.has_files(**node)).map(
            |node| async move {
                let applied: bool = self.cluster.call(*node, request.clone(), QUICK + wait).await.ok()?;
                // A replica can apply an entry before its own copy is on disk.
                let stored = async {
                    while *node != self.cluster.me() && self.group.progress().get(node) < Some(&index) {
                        sleep(PROGRESS_POLL).await;
                    }
                };
                Some((*node, applied && timeout!(wait, stored).await.is_ok()))
            },
        );
        join_all(calls).await.into_iter().flatten().collect()
    }

    async fn commit(&self, from: &Roster, voters: Vec<Nodes>, learners: Nodes) -> Option<()> {
        let group = self.group.id().0;
        tracing::info!(group, ?voters, ?learners, "changing Raft membership");
        let result = timeout!(self.cluster.patience(SLOW), self.group.reconfigure(from, voters, learners))
            .await
            .ok()?;
        result
            .inspect_err(|error| tracing::info!(group, %error, "Raft membership change was interrupted"))
            .ok()
    }
}

fn caught_up(replies: &BTreeMap<NodeId, bool>) -> Nodes {
    replies.iter().filter(|(_, caught_up)| **caught_up).map(|(node, _)| *node).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_membership_has_one_next_step() {
        let set = |digits: &str| digits.bytes().map(|digit| NodeId::from(digit - b'0')).collect::<Nodes>();
        for (configs, learners, me, expected) in [
            (&["123"][..], "", 1, Step::HandOver),
            (&["123"], "", 2, Step::SetLearners(set("4"))),
            (&["123"], "5", 2, Step::SetLearners(set("4"))),
            (&["123"], "4", 2, Step::EnterJoint(set("234"))),
            (&["1"], "234", 1, Step::EnterJoint(set("1234"))),
            (&["123", "1234"], "", 1, Step::LeaveJoint(set("1234"))),
            (&["1234"], "", 1, Step::HandOver),
            (&["1234"], "", 4, Step::EnterJoint(set("234"))),
            (&["1234", "234"], "", 2, Step::LeaveJoint(set("234"))),
            (&["1234", "234"], "", 1, Step::LeaveJoint(set("1234"))),
            (&["234"], "", 4, Step::Done),
        ] {
            let roster = Roster {
                configs: configs.iter().map(|c| set(c)).collect(),
                learners: set(learners),
                ..Roster::default()
            };
            assert_eq!(
                next_step(&roster, me, &set("234"), &set("234"), |_| true),
                expected,
                "{roster:?} led by {me}"
            );
        }
    }
}
