//! Runs a plan on a full cluster: bootstrap, workload under faults, recovery, then the final checks.

use std::{
    cell::Cell,
    collections::BTreeMap,
    path::Path,
    rc::Rc,
    sync::{Arc, Mutex},
    time::Duration,
};

use weir_checker::{
    check::{self, Violation},
    history::History,
};
use weir_store::{GroupId, Wal, WalOptions};
use weir_stream::cold::Unreadable;

use crate::{
    cluster::{Cluster, SEGMENT_BYTES, health::HealthWatch, liveness::Monitor, stored},
    faults::{Fault, injector::Injector, planted::Bug},
    invariants::{
        collections, ends_in_time, equal_state_at_equal_index, full_queues_drain, heals_in_time,
        linearizable,
        log_matching::{self, Logs},
        mixed_pipelines_keep_order,
        no_transient_errors::{self, Health},
        one_lease_holder, replicas_converge, settings_converge, status_is_truthful, surface,
    },
    operator::Operator,
    runner::{Options, Verdict, overview},
    scenarios::plan::Plan,
    workload::{self, GROUPS, Phase, Stage, client::Client, keys_of_every_shard, recorder::Recorder},
    world::{
        World,
        disk::{SimDisk, medium::lock},
        micros,
        trace::{Digest, Trace},
    },
};

/// A new cluster must serve every key within this time.
const FORMING_MAX: Duration = Duration::from_secs(30);
/// After recovery, all entries must be read back and acknowledged within this time. A client may first have to wait for
/// the timeout of a lost reply.
const READING_MAX: Duration = Duration::from_secs(25);
/// After that, replicas must reach equal indexes within this.
const CONVERGING_MAX: Duration = Duration::from_secs(15);
/// Clients may get errors for this long after the bootstrap or a handover of leadership, plus two write times.
const HANDOVER_MAX: Duration = Duration::from_secs(1);
/// How often block files are read while a repair is awaited.
const REPAIR_POLL: Duration = Duration::from_millis(250);
/// The simulated time that reading the nodes' logs may take.
const AUDIT_MAX: Duration = Duration::from_secs(20);
/// Under conditions, forming and reading back may each take this many write times longer.
const SEQUENTIAL_WRITES_MAX: u32 = 60;

/// Runs a plan on the calling thread. A process runs only one.
pub(crate) fn run(plan: &Plan, options: Options) -> Verdict {
    let trace = Trace::new(options.echo);
    trace.line("plan", plan.summary());
    weir_env::thresholds::shrink_sizes(plan.halvings);
    let mut run = Run::new(World::new(plan.seed, trace.clone()), plan);
    let told = run.execute();
    let (violations, undecided) = run.judge(told.err());
    let (done, refused, unknown) = run.counts;
    for (name, count) in run.stage.recorder.events() {
        run.injector.coverage.count_events(&name, count);
    }
    trace.mark_traffic();
    let verdict = Verdict {
        violations,
        lines: trace.lines(),
        overview: run.overview.clone(),
        digest: trace.digest(),
        simulated: run.cluster.world.now(),
        real: Duration::ZERO,
        summary: format!(
            "{done} calls succeeded, {refused} rejected, {unknown} unknown, {undecided} undecided{}",
            run.healed_in.map(|time| format!(", recovered in {} ms", time.as_millis())).unwrap_or_default()
        ),
        coverage: run.injector.coverage.clone(),
        healed: run.healed_in,
    };
    // The process exits next, which is faster than dropping every task and file.
    std::mem::forget(run);
    verdict
}

struct Run {
    plan: Plan,
    cluster: Cluster,
    stage: Stage,
    injector: Injector,
    /// Present while progress under the plan's conditions is checked.
    monitor: Option<Monitor>,
    operator: Option<Operator>,
    health: Health,
    health_watch: HealthWatch,
    healed_in: Option<Duration>,
    counts: (usize, usize, usize),
    overview: String,
}

