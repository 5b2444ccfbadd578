//! A second cluster in the same world, which can become the standby of the first.

use std::{collections::BTreeMap, ops::Range, sync::Arc};

use weir_cluster::{ShardId, map::ClusterMap};
use weir_shard::ShardHandle;
use weir_stream::{Database, Key, transfer::SlotSet};

use super::{Cluster, ClusterConfig, Machine, PORT, states::parts_of};
use crate::world::disk::SimDisk;

/// The checks number the groups of the second cluster from here.
const SECOND_GROUPS: u32 = 1000;

/// Each key with all that a transfer would carry of it.
pub(crate) type Contents = BTreeMap<(Database, Key), Vec<String>>;

impl Cluster {
    /// Starts the nodes of a second cluster, on machines after all others.
    pub(crate) fn add_second(&mut self, config: &ClusterConfig, names: &[&str]) {
        self.second_from = self.machines.len();
        let members: Vec<String> = names.iter().map(|name| format!("{name}={name}:{PORT}")).collect();
        for (index, name) in names.iter().enumerate() {
            let machine =
                Machine::new(config.node_config(index, &[("name", name), ("cluster", &members.join(","))]));
            self.machines.push(machine.clone());
            self.world.add_node(name, move |env| machine.clone().boot(env));
        }
    }

    /// The machines of the first cluster, which is side 0, or of the second.
    pub(crate) fn side(&self, side: usize) -> Range<usize> {
        let boundary = self.second_from.min(self.nodes());
        if side == 0 { 0..boundary } else { boundary..self.nodes() }
    }

    /// The number of a replica's group among those of both clusters.
    pub(crate) fn group_of(&self, machine: usize, replica: &ShardHandle) -> u32 {
        replica.id().0 + if machine < self.second_from { 0 } else { SECOND_GROUPS }
    }

    /// The newest cluster map of a side's running nodes.
    pub(crate) fn map_of(&self, side: usize) -> Arc<ClusterMap> {
        let maps = self.side(side).filter_map(|index| Some(self.node(index)?.topology.map()));
        maps.max_by_key(|map| map.epoch).unwrap_or_default()
    }

    /// The machine of `side` whose replica leads `shard`, in the highest term if several think so.
    pub(crate) fn leader_in(&self, side: usize, shard: u32) -> Option<usize> {
        let leads = self.side(side).filter_map(|index| {
            let replica = self.node(index)?.shards.get(ShardId(shard))?;
            let status = replica.group().status();
            let status = status.borrow();
            status.is_leader.then_some((status.term, index))
        });
        leads.max().map(|(_, index)| index)
    }

    /// The keys that a side's leaders serve. `None` unless they serve all slots.
    pub(crate) fn contents(&self, side: usize) -> Option<Contents> {
        let (mut contents, mut served) = (Contents::new(), SlotSet::default());
        for shard in &self.map_of(side).shards {
            let replica = self.node(self.leader_in(side, shard.id.0)?)?.shards.get(shard.id)?;
            let machine = replica.machine(Clone::clone);
            served = served.with(&machine.owned_slots());
            for fragment in
                machine.slice(&SlotSet::all()).chunks(usize::MAX).next().transpose().ok()?.unwrap_or_default()
            {
                let lines = contents.entry((fragment.database(), fragment.key)).or_default();
                lines.extend(fragment.changes.into_iter().flat_map(parts_of).map(|part| format!("{part:?}")));
                lines.sort();
            }
        }
        served.is_all().then_some(contents)
    }

    /// The function libraries and users of a side's newest map, each with its definition.
    pub(crate) fn catalog(&self, side: usize) -> BTreeMap<String, String> {
        let map = self.map_of(side);
        let libraries =
            map.functions.libraries().iter().map(|(name, library)| (name.clone(), format!("{library:?}")));
        let users = map.users.list(None).into_iter();
        libraries
            .chain(
                users.map(|(name, user)| (String::from_utf8_lossy(&name).into_owned(), format!("{user:?}"))),
            )
            .collect()
    }

    /// Kills the nodes of `side`, and replaces their disks with `copies`.
    pub(crate) fn roll_back(&mut self, side: usize, copies: &[SimDisk]) {
        for (index, copy) in self.side(side).zip(copies) {
            self.world.kill(index);
            self.world.nodes[index].disk.restore(copy);
        }
        // Terms and indexes will be used again.
        (self.leaders, self.states, self.watermarks) = Default::default();
        (self.leading, self.configured, self.hashed) = Default::default();
    }
}
