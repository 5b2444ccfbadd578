//! A simulated operator, who changes the cluster with `WEIR` commands and start settings.
//!
//! The [`Operator`] works through a [`script`], sends commands through the [`console`], and compares the result with
//! its [`goal`]. It also injects the faults that wait for a step of a change.

pub(crate) mod blocker;
pub(crate) mod console;
pub(crate) mod goal;
pub(crate) mod script;

use std::{
    collections::{BTreeMap, VecDeque},
    path::Path,
    rc::Rc,
    time::Duration,
};

use weir_admin::Operation;
use weir_checker::check::Violation;
use weir_cluster::{ids::META, local::Fence};

use self::{
    blocker::{Blocker, NodeBlocker},
    console::Console,
    goal::Goal,
    script::{Action, Script},
};
use crate::{
    cluster::{
        Cluster,
        membership::{Event, Observer, Paused, Step},
        stored,
    },
    faults::{Damage, injector::Injector, trigger::Trigger},
    invariants::{
        Evidence,
        damaged_nodes_stop::{self, Excuse},
        membership_converges, migrations_leave_nothing, no_false_alarms, stale_copies_are_fenced,
        zone_loss_stops_no_shard,
    },
    workload::keys_of_every_shard,
    world::{
        CLEAN_EXIT, Loss,
        disk::{SimDisk, is_block_file},
    },
};

const POLL_EVERY: Duration = Duration::from_millis(20);

pub(crate) struct Operator {
    pub(crate) console: Rc<Console>,
    actions: VecDeque<Action>,
    /// The running action and its start time.
    current: Option<(Action, Duration)>,
    next_poll: Duration,
    last_fault: Duration,
    armed: Vec<Trigger>,
    observer: Observer,
    goal: Goal,
    backups: BTreeMap<usize, SimDisk>,
    zone_cuts: Vec<u64>,
}

impl Operator {
    pub(crate) fn new(script: &Script, cluster: &Cluster) -> Self {
        Self {
            console: Rc::default(),
            actions: script.actions.iter().cloned().collect(),
            current: None,
            next_poll: Duration::ZERO,
            last_fault: Duration::ZERO,
            armed: Vec::new(),
            observer: Observer::default(),
            goal: Goal::new(cluster),
            backups: BTreeMap::new(),
            zone_cuts: Vec::new(),
        }
    }

    pub(crate) fn is_done(&self) -> bool {
        self.current.is_none() && self.actions.is_empty()
    }

    /// Whether it is changing the cluster, or has cut off a zone.
    pub(crate) fn is_active(&self) -> bool {
        !(self.zone_cuts.is_empty() && matches!(self.current, None | Some((Action::Sleep(_), _))))
    }

    /// What migrations have paused, as of the last [`Self::watch`].
    pub(crate) fn paused(&self) -> &[Paused] {
        &self.observer.paused
    }

    /// Checks the last tick and injects the faults that waited for its steps.
    pub(crate) fn watch(&mut self, cluster: &mut Cluster, injector: &mut Injector) -> Result<(), Violation> {
        self.observer.check(cluster)?;
        for event in std::mem::take(&mut self.observer.events) {
            let subject = event.subject.map_or("world", |index| &cluster.world.nodes[index].name);
            cluster.world.trace.line(subject, format_args!("group {}: {}", event.group, event.step.name()));
            if event.step == Step::MigrationEnded {
                injector.coverage.count_events("slot migrations", 1);
            }
            self.armed.retain(|trigger| {
                let Some(fault) = trigger.fault(event, &self.observer, cluster) else { return true };
                injector.inject(&fault, cluster);
                injector.coverage.count(trigger.name(), event.step.name());
                false
            });
            self.current.take_if(|(action, _)| event.group != META && *action == Action::Await(event.step));
        }
        Ok(())
    }