impl Run {
    fn new(mut world: World, plan: &Plan) -> Self {
        world.job_delay_ms_max = plan.job_delay_ms_max;
        let mut cluster = Cluster::new(world, &plan.cluster());
        for node in (0..cluster.nodes()).filter(|_| plan.clock_offset_ms > 0) {
            cluster.world.set_skew(node, plan.clock_offset_ms.into());
        }
        let keys = match plan.crowd.flushes {
            true => Vec::new(),
            false => keys_of_every_shard("s", plan.shards, plan.keys_per_shard),
        };
        let trace = cluster.world.trace.clone();
        // A round trip. Each direction may take up to one tick longer than the network's latency.
        let there_and_back = micros(cluster.world.latency_max() * 2) + 4_000;
        // A plain port forwards commands, which adds a second round trip.
        let there_and_back = if plan.crowd.plain { 2 * there_and_back } else { there_and_back };
        let conditions = plan.worst_conditions();
        let operator = plan.operator.as_ref().map(|script| Operator::new(script, &cluster));
        let history = History {
            keys: keys.clone(),
            groups: GROUPS.iter().map(|&group| group.to_owned()).collect(),
            nodes: cluster.nodes(),
            // A blocked XREADGROUP goes through the log first.
            late_max: there_and_back
                + 150_000
                + conditions.map_or(0, |conditions| micros(conditions.stall_max())),
            wait_late_max: there_and_back,
            expected_errors: plan.expected_errors(),
            ..History::default()
        };
        let stage = Stage {
            phase: Rc::new(Cell::new(Phase::Forming)),
            recorder: Recorder::new(trace.clone(), history),
            trace,
            grid: cluster.world.grid.clone(),
            nodes: (0..cluster.nodes())
                .map(|node| (cluster.address(node), cluster.world.nodes[node].disk.clone()))
                .collect(),
            primary_name: None,
            keys,
            scratch: keys_of_every_shard("x", plan.shards.min(2), 1),
            surface: match plan.crowd.surface {
                0 => Vec::new(),
                _ => keys_of_every_shard("u", plan.shards.min(2), 1),
            },
            timed: (0..plan.crowd.timed).map(|number| format!("e{number}")).collect(),
            collections: match plan.crowd.collections {
                0 => Vec::new(),
                _ => keys_of_every_shard("q", plan.shards.min(2), 1),
            },
            leases: match plan.crowd.leaseholders {
                0 => Vec::new(),
                _ => keys_of_every_shard("lock", plan.shards.min(2), 1),
            },
            setting_changes: Rc::default(),
            crowd: plan.crowd,
            shards: plan.shards,
            replicas: if operator.is_some() { cluster.nodes() } else { cluster.config.replicas() },
            patience_max: (plan.crowd.patience_ms_max.or_else(|| operator.is_some().then_some(1000)))
                .map_or(Duration::MAX, Duration::from_millis),
            all_replicas_return: plan.do_all_replicas_return(),
            has_short_timeouts: plan.has_fault(|fault| matches!(fault, Fault::ShortTimeouts { .. })),
            conditions,
            limits_replies: plan.settings.iter().any(|(name, _)| name == "client-output-buffer-limit"),
            write_time: conditions.map_or(Duration::ZERO, |conditions| conditions.write_time()),
            reports: Rc::default(),
            calls_max: plan.calls_max,
            repeat_plainly: plan.bug == Some(Bug::RetryWithoutDedup),
            cuts: Rc::new(Cell::new(0)),
            seed: cluster.world.derived_seed(),
        };
        let console = operator.as_ref().map(|operator| {
            let nodes = stage.nodes.iter().map(|(address, _)| address.clone()).collect();
            operator
                .console
                .clone()
                .run(Client::new(nodes, stage.grid.clone(), stage.seed), stage.trace.clone())
        });
        let clients = stage.clone();
        cluster.world.add_client("c", async move {
            if let Some(console) = console {
                tokio::task::spawn_local(console);
            }
            clients.run().await
        });
        if plan.crowd.late_requests {
            let env = cluster.world.bare_env(SimDisk::new(plan.seed));
            cluster.world.add_client("library", workload::late_requests::use_library(stage.clone(), env));
        }
        if plan.crowd.library {
            let env = cluster.world.bare_env(SimDisk::new(plan.seed));
            cluster.world.add_client("jobs", workload::library::run(stage.clone(), env));
        }
        for number in 0..plan.crowd.hoarders {
            let host = format!("hoarder{number}");
            cluster.world.add_client(&host, workload::hoarder::run(stage.clone(), host.clone(), number));
        }
        if plan.crowd.checks_status {
            cluster.world.add_client("status", workload::status::run(stage.clone()));
        }
        // The plan's faults start with the workload, so this injector has none.
        let injector = Injector::new(Vec::new(), Duration::ZERO, stage.cuts.clone(), stage.recorder.clone());
        Self {
            plan: plan.clone(),
            cluster,
            stage,
            injector,
            monitor: None,
            operator,
            health: Health::default(),
            health_watch: HealthWatch::default(),
            healed_in: None,
            counts: (0, 0, 0),
            overview: String::new(),
        }
    }

