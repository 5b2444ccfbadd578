//! The CLUSTER command, with replies in the formats that Redis clients expect.
//!
//! * [`lines`]: NODES and REPLICAS.
//! * `migration`: MIGRATION.
//! * `replication`: the role in INFO, ROLE and HELLO.
//! * `roles`: the addresses of each node and their roles, on which the others build.
//! * `scope`: the shards that a read without keys covers, which follow from the role.
//! * `shards` and [`slots`]: SHARDS and SLOTS.
//!
//! Everything except the key counts is computed from one [`crate::topology::View`], so nodes with the same view give
//! the same replies.

pub mod lines;
mod migration;
mod replication;
mod roles;
pub(super) mod scope;
mod shards;
mod slot_stats;
pub mod slots;

pub(crate) use replication::Replication;
pub(crate) use roles::{Caller, Roles};

use super::bulk;
use crate::control::announce::report_replicas;
use crate::node::Node;
use bytes::Bytes;
use scope::{Scope, read_replica};
use std::sync::Arc;
use weir_cluster::map::ShardEntry;
use weir_cluster::topology::View;
use weir_command::error;
use weir_raft::NodeId;
use weir_shard::{Answer, ReadMode};
use weir_stream::{Query, Reply, SLOT_COUNT, Slot, key_slot};

/// Executes `args`, which start with `CLUSTER`. With `tls`, the reply names the TLS ports.
pub async fn execute(node: &Arc<Node>, args: &[Bytes], tls: bool) -> Reply {
    execute_for(node, args, Caller::with_tls(tls)).await
}

/// As [`execute`], with the addresses and roles that `caller` sees.
pub(crate) async fn execute_for(node: &Arc<Node>, args: &[Bytes], caller: Caller) -> Reply {
    let Some(word) = args.get(1) else { return error("ERR wrong number of arguments for 'cluster' command") };
    let rest = &args[2..];
    let view = node.topology.view();
    let roles = Roles::new(&view, caller);
    let name = String::from_utf8_lossy(word).to_ascii_lowercase();
    match name.as_str() {
        "slots" => slots::slots_for(&roles),
        "shards" => {
            report_replicas(&node.topology, &node.shards);
            shards::reply(&Roles::new(&node.topology.view(), caller))
        }
        "nodes" => Reply::text(lines::nodes_for(&roles, node.env.clock.wall_ms())),
        "replicas" | "slaves" => replicas(&roles, &rest[0], node.env.clock.wall_ms()),
        "info" => Reply::text(info(&roles)),
        "myid" => bulk(roles.myself().map_or_else(|| node.identity.id.clone(), |myself| myself.id())),
        "myshardid" => bulk(lines::shard_hex(&view, represented(&roles))),
        "links" => links(node, &view),
        "keyslot" => Reply::Int(i64::from(key_slot(&rest[0]).0)),
        "countkeysinslot" => count_keys(node, caller, &rest[0]).await,
        "getkeysinslot" => get_keys(node, caller, &rest[0], &rest[1]).await,
        "migration" => migration::execute(node, rest).await,
        "slot-stats" => slot_stats::answer(node, rest),
        // BUMPEPOCH and SAVECONFIG have nothing to do: epochs come from Raft, and every node already stores the cluster
        // map.
        "bumpepoch" => {
            Reply::Line(format!("STILL {}", lines::config_epoch(&view, represented(&roles))).into())
        }
        "saveconfig" => Reply::Ok,
        "count-failure-reports" => failure_reports(&roles, &rest[0]),
        "help" => help(),
        refused => error(why_not(refused)),
    }
}

/// The node whose shard ID and epoch the caller's address reports.
fn represented(roles: &Roles<'_>) -> NodeId {
    roles.myself().map_or(roles.view.me, |myself| roles.represented(&myself))
}

fn integer(arg: &[u8]) -> Option<i64> {
    std::str::from_utf8(arg).ok()?.parse().ok()
}

