//! Carries out the events of a specification with the simulated operator's console, and times them against its goal.

use std::{collections::BTreeMap, rc::Rc, time::Duration};

use weir_admin::{MoveOptions, Operation};
use weir_cluster::map::ClusterMap;
use weir_raft::NodeId;

use super::faults::Faults;
use crate::{
    cluster::{Cluster, groups_of},
    operator::{
        blocker::{Blocker, NodeBlocker},
        console::Console,
        goal::Goal,
    },
    report::spec::{Change, Spec},
};

/// An event that has begun. Times are since the start of the run.
pub(super) struct Progress {
    pub(super) began: Duration,
    pub(super) stage: Stage,
    /// What it last waited for.
    pub(super) blocker: String,
}

pub(super) enum Stage {
    /// The map still has the Raft ID of the node that lost its disk.
    Replacing(Option<NodeId>),
    Joining(usize),
    /// The console is busy with the command of another event.
    Queued(Operation),
    Sent(Operation),
    /// The cluster works towards the goal, which it has learned in this map epoch.
    Converging(u64),
    /// The members from this machine on have yet to be restarted. The cluster must be healthy first.
    Rolling(usize),
    /// The node has been asked to stop, after this many starts.
    Restarting {
        node: usize,
        starts: u32,
    },
    Ended {
        at: Duration,
        finished: bool,
    },
}

pub(super) struct Events<'a> {
    spec: &'a Spec,
    console: Rc<Console>,
    goal: Goal,
    /// The nodes that are shutting down for a restart, and how long each will be down.
    stopping: BTreeMap<usize, Duration>,
    /// Those that have exited, and when each starts again.
    stopped: BTreeMap<usize, Duration>,
    /// In the order of the specification.
    pub(super) begun: Vec<Progress>,
}

impl<'a> Events<'a> {
    pub(super) fn new(spec: &'a Spec, cluster: &Cluster, console: Rc<Console>) -> Self {
        let (stopping, stopped) = Default::default();
        Self { spec, console, goal: Goal::new(cluster), stopping, stopped, begun: Vec::new() }
    }

    pub(super) fn are_over(&self) -> bool {
        let ended = |progress: &Progress| matches!(progress.stage, Stage::Ended { .. });
        self.begun.len() == self.spec.events.len() && self.begun.iter().all(ended) && self.stopped.is_empty()
    }

    /// Begins the events that are due. The load began at `start`.
    pub(super) fn begin(
        &mut self,
        cluster: &mut Cluster,
        map: &ClusterMap,
        faults: &mut Faults<'_>,
        start: Duration,
    ) {
        let now = cluster.world.now();
        for (node, _) in self.stopped.extract_if(.., |_, at| *at <= now) {
            faults.set_in_service(node, true, cluster);
        }
        while let Some(event) = self.spec.events.get(self.begun.len()).filter(|event| start + event.at <= now)
        {
            let stage = match event.change {
                Change::Replace { node, .. } => {
                    let name = &self.spec.nodes[node].host();
                    cluster.configure(node, name, None, true);
                    Stage::Replacing(map.node_by_name(name).map(|entry| entry.number))
                }
                Change::Add(node) => {
                    let members = (0..cluster.nodes()).filter(|other| self.goal.includes(*other));
                    let seed = members.min_by_key(|other| cluster.machines[*other].parked.get());
                    cluster.configure(node, &self.spec.nodes[node].host(), seed, false);
                    faults.set_in_service(node, true, cluster);
                    Stage::Joining(node)
                }
                Change::Remove(node) => Stage::Queued(Operation::Remove(self.spec.nodes[node].host())),
                Change::RollingRestart(_) => Stage::Rolling(0),
                Change::Reshard(shards) => {
                    let options = MoveOptions { accept_crossslot_errors: true, ..MoveOptions::default() };
                    Stage::Queued(Operation::Reshard { shards, replicas: None, options })
                }
            };
            self.begun.push(Progress { began: now, stage, blocker: String::new() });
        }
    }

    /// Advances the running events, and ends those that have timed out.
    pub(super) fn poll(&mut self, cluster: &Cluster, map: &ClusterMap) {
        let now = cluster.world.now();
        for index in 0..self.begun.len() {
            match self.advance(index, cluster, map) {
                Ok(None) => {}
                Ok(Some(stage)) => self.begun[index].stage = stage,
                Err(blocker) => {
                    let progress = &mut self.begun[index];
                    progress.blocker = blocker.to_string();
                    if now >= progress.began + self.spec.events[index].timeout {
                        if let Stage::Sent(_) = progress.stage {
                            self.console.cancel();
                        }
                        progress.stage = Stage::Ended { at: now, finished: false };
                    }
                }
            }
        }
    }