    fn execute(&mut self) -> Result<(), Violation> {
        let phase = self.stage.phase.clone();
        let slowness = self.stage.write_time * SEQUENTIAL_WRITES_MAX;
        self.until(FORMING_MAX + slowness, "the cluster did not form", || phase.get() == Phase::Ready)?;
        // The bug is planted only now, because the cluster might otherwise never form.
        if self.plan.bug.is_some() {
            self.cluster.stop_validating();
        }
        match self.plan.bug {
            Some(Bug::FSYNC) => {
                for node in &self.cluster.world.nodes {
                    node.disk.switch_sync_off();
                }
            }
            Some(Bug::Boot) => self.cluster.world.nodes.iter().for_each(|node| node.disk.hide_boots()),
            Some(bug) => bug.plant(),
            None => {}
        }
        phase.set(Phase::Work);
        self.monitor = self
            .plan
            .conditions
            .map(|conditions| Monitor::new(conditions, self.plan.shards, self.stage.reports.clone()));
        self.faults()?;
        self.finish_bad_day()?;
        phase.set(Phase::Heal);
        self.injector.end(&mut self.cluster);
        self.cluster.world.trace.line("world", "no more faults");
        let from = self.cluster.world.now();
        let healing_max = match self.stage.conditions {
            // Nothing heals here, and the monitor still bounds each request.
            Some(conditions) => {
                conditions.failover_max() + conditions.stall_max() * self.stage.keys.len() as u32
            }
            None => {
                self.cluster.expect_service(self.plan.shards);
                let elections = self.cluster.election_timeout_max() * heals_in_time::ELECTIONS_MAX;
                elections.max(self.injector.stalls_until.saturating_sub(from))
            }
        };
        self.until(healing_max, "the cluster did not recover", || phase.get() >= Phase::Healed)?;
        self.healed_in = self.plan.conditions.is_none().then(|| self.cluster.world.now() - from);
        let otherwise = "the streams could not be read back and acknowledged";
        self.until(READING_MAX + slowness, otherwise, || phase.get() == Phase::Finished)?;
        let reports = self.stage.reports.clone();
        self.until(READING_MAX + slowness, "the client library did not finish its jobs", || {
            !reports.borrow().is_library_running
        })?;
        self.monitor = None;
        self.converge()?;
        self.converge_settings()?;
        self.repair_block_files()?;
        self.await_healthy_status()?;
        self.audit()
    }

    fn step(&mut self) -> Result<(), Violation> {
        for (node, said) in self.cluster.step()? {
            if self.stage.has_short_timeouts && said.contains("its files did not close") {
                self.injector.restart(node, &self.cluster);
                continue;
            }
            if let Some(operator) = &self.operator
                && operator.exited(node, &said, &mut self.cluster, &mut self.injector)?
            {
                continue;
            }
            if let Some(violation) = self.injector.ended(node, &said, &mut self.cluster) {
                return Err(violation);
            }
        }
        if self.stage.reports.borrow().awaits_repack && !self.cluster.has_sparse_streams() {
            self.stage.reports.borrow_mut().awaits_repack = false;
        }
        if self.plan.limits.is_some() && self.plan.crowd.keyed_workers > 0 && self.cluster.has_quotas() {
            self.stage.reports.borrow_mut().has_had_quotas = true;
        }
        self.injector.act(&mut self.cluster);
        self.stage.reports.borrow_mut().set_sick(self.injector.episode());
        if self.plan.crowd.checks_status {
            self.stage.reports.borrow_mut().note_down(&self.cluster);
        }
        if self.plan.crowd.bystanders {
            self.health_watch.check(&self.cluster, self.injector.episode())?;
        }
        if let Some(operator) = &mut self.operator {
            operator.watch(&mut self.cluster, &mut self.injector)?;
            for paused in operator.paused() {
                self.stage.recorder.paused(&paused.slots, paused.is_frozen, self.cluster.world.now());
            }
            if self.stage.phase.get() == Phase::Work {
                operator.act(&mut self.cluster, &mut self.injector)?;
            }
        }
        self.check_transient_errors()?;
        self.monitor.as_mut().map_or(Ok(()), |monitor| monitor.check(&self.cluster, self.injector.last_fault))
    }