const NOT_AN_INTEGER: &str = "ERR value is not an integer or out of range";

async fn count_keys(node: &Arc<Node>, caller: Caller, slot: &[u8]) -> Reply {
    let Some(slot) = integer(slot) else { return error(NOT_AN_INTEGER) };
    match slot_number(slot) {
        None => error("ERR Invalid slot"),
        Some(slot) => read_slot(node, caller, slot, Query::CountKeysInSlot { slot }, Reply::Int(0)).await,
    }
}

async fn get_keys(node: &Arc<Node>, caller: Caller, slot: &[u8], count: &[u8]) -> Reply {
    let (Some(slot), Some(count)) = (integer(slot), integer(count)) else { return error(NOT_AN_INTEGER) };
    match (slot_number(slot), u64::try_from(count)) {
        (Some(slot), Ok(count)) => {
            read_slot(node, caller, slot, Query::GetKeysInSlot { slot, count }, Reply::Array(Vec::new()))
                .await
        }
        _ => error("ERR Invalid slot or number of keys"),
    }
}

fn slot_number(slot: i64) -> Option<Slot> {
    u16::try_from(slot).ok().filter(|slot| *slot < SLOT_COUNT).map(Slot)
}

/// Returns `otherwise` for a slot that the caller's address does not cover.
async fn read_slot(node: &Arc<Node>, caller: Caller, slot: Slot, query: Query, otherwise: Reply) -> Reply {
    let Some(id) = node.topology.view().shard_of(slot).map(|shard| shard.id) else { return otherwise };
    if let Scope::Replicated(shards) = Scope::of(node, false, caller) {
        return match shards.contains(&id) {
            true => read_replica(node, id, &query).await.unwrap_or_else(|refused| refused),
            false => otherwise,
        };
    }
    let shard = node.shards.get(id);
    match shard.filter(|shard| shard.serving()) {
        None => otherwise,
        Some(shard) => match shard.read(query, ReadMode::Leader, None, None).await {
            Answer::Reply { reply, .. } => reply,
            _ => otherwise,
        },
    }
}

/// CLUSTER COUNT-FAILURE-REPORTS. A node knows only its own view, so the count is 1 if it cannot reach the node `id`,
/// and otherwise 0.
fn failure_reports(roles: &Roles<'_>, id: &[u8]) -> Reply {
    match roles.find(id) {
        Some(endpoint) => Reply::Int(i64::from(!roles.view.reachable(endpoint.node.number))),
        None => error(format!("ERR Unknown node {}", String::from_utf8_lossy(id))),
    }
}

/// The error for a Redis subcommand that would change the cluster, which Weir does not support.
fn why_not(name: &str) -> String {
    let why = match name {
        "failover" => {
            "leadership is per shard: a node that stops hands it over, and one that fails is replaced in an \
             election; `weir node no-lead NAME` moves leadership off a node"
        }
        "meet" => {
            "the nodes of a cluster are those of --cluster and those added with `weir start --join HOST:PORT`"
        }
        "forget" => "remove a node with `weir node remove NAME`",
        "reset" => "remove this node with `weir node remove NAME`, or rebuild it with `weir start --replace`",
        "replicate" => "replicas are placed by `weir rebalance [--replicas N]`",
        "set-config-epoch" => "epochs are terms of Raft",
        _ => "move slots with CLUSTER MIGRATION IMPORT, `weir slots move` or `weir rebalance --shards N`",
    };
    format!("ERR CLUSTER {} is not supported: {why}", name.to_ascii_uppercase())
}

fn replicas(roles: &Roles<'_>, id: &[u8], now_ms: u64) -> Reply {
    let Some(master) = roles.find(id) else {
        return error(format!("ERR Unknown node {}", String::from_utf8_lossy(id)));
    };
    if !roles.is_master(&master) {
        return error("ERR The specified node is not a master");
    }
    let mut replicas = roles.endpoints();
    replicas
        .retain(|replica| roles.master_of(replica).is_some_and(|of| of.node.number == master.node.number));
    Reply::Array(replicas.iter().map(|replica| bulk(lines::line_for(roles, replica, now_ms))).collect())
}

