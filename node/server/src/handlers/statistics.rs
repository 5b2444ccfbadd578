//! The numbers in INFO that the plain port adds up over all nodes. The order of fields is part of format level 4.

use crate::node::Node;
use crate::telemetry::baseline::CommandCounts;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use weir_cluster::ShardId;
use weir_cluster::map::ClusterMap;
use weir_command::request::pubsub::SubscriptionKind;
use weir_shard::ShardHandle;
use weir_stream::transfer::SlotSet;
use weir_stream::{SLOT_COUNT, SlotRange};

/// Up to this many names of a kind are compared between nodes, so that a channel with subscribers on two nodes counts
/// once. A node with more reports only their number.
const NAMES_COMPARED_MAX: usize = 4096;

/// The numbers of one node, or the sum of several.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(super) struct Statistics {
    /// How many nodes are included.
    pub(super) nodes: usize,
    pub(super) connected_clients: u64,
    /// Clients are counted where they are blocked, which for a forwarded command is the shard's leader.
    pub(super) blocked_clients: usize,
    pub(super) pubsub_clients: usize,
    pub(super) held_commands: u64,
    pub(super) largest_output_buffer: usize,
    /// Counters since CONFIG RESETSTAT, in the order in which INFO shows them.
    pub(super) totals: Vec<(String, u64)>,
    /// Commands, bytes read and bytes written per second.
    pub(super) rates: [f64; 3],
    /// Slow commands, their total time and the longest, in microseconds.
    pub(super) slow: (u64, u64, u64),
    pub(super) commands: BTreeMap<String, CommandCounts>,
    pub(super) errors: BTreeMap<String, u64>,
    /// By [`SubscriptionKind`].
    names: [Names; 3],
    /// For each shard, the replica that has applied the most. No acknowledged write is ahead of the leader's.
    replicas: BTreeMap<ShardId, Replica>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
struct Names {
    hashes: BTreeSet<u64>,
    /// Names that have no entry in `hashes`.
    others: usize,
}

#[derive(Debug, Serialize, Deserialize)]
struct Replica {
    applied: u64,
    /// By database number, without empty databases.
    databases: Vec<(u8, KeyCounts)>,
    /// The slots that those counts cover. Peers send them separately, and only from format level 9.
    #[serde(skip)]
    slots: Option<SlotSet>,
}

/// The slots of each replica in a [`Statistics`], in the order of their shards.
pub(super) type CountedSlots = Vec<Vec<SlotRange>>;

/// Keys, keys with a TTL, and hashes that have fields with a TTL.
pub(super) type KeyCounts = [u64; 3];

impl Statistics {
    /// For the client port: the keys are those of the shards that the node leads.
    pub(super) fn of(node: &Node) -> Statistics {
        Statistics::collect(node, &node.shards.led(), 0)
    }

    /// For [`Statistics::add`]: followers report their keys too, in case their shard has no leader.
    pub(super) fn for_sum(node: &Node) -> Statistics {
        Statistics::collect(node, &node.shards.all(), NAMES_COMPARED_MAX)
    }