    fn check_transient_errors(&mut self) -> Result<(), Violation> {
        let (now, recovery) = (self.cluster.world.now(), self.injector.recovery_max());
        // Some faults take no time.
        if let Some(began) = self.injector.last_fault {
            self.health.excuse_until_settled(began, began + recovery);
        }
        if let Some(until) = self.injector.loses_packets_until {
            self.health.excuse(until + recovery);
        }
        // Other planted bugs count as faults, so that their own invariants have to find them.
        let is_broken =
            self.plan.bug.is_some_and(|bug| bug != Bug::Server(weir_env::planted::Bug::VersionAfterExpiry));
        if is_broken || self.injector.is_active() || self.operator.as_ref().is_some_and(Operator::is_active) {
            self.health.excuse_until_settled(now, now + recovery);
        } else if (0..self.plan.shards).any(|shard| self.cluster.awaits_handover(shard))
            || self.stage.phase.get() < Phase::Work
        {
            self.health.excuse(now + HANDOVER_MAX + self.stage.write_time * 2);
        }
        if self.health.is_recovering(now) && !self.cluster.is_settled() {
            self.health.note_unsettled(now);
        }
        self.health.note_damage(now, self.cluster.has_damaged_files());
        let Some(error) = self.stage.recorder.take_transient_error() else { return Ok(()) };
        let grace = HANDOVER_MAX + self.stage.write_time * 2;
        if self.health.awaits_repair(now, grace, recovery) && error.contains(&Unreadable.to_string()) {
            return Ok(());
        }
        self.health
            .check(now, grace, &error)
            .map_err(|text| self.cluster.violation(no_transient_errors::NAME, text))
    }

    /// Runs the workload while the plan's faults are injected.
    fn faults(&mut self) -> Result<(), Violation> {
        let started = self.cluster.world.now();
        self.injector = Injector::new(
            self.plan.faults.clone(),
            started,
            self.stage.cuts.clone(),
            self.stage.recorder.clone(),
        );
        self.injector.forwarded = self.stage.crowd.plain;
        self.injector.has_bulk_writes = self.stage.crowd.writes_bulk || self.stage.crowd.hoarders > 0;
        if let Some(conditions) = self.stage.conditions {
            self.injector.aftermath = conditions.failover_max();
        }
        let end = started + Duration::from_millis(self.plan.work_ms);
        let mut owners_checked = started;
        while self.cluster.world.now() < end
            || !self.injector.over()
            || self.operator.as_ref().is_some_and(|operator| !operator.is_done())
            || self.monitor.as_ref().is_some_and(Monitor::awaits_catch_up)
        {
            self.step()?;
            // An operator checks the owners after every tick, and allows for migrations.
            if self.operator.is_none() && self.cluster.world.now() >= owners_checked + Duration::from_secs(1)
            {
                owners_checked = self.cluster.world.now();
                self.cluster.check_owners()?;
            }
        }
        Ok(())
    }

    /// Lets the clients work on, within the same limits, until the queue of a bad day has drained.
    fn finish_bad_day(&mut self) -> Result<(), Violation> {
        let end = self.cluster.world.now() + full_queues_drain::WITHIN;
        if self.cluster.has_quotas() {
            self.injector.coverage.count_events("runs with quotas after the faults", 1);
        }
        loop {
            match &self.stage.reports.borrow().bad_day {
                None => return Ok(()),
                Some(obstacle) if self.cluster.world.now() > end => {
                    return Err(self.cluster.violation(full_queues_drain::NAME, obstacle));
                }
                Some(_) => {}
            }
            self.step()?;
        }
    }