fn info(roles: &Roles<'_>) -> String {
    let view = roles.view;
    let count = |shard: &ShardEntry| shard.slots.iter().map(slots::len).sum::<u32>();
    let assigned = view.map.shards.iter().map(count).sum::<u32>();
    let ok =
        view.map.shards.iter().filter(|s| view.leader_for_clients(s.id).is_some()).map(count).sum::<u32>();
    let masters = view.map.nodes.iter().filter(|n| view.led_by(n.number).any(|s| count(s) > 0)).count();
    let epoch = view.map.shards.iter().map(|s| view.leadership(s.id).term).max().unwrap_or(0);
    let my_epoch = lines::config_epoch(view, represented(roles));
    let state = if ok == u32::from(SLOT_COUNT) { "ok" } else { "fail" };
    [
        format!("cluster_state:{state}"),
        format!("cluster_slots_assigned:{assigned}"),
        format!("cluster_slots_ok:{ok}"),
        "cluster_slots_pfail:0".to_owned(),
        format!("cluster_slots_fail:{}", assigned - ok),
        format!("cluster_known_nodes:{}", roles.endpoints().len()),
        format!("cluster_size:{masters}"),
        format!("cluster_current_epoch:{epoch}"),
        format!("cluster_my_epoch:{my_epoch}"),
        "cluster_stats_messages_sent:0".to_owned(),
        "cluster_stats_messages_received:0".to_owned(),
        "total_cluster_links_buffer_limit_exceeded:0".to_owned(),
        format!("cluster_slot_migration_active_tasks:{}", migration::active_tasks(&view.map)),
        String::new(),
    ]
    .join("\r\n")
}

fn links(node: &Node, view: &View) -> Reply {
    let created = node.env.clock.wall_ms().saturating_sub(node.uptime().as_millis() as u64);
    let pair = |name: &str, value: Reply| (bulk(name), value);
    let link = |direction: &str, id: &str| {
        Reply::Map(vec![
            pair("direction", bulk(direction)),
            pair("node", bulk(id)),
            pair("create-time", Reply::Int(created as i64)),
            pair("events", bulk("rw")),
            pair("send-buffer-allocated", Reply::Int(0)),
            pair("send-buffer-used", Reply::Int(0)),
        ])
    };
    let others = view.map.nodes.iter().filter(|n| n.number != view.me && view.reachable(n.number));
    Reply::Array(others.flat_map(|n| [link("to", &n.id), link("from", &n.id)]).collect())
}

fn help() -> Reply {
    let lines: [&'static str; 37] = [
        "CLUSTER <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        "BUMPEPOCH",
        "    Return the current epoch without changing it.",
        "COUNT-FAILURE-REPORTS <node-id>",
        "    Return 1 if this node cannot reach the given node, and 0 otherwise.",
        "COUNTKEYSINSLOT <slot>",
        "    Count the keys in a slot that this node leads.",
        "GETKEYSINSLOT <slot> <count>",
        "    List up to <count> keys in a slot that this node leads.",
        "INFO",
        "    Describe the cluster as this node sees it.",
        "KEYSLOT <key>",
        "    Compute the hash slot that a key belongs to.",
        "LINKS",
        "    List the connections to other nodes.",
        "MIGRATION IMPORT <first> <last> [<first> <last> ...] | STATUS ID <id>|ALL | CANCEL ID <id>|ALL",
        "    Start, list or cancel slot migrations.",
        "MYID",
        "    Return the ID of this node.",
        "MYSHARDID",
        "    Return the ID of the first shard that this node leads or follows.",
        "NODES",
        "    List the ID, address, role and slots of the nodes, one line per address.",
        "REPLICAS <node-id>",
        "    List the replicas of a node.",
        "SHARDS",
        "    List each primary with its slots and replicas.",
        "SLAVES <node-id>",
        "    The same as REPLICAS.",
        "SAVECONFIG",
        "    Has no effect, because the cluster map is always saved to disk.",
        "SLOT-STATS SLOTSRANGE <first> <last> | ORDERBY key-count|command-count [LIMIT <n>] [ASC|DESC]",
        "    Return the number of keys in each slot that this node leads.",
        "SLOTS",
        "    List the slot ranges with the nodes that serve them, leaders first.",
        "HELP",
        "    Print this help.",
    ];
    Reply::Array(lines.into_iter().map(Reply::Simple).collect())
}