    /// Returns the event's next stage, `None` if it has ended, or what it waits for.
    fn advance(
        &mut self,
        index: usize,
        cluster: &Cluster,
        map: &ClusterMap,
    ) -> Result<Option<Stage>, Blocker> {
        let next = match (&self.begun[index].stage, self.spec.events[index].change) {
            (Stage::Replacing(old), Change::Replace { node, .. }) => {
                let name = &self.spec.nodes[node].host();
                if map.node_by_name(name).is_none_or(|entry| Some(entry.number) == *old) {
                    return Err(Blocker::ReplacementNotAdmitted(name.clone()));
                }
                Stage::Converging(map.epoch)
            }
            (Stage::Joining(node), _) => {
                let name = &self.spec.nodes[*node].host();
                map.node_by_name(name).ok_or_else(|| Blocker::NotAdmitted(name.clone()))?;
                self.goal.members.insert(name.clone(), *node);
                Stage::Queued(Operation::Rebalance { replicas: None })
            }
            (Stage::Queued(operation), _) => {
                if self.begun.iter().any(|other| matches!(other.stage, Stage::Sent(_))) {
                    return Err(Blocker::EarlierCommandPending);
                }
                self.console.operate(operation);
                Stage::Sent(operation.clone())
            }
            (Stage::Sent(operation), _) => {
                // If the reply to a removal was lost, a retry fails because the name is unknown.
                if matches!(operation, Operation::Remove(name) if map.node_by_name(name).is_none()) {
                    self.console.cancel();
                }
                self.console.check_idle()?;
                self.goal.apply(operation);
                Stage::Converging(self.console.epoch.get())
            }
            (Stage::Converging(epoch), _) => {
                if map.epoch < *epoch {
                    return Err(Blocker::EventMapMissing);
                }
                self.goal.check(cluster, map)?;
                Stage::Ended { at: cluster.world.now(), finished: true }
            }
            (Stage::Rolling(from), Change::RollingRestart(down)) => {
                self.check_members(cluster, map)?;
                match (*from..cluster.nodes()).find(|node| self.goal.includes(*node)) {
                    Some(node) if cluster.terminate(node) => {
                        self.stopping.insert(node, down);
                        Stage::Restarting { node, starts: cluster.starts(node) }
                    }
                    Some(node) => return Err(self.blocked_by(node, NodeBlocker::NotReady)),
                    None => Stage::Ended { at: cluster.world.now(), finished: true },
                }
            }
            (Stage::Restarting { node, starts }, _) => {
                if cluster.starts(*node) == *starts {
                    return Err(self.blocked_by(*node, NodeBlocker::NotRestarted));
                }
                // A fault may have ended the process before it could exit.
                self.stopping.remove(node);
                Stage::Rolling(node + 1)
            }
            _ => return Ok(None),
        };
        Ok(Some(next))
    }

    /// Checks what an operator waits for between two restarts: every member is up, and its replicas have caught up.
    fn check_members(&self, cluster: &Cluster, map: &ClusterMap) -> Result<(), Blocker> {
        self.goal.check(cluster, map)?;
        (0..cluster.nodes()).filter(|node| self.goal.includes(*node)).try_for_each(|index| {
            let node = cluster
                .node(index)
                .filter(|_| !cluster.machines[index].parked.get() && !self.stopping.contains_key(&index));
            let node = node.ok_or_else(|| self.blocked_by(index, NodeBlocker::NotReady))?;
            match groups_of(&node).iter().all(|group| group.is_caught_up()) {
                true => Ok(()),
                false => Err(self.blocked_by(index, NodeBlocker::Behind)),
            }
        })
    }

    fn blocked_by(&self, node: usize, cause: NodeBlocker) -> Blocker {
        Blocker::Node { name: self.spec.nodes[node].name.clone(), cause }
    }

    /// Handles a node that exited by itself. Returns `false` if no event explains that.
    pub(super) fn exited(&mut self, node: usize, message: &str, now: Duration) -> bool {
        if let Some(down) = self.stopping.remove(&node) {
            self.stopped.insert(node, now + down);
            return true;
        }
        let mut explained = false;
        for (progress, event) in self.begun.iter_mut().zip(&self.spec.events) {
            match (event.change, &progress.stage) {
                (Change::Remove(subject), _) if subject == node => explained = true,
                // The node has given up waiting for its admission.
                (
                    Change::Add(subject) | Change::Replace { node: subject, .. },
                    Stage::Joining(_) | Stage::Replacing(_) | Stage::Ended { finished: false, .. },
                ) if subject == node => {
                    progress.blocker = format!("{} exited: {message}", self.spec.nodes[node].name);
                    progress.stage = Stage::Ended { at: now, finished: false };
                    explained = true;
                }
                _ => {}
            }
        }
        explained
    }
}