    fn converge(&mut self) -> Result<(), Violation> {
        let restarted = self.injector.restore_lost(&mut self.cluster);
        let missed = Duration::from_millis(self.plan.work_ms);
        let within =
            self.stage.conditions.map_or(CONVERGING_MAX, |conditions| conditions.catch_up_max(missed));
        let end = self.cluster.world.now() + within;
        loop {
            self.cluster
                .compare_states()
                .map_err(|text| self.cluster.violation(equal_state_at_equal_index::NAME, text))?;
            // A node that is still starting would count as one that stays out.
            let all_back = restarted.iter().all(|node| self.cluster.node(*node).is_some());
            if all_back && self.cluster.replicas_are_level() {
                let installed = self.cluster.snapshots_installed();
                self.injector.coverage.count_events("installed snapshots", installed);
                let told = format!(
                    "replicas are level and equal, {installed} snapshots installed since they started"
                );
                self.cluster.world.trace.line("world", told);
                return Ok(());
            }
            if self.cluster.world.now() > end {
                let text = format!("replicas did not converge: {}", self.cluster.progress());
                return Err(self.cluster.violation(replicas_converge::NAME, text));
            }
            for _ in 0..20 {
                self.step()?;
            }
        }
    }

    /// Waits until every node has applied the shared settings of the cluster map.
    fn converge_settings(&mut self) -> Result<(), Violation> {
        self.cluster
            .check_block_limits()
            .map_err(|text| self.cluster.violation(settings_converge::NAME, text))?;
        let end = self.cluster.world.now() + CONVERGING_MAX;
        while self.plan.crowd.configurers > 0 {
            let nodes = (0..self.cluster.nodes()).filter_map(|index| self.cluster.node(index));
            let values: Vec<u64> = nodes.map(|node| node.settings.slowlog_max_len.size() as u64).collect();
            let verdict = settings_converge::check(&self.stage.setting_changes.borrow(), &values);
            match verdict {
                Ok(()) => break,
                Err(text) if self.cluster.world.now() > end => {
                    return Err(self.cluster.violation(settings_converge::NAME, text));
                }
                Err(_) => self.step()?,
            }
        }
        Ok(())
    }

    /// Waits until every replica can read all of its cold blocks.
    fn repair_block_files(&mut self) -> Result<(), Violation> {
        let end = self.cluster.world.now() + CONVERGING_MAX;
        while let Err(unrepaired) = self.cluster.audit_block_files()? {
            if self.cluster.world.now() > end {
                return Err(unrepaired);
            }
            let next = self.cluster.world.now() + REPAIR_POLL;
            while self.cluster.world.now() < next {
                self.step()?;
            }
        }
        self.injector.coverage.count_events("block files", self.cluster.block_files());
        Ok(())
    }

    /// Waits for a healthy status, unless a member stays down, a node may be full, or cluster time may be ahead of the clocks.
    fn await_healthy_status(&mut self) -> Result<(), Violation> {
        let (from, map) = (self.cluster.world.now(), self.cluster.map());
        if !self.plan.crowd.checks_status || self.plan.limits.is_some() || self.plan.has_clock_jumps() {
            return Ok(());
        }
        let is_running = |cluster: &Cluster, number| {
            cluster.machine_of(&map, number).is_some_and(|index| cluster.world.is_up(index))
        };
        // A node that has lost its data takes a moment to find out.
        while map.nodes.iter().all(|node| is_running(&self.cluster, node.number)) {
            let latest = self.stage.reports.borrow().status.clone().filter(|(began, _)| *began >= from);
            match latest {
                Some((_, None)) => return Ok(()),
                latest if self.cluster.world.now() > from + status_is_truthful::WITHIN => {
                    let text = latest.and_then(|(_, complaint)| complaint);
                    let text = text.unwrap_or_else(|| "no node has reported a status".to_owned());
                    return Err(self.cluster.violation(status_is_truthful::NAME, text));
                }
                _ => self.step()?,
            }
        }
        Ok(())
    }

