//! ROLE, and the role in INFO and HELLO. They agree with the caller's own line in CLUSTER NODES.

use super::roles::{Caller, Endpoint, Roles};
use super::{bulk, lines};
use crate::node::Node;
use weir_cluster::topology::View;
use weir_raft::{GroupStatus, NodeId};
use weir_shard::ShardHandle;
use weir_stream::Reply;

/// The role of the caller's address, with the state of the one shard that it reports.
pub(crate) struct Replication<'v> {
    roles: Roles<'v>,
    shard: Option<ShardHandle>,
    pub(crate) status: GroupStatus,
}

impl<'v> Replication<'v> {
    pub(crate) fn new(node: &Node, view: &'v View, caller: Caller) -> Self {
        let roles = Roles::new(view, caller);
        let entry = match roles.caller.replica_port {
            true => roles.replicated().into_iter().flatten().find(|shard| shard.replicas.contains(&view.me)),
            false => lines::shard_of(view, view.me),
        };
        let shard = entry.and_then(|entry| node.shards.get(entry.id));
        let status = shard.as_ref().map(|shard| shard.group().status().borrow().clone()).unwrap_or_default();
        Replication { roles, shard, status }
    }

    pub(crate) fn is_master(&self) -> bool {
        self.roles.myself().is_none_or(|myself| self.roles.is_master(&myself))
    }

    /// The ID of the shard, as in CLUSTER MYSHARDID.
    pub(crate) fn shard_hex(&self) -> String {
        lines::shard_hex(self.roles.view, super::represented(&self.roles))
    }

    /// The fields of INFO that differ between a master and a replica.
    pub(crate) fn fields(&self, node: &Node, mut put: impl FnMut(&str, String)) {
        let view = self.roles.view;
        if self.is_master() {
            let followers = self.followers();
            let matched: Vec<_> =
                followers.iter().map(|(follower, index)| (follower.node.number, *index)).collect();
            let behind = |shard: &ShardHandle| {
                node.metrics.shard(shard.id()).progress.behind(node.env.clock.mono(), &matched)
            };
            let lags = self.shard.as_ref().map(behind).unwrap_or_default();
            put("role", "master".into());
            put("connected_slaves", followers.len().to_string());
            for (i, ((follower, offset), (_, lag))) in followers.iter().zip(lags).enumerate() {
                let (host, port, lag) = (&follower.node.host, follower.port, lag.as_secs());
                put(
                    &format!("slave{i}"),
                    format!("ip={host},port={port},state=online,offset={offset},lag={lag}"),
                );
            }
            return;
        }
        let master = self.master();
        let up = master.is_some_and(|master| view.reachable(master.node.number));
        let syncing = self.shard.as_ref().is_some_and(|shard| !shard.group().is_caught_up());
        put("role", "slave".into());
        put("master_host", master.map_or("?", |master| &master.node.host).into());
        put("master_port", master.map_or(0, |master| master.port).to_string());
        put("master_link_status", if up { "up" } else { "down" }.into());
        put("master_sync_in_progress", u8::from(syncing).to_string());
        put("slave_read_repl_offset", self.status.last_index.to_string());
        put("slave_repl_offset", self.status.applied.to_string());
        put("slave_read_only", "1".into());
        put("connected_slaves", "0".into());
    }

    /// The replicas in INFO on the plain port: other plain ports, and no more than WAIT can count. They forward to the
    /// same leaders, so they have no lag.
    pub(crate) fn plain_replicas(&self, mut put: impl FnMut(&str, String)) {
        let (view, offset) = (self.roles.view, self.status.committed);
        let shards = view.map.shards.iter().filter(|shard| !shard.slots.is_empty());
        let voters = shards.map(|shard| shard.replicas.iter().filter(|node| view.reachable(**node)).count());
        let others = view.map.nodes.iter().filter(|node| node.number != view.me);
        let addresses = others.filter_map(|node| Some((&node.host, view.usable_plain_port(node.number)?)));
        let addresses: Vec<_> = addresses.take(voters.min().unwrap_or(0).saturating_sub(1)).collect();
        put("connected_slaves", addresses.len().to_string());
        for (i, (host, port)) in addresses.into_iter().enumerate() {
            put(&format!("slave{i}"), format!("ip={host},port={port},state=online,offset={offset},lag=0"));
        }
    }

    /// ROLE.
    pub(crate) fn role(&self) -> Reply {
        if self.is_master() {
            let follower = |(follower, offset): (Endpoint<'_>, u64)| {
                let host = follower.node.host.clone();
                Reply::Array(vec![bulk(host), bulk(follower.port.to_string()), bulk(offset.to_string())])
            };
            let followers = Reply::Array(self.followers().into_iter().map(follower).collect());
            return Reply::Array(vec![bulk("master"), Reply::Int(self.status.committed as i64), followers]);
        }
        let master = self.master();
        Reply::Array(vec![
            bulk("slave"),
            bulk(master.map_or("", |master| &master.node.host)),
            Reply::Int(master.map_or(0, |master| i64::from(master.port))),
            bulk(if master.is_some() { "connected" } else { "connect" }),
            Reply::Int(self.status.applied as i64),
        ])
    }

    fn master(&self) -> Option<Endpoint<'v>> {
        self.roles.master_of(&self.roles.myself()?)
    }

    /// The listed, reachable followers of the shard, with the end of each one's log.
    fn followers(&self) -> Vec<(Endpoint<'v>, u64)> {
        let matched = self.shard.as_ref().map(|shard| shard.group().matched()).unwrap_or_default();
        let leader = Some(self.roles.view.me);
        let listed = |(node, index): (NodeId, u64)| Some((self.roles.follower(node, leader)?, index));
        matched.into_iter().filter(|(node, _)| self.roles.view.reachable(*node)).filter_map(listed).collect()
    }
}
