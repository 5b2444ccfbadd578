//! The faults of a pair: those that are drawn as the run goes, and the [`Disruption`] that the operator asks for.

use std::time::Duration;

use rand::RngExt;
use weir_cluster::map::pairing::Role;

use super::{Run, layout};
use crate::{
    faults::{Cut, Who, hold::Hold},
    workload::pair::{Disruption, Progress},
    world::{Loss, disk::SimDisk},
};

/// Faults stop here even if the operator has not finished.
const FAULTS_UNTIL: Duration = Duration::from_secs(25);
/// The place of faults on the link. Places 0 and 1 are the clusters.
const LINK: usize = 2;

#[derive(Default)]
pub(super) struct Faults {
    /// When the next random fault starts.
    pub(super) next: Duration,
    /// At most one in each place, with the end of its current stage.
    random: [Option<(Duration, Undo)>; 3],
    disruption: Option<(Disruption, Vec<Undo>)>,
    /// The disks of one cluster, for a rollback.
    copies: Vec<SimDisk>,
}

/// How a fault ends.
enum Undo {
    Start(usize),
    /// The node is killed and started at once, which ends its feeds.
    Restart(usize),
    Resume(usize, u64),
    Mend(u64),
    /// The stages of a hold with a pause. Each one ends at its own time, and then the next begins.
    BeforePause {
        hold: u64,
        node: usize,
        until: Duration,
        end: Duration,
    },
    Paused {
        hold: u64,
        node: usize,
        pause: u64,
        end: Duration,
    },
}

impl Run {
    pub(super) fn inject(&mut self) {
        let (now, wanted) = (self.cluster.world.now(), self.pair.disruption.get());
        let is_working = self.pair.progress.get() == Progress::Working && now < FAULTS_UNTIL;
        let may_strike = |place| is_working && !wanted.is_some_and(|wanted| suspends_faults(wanted, place));
        for place in 0..self.faults.random.len() {
            match self.faults.random[place].take_if(|(end, _)| now >= *end || !may_strike(place)) {
                Some((_, undo)) if !may_strike(place) => self.undo(undo),
                Some((_, undo)) => self.faults.random[place] = self.next_stage(undo),
                None => {}
            }
        }
        if let Some((_, ends)) = self.faults.disruption.take_if(|(current, _)| Some(*current) != wanted) {
            ends.into_iter().for_each(|undo| self.undo(undo));
        }
        if self.faults.disruption.is_none() {
            self.faults.disruption = wanted.map(|wanted| (wanted, self.disrupt(wanted)));
        }
        if now >= self.faults.next {
            let rng = &mut self.cluster.world.rng;
            self.faults.next = now + Duration::from_millis(rng.random_range(500..3000));
            let (place, lasts) = (rng.random_range(0..3), Duration::from_millis(rng.random_range(100..2000)));
            if self.faults.random[place].is_none() && may_strike(place) {
                self.faults.random[place] = Some(if self.cluster.world.rng.random_ratio(1, 3) {
                    self.hold(place, lasts)
                } else {
                    (now + lasts, self.strike(place))
                });
            }
        }
    }