    /// Reads every node's log from a copy of its disk, with the real recovery, and compares.
    fn audit(&mut self) -> Result<(), Violation> {
        let logs: Arc<Mutex<Vec<(String, Logs)>>> = Arc::default();
        let mut left = Vec::new();
        for index in 0..self.cluster.nodes() {
            if !self.cluster.world.is_up(index) {
                continue;
            }
            let name = self.cluster.world.nodes[index].name.clone();
            let disk = self.cluster.world.nodes[index].disk.copy();
            let env = self.cluster.world.bare_env(disk.clone());
            let groups =
                match stored(&disk).map(|stored| stored.local).filter(|local| local.version.is_some()) {
                    Some(local) => local
                        .replicas
                        .iter()
                        .map(|(shard, replica)| (shard + 1, replica.log))
                        .chain([(0, 0)])
                        .collect(),
                    None => (0..=self.plan.shards).map(|group| (group, group)).collect(),
                };
            let logs = logs.clone();
            left.push(name.clone());
            self.cluster.world.add_client(&format!("audit-{name}"), async move {
                let read = read_log(&env, groups).await?;
                lock(&logs).push((name, read));
                Ok(())
            });
        }
        let end = self.cluster.world.now() + AUDIT_MAX;
        while lock(&logs).len() < left.len() {
            if self.cluster.world.now() > end {
                let text = "the nodes' logs could not be read at the end".to_owned();
                return Err(self.cluster.violation(log_matching::NAME, text));
            }
            self.step()?;
        }
        let mut logs = lock(&logs).clone();
        logs.sort();
        let entries: usize = logs.iter().flat_map(|(_, groups)| groups.values()).map(BTreeMap::len).sum();
        self.cluster.world.trace.line("world", format_args!("{entries} log entries compared"));
        match log_matching::check(&logs).into_iter().next() {
            Some(text) => Err(self.cluster.violation(log_matching::NAME, text)),
            None => Ok(()),
        }
    }

    fn until(
        &mut self,
        limit: Duration,
        otherwise: &str,
        reached: impl Fn() -> bool,
    ) -> Result<(), Violation> {
        let from = self.cluster.world.now();
        while !reached() {
            if let Err(late) = heals_in_time::check(otherwise, from, self.cluster.world.now(), limit) {
                let text = format!("{late}: {}", self.cluster.progress());
                return Err(self.cluster.violation(heals_in_time::NAME, text));
            }
            self.step()?;
        }
        Ok(())
    }

    fn judge(&mut self, failure: Option<Violation>) -> (Vec<Violation>, usize) {
        self.counts = self.stage.recorder.answered();
        let (history, scratch, mut found) = self.stage.recorder.close();
        self.overview = overview::render(&self.cluster.world.trace.events(), &history.ops);
        found.extend(failure);
        // A run that ended early has no final state to check the history against.
        if history.last.len() == history.keys.len() {
            found.extend(check::check(&history));
        }
        let (more, undecided) = linearizable::check(&scratch, &self.stage.scratch);
        found.extend(more);
        let (calls, timed) = self.stage.recorder.surface();
        let (more, undecided_too) = surface::check(&calls, &self.stage.surface);
        found.extend(more);
        found.extend(ends_in_time::check(&timed, &self.stage.timed));
        let (calls, leases) = self.stage.recorder.collections();
        let names = workload::collections::names(&self.stage.collections);
        let (more, undecided_as_well) = collections::check(&calls, &names);
        let undecided = undecided + undecided_too + undecided_as_well;
        found.extend(more);
        found.extend(one_lease_holder::check(&leases, &self.stage.leases));
        let journals = self.stage.recorder.journals();
        found.extend(
            journals.iter().filter_map(|(key, journal)| mixed_pipelines_keep_order::check(key, journal)),
        );
        found.sort_by_key(|violation| violation.at);
        (found, undecided)
    }
}

/// Everything that a node's log holds. `groups` pairs each Raft group with its group in the WAL.
async fn read_log(env: &weir_env::Env, groups: Vec<(u32, u32)>) -> Result<Logs, Box<dyn std::error::Error>> {
    let options = WalOptions { segment_bytes: SEGMENT_BYTES, ..WalOptions::default() };
    let wal = Wal::open(env, Path::new("/data/wal"), options).await?;
    let mut logs = Logs::default();
    for (group, log) in groups {
        let log = wal.group(GroupId(log));
        let state = log.state();
        let first = state.purged.map_or(0, |purged| purged.index + 1);
        let end = state.last.map_or(0, |last| last.index + 1);
        let mut entries = BTreeMap::new();
        let mut next = first;
        while next < end {
            let some = log.read(next..end, 1 << 20).await?;
            if some.is_empty() {
                break;
            }
            for entry in some {
                let mut digest = Digest::default();
                digest.add(&entry.data);
                entries.insert(entry.position.index, (entry.position.term, digest.0));
                next = entry.position.index + 1;
            }
        }
        logs.insert(group, entries);
    }
    Ok(logs)
}
