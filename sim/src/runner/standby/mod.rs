//! The `standby` scenario: two clusters in two regions, an operator, and faults that are drawn as the run goes.

use std::{collections::BTreeSet, rc::Rc, time::Duration};

use rand::Rng;
use weir_checker::check::Violation;
use weir_cluster::map::pairing::Role;

use crate::{
    cluster::{Cluster, ClusterConfig},
    faults::{Cut, Who, coverage::Coverage, hold::Hold, planted::Bug},
    invariants::{
        damaged_nodes_stop,
        one_primary_at_a_time::{self, Writable},
        promotions_keep_writes, standby_converges, standby_shows_whole_transactions,
        switchovers_repeat_no_timer,
    },
    runner::{Options, Verdict},
    workload::pair::{Pair, Progress},
    world::{LinkTime, Loss, World, pick, trace::Trace},
};

const NAMES: [[&str; 3]; 2] = [["n1", "n2", "n3"], ["n4", "n5", "n6"]];
/// Faults stop here even if the operator has not finished.
const FAULTS_UNTIL: Duration = Duration::from_secs(25);
const RUN_MAX: Duration = Duration::from_secs(70);
const CONVERGING_MAX: Duration = Duration::from_secs(15);
const COMPARE_EVERY: Duration = Duration::from_millis(300);

/// How a fault ends.
enum Undo {
    Start(usize),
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

struct Run {
    cluster: Cluster,
    pair: Rc<Pair>,
    writable: Writable,
    coverage: Coverage,
    next_fault: Duration,
    /// At most one on each cluster, and one on the link.
    faults: [Option<(Duration, Undo)>; 3],
    /// What ends the operator's outage.
    outage: Vec<Undo>,
}

/// Runs one seed on the calling thread. A process runs only one.
pub(crate) fn run(seed: u64, bug: Option<Bug>, options: Options) -> Verdict {
    let trace = Trace::new(options.echo);
    let mut run = Run::new(World::new(seed, trace.clone()));
    bug.into_iter().for_each(Bug::plant);
    let violations = Vec::from_iter(run.execute().err());
    for (name, count) in run.pair.events.borrow().iter() {
        run.coverage.count_events(name, *count);
    }
    trace.mark_traffic();
    let verdict = Verdict {
        violations,
        lines: trace.lines(),
        digest: trace.digest(),
        simulated: run.cluster.world.now(),
        real: Duration::ZERO,
        summary: format!("{} writes sent", run.pair.history.borrow().writes.len()),
        coverage: run.coverage.clone(),
        healed: None,
    };
    // The process exits next, which is faster than dropping every task and file.
    std::mem::forget(run);
    verdict
}

impl Run {
    fn new(mut world: World) -> Self {
        let configs = [0, 1].map(|_| {
            let mut config = ClusterConfig::new(3, world.rng.random_range(1..=3));
            (config.plain_port, config.cache_seed) = (true, Some(world.derived_seed()));
            let batch_bytes = *pick(&mut world.rng, &[600, 4096, 1 << 20]);
            config.settings.push(("batch-bytes-max".to_owned(), batch_bytes.to_string()));
            config
        });
        let mut cluster = Cluster::with_names(world, &configs[0], &NAMES[0]);
        cluster.add_second(&configs[1], &NAMES[1]);

        let world = &mut cluster.world;
        let ms = *pick(&mut world.rng, &[2.0, 15.0, 40.0]);
        let link = |(a, b)| LinkTime { a, b, ms, jitter_ms: 1.0 };
        world.set_link_times(between_regions().into_iter().filter(|(a, b)| a < b).map(link).collect());
        let skews_ms = [0, *pick(&mut world.rng, &[0, 0, -1500, 1500])];
        (3..6).for_each(|node| world.set_skew(node, skews_ms[1]));

        let nodes = [0, 1].map(|side| cluster.side(side).map(|node| cluster.address(node)).collect());
        let world = &mut cluster.world;
        let pair = Pair::new(nodes, skews_ms, world.grid.clone(), world.trace.clone(), world.derived_seed());
        world.add_client("c", pair.clone().run());
        Self {
            cluster,
            pair,
            writable: Writable::default(),
            coverage: Coverage::default(),
            next_fault: Duration::from_secs(2),
            faults: Default::default(),
            outage: Vec::new(),
        }
    }

    fn execute(&mut self) -> Result<(), Violation> {
        while self.pair.progress.get() != Progress::Finished {
            if self.cluster.world.now() > RUN_MAX {
                let (what, roles) = (self.pair.waiting_for.get(), self.pair.roles.get());
                let text = format!("still waiting for {what}; the roles are {roles:?}");
                return Err(self.cluster.violation(standby_converges::NAME, text));
            }
            self.step()?;
        }
        let history = self.pair.history.borrow();
        let violation = |name| move |text| Violation { invariant: name, at: 0, text };
        promotions_keep_writes::check(&history).map_err(violation(promotions_keep_writes::NAME))?;
        switchovers_repeat_no_timer::check(&history).map_err(violation(switchovers_repeat_no_timer::NAME))?;
        drop(history);
        self.converge()
    }

    fn converge(&mut self) -> Result<(), Violation> {
        let end = self.cluster.world.now() + CONVERGING_MAX;
        loop {
            let compared = match (self.cluster.contents(0), self.cluster.contents(1)) {
                (Some(first), Some(second)) => standby_converges::check(&first, &second),
                _ => Err(format!("some slots are not served: {}", self.cluster.progress())),
            };
            let now = self.cluster.world.now();
            if compared.is_ok() || now > end {
                return compared.map_err(|text| self.cluster.violation(standby_converges::NAME, text));
            }
            while self.cluster.world.now() < now + COMPARE_EVERY {
                self.step()?;
            }
        }
    }

