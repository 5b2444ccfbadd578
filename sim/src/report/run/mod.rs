//! One run of a specification with one seed.
//!
//! The cluster forms, the load runs under [`faults`] and [`events`], and the shards get time to recover. Then every
//! stream is read back for the [`audit`], and the probes' records are searched for [`gaps`]. A shard that
//! is still unavailable goes to the [`recovery`] check.

mod audit;
mod events;
mod faults;
mod gaps;
mod measured;
mod page_cache;
mod recovery;
mod setup;
mod standby;

use std::{collections::BTreeSet, rc::Rc, sync::Arc, time::Duration};

use weir_checker::check::Violation;
use weir_cluster::map::ClusterMap;
use weir_metrics::percentile;
use weir_stream::key_slot;

pub(crate) use self::{
    audit::Writes,
    gaps::Gap,
    measured::{CURVE_STEP, EventResult, Measured, Throughput},
};
use self::{
    events::Events, faults::Faults, gaps::Observation, page_cache::PageCaches, standby::StandbyOperator,
};
use super::{
    load::{Clients, Phase, ledger::Probe, ledger::SetupError},
    spec::{ClientKind, Spec},
};
use crate::{cluster::Cluster, invariants::nothing_panics};

/// Time for the cluster to form and the clients to connect, besides one round of requests per stream.
const FORMING_MAX: Duration = Duration::from_secs(60);
const THROUGHPUT_LASTS: Duration = Duration::from_millis(1500);
/// Before and after each throughput test.
const THROUGHPUT_PAUSE: Duration = Duration::from_millis(300);
const WARM_UP_MAX: Duration = Duration::from_secs(3);
/// Time for a shard to recover, besides what slow links, disks and elections add.
const RECOVERY_MAX: Duration = Duration::from_secs(10);
/// Time for producers, and then for consumers, to work off their backlog.
const BACKLOG_MAX: Duration = Duration::from_secs(30);
/// How often the map, the events and conditions to wait for are checked.
const POLL_EVERY: Duration = Duration::from_millis(10);

/// Runs one seed. With `break_fsync`, the disks ignore syncs once the load begins.
pub(crate) fn run(spec: &Spec, seed: u64, break_fsync: bool) -> Measured {
    let (cluster, clients, console, standby) = setup::build(spec, seed);
    let mut run = Run {
        spec,
        faults: Faults::new(spec),
        events: Events::new(spec, &cluster, console),
        page_caches: PageCaches::new(spec, &cluster, seed),
        cluster,
        clients,
        standby,
        map: Arc::default(),
        start: None,
        next_poll: Duration::ZERO,
        violated: BTreeSet::new(),
        measured: Measured::default(),
    };
    let formed = run.form().map_err(|error| RunError::NotFormed(Box::new(error)));
    if let Err(error) = formed.and_then(|()| run.measure(break_fsync)) {
        run.measured.violations.push(error.to_string());
    }
    run.measured
}

/// The host of a zone's clients. No node has such a name.
fn client_host(zone: &str) -> String {
    format!("clients.{zone}.zone")
}

fn millis(time: Duration) -> f64 {
    time.as_micros() as f64 / 1000.0
}

/// Why a run cannot continue. It is reported among the run's violations.
#[derive(Debug, thiserror::Error)]
enum RunError {
    /// One of the other errors occurred before the clients were ready.
    #[error("the cluster did not form: {0}; check `settings`, [network] and [disk]")]
    NotFormed(Box<RunError>),
    #[error("the clients could not start: {0}")]
    ClientSetup(SetupError),
    #[error("it did not serve its clients within {} s", .limit.as_secs())]
    NotServing { limit: Duration },
    #[error("{0}")]
    Panic(Violation),
    #[error("{node} exited: {message}")]
    NodeExited { node: String, message: String },
}

struct Run<'a> {
    spec: &'a Spec,
    cluster: Cluster,
    clients: Clients,
    standby: Rc<StandbyOperator>,
    faults: Faults<'a>,
    events: Events<'a>,
    page_caches: Option<PageCaches>,
    /// The newest map that a node has had.
    map: Arc<ClusterMap>,
    /// When the load began.
    start: Option<Duration>,
    next_poll: Duration,
    /// Each invariant is reported once.
    violated: BTreeSet<&'static str>,
    measured: Measured,
}

