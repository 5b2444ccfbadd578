//! Makes a node sick, and heals it.

use std::{path::Path, time::Duration};

use rand::{RngExt, SeedableRng, rngs::StdRng};
use weir_env::Disk;

use crate::{
    cluster::Cluster,
    world::{
        Filter, Loss, World,
        sickness::{Episode, Sickness},
    },
};

/// Keeps a node sick.
pub(super) struct Patient {
    pub(super) episode: Episode,
    /// The number of the cut or filter that is in effect.
    cut: Option<u64>,
    /// When a sickness with a rhythm next comes or goes.
    changes_at: Duration,
}

impl Patient {
    /// Makes `node` sick.
    pub(super) fn new(node: usize, sickness: Sickness, ends: Duration, cluster: &mut Cluster) -> Self {
        let (began, partner) = (cluster.world.now(), (node + 1) % cluster.nodes());
        let episode = Episode { node, partner, sickness, began, ends };
        let mut patient = Patient { episode, cut: None, changes_at: Duration::MAX };
        patient.begin(&mut cluster.world);
        patient
    }

    /// Lets a sickness with a rhythm come and go.
    pub(super) fn act(&mut self, world: &mut World) {
        let Some([_, off]) = self.episode.sickness.rhythm().filter(|_| world.now() >= self.changes_at) else {
            return;
        };
        if self.cut.is_some() {
            self.end(world);
            self.changes_at = world.now() + off;
        } else {
            self.begin(world);
        }
    }

    pub(super) fn heal(mut self, world: &mut World) {
        self.end(world);
    }

    fn begin(&mut self, world: &mut World) {
        let Episode { node, partner, sickness, .. } = self.episode;
        if let Some([on, _]) = sickness.rhythm() {
            self.changes_at = world.now() + on;
        }
        let name = world.nodes[node].name.clone();
        let mut links = world.links_of(node, true, false);
        match sickness {
            Sickness::CannotCall { refused } | Sickness::CannotBeCalled { refused } => {
                let is_caller = matches!(sickness, Sickness::CannotCall { .. });
                links.retain(|(from, _)| (*from == name) == is_caller);
                self.cut = Some(world.filter(&links, if refused { Filter::Refuse } else { Filter::Drop }));
            }
            Sickness::BrokenLink => {
                let other = &world.nodes[partner].name;
                links.retain(|(from, to)| from == other || to == other);
                self.cut = Some(world.cut(links, Loss::Held));
            }
            Sickness::SmallPacketsOnly => self.cut = Some(world.filter(&links, Filter::DropLarge)),
            Sickness::SlowLink { one_way_ms } => world.set_peer_latency(node, Some(one_way_ms)),
            Sickness::LossyLink => {
                let mut rng = StdRng::seed_from_u64(world.derived_seed());
                links.retain(|_| rng.random());
                self.cut = Some(world.cut(links, Loss::Held));
            }
            Sickness::Flapping { .. } => {
                self.cut = Some(world.cut(world.links_of(node, true, true), Loss::Held));
            }
            Sickness::Frozen | Sickness::Starved { .. } => self.cut = Some(world.pause(node)),
            Sickness::SlowDisk { sync_ms } => world.set_sync_time(node, sync_ms),
            Sickness::HungDisk => world.nodes[node].controls.set_disk_hung(true),
            Sickness::LostFiles => {
                // A running node has this directory.
                let _ = world.nodes[node].disk.remove_dir_all(Path::new("/data"));
            }
        }
    }

    fn end(&mut self, world: &mut World) {
        let node = self.episode.node;
        match (self.episode.sickness, self.cut.take()) {
            (Sickness::Frozen, Some(cut)) => world.resume(node, cut),
            (Sickness::Starved { .. }, Some(cut)) => {
                // It has no time to spare for late tasks.
                world.nodes[node].controls.thaw(0);
                world.mend(cut);
            }
            (_, Some(cut)) => world.mend(cut),
            (Sickness::SlowDisk { .. }, None) => world.set_sync_time(node, 0),
            (Sickness::SlowLink { .. }, None) => world.set_peer_latency(node, None),
            (Sickness::HungDisk, None) => world.nodes[node].controls.set_disk_hung(false),
            (_, None) => {}
        }
    }
}
