//! The cluster in Sentinel's terms: one master, its replicas, and the other sentinels.

use weir_cluster::map::NodeEntry;
use weir_cluster::topology::View;
use weir_raft::NodeId;
use weir_standby::PlainPort;

/// What this node's sentinel knows at one moment. Replies describe one state, and events the difference between two.
#[derive(Clone, Default, PartialEq, Eq)]
pub(super) struct State {
    /// The plain port that was last reported as the master.
    pub(super) master: Option<PlainPort>,
    /// Whether `master` is down and has no known successor.
    pub(super) is_master_down: bool,
    /// The number of times that the master was replaced because it had failed. Leadership transfers do not
    /// count.
    pub(super) failovers: u64,
    /// A counter that grows with each election.
    pub(super) epoch: u64,
    /// The plain ports other than the master.
    pub(super) replicas: Vec<Instance>,
    /// The Sentinel ports of the other nodes.
    pub(super) sentinels: Vec<Instance>,
}

/// A replica or a sentinel.
#[derive(Clone, PartialEq, Eq)]
pub(super) struct Instance {
    pub(super) node: NodeId,
    pub(super) id: String,
    pub(super) host: String,
    pub(super) port: u16,
    pub(super) is_down: bool,
}

impl State {
    /// The plain port that clients should use now.
    pub(super) fn live_master(&self) -> Option<&PlainPort> {
        self.master.as_ref().filter(|_| !self.is_master_down)
    }

    /// The state after this one, in which `named` is the live master. `has_failed` says whether the previous one failed.
    pub(super) fn next(&self, view: &View, named: Option<PlainPort>, has_failed: bool) -> State {
        let master = named.clone().or_else(|| self.master.clone());
        let is_failover = master != self.master && (has_failed || self.is_master_down);
        let own = view.plain_ports(view.me);
        let (mut replicas, mut sentinels) = (Vec::new(), Vec::new());
        for node in view.map.nodes.iter().filter(|node| view.plain_ports(node.number).tls == own.tls) {
            let ports = view.plain_ports(node.number);
            let is_master = master.as_ref().is_some_and(|master| master.id == node.id);
            // The plain ports of a standby lag behind its primary, so they are not offered as replicas.
            let is_current = ports.database == own.database && !view.map.pairing.is_secondary();
            if ports.plain != 0 && is_current && !is_master {
                replicas.push(Instance::new(view, node, ports.plain));
            }
            if ports.sentinel != 0 && node.number != view.me {
                sentinels.push(Instance::new(view, node, ports.sentinel));
            }
        }
        State {
            is_master_down: named.is_none() && master.is_some(),
            master,
            failovers: self.failovers + u64::from(is_failover),
            epoch: view.map.shards.iter().map(|shard| view.leadership(shard.id).term).sum(),
            replicas,
            sentinels,
        }
    }

    /// A majority of the sentinels.
    pub(super) fn quorum(&self) -> usize {
        self.sentinels.len().div_ceil(2) + 1
    }
}

impl Instance {
    fn new(view: &View, node: &NodeEntry, port: u16) -> Self {
        let is_down = !view.reachable(node.number);
        Instance { node: node.number, id: node.id.clone(), host: node.host.clone(), port, is_down }
    }
}