#[cfg(test)]
pub(crate) mod tests {
    use super::*;
    use weir_cluster::ShardId;
    use weir_cluster::map::{ClusterMap, NodeEntry, initial_shards};
    use weir_cluster::topology::{Leadership, Topology};

    /// Three nodes, three shards; `leaders[i]` leads shard i in term 10 + i.
    pub(crate) fn view(me: NodeId, leaders: &[NodeId]) -> Arc<View> {
        let topology = topology(me);
        for (i, leader) in leaders.iter().enumerate() {
            let heard = Leadership { term: 10 + i as u64, leader: Some(*leader), serving: Some(true) };
            topology.observe(ShardId(i as u32), heard, *leader);
        }
        topology.view()
    }

    pub(crate) fn topology(me: NodeId) -> Topology {
        let topology = Topology::new(me);
        let hex =
            |n: u64, digit: char| format!("{n}").chars().cycle().take(39).chain([digit]).collect::<String>();
        topology.set_map(Arc::new(ClusterMap {
            epoch: 1,
            cluster_id: "c".repeat(40),
            nodes: (1..=3)
                .map(|number| NodeEntry {
                    details: Default::default(),
                    number,
                    name: format!("n{number}"),
                    id: hex(number, 'a'),
                    host: "127.0.0.1".into(),
                    peer_host: "127.0.0.1".into(),
                    port: 7000 + number as u16,
                })
                .collect(),
            shards: initial_shards(&[1, 2, 3], 3, (1..=3).map(|i| hex(i, 'f')).collect()),
            ..ClusterMap::default()
        }));
        topology
    }

    #[test]
    fn info_counts_slots_with_a_live_leader() {
        let text = info(&Roles::new(&view(1, &[1, 2, 3]), Caller::default()));
        for line in ["cluster_state:ok", "cluster_slots_ok:16384", "cluster_known_nodes:3", "cluster_size:3"]
        {
            assert!(text.contains(line), "{text}");
        }
        let text = info(&Roles::new(&view(1, &[1, 2]), Caller::default()));
        assert!(text.contains("cluster_state:fail") && text.contains("cluster_slots_fail:5462"), "{text}");
    }

    #[test]
    fn replicas_are_those_whose_line_follows_the_node() {
        let view = view(1, &[1, 1, 3]);
        let roles = Roles::new(&view, Caller::default());
        let ids = |reply: Reply| match reply {
            Reply::Array(lines) => lines.len(),
            other => panic!("{other:?}"),
        };
        assert_eq!(ids(replicas(&roles, view.map.nodes[0].id.as_bytes(), 0)), 1);
        assert_eq!(ids(replicas(&roles, view.map.nodes[2].id.as_bytes(), 0)), 0);
        let text = |reply: Reply| match reply {
            Reply::Error(refusal) => refusal.to_string(),
            other => panic!("{other:?}"),
        };
        assert_eq!(
            text(replicas(&roles, view.map.nodes[1].id.as_bytes(), 0)),
            "ERR The specified node is not a master"
        );
        assert_eq!(text(replicas(&roles, b"abc", 0)), "ERR Unknown node abc");
    }
}
