//! The `standby` scenario: two clusters in two regions, an operator, and [`faults`] that are drawn as the run goes.

mod crowd;
mod faults;
mod layout;

use std::{
    collections::BTreeSet,
    rc::Rc,
    sync::{Arc, Mutex},
    time::Duration,
};

use rand::RngExt;
use weir_checker::check::Violation;
use weir_cluster::map::pairing::Role;

use self::faults::Faults;
use crate::{
    cluster::{Cluster, Recording},
    faults::{coverage::Coverage, planted::Bug},
    invariants::{
        Evidence, damaged_nodes_stop, evidence,
        one_primary_at_a_time::{self, Writable},
        promotions_keep_writes, standby_converges, standby_has_functions_and_users,
        standby_shows_source_states, switchovers_repeat_no_timer,
    },
    runner::{Options, Verdict},
    workload::pair::{Pair, Progress, Region},
    world::{World, disk::medium::lock, trace::Trace},
};

const RUN_MAX: Duration = Duration::from_secs(70);
const CONVERGING_MAX: Duration = Duration::from_secs(15);
const COMPARE_EVERY: Duration = Duration::from_millis(150);

struct Run {
    cluster: Cluster,
    pair: Rc<Pair>,
    writable: Writable,
    recording: Arc<Mutex<Recording>>,
    catalogs: [Catalog; 2],
    coverage: Coverage,
    faults: Faults,
}

/// The libraries and users that a cluster has had. Clients delete none, and the nodes that have the newest may be down.
#[derive(Default)]
struct Catalog {
    /// The epoch of the last map that was read, and the versions of its users and functions.
    read: (u64, u64, u64),
    names: BTreeSet<String>,
}

/// Runs one seed on the calling thread. A process runs only one.
pub(crate) fn run(seed: u64, bug: Option<Bug>, options: Options) -> Verdict {
    let trace = Trace::new(options.echo);
    let mut run = Run::new(World::new(seed, trace.clone()));
    bug.into_iter().for_each(Bug::plant);
    let violations = Vec::from_iter(run.execute().err());
    for (name, count) in run.pair.recorder.events() {
        run.coverage.count_events(&name, count);
    }
    for kind in &lock(&run.recording).copied {
        run.coverage.count_events(&format!("runs that copied {kind}"), 1);
    }
    trace.mark_traffic();
    let verdict = Verdict {
        violations,
        lines: trace.lines(),
        overview: String::new(),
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
    fn new(world: World) -> Self {
        let (mut cluster, clocks) = layout::draw(world);
        let regions = [0, 1].map(|side| {
            let node = |index| (cluster.address(index), cluster.world.nodes[index].disk.clone());
            let shards = cluster.machines[cluster.side(side).start].config.borrow().shards;
            Region { nodes: cluster.side(side).map(node).collect(), shards }
        });
        let world = &mut cluster.world;
        let pair = Pair::new(regions, clocks, world.grid.clone(), world.trace.clone(), world.derived_seed());
        world.add_client("c", pair.clone().run(crowd::few_of_all_features));
        Self {
            recording: cluster.record_states(),
            cluster,
            pair,
            writable: Writable::default(),
            catalogs: Default::default(),
            coverage: Coverage::default(),
            faults: Faults::default(),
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
        let violation =
            |name| move |evidence: Evidence| Violation { invariant: name, at: 0, text: evidence.into() };
        promotions_keep_writes::check(&history).map_err(violation(promotions_keep_writes::NAME))?;
        switchovers_repeat_no_timer::check(&history).map_err(violation(switchovers_repeat_no_timer::NAME))?;
        drop(history);
        self.converge()
    }

    fn converge(&mut self) -> Result<(), Violation> {
        let end = self.cluster.world.now() + CONVERGING_MAX;
        loop {
            let (compared, now) = (self.compare(), self.cluster.world.now());
            if compared.is_ok() || now > end {
                return compared.map_err(|text| self.cluster.violation(standby_converges::NAME, text));
            }
            while self.cluster.world.now() < now + COMPARE_EVERY {
                self.step()?;
            }
        }
    }

    fn compare(&self) -> Result<(), Evidence> {
        let (Some(first), Some(second)) = (self.cluster.contents(0), self.cluster.contents(1)) else {
            return Err(evidence!("some slots are not served: {}", self.cluster.progress()));
        };
        standby_converges::check(&first, &second)?;
        let [first, second] = [0, 1].map(|side| {
            let mut catalog = self.cluster.catalog(side);
            catalog.retain(|name, _| !Pair::is_link_user(name));
            catalog
        });
        standby_converges::check(&first, &second)
    }

    fn step(&mut self) -> Result<(), Violation> {
        if let Some((node, said)) = self.cluster.step()?.first() {
            let text = format!("{} exited unexpectedly: {said}", self.cluster.world.nodes[*node].name);
            return Err(self.cluster.violation(damaged_nodes_stop::NAME, text));
        }
        if let Some(text) = lock(&self.recording).violation.take() {
            return Err(self.cluster.violation(standby_shows_source_states::NAME, text));
        }
        if let Some(breach) = self.pair.violation.take() {
            return Err(self.cluster.violation(breach.invariant, breach.evidence));
        }
        self.watch_writable().map_err(|text| self.cluster.violation(one_primary_at_a_time::NAME, text))?;
        self.watch_catalogs()
            .map_err(|text| self.cluster.violation(standby_has_functions_and_users::NAME, text))?;
        self.follow_roles();
        self.inject();
        Ok(())
    }

    fn watch_writable(&mut self) -> Result<(), Evidence> {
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

    fn watch_catalogs(&mut self) -> Result<(), Evidence> {
        for (side, catalog) in self.catalogs.iter_mut().enumerate() {
            let map = self.cluster.map_of(side);
            let newest = (map.epoch, map.users.version(), map.functions.version());
            if std::mem::replace(&mut catalog.read, newest) != newest {
                catalog.names.extend(self.cluster.catalog(side).into_keys());
            }
        }
        let history = self.pair.history.borrow();
        self.pair.reported_moments.take().into_iter().try_for_each(|(standby, moment)| {
            standby_has_functions_and_users::check(&history, standby, moment, &self.catalogs[standby].names)
        })
    }

    /// Publishes the roles, and aims every third fault at a switchover that has just begun.
    fn follow_roles(&mut self) {
        let before = self.pair.roles.get();
        let roles = [0, 1].map(|side| {
            let nodes = self.cluster.side(side);
            let running = nodes.clone().filter_map(|node| self.cluster.node(node)).count();
            // A node that has just started may have an old map.
            if 2 * running > nodes.len() {
                self.cluster.map_of(side).pairing.position.role
            } else {
                before[side]
            }
        });
        if roles != before {
            let world = &mut self.cluster.world;
            world.trace.line("world", format_args!("the roles are {roles:?}"));
            if roles.contains(&Role::Promoting) && world.rng.random_ratio(1, 3) {
                self.faults.next = world.now() + Duration::from_millis(world.rng.random_range(0..200));
            }
            self.pair.set_roles(roles);
        }
    }

    /// Tells the checks that the logs of `side` go back to earlier indexes.
    fn allow_rollback(&mut self, side: usize) {
        self.writable.forget(side);
        lock(&self.recording).states.allow_rollback(side);
    }
}