    /// Starts the next action if the current one is done.
    pub(crate) fn act(&mut self, cluster: &mut Cluster, injector: &mut Injector) -> Result<(), Violation> {
        let now = cluster.world.now();
        if !injector.over() {
            self.last_fault = now;
        }
        let Some((action, since)) = &self.current else {
            let Some(action) = self.actions.pop_front() else { return Ok(()) };
            cluster.world.trace.line("world", format_args!("operator: {action:?}"));
            self.begin(&action, cluster, injector)?;
            (self.current, self.next_poll) = (Some((action, now)), now);
            return Ok(());
        };
        if now < self.next_poll {
            return Ok(());
        }
        self.next_poll = now + POLL_EVERY;
        if let Err(blocker) = self.check_done(action, now - *since, cluster) {
            let (invariant, limit) = match action {
                Action::Sleep(_) => return Ok(()),
                Action::Restore { .. } => (stale_copies_are_fenced::NAME, stale_copies_are_fenced::WITHIN),
                Action::LoseZone { .. } => (zone_loss_stops_no_shard::NAME, zone_loss_stops_no_shard::WITHIN),
                _ if matches!(
                    blocker,
                    Blocker::Node { cause: NodeBlocker::MigrationLeftovers { .. }, .. }
                ) =>
                {
                    (migrations_leave_nothing::NAME, membership_converges::WITHIN)
                }
                _ => (membership_converges::NAME, membership_converges::WITHIN),
            };
            if now < self.last_fault.max(*since) + limit {
                return Ok(());
            }
            let text = format!(
                "{action:?} is not done after {limit:?} without faults: {blocker}; {}",
                cluster.progress()
            );
            return Err(cluster.violation(invariant, text));
        }
        match action {
            Action::Converge if !injector.over() => return Ok(()),
            Action::Converge => {
                self.armed.clear();
                injector.coverage.count_events("automatic repairs", u64::from(self.goal.repaired.is_some()));
            }
            Action::Command(_) => self.console.cancel(),
            Action::CommandIfItFits(_) if self.console.overfills.get() => {
                injector.coverage.count_events("plans that would overfill a node", 1);
            }
            Action::CommandIfItFits(operation) => {
                injector.coverage.count_events("plans that fit", 1);
                self.actions.push_front(Action::Command(operation.clone()));
            }
            Action::Arm(_) | Action::Await(_) | Action::Backup(_) | Action::Sleep(_) => {}
            _ => injector.disturbed(*since, now),
        }
        self.current = None;
        Ok(())
    }

    fn begin(
        &mut self,
        action: &Action,
        cluster: &mut Cluster,
        injector: &mut Injector,
    ) -> Result<(), Violation> {
        match *action {
            Action::Sleep(_) | Action::Await(_) | Action::Converge => {}
            Action::Arm(trigger) => self.armed.push(trigger),
            Action::Command(ref operation) => {
                self.goal.apply(operation);
                self.console.operate(operation);
            }
            Action::CommandIfItFits(ref operation) => self.console.dry_run(operation),
            Action::Inject(ref fault) => injector.inject(fault, cluster),
            Action::Write => self.write(cluster),
            Action::Join(machine) => {
                self.configure(machine, machine, true, false, cluster);
                self.launch(machine, cluster, injector);
            }
            Action::Replace { old, new, join } => {
                self.configure(old, new, join, true, cluster);
                self.launch(new, cluster, injector);
            }
            Action::Relocate { old, new } => {
                cluster.world.nodes[new].disk.restore(&cluster.world.nodes[old].disk);
                self.configure(old, new, true, false, cluster);
                self.launch(new, cluster, injector);
            }
            Action::Stop { machine, power } => injector.park(machine, power, cluster),
            Action::Start(machine) => {
                self.goal.repaired.take_if(|dead| *dead == machine);
                injector.unpark(machine, cluster);
            }
            Action::ExpectRepair(machine) => self.goal.repaired = Some(machine),
            Action::Wipe(machine) => cluster.world.nodes[machine].disk.wipe(),
            Action::Damage(machine, what) => {
                let disk = tamper(machine, cluster);
                // A node repairs a block file by itself, and would need no replacement.
                let in_use = |path: &Path| {
                    path.starts_with("/data/groups") && !is_block_file(path)
                        || path.starts_with("/data/wal") && !path.to_string_lossy().contains("spare")
                };
                let hit = match what {
                    Damage::FlippedBit => disk.flip_a_bit(in_use),
                    Damage::CutShort => disk.cut_short(in_use),
                };
                cluster.world.trace.line("world", format_args!("damaged {hit:?}"));
            }
            Action::Backup(machine) => {
                _ = self.backups.insert(machine, cluster.world.nodes[machine].disk.copy())
            }
            Action::Restore { machine, replace, needs_leader, .. } => {
                if !needs_leader || cluster.has_shard_leader() {
                    tamper(machine, cluster).restore(&self.backups[&machine]);
                }
                cluster.machines[machine].config.borrow_mut().replace = replace;
                injector.unpark(machine, cluster);
            }
            Action::LoseZone { ref zone, power } => {
                self.check_spread(cluster)
                    .map_err(|text| cluster.violation(zone_loss_stops_no_shard::NAME, text))?;
                self.lose_zone(zone, power, cluster, injector);
                self.write(cluster);
            }
            Action::Reconnect => self.zone_cuts.drain(..).for_each(|cut| cluster.world.mend(cut)),
        }
        Ok(())
    }

