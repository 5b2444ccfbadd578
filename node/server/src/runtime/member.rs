//! Starts the Raft groups and services of a node that belongs to a cluster.

use super::starter::Starter;
use super::tasks::Stop;
use super::{peer_rpc::RpcHandler, watch, wiring};
use crate::control::{address, balance, map};
use crate::net::tls::Tls;
use crate::node::Node;
use crate::telemetry::metrics::Metrics;
use crate::telemetry::rates;
use std::sync::Arc;
use tokio::sync::watch::channel;
use weir_cluster::Error;
use weir_cluster::acl::directory::Directory;
use weir_cluster::clock::StampClock;
use weir_cluster::identity::{DataDir, Founding, Identity, Phase};
use weir_cluster::map::{ClusterMap, MetaMachine};
use weir_cluster::topology::Topology;
use weir_config::Config;
use weir_env::Env;
use weir_raft::{NodeId, PeerIdentity, Peers, Registry};
use weir_shard::Shards;
use weir_store::Wal;

/// What exists once the node's identity is final and its peer port is served.
pub(super) struct Member {
    pub(super) env: Env,
    pub(super) config: Arc<Config>,
    pub(super) dir: Arc<DataDir>,
    pub(super) wal: Wal,
    pub(super) peers: Peers,
    pub(super) registry: Registry,
    pub(super) rpc: Arc<RpcHandler>,
    pub(super) tls: Option<Arc<Tls>>,
}

pub(super) async fn start(member: Member, stop: &Arc<Stop>) -> Result<Arc<Node>, Error> {
    let Member { env, config, dir, wal, peers, registry, rpc, tls } = member;
    let identity = dir.read(|stored| stored.identity.clone());
    let Some(founding) = identity.founding.clone() else { unreachable!("a member knows its founding") };
    // A cluster keeps what it was founded with, whatever a node is told or the defaults have become.
    let config = Arc::new(Config {
        shards: founding.shards,
        stream_node_max_entries: founding.stream_node_max_entries,
        stream_node_max_bytes: founding.stream_node_max_bytes,
        ..Config::clone(&config)
    });
    weir_config::descriptors::warn_if_short(&config);
    let me = identity.number();
    introduce(&peers, &identity, &founding);
    let topology = Topology::new(me);
    let _ = rpc.topology.set(topology.clone());

    let scripts = Arc::new(weir_script::Host::default());
    let starter = Arc::new(Starter {
        env: env.clone(),
        config: config.clone(),
        dir: dir.path().to_owned(),
        wal: wal.clone(),
        peers: peers.clone(),
        me,
        scripts: scripts.clone(),
    });
    let (map_sender, mut map) = channel(starter.cached_map(&identity));
    let voters: Vec<NodeId> = (1..=founding.nodes.len() as NodeId).take(map::META_VOTERS_MAX).collect();
    let founders = voters.iter().copied().collect();
    let meta = starter.meta_group(MetaMachine::new(map_sender), founders).await?;
    registry.insert(meta.clone());
    let _ = rpc.meta.set(meta.clone());
    starter.initialize(stop, &meta, &voters, &founding);
    stop.run(&env, "meta", map::meta_duties(env.clone(), meta.clone(), map.clone(), founding.clone()));
    watch::group(&env, stop, meta.clone(), "the meta group");

    let first_map = match map.wait_for(|map| map.epoch > 0).await {
        Ok(map) => map.clone(),
        Err(_) => {
            return Err(Error::Refused(
                "the meta group stopped before the cluster map was available: see the log above".into(),
            ));
        }
    };
    check_map(&first_map, &identity)?;
    let users = Arc::new(Directory::new(config.requirepass.get()));
    users.set(&first_map.users);
    topology.set_map(first_map.clone());
    let keep =
        map::keep_map(env.clone(), map, topology.clone(), users.clone(), peers.clone(), config.dir.clone());
    stop.run(&env, "map", keep);

    let others = first_map.nodes.len().saturating_sub(1);
    let stamp_clock = Arc::new(StampClock::new(env.clock.clone(), config.clock_skew_ms_max, others));
    stamp_clock.set_step_ms_max(config.clock_step_ms_max);
    let _ = rpc.clock.set(stamp_clock.clone());
    let shards = Shards::default();
    let metrics = Arc::new(Metrics::default());
    let mine: Vec<_> = first_map.shards.iter().filter(|s| s.replicas.contains(&me)).cloned().collect();
    let started = starter.shards(stop, &mine, &first_map.settings, &stamp_clock, &metrics).await?;
    for (entry, handle) in mine.iter().zip(started) {
        registry.insert(handle.group().clone());
        starter.initialize(stop, handle.group(), &entry.replicas, &founding);
        shards.insert(handle);
    }

    let parts = wiring::Parts {
        env: env.clone(),
        config,
        identity,
        topology,
        shards,
        peers,
        wal,
        meta,
        stamp_clock,
        scripts,
        metrics,
        acl: users,
        tls: tls.clone(),
    };
    let node = Arc::new(wiring::assemble(parts));
    let _ = rpc.publisher.set(node.publisher.clone());
    let _ = rpc.forwarder.set(node.forwarder.clone());
    for handle in node.shards.all() {
        watch::group(&env, stop, handle.group().clone(), "a shard");
        stop.run(&env, "leadership", watch::leadership(node.clone(), handle));
    }
    stop.run(&env, "announce", wiring::announcer(&node).run());
    stop.run(&env, "balance", balance::run(node.shards.clone(), node.topology.clone()));
    stop.run(&env, "rates", rates::run(env.clone(), node.metrics.clone(), node.observe.rates.clone()));
    stop.run(&env, "ready", watch::ready(node.clone()));
    stop.run(&env, "users", watch::users(node.clone()));
    stop.run(&env, "space", watch::space(node.clone()));
    stop.run(&env, "address", address::update(node.metadata.clone(), node.config.clone()));
    Ok(node)
}

pub(super) fn peer_identity(identity: &Identity) -> PeerIdentity {
    let member = identity.phase == Phase::Member;
    PeerIdentity {
        cluster_id: if member { identity.cluster_id().to_owned() } else { String::new() },
        node_hex: identity.id.clone(),
    }
}

/// From here on peers know each other by number, and refuse whoever does not fit.
fn introduce(peers: &Peers, identity: &Identity, founding: &Founding) {
    peers.set_me(identity.number(), peer_identity(identity));
    for (founder, number) in founding.nodes.iter().zip(1..) {
        if number != identity.number() {
            peers.set_addr(number, founder.member.peer_addr());
            peers.set_node_hex(number, founder.id.clone());
        }
    }
}

fn check_map(map: &ClusterMap, identity: &Identity) -> Result<(), Error> {
    let known = map.node(identity.number()).is_some_and(|n| n.id == identity.id);
    if known && map.cluster_id == identity.cluster_id() {
        return Ok(());
    }
    Err(Error::Refused(format!(
        "the cluster map has no node {} with ID {}: this data directory belongs to another cluster; \
         check --dir",
        identity.name, identity.id
    )))
}