    /// The column of the coverage table.
    fn moment(&self) -> &'static str {
        match self.pair.roles.get() {
            roles if roles.contains(&Role::Promoting) || roles.contains(&Role::Yielding) => "switchover",
            _ => "replication",
        }
    }

    /// Makes messages late: those of a node of cluster `place`, or those on the link. Returns when its first stage ends.
    fn hold(&mut self, place: usize, lasts: Duration) -> (Duration, Undo) {
        self.coverage.count(if place == LINK { "link between regions held" } else { "hold" }, self.moment());
        let side = if place == LINK { self.cluster.world.rng.random_range(0..2) } else { place };
        let (nodes, between) = (self.cluster.side(side), layout::between_regions(&self.cluster));
        let world = &mut self.cluster.world;
        let node = world.rng.random_range(nodes.clone());
        let plan = Hold::around(Who::Node(node), lasts.as_millis() as u64, &mut world.rng);
        let (mut links, near) = if place == LINK {
            (between, nodes)
        } else {
            (world.links_of(node, true, false), node..node + 1)
        };
        let is_near = |host: &String| world.nodes[near.clone()].iter().any(|node| node.name == *host);
        links.retain(|(from, to)| match plan.cut {
            Cut::Deaf(_) => is_near(to),
            Cut::Mute(_) => is_near(from),
            _ => true,
        });
        let (now, ms) = (world.now(), Duration::from_millis);
        let (hold, end) = (world.hold(&links, ms(plan.delay_ms)), now + lasts);
        match plan.pause {
            Some(pause) => (
                now + ms(pause.from_ms),
                Undo::BeforePause { hold, node, until: now + ms(pause.until_ms), end },
            ),
            None => (end, Undo::Mend(hold)),
        }
    }

    /// Ends the current stage of a fault, and returns its next one.
    fn next_stage(&mut self, undo: Undo) -> Option<(Duration, Undo)> {
        let world = &mut self.cluster.world;
        match undo {
            Undo::BeforePause { hold, node, until, end } => {
                Some((until, Undo::Paused { hold, node, pause: world.pause(node), end }))
            }
            Undo::Paused { hold, node, pause, end } => {
                world.resume(node, pause);
                Some((end, Undo::Mend(hold)))
            }
            undo => {
                self.undo(undo);
                None
            }
        }
    }

    /// Strikes a node of cluster `place`, or the link.
    fn strike(&mut self, place: usize) -> Undo {
        let (moment, how) = (self.moment(), Loss::draw(&mut self.cluster.world.rng));
        if place == LINK {
            self.coverage.count("link between regions cut", moment);
            return self.cut_link(how);
        }
        let (nodes, world) = (self.cluster.side(place), &mut self.cluster.world);
        let node = world.rng.random_range(nodes);
        let (name, undo) = match world.rng.random_range(0..4) {
            0 => ("pause", Undo::Resume(node, world.pause(node))),
            1 => ("node cut off", Undo::Mend(world.cut(world.links_of(node, true, false), how))),
            2 => {
                world.kill(node);
                ("kill", Undo::Start(node))
            }
            _ => {
                world.power_off(node);
                ("power off", Undo::Start(node))
            }
        };
        self.coverage.count(name, moment);
        undo
    }

    /// Starts a disruption, and returns what ends it.
    fn disrupt(&mut self, disruption: Disruption) -> Vec<Undo> {
        self.cluster.world.trace.line("world", format_args!("operator: {disruption:?}"));
        match disruption {
            Disruption::Calm => Vec::new(),
            Disruption::ClocksCorrected => {
                layout::set_clocks(&mut self.cluster, 0, self.pair.clocks.skews_ms[0]);
                Vec::new()
            }
            // The region keeps serving its clients without the link.
            Disruption::Outage(_) if self.cluster.world.rng.random() => vec![self.cut_link(Loss::Lost)],
            Disruption::Outage(side) | Disruption::PowerLoss(side) => {
                self.cluster.side(side).for_each(|node| self.cluster.world.power_off(node));
                self.cluster.side(side).map(Undo::Start).collect()
            }
            Disruption::Break { primary } => {
                let source =
                    self.cluster.leader_in(primary, 0).unwrap_or_else(|| self.cluster.side(primary).start);
                vec![Undo::Restart(source), self.cut_link(Loss::Lost)]
            }
            Disruption::DisksCopied(side) => {
                let nodes = &self.cluster.world.nodes[self.cluster.side(side)];
                self.faults.copies = nodes.iter().map(|node| node.disk.copy()).collect();
                Vec::new()
            }
            Disruption::Rollback(side) => {
                self.cluster.roll_back(side, &self.faults.copies);
                self.allow_rollback(side);
                self.cluster.side(side).map(Undo::Start).collect()
            }
        }
    }

    fn cut_link(&mut self, how: Loss) -> Undo {
        let links = layout::between_regions(&self.cluster);
        Undo::Mend(self.cluster.world.cut(links, how))
    }

    fn undo(&mut self, undo: Undo) {
        let world = &mut self.cluster.world;
        match undo {
            Undo::Start(node) => {
                let side = usize::from(self.cluster.side(1).contains(&node));
                if !self.cluster.side(side).any(|peer| self.cluster.world.is_up(peer)) {
                    self.pair.last_full_restarts[side].set(self.cluster.world.now());
                }
                self.cluster.world.start(node);
            }
            Undo::Restart(node) => {
                world.kill(node);
                self.undo(Undo::Start(node));
            }
            Undo::Resume(node, cut) => world.resume(node, cut),
            Undo::Mend(cut) | Undo::BeforePause { hold: cut, .. } => world.mend(cut),
            Undo::Paused { hold, node, pause, .. } => {
                world.resume(node, pause);
                world.mend(hold);
            }
        }
    }
}

/// Whether no random fault may be in `place` during the disruption.
fn suspends_faults(disruption: Disruption, place: usize) -> bool {
    match disruption {
        Disruption::Calm | Disruption::ClocksCorrected => true,
        Disruption::Outage(side) | Disruption::Rollback(side) | Disruption::Break { primary: side } => {
            side == place
        }
        // The operator works on the other cluster meanwhile.
        Disruption::PowerLoss(_) => true,
        Disruption::DisksCopied(_) => false,
    }
}