    /// Returns what `action` still waits for.
    fn check_done(&self, action: &Action, elapsed: Duration, cluster: &Cluster) -> Result<(), Blocker> {
        let map = &self.observer.map;
        match action {
            Action::Sleep(ms) if elapsed < Duration::from_millis(*ms) => Err(Blocker::Sleeping),
            Action::Converge | Action::Await(_) if map.epoch < self.console.epoch.get() => {
                Err(Blocker::OperationMapMissing)
            }
            Action::Converge | Action::Await(_) => self.goal.check(cluster, map),
            // The reply may have been lost, and the name is unknown from now on.
            Action::Command(Operation::Remove(name)) if map.node_by_name(name).is_none() => Ok(()),
            Action::Command(_) | Action::CommandIfItFits(_) | Action::Write | Action::LoseZone { .. } => {
                self.console.check_idle()
            }
            Action::Join(new) | Action::Replace { new, .. } | Action::Relocate { new, .. } => {
                cluster.node(*new).map(drop).ok_or(Blocker::NotStarted)
            }
            Action::Restore { must_fence: false, .. } if elapsed >= stale_copies_are_fenced::WITHIN => Ok(()),
            Action::Restore { machine, .. } => {
                let copies = stored(&self.backups[machine]).zip(stored(&cluster.world.nodes[*machine].disk));
                let (stale, now) = copies.ok_or(Blocker::IdentityMissing)?;
                stale_copies_are_fenced::check(
                    &stale.identity.id,
                    &now.identity.id,
                    now.local.fenced.is_some(),
                )
                .map_err(Blocker::NotFenced)
            }
            _ => Ok(()),
        }
    }

    /// Handles a process that exited. Returns `false` if no action of the operator explains the exit.
    pub(crate) fn exited(
        &self,
        index: usize,
        message: &str,
        cluster: &mut Cluster,
        injector: &mut Injector,
    ) -> Result<bool, Violation> {
        let (host, machine) = (&cluster.world.nodes[index], &cluster.machines[index]);
        let Some(stored) = stored(&host.disk) else { return Ok(false) };
        let tampered = machine.tampered.get() == Some(stored.identity.number());
        match &stored.local.fenced {
            Some(Fence::Removed) if !self.goal.includes(index) => injector.note_removal(cluster.world.now()),
            Some(Fence::RolledBack(evidence)) => {
                no_false_alarms::check(&host.name, false, Some(evidence), tampered)
                    .map_err(|text| cluster.violation(no_false_alarms::NAME, text))?
            }
            // The damage may be harmless, and the node may have been asked to stop.
            None if tampered && message != CLEAN_EXIT => {
                damaged_nodes_stop::check(&host.name, Some(Excuse::Damaged), message)
                    .map_err(|text| cluster.violation(damaged_nodes_stop::NAME, text))?
            }
            _ => return Ok(false),
        }
        if self.goal.includes(index) && machine.config.borrow().replace {
            let text = format!("{} exited although --replace should repair it: {message}", host.name);
            return Err(cluster.violation(membership_converges::NAME, text));
        }
        injector.park(index, false, cluster);
        Ok(true)
    }

    /// Gives machine `new` the name of `old` and the flags for its next start.
    fn configure(&mut self, old: usize, new: usize, join: bool, replace: bool, cluster: &mut Cluster) {
        let name = cluster.machines[old].config.borrow().name.clone();
        let mut seeds: Vec<usize> = self.goal.members.values().copied().collect();
        seeds.retain(|seed| *seed != new && !cluster.machines[*seed].parked.get());
        let seed = (join && !seeds.is_empty()).then(|| *crate::world::pick(&mut cluster.world.rng, &seeds));
        cluster.configure(new, &name, seed, replace);
        self.goal.members.insert(name, new);
    }

    fn launch(&mut self, machine: usize, cluster: &mut Cluster, injector: &mut Injector) {
        injector.unpark(machine, cluster);
        self.observer.events.push(Event { step: Step::Starting, group: META, subject: Some(machine) });
    }

    fn write(&self, cluster: &Cluster) {
        for key in keys_of_every_shard("probe", cluster.config.shards, 1) {
            self.console.increment(&key);
        }
    }

    fn check_spread(&self, cluster: &Cluster) -> Result<(), Evidence> {
        let map = &self.observer.map;
        map.groups().try_for_each(|group| {
            let machines = map.goal(group).into_iter().filter_map(|node| cluster.machine_of(map, node));
            let zones: Vec<&str> = machines.map(|index| cluster.config.layout.zone(index)).collect();
            zone_loss_stops_no_shard::check(group.0, &zones)
        })
    }

    fn lose_zone(&mut self, zone: &str, power: bool, cluster: &mut Cluster, injector: &mut Injector) {
        let lost: Vec<usize> =
            (0..cluster.nodes()).filter(|index| cluster.config.layout.zone(*index) == zone).collect();
        if power {
            lost.iter().for_each(|index| injector.park(*index, true, cluster));
            return;
        }
        let world = &mut cluster.world;
        let inside = |host: &String| lost.iter().any(|index| world.nodes[*index].name == *host);
        let links = lost.iter().flat_map(|index| world.links_of(*index, true, true));
        let links = links.filter(|(from, to)| inside(from) != inside(to)).collect();
        self.zone_cuts.push(world.cut(links, Loss::Lost));
    }
}

/// Marks the identity on a machine as no longer intact, and returns its disk.
fn tamper(machine: usize, cluster: &Cluster) -> &SimDisk {
    let disk = &cluster.world.nodes[machine].disk;
    cluster.machines[machine].tampered.set(stored(disk).map(|stored| stored.identity.number()));
    disk
}