impl Run<'_> {
    fn form(&mut self) -> Result<(), RunError> {
        let hosts = self.spec.client_zones.len();
        let sinks = self.spec.streams + self.spec.producers + self.spec.consumers + self.spec.shards as usize;
        let limit = FORMING_MAX + self.recovery_max() + self.write_time() * sinks as u32;
        let ready = self.until(limit, |run| {
            run.clients.ready.get() == hosts || run.clients.ledger().setup_error.is_some()
        })?;
        match self.clients.ledger().setup_error.take() {
            Some(error) => Err(RunError::ClientSetup(error)),
            None if ready => Ok(()),
            None => Err(RunError::NotServing { limit }),
        }
    }

    fn measure(&mut self, break_fsync: bool) -> Result<(), RunError> {
        for &writers in &self.spec.writers_at_once {
            self.measure_throughput(writers)?;
        }
        self.clients.phase.set(Phase::WarmUp);
        self.until(WARM_UP_MAX, |run| run.all_probes_succeeded_after(Duration::ZERO))?;
        if break_fsync {
            for node in &self.cluster.world.nodes {
                node.disk.switch_sync_off();
                node.disk.lose_all_unsynced_data();
            }
        }

        let (start, syncs) = (self.now(), self.syncs());
        self.clients.ledger().probes.iter_mut().for_each(|probe| probe.since = start);
        self.clients.phase.set(Phase::Load);
        self.start = Some(start);
        while self.now() < start + self.spec.lasts || !self.faults.are_over() || !self.events.are_over() {
            self.step()?;
        }
        let load = start..self.now();
        self.measured.syncs = self.most_syncs_since(&syncs) as f64 / (load.end - start).as_secs_f64();

        self.clients.phase.set(Phase::Settle);
        self.clients.ledger().progress = load.end;
        self.until(self.recovery_max(), |run| run.all_probes_succeeded_after(load.end))?;
        self.while_progressing(BACKLOG_MAX, |run| run.clients.ledger().pending == 0)?;
        self.record_clients(&load);
        self.read_back()?;
        self.check_recovery(load.end);
        Ok(())
    }

    fn record_clients(&mut self, load: &std::ops::Range<Duration>) {
        let (end, measured) = (self.now(), &mut self.measured);
        let mut ledger = self.clients.ledger();
        ledger.close(end);
        let observation = Observation { probes: &ledger.probes, load_end: load.end, end };
        measured.gaps = observation.gaps(&self.faults.injections);
        measured.skipped_faults.clone_from(&self.faults.skipped);
        let events = self.events.begun.iter();
        measured.events =
            events.map(|event| EventResult::new(event, &ledger.appends, &observation)).collect();
        measured.record_appends(&ledger.appends, load);
        measured.rejections.clone_from(&ledger.rejections);
        measured.waits.clone_from(&ledger.waits);
    }

    /// Reads the streams, lets the consumers finish, and compares.
    fn read_back(&mut self) -> Result<(), RunError> {
        self.clients.phase.set(Phase::ReadBack);
        self.clients.ledger().progress = self.now();
        let streams = self.spec.streams;
        self.while_progressing(Duration::MAX, |run| run.clients.ledger().reads_ended == streams)?;
        if self.spec.consumers > 0 {
            let mut left: Vec<usize> = self.clients.ledger().stored.values().flatten().copied().collect();
            // A delivery whose reply was lost is repeated only when its lease ends.
            self.until(BACKLOG_MAX + self.spec.lease.min(BACKLOG_MAX), |run| {
                let ledger = run.clients.ledger();
                left.retain(|append| !ledger.handled.contains(append));
                left.is_empty()
            })?;
            self.measured.unhandled = left.len() as u64;
        }
        let ledger = self.clients.ledger();
        let losses = self.page_caches.iter().flat_map(|caches| caches.majority_losses.clone());
        let losses: Vec<_> = losses.chain(self.standby.loss(streams)).collect();
        let (writes, violations) =
            audit::audit(&ledger, &losses, self.spec.client == ClientKind::AtLeastOnce);
        self.measured.writes = writes;
        self.measured.handled = ledger.handled.len() as u64;
        self.measured.violations.extend(violations);
        Ok(())
    }

    fn measure_throughput(&mut self, writers: usize) -> Result<(), RunError> {
        self.clients.writers.set(writers);
        self.until(THROUGHPUT_PAUSE, |_| false)?;
        self.clients.ledger().throughput.clear();
        let syncs = self.syncs();
        self.until(THROUGHPUT_LASTS, |_| false)?;
        self.clients.writers.set(0);
        let mut latencies = std::mem::take(&mut self.clients.ledger().throughput);
        latencies.sort_unstable();
        let throughput = Throughput {
            per_second: latencies.len() as f64 / THROUGHPUT_LASTS.as_secs_f64(),
            p50: millis(percentile(&latencies, 0.5)),
            p99: millis(percentile(&latencies, 0.99)),
            per_sync: latencies.len() as f64 / self.most_syncs_since(&syncs).max(1) as f64,
        };
        self.measured.throughput.insert(writers, throughput);
        self.until(THROUGHPUT_PAUSE, |_| false).map(drop)
    }

    /// Advances by one tick. Fails if the run cannot continue.
    fn step(&mut self) -> Result<(), RunError> {
        if let Some(start) = self.start {
            self.events.begin(&mut self.cluster, &self.map, &mut self.faults, start);
            let (map, clients) = (&self.map, &self.clients);
            self.faults.act(&mut self.cluster, map, start, || probe_shards(&clients.ledger().probes, map));
            let losses = std::mem::take(&mut self.faults.losses);
            if let Some(caches) = self.page_caches.as_mut().filter(|_| !losses.is_empty()) {
                caches.record(&losses, &clients.streams, &mut self.cluster, map);
            }
        }
        let exits = match self.cluster.step() {
            Ok(exits) => exits,
            Err(violation) if violation.invariant == nothing_panics::NAME => {
                return Err(RunError::Panic(violation));
            }
            // The run continues, to show what the violation means for clients.
            Err(violation) => {
                if self.violated.insert(violation.invariant) {
                    self.measured.violations.push(violation.to_string());
                }
                Vec::new()
            }
        };
        let now = self.now();
        for (node, message) in exits {
            if !self.events.exited(node, &message, now) {
                let error = RunError::NodeExited { node: self.spec.nodes[node].name.clone(), message };
                if self.start.is_none() {
                    return Err(error);
                }
                self.measured.violations.push(error.to_string());
            }
            self.faults.set_in_service(node, false, &mut self.cluster);
        }
        if now >= self.next_poll {
            self.next_poll = now + POLL_EVERY;
            self.follow_standby();
            self.follow_map();
            self.events.poll(&self.cluster, &self.map);
            self.page_caches.iter_mut().for_each(|caches| caches.poll(&self.cluster));
        }
        Ok(())
    }

    /// Lets the operator decide on a promotion, and turns to the standby once that is the primary.
    fn follow_standby(&mut self) {
        let Some(standby) =
            self.spec.standby.as_ref().filter(|_| self.start.is_some() && !self.measured.promoted)
        else {
            return;
        };
        self.standby.watch(&self.cluster, &self.map, standby.promote_after);
        if self.standby.arrived.get().is_some() {
            (self.cluster.active_side, self.map, self.measured.promoted) = (1, Arc::default(), true);
            self.clients.is_promoted.set(true);
        }
    }

    /// Adopts a newer map, and gives a probe to every shard that has slots or is receiving its first.
    fn follow_map(&mut self) {
        let map = self.cluster.map();
        if map.epoch <= self.map.epoch {
            return;
        }
        let probes = &mut self.clients.ledger().probes;
        let probed = probe_shards(probes, &map);
        for shard in map.shards.iter().filter(|shard| !probed.contains(&shard.id.0)) {
            let incoming = map.migration().filter(|migration| migration.to == shard.id);
            let ranges = incoming.map_or(&shard.slots, |migration| &migration.ranges);
            let inside = |key: &String| ranges.iter().any(|range| range.contains(key_slot(key.as_bytes())));
            if !ranges.is_empty() && !probes.iter().any(|probe| inside(&probe.key)) {
                let key = (0u64..).map(|number| format!("p{number}")).find(inside);
                probes.extend(key.map(|key| Probe {
                    key,
                    since: self.cluster.world.now(),
                    ..Probe::default()
                }));
            }
        }
        self.map = map;
    }

    /// Runs until `reached` holds, and returns `false` if `limit` passes first.
    fn until(&mut self, limit: Duration, mut reached: impl FnMut(&Self) -> bool) -> Result<bool, RunError> {
        let end = self.now().saturating_add(limit);
        while !reached(self) {
            if self.now() >= end {
                return Ok(false);
            }
            let next = end.min(self.now() + POLL_EVERY);
            while self.now() < next {
                self.step()?;
            }
        }
        Ok(true)
    }

    /// As [`Self::until`], but also ends once the clients have made no progress for as long as a recovery may take.
    fn while_progressing(
        &mut self,
        limit: Duration,
        reached: impl Fn(&Self) -> bool,
    ) -> Result<(), RunError> {
        let patience = self.recovery_max();
        self.until(limit, |run| reached(run) || run.now() > run.clients.ledger().progress + patience)
            .map(drop)
    }

    fn all_probes_succeeded_after(&self, time: Duration) -> bool {
        self.clients.ledger().probes.iter().all(|probe| probe.succeeded_after(time))
    }

    /// An upper bound for a write without faults.
    fn write_time(&self) -> Duration {
        Duration::from_secs_f64(2.0 * (self.spec.links.rtt_ms_max() + self.spec.sync.at(1.0)) / 1000.0)
    }

    fn recovery_max(&self) -> Duration {
        RECOVERY_MAX
            + self.spec.standby.as_ref().map_or(Duration::ZERO, |standby| standby.promote_after)
            + self.spec.reply_timeout
            + (self.cluster.election_timeout_max() + self.write_time()) * 10
    }

    fn now(&self) -> Duration {
        self.cluster.world.now()
    }

    fn syncs(&self) -> Vec<u64> {
        self.cluster.world.nodes.iter().map(|node| node.disk.stats().syncs).collect()
    }

    fn most_syncs_since(&self, before: &[u64]) -> u64 {
        self.syncs().iter().zip(before).map(|(now, before)| now - before).max().unwrap_or(0)
    }
}

/// The shard of each probe.
fn probe_shards(probes: &[Probe], map: &ClusterMap) -> Vec<u32> {
    let shard =
        |probe: &Probe| map.shard_of(key_slot(probe.key.as_bytes())).map_or(u32::MAX, |shard| shard.id.0);
    probes.iter().map(shard).collect()
}