    fn collect(node: &Node, shards: &[ShardHandle], names_max: usize) -> Statistics {
        let (baseline, metrics) = (&node.observe.baseline, &node.metrics);
        let names = |kind| match node.pubsub.count(kind) {
            others if others > names_max => Names { hashes: BTreeSet::new(), others },
            _ => Names {
                hashes: node.pubsub.names(kind, None).iter().map(|name| hash(name)).collect(),
                others: 0,
            },
        };
        let since_reset = |(name, total): (&'static str, u64)| (name.to_owned(), baseline.since(name, total));
        Statistics {
            nodes: 1,
            connected_clients: metrics.connections_open.get(),
            blocked_clients: node.shards.all().iter().map(ShardHandle::parked).sum(),
            pubsub_clients: node.pubsub.clients(),
            held_commands: node.held.commands() as u64,
            largest_output_buffer: node.clients.largest_backlog(),
            totals: totals(node).into_iter().map(since_reset).collect(),
            rates: node.observe.rates.get(),
            slow: node.observe.slow.totals(),
            commands: baseline
                .commands(metrics)
                .into_iter()
                .map(|(name, counts)| (name.into(), counts))
                .collect(),
            errors: baseline.errors(metrics),
            names: [SubscriptionKind::Channel, SubscriptionKind::Pattern, SubscriptionKind::ShardChannel]
                .map(names),
            replicas: shards.iter().map(|shard| (shard.id(), Replica::of(shard))).collect(),
        }
    }

    /// Adds the statistics of another node.
    pub(super) fn add(&mut self, other: Statistics) {
        self.nodes += other.nodes;
        self.connected_clients += other.connected_clients;
        self.blocked_clients += other.blocked_clients;
        self.pubsub_clients += other.pubsub_clients;
        self.held_commands += other.held_commands;
        self.largest_output_buffer = self.largest_output_buffer.max(other.largest_output_buffer);
        for (name, count) in other.totals {
            match self.totals.iter_mut().find(|(known, _)| *known == name) {
                Some((_, total)) => *total += count,
                None => self.totals.push((name, count)),
            }
        }
        add_each(&mut self.rates, other.rates);
        self.slow = (self.slow.0 + other.slow.0, self.slow.1 + other.slow.1, self.slow.2.max(other.slow.2));
        for (name, counts) in other.commands {
            add_each(self.commands.entry(name).or_default(), counts);
        }
        for (kind, count) in other.errors {
            *self.errors.entry(kind).or_default() += count;
        }
        for (names, more) in self.names.iter_mut().zip(other.names) {
            names.hashes.extend(more.hashes);
            names.others += more.others;
        }
        for (shard, replica) in other.replicas {
            if self.replicas.get(&shard).is_none_or(|known| known.applied < replica.applied) {
                self.replicas.insert(shard, replica);
            }
        }
    }

    /// The number of channels or patterns that have a subscriber.
    pub(super) fn names(&self, kind: SubscriptionKind) -> usize {
        let names = &self.names[kind as usize];
        names.hashes.len() + names.others
    }

    /// The non-empty databases by number.
    pub(super) fn databases(&self, map: &ClusterMap) -> BTreeMap<u8, KeyCounts> {
        let mut all = BTreeMap::<u8, KeyCounts>::new();
        let current = self.replicas.iter().filter(|(shard, _)| map.shard(**shard).is_some());
        for (database, counts) in current.flat_map(|(_, replica)| &replica.databases) {
            add_each(all.entry(*database).or_default(), *counts);
        }
        all
    }

    pub(super) fn slots(&self) -> CountedSlots {
        self.replicas
            .values()
            .map(|replica| replica.slots.clone().unwrap_or_default().ranges().to_vec())
            .collect()
    }

    pub(super) fn with_slots(mut self, slots: CountedSlots) -> Statistics {
        for (replica, ranges) in self.replicas.values_mut().zip(slots) {
            replica.slots = Some(SlotSet::new(ranges));
        }
        self
    }

    /// Whether all shards have reported their slots, but a handover left some out or had them counted twice.
    pub(super) fn overlaps_handover(&self, map: &ClusterMap) -> bool {
        let (mut covered, mut count) = (SlotSet::default(), 0);
        for shard in map.shards.iter() {
            match self.replicas.get(&shard.id).and_then(|replica| replica.slots.as_ref()) {
                Some(slots) => (covered, count) = (covered.with(slots), count + slots.len()),
                None if shard.slots.is_empty() => {}
                None => return false,
            }
        }
        let is_exact = covered.is_all() && count == usize::from(SLOT_COUNT);
        // The shards of a new cluster have no slots yet.
        !is_exact && (count > 0 || map.migration().is_some())
    }

    /// The number of shards for which no replica has reported.
    pub(super) fn shards_missing(&self, map: &ClusterMap) -> usize {
        map.shards.iter().filter(|shard| !self.replicas.contains_key(&shard.id)).count()
    }
}

impl Replica {
    fn of(shard: &ShardHandle) -> Replica {
        let applied = shard.applied();
        shard.machine(|machine| {
            let used = machine.stats_by_database().filter(|(_, stats)| stats.keys > 0);
            let databases = used
                .map(|(database, stats)| {
                    (database.number(), [stats.keys, stats.ending, stats.ending_in_part])
                })
                .collect();
            Replica { applied, databases, slots: Some(machine.owned_slots()) }
        })
    }
}

/// This node's counters, by their names in INFO, without regard to CONFIG RESETSTAT.
pub fn totals(node: &Node) -> Vec<(&'static str, u64)> {
    let metrics = &node.metrics;
    let [expired, hits, misses] = metrics.key_counts();
    vec![
        ("total_connections_received", metrics.connections_accepted.get()),
        ("total_commands_processed", metrics.commands().iter().map(|(_, c)| c.latency.count()).sum()),
        ("total_net_input_bytes", metrics.input_bytes.get()),
        ("total_net_output_bytes", metrics.output_bytes.get()),
        ("rejected_connections", metrics.connections_rejected.get()),
        ("expired_keys", expired),
        ("keyspace_hits", hits),
        ("keyspace_misses", misses),
        ("client_output_buffer_limit_disconnections", metrics.pubsub_disconnected.get()),
        ("acl_access_denied_auth", metrics.acl_denied_auth.get()),
        ("acl_access_denied_cmd", metrics.acl_denied_cmd.get()),
        ("acl_access_denied_key", metrics.acl_denied_key.get()),
        ("acl_access_denied_channel", metrics.acl_denied_channel.get()),
        ("total_error_replies", metrics.errors().values().sum()),
    ]
}

fn add_each<T: std::ops::AddAssign, const N: usize>(totals: &mut [T; N], more: [T; N]) {
    totals.iter_mut().zip(more).for_each(|(total, more)| *total += more);
}

/// FNV-1a, which unlike the standard library's hasher is the same in every build.
fn hash(name: &[u8]) -> u64 {
    name.iter()
        .fold(0xcbf2_9ce4_8422_2325, |hash, byte| (hash ^ u64::from(*byte)).wrapping_mul(0x100_0000_01b3))
}