    fn step(&mut self) -> Result<(), Violation> {
        if let Some((node, said)) = self.cluster.step()?.first() {
            let text = format!("{} exited unexpectedly: {said}", self.cluster.world.nodes[*node].name);
            return Err(self.cluster.violation(damaged_nodes_stop::NAME, text));
        }
        if let Some(text) = self.pair.torn.take() {
            return Err(self.cluster.violation(standby_shows_whole_transactions::NAME, text));
        }
        self.watch_writable().map_err(|text| self.cluster.violation(one_primary_at_a_time::NAME, text))?;
        self.follow_roles();
        self.inject();
        Ok(())
    }

    fn watch_writable(&mut self) -> Result<(), String> {
        for side in [0, 1] {
            for index in self.cluster.side(side) {
                for replica in self.cluster.node(index).iter().flat_map(|node| node.shards.all()) {
                    let takes_writes =
                        replica.machine(|state| !state.is_read_only() && !state.owned_slots().is_empty());
                    self.writable.saw(
                        side,
                        self.cluster.group_of(index, &replica),
                        replica.applied(),
                        takes_writes,
                    );
                }
            }
        }
        if self.pair.may_both_write.get() { Ok(()) } else { self.writable.check() }
    }

    /// Publishes the roles, and aims every other fault at a switchover that has just begun.
    fn follow_roles(&mut self) {
        let before = self.pair.roles.get();
        let roles = [0, 1].map(|side| match self.cluster.map_of(side) {
            // A node that has just started may have an old map.
            map if self.cluster.side(side).filter_map(|node| self.cluster.node(node)).count() >= 2 => {
                map.pairing.position.role
            }
            _ => before[side],
        });
        if roles != before {
            let world = &mut self.cluster.world;
            world.trace.line("world", format_args!("the roles are {roles:?}"));
            if roles.contains(&Role::Promoting) && world.rng.random_ratio(1, 3) {
                self.next_fault = world.now() + Duration::from_millis(world.rng.random_range(0..200));
            }
            self.pair.roles.set(roles);
        }
    }

    fn inject(&mut self) {
        let now = self.cluster.world.now();
        let may_strike = self.pair.progress.get() == Progress::Working && now < FAULTS_UNTIL;
        let lost = self.pair.outage.get();
        for place in 0..self.faults.len() {
            let is_cut_short = !may_strike || lost == Some(place);
            match self.faults[place].take_if(|(end, _)| now >= *end || is_cut_short) {
                Some((_, undo)) if is_cut_short => self.undo(undo),
                Some((_, undo)) => self.faults[place] = self.next_stage(undo),
                None => {}
            }
        }
        match lost {
            Some(side) if self.outage.is_empty() => self.take_away(side),
            Some(_) => {}
            None => std::mem::take(&mut self.outage).into_iter().for_each(|undo| self.undo(undo)),
        }
        if may_strike && now >= self.next_fault {
            let rng = &mut self.cluster.world.rng;
            self.next_fault = now + Duration::from_millis(rng.random_range(500..3000));
            let (place, lasts) = (rng.random_range(0..3), Duration::from_millis(rng.random_range(100..2000)));
            if self.faults[place].is_none() && lost != Some(place) {
                self.faults[place] = Some(if self.cluster.world.rng.random_ratio(1, 3) {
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
        self.coverage.count(if place == 2 { "link between regions held" } else { "hold" }, self.moment());
        let world = &mut self.cluster.world;
        let node = world.rng.random_range(if place == 2 { 0..6 } else { 3 * place..3 * place + 3 });
        let plan = Hold::around(Who::Node(node), lasts.as_millis() as u64, &mut world.rng);
        let mut links = if place == 2 { between_regions() } else { world.links_of(node, true, false) };
        let is_near = |host: &String| match place {
            2 => NAMES[node / 3].contains(&host.as_str()),
            _ => *host == world.nodes[node].name,
        };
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
        let moment = self.moment();
        let world = &mut self.cluster.world;
        let (node, how) = (3 * place + world.rng.random_range(0..3), Loss::draw(&mut world.rng));
        let (name, undo) = match world.rng.random_range(0..4) {
            _ if place == 2 => ("link between regions cut", Undo::Mend(world.cut(between_regions(), how))),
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

    /// The region loses power, or keeps serving its clients without the link.
    fn take_away(&mut self, side: usize) {
        let (nodes, world) = (self.cluster.side(side), &mut self.cluster.world);
        if world.rng.random() {
            return self.outage.push(Undo::Mend(world.cut(between_regions(), Loss::Lost)));
        }
        nodes.clone().for_each(|node| world.power_off(node));
        self.outage.extend(nodes.map(Undo::Start));
    }

    fn undo(&mut self, undo: Undo) {
        let world = &mut self.cluster.world;
        match undo {
            Undo::Start(node) => world.start(node),
            Undo::Resume(node, cut) => world.resume(node, cut),
            Undo::Mend(cut) | Undo::BeforePause { hold: cut, .. } => world.mend(cut),
            Undo::Paused { hold, node, pause, .. } => {
                world.resume(node, pause);
                world.mend(hold);
            }
        }
    }
}

/// All links between the two clusters, in both directions.
fn between_regions() -> BTreeSet<(String, String)> {
    let pairs = NAMES[0].into_iter().flat_map(|a| NAMES[1].into_iter().flat_map(move |b| [(a, b), (b, a)]));
    pairs.map(|(a, b)| (a.to_owned(), b.to_owned())).collect()
}
