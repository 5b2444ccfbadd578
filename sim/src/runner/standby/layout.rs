//! Draws the two clusters of a run, the link between them and their clocks.

use std::collections::BTreeSet;

use rand::RngExt;

use crate::{
    cluster::{Cluster, ClusterConfig},
    workload::{BLOCK_ENTRIES_MAX, pair::Clocks},
    world::{LinkTime, World, pick},
};

const NAMES: [[&str; 3]; 2] = [["n1", "n2", "n3"], ["n4", "n5", "n6"]];
/// The nodes of each cluster. Replication within a cluster takes most of a run's CPU time.
const SIZES: [[usize; 2]; 8] = [[1, 1], [1, 1], [1, 1], [1, 3], [1, 3], [3, 1], [3, 1], [3, 3]];
const OFFSETS_MS: [i64; 8] = [0, 0, -1500, 1500, -30_000, 30_000, -600_000, 600_000];
/// How far the first cluster's clocks may be ahead while it bootstraps.
const EXCURSION_MS: i64 = 600_000;

pub(super) fn draw(mut world: World) -> (Cluster, Clocks) {
    let sizes = *pick(&mut world.rng, &SIZES);
    let configs = sizes.map(|nodes| draw_config(&mut world, nodes));
    let mut cluster = Cluster::with_names(world, &configs[0], &NAMES[0][..sizes[0]]);
    cluster.add_second(&configs[1], &NAMES[1][..sizes[1]]);

    let ms = *pick(&mut cluster.world.rng, &[2.0, 15.0, 40.0]);
    let link = |(a, b)| LinkTime { a, b, ms, jitter_ms: 1.0 };
    let times = between_regions(&cluster).into_iter().filter(|(a, b)| a < b).map(link).collect();
    cluster.world.set_link_times(times);

    let rng = &mut cluster.world.rng;
    let clocks = Clocks { skews_ms: [0, *pick(rng, &OFFSETS_MS)], starts_ahead: rng.random_ratio(1, 8) };
    set_clocks(&mut cluster, 0, if clocks.starts_ahead { EXCURSION_MS } else { clocks.skews_ms[0] });
    set_clocks(&mut cluster, 1, clocks.skews_ms[1]);
    (cluster, clocks)
}

fn draw_config(world: &mut World, nodes: usize) -> ClusterConfig {
    let mut config = ClusterConfig::new(nodes, *pick(&mut world.rng, &[1, 1, 2, 2, 3]));
    (config.plain_port, config.cache_seed) = (true, Some(world.derived_seed()));
    let rng = &mut world.rng;
    let settings = [
        ("batch-bytes-max", *pick(rng, &[600, 4096, 1 << 20])),
        ("stream-node-max-entries", rng.random_range(2..=BLOCK_ENTRIES_MAX)),
        // The standby verifies its contents at this interval too.
        ("checksum-interval-ms", *pick(rng, &[1500, 600_000])),
    ];
    config.settings.extend(settings.map(|(name, value)| (name.to_owned(), value.to_string())));
    config
}

pub(super) fn set_clocks(cluster: &mut Cluster, side: usize, skew_ms: i64) {
    cluster.side(side).for_each(|node| cluster.world.set_skew(node, skew_ms));
}

/// All links between the two clusters, in both directions.
pub(super) fn between_regions(cluster: &Cluster) -> BTreeSet<(String, String)> {
    let name = |node: usize| cluster.world.nodes[node].name.clone();
    let pairs = cluster.side(0).flat_map(|a| cluster.side(1).flat_map(move |b| [(a, b), (b, a)]));
    pairs.map(|(a, b)| (name(a), name(b))).collect()
}
