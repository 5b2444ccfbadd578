//! Builds the simulated world of a specification: nodes, client hosts, links and disks.

use std::rc::Rc;

use super::{client_host, standby::StandbyOperator};
use crate::{
    cluster::{Cluster, ClusterConfig},
    operator::console::Console,
    report::{
        load::Clients,
        spec::{Node, Port, Spec},
    },
    world::{LinkTime, World, disk::SimDisk, trace::Trace},
};

/// The host that sends the operator's commands and does the final read. No node has such a name.
const OPERATOR_HOST: &str = "operator.host";
/// Smaller than the defaults, because simulated disks are in memory.
const FILE_SIZES: [(&str, u64); 2] = [("wal-segment-bytes", 8 << 20), ("snapshot-log-bytes", 64 << 20)];

pub(super) fn build(spec: &Spec, seed: u64) -> (Cluster, Clients, Rc<Console>, Rc<StandbyOperator>) {
    let mut world = World::new(seed, Trace::new(false));
    world.trace.keep_nothing();
    let disk = SimDisk::new(world.derived_seed());
    let envs: Vec<_> = spec.client_zones.iter().map(|_| world.bare_env(disk.clone())).collect();
    let hosts: Vec<String> = spec.nodes.iter().map(Node::host).collect();
    let names: Vec<&str> = hosts.iter().map(String::as_str).collect();
    let (first, second) = names.split_at(spec.standby_nodes().start);
    let mut cluster = Cluster::with_names(world, &cluster_config(spec), first);
    if !second.is_empty() {
        cluster.add_second(&standby_config(spec), second);
    }
    let addresses: Vec<_> = (0..cluster.nodes()).map(|node| cluster.address(node)).collect();
    let primary = addresses[..spec.initial_nodes].to_vec();
    let world = &mut cluster.world;
    let clients = Clients::new(spec, addresses, world.grid.clone(), world.derived_seed());
    let operator = Rc::new(StandbyOperator::default());
    operator.is_following.set(spec.standby.is_none());
    for (host, (zone, env)) in spec.client_zones.iter().zip(envs).enumerate() {
        let (operator, load) = (operator.clone(), clients.clone().run(env, host));
        world.add_client(&client_host(zone), async move {
            // Until then, a client could write to the cluster that has to be empty.
            operator.until_following().await;
            load.await
        });
    }
    let console = Rc::new(Console::default());
    let (commands, reader) =
        (console.clone().run(clients.patient_client(0), world.trace.clone()), clients.clone());
    let pairing = spec.standby.as_ref().map(|_| operator.clone().run(clients.standby_client(), primary));
    world.add_client(OPERATOR_HOST, async move {
        pairing.map(tokio::task::spawn_local);
        tokio::join!(commands, reader.read_back());
        Ok(())
    });
    world.set_link_times(link_times(spec));
    for node in &world.nodes {
        node.controls.set_sync_times(spec.sync.clone());
    }
    (cluster, clients, console, operator)
}

fn cluster_config(spec: &Spec) -> ClusterConfig {
    let mut config = ClusterConfig::new(spec.initial_nodes, spec.shards);
    config.plain_port = spec.port == Port::Plain;
    config.layout.spares = spec.standby_nodes().start - spec.initial_nodes;
    config.layout.zones = spec.nodes.iter().map(|node| node.zone.clone()).collect();
    let own = FILE_SIZES.into_iter().chain([("replicas", spec.replicas as u64)]);
    config.settings.extend(own.map(|(name, value)| (name.to_owned(), value.to_string())));
    config.settings.extend(spec.settings.iter().cloned());
    config
}

/// The primary's shards and settings, with no more replicas than the standby has nodes.
fn standby_config(spec: &Spec) -> ClusterConfig {
    let (mut config, nodes) = (cluster_config(spec), spec.standby_nodes());
    config.layout.zones.drain(..nodes.start);
    config.nodes = nodes.len();
    config.settings.push(("replicas".to_owned(), spec.replicas.min(nodes.len()).to_string()));
    config
}

fn link_times(spec: &Spec) -> Vec<LinkTime> {
    let nodes = spec.nodes.iter().map(|node| (node.host(), &node.zone));
    let clients = spec.client_zones.iter().map(|zone| (client_host(zone), zone));
    let hosts: Vec<_> =
        nodes.chain(clients).chain([(OPERATOR_HOST.to_owned(), &spec.client_zones[0])]).collect();
    let mut times = Vec::new();
    // Only nodes accept connections, so links between two clients carry nothing.
    for (index, (a, zone_a)) in hosts.iter().enumerate().take(spec.nodes.len()) {
        for (b, zone_b) in &hosts[index + 1..] {
            let link = spec.links.between(zone_a, zone_b);
            times.push(LinkTime {
                a: a.clone(),
                b: b.clone(),
                ms: link.rtt_ms / 2.0,
                jitter_ms: link.jitter_ms,
            });
        }
    }
    times
}
