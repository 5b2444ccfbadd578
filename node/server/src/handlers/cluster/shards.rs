//! CLUSTER SHARDS. Clients expect each primary once, so all shards that a node leads form one element.

use super::bulk;
use super::roles::{Endpoint, Roles};
use weir_cluster::map::ShardEntry;
use weir_cluster::topology::Health;
use weir_raft::NodeId;
use weir_stream::Reply;

/// The shards of one leader, or one shard that has none.
struct Element<'v> {
    leader: Option<NodeId>,
    shards: Vec<&'v ShardEntry>,
}

pub(super) fn reply(roles: &Roles<'_>) -> Reply {
    let mut shards = Vec::from_iter(&roles.view.map.shards);
    shards.sort_by_key(|shard| shard.slots.is_empty());
    let mut elements: Vec<Element<'_>> = Vec::new();
    for shard in shards {
        let leader = roles.view.leadership(shard.id).leader;
        match elements.iter_mut().find(|element| leader.is_some() && element.leader == leader) {
            // Clients need no replica of a shard without slots.
            Some(_) if shard.slots.is_empty() => {}
            Some(element) => element.shards.push(shard),
            None => elements.push(Element { leader, shards: vec![shard] }),
        }
    }
    Reply::Array(elements.iter().map(|element| element.reply(roles)).collect())
}

fn field(name: &str, value: Reply) -> (Reply, Reply) {
    (bulk(name), value)
}

impl Element<'_> {
    fn reply(&self, roles: &Roles<'_>) -> Reply {
        let view = roles.view;
        let mut ranges: Vec<_> = self.shards.iter().flat_map(|shard| &shard.slots).collect();
        ranges.sort();
        let bounds = ranges.iter().flat_map(|range| [range.first, range.last]);
        let mut holders = view.holders(self.shards[0]);
        holders.retain(|node| self.shards[1..].iter().all(|shard| view.holders(shard).contains(node)));
        let endpoints = holders.into_iter().filter_map(|node| match Some(node) == self.leader {
            true => Some(roles.client_port(view.map.node(node)?)),
            false => roles.follower(node, self.leader),
        });
        Reply::Map(vec![
            field("slots", Reply::Array(bounds.map(|slot| Reply::Int(slot.0.into())).collect())),
            field("nodes", Reply::Array(endpoints.map(|endpoint| self.node(roles, endpoint)).collect())),
        ])
    }

    fn node(&self, roles: &Roles<'_>, endpoint: Endpoint<'_>) -> Reply {
        let (view, node) = (roles.view, endpoint.node);
        let leads = Some(node.number) == self.leader;
        let mut healths = self.shards.iter().map(|shard| view.health(shard, node.number));
        let health = match healths.find(|health| *health != Health::Online) {
            None => "online",
            Some(Health::Failed) => "fail",
            Some(_) => "loading",
        };
        let reports = self.shards.iter().filter_map(|shard| view.reports(node.number)?.get(&shard.id));
        let offset: u64 = reports.map(|report| report.applied).sum();
        let (port, tls_port) = match view.replica_ports(node.number).filter(|_| endpoint.is_replica_port) {
            Some(ports) => (ports.plaintext, ports.tls),
            None => (node.port, view.map.tls_ports.get(&node.number).copied().unwrap_or(0)),
        };
        let needs_replica_id = roles.caller.one_role_per_id && !leads && roles.is_master(&endpoint);
        let id = Endpoint { is_replica_port: endpoint.is_replica_port || needs_replica_id, ..endpoint }.id();
        let mut fields = vec![field("id", bulk(id))];
        if port != 0 && port != tls_port {
            fields.push(field("port", Reply::Int(port.into())));
        }
        if tls_port != 0 {
            fields.push(field("tls-port", Reply::Int(tls_port.into())));
        }
        fields.extend([
            field("ip", bulk(node.host.clone())),
            field("endpoint", bulk(node.host.clone())),
            field("role", bulk(if leads { "master" } else { "replica" })),
            field("replication-offset", Reply::Int(offset as i64)),
            field("health", bulk(health)),
        ]);
        Reply::Map(fields)
    }
}
