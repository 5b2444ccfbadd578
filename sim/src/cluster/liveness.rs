//! Checks progress while a plan's conditions hold, by feeding the liveness invariants from clients and nodes.

use std::{
    cell::RefCell,
    collections::{BTreeMap, BTreeSet},
    rc::Rc,
    time::Duration,
};

use weir_checker::check::Violation;
use weir_cluster::ShardId;

use crate::{
    cluster::Cluster,
    invariants::{
        Evidence, evidence,
        followers_catch_up::{self, CatchUp},
        leaders_are_stable::{self, Leader},
        requests_make_progress, space_is_reclaimed,
        time_follows_clocks::{self, MajorityClock, Sample},
    },
    world::{conditions::Conditions, sickness::Episode},
};

const CHECK_EVERY: Duration = Duration::from_millis(20);

/// What clients report to the [`Monitor`] and the runner.
#[derive(Default)]
pub(crate) struct Reports {
    /// By client: the request that it repeats until it succeeds, and the time of the first attempt.
    pub(crate) waiting: BTreeMap<u32, (String, Duration)>,
    /// An `OOM` reply that was not checked yet.
    pub(crate) refusal: Option<String>,
    /// Upper bound of the bytes appended to streams.
    pub(crate) stream_bytes: u64,
    /// Entry ids that were not checked yet.
    pub(crate) ids: Vec<Sample>,
    /// While a bad day lasts: why it is not over yet.
    pub(crate) bad_day: Option<String>,
    /// Set by a bad day, and cleared by the runner once no replica has a sparse stream.
    pub(crate) awaits_repack: bool,
    /// Whether some group has had a quota, in a run with a keyed queue.
    pub(crate) has_had_quotas: bool,
    /// Set by the runner while a node is sick.
    pub(crate) sick: Option<Episode>,
    /// The nodes that have been sick.
    pub(crate) sick_so_far: BTreeSet<usize>,
    /// Set by the runner: the machines whose process is down or frozen, and since when.
    pub(crate) down_since: BTreeMap<usize, Duration>,
    /// When the latest status was requested, and what it had to complain about.
    pub(crate) status: Option<(Duration, Option<String>)>,
    /// The client library has not finished its jobs.
    pub(crate) is_library_running: bool,
    /// The clients that may still have a load open. Their loads name no streams, so all dead letters wait for them.
    pub(crate) restorers: usize,
}

impl Reports {
    pub(crate) fn note_down(&mut self, cluster: &Cluster) {
        let is_down = |machine: usize| {
            !cluster.world.is_up(machine) || cluster.world.nodes[machine].controls.is_frozen()
        };
        self.down_since.retain(|machine, _| is_down(*machine));
        for machine in (0..cluster.nodes()).filter(|machine| is_down(*machine)) {
            self.down_since.entry(machine).or_insert_with(|| cluster.world.now());
        }
    }

    pub(crate) fn set_sick(&mut self, episode: Option<Episode>) {
        self.sick = episode;
        self.sick_so_far.extend(episode.map(|episode| episode.node));
    }
}

/// Watches a cluster from the start of the workload until the data has been read back.
pub(crate) struct Monitor {
    conditions: Conditions,
    shards: u32,
    reports: Rc<RefCell<Reports>>,
    checked_at: Duration,
    leaders: BTreeMap<u32, Leader>,
    down_since: BTreeMap<usize, Duration>,
    /// Replicas of restarted nodes, by node and shard.
    restarted: BTreeMap<(usize, u32), CatchUp>,
    clock: MajorityClock,
}

impl Monitor {
    pub(crate) fn new(conditions: Conditions, shards: u32, reports: Rc<RefCell<Reports>>) -> Self {
        Self {
            conditions,
            shards,
            reports,
            checked_at: Duration::ZERO,
            leaders: BTreeMap::new(),
            down_since: BTreeMap::new(),
            restarted: BTreeMap::new(),
            clock: MajorityClock::default(),
        }
    }

    /// Whether a restarted replica is still behind. The load must continue until none is.
    pub(crate) fn awaits_catch_up(&self) -> bool {
        self.restarted.values().any(|replica| !replica.is_done())
    }

    /// Checks all liveness invariants. `last_fault` is the time of the latest fault that may cost a leader.
    pub(crate) fn check(&mut self, cluster: &Cluster, last_fault: Option<Duration>) -> Result<(), Violation> {
        let now = cluster.world.now();
        if now < self.checked_at + CHECK_EVERY {
            return Ok(());
        }
        self.checked_at = now;
        self.conditions.sync_ms = cluster.world.sync_ms_max();
        let recovering = last_fault.is_some_and(|at| now <= at + self.conditions.failover_max());
        let results = [
            (space_is_reclaimed::NAME, self.check_space()),
            (requests_make_progress::NAME, self.check_requests(now, last_fault)),
            (leaders_are_stable::NAME, self.check_leaders(cluster, recovering)),
            (followers_catch_up::NAME, self.check_restarts(cluster)),
            (time_follows_clocks::NAME, self.check_time(cluster)),
        ];
        results.into_iter().try_for_each(|(name, result)| {
            result.map_err(|text| cluster.violation(name, format!("{text}; {}", cluster.progress())))
        })
    }

    fn check_space(&self) -> Result<(), Evidence> {
        let mut reports = self.reports.borrow_mut();
        let Some(reply) = reports.refusal.take() else { return Ok(()) };
        let live_bytes = self.conditions.live_bytes() + reports.stream_bytes;
        space_is_reclaimed::check(&reply, live_bytes, self.conditions.disk_bytes)
    }

    fn check_requests(&self, now: Duration, last_fault: Option<Duration>) -> Result<(), Evidence> {
        self.reports.borrow().waiting.values().try_for_each(|(request, since)| {
            requests_make_progress::check(request, *since, now, last_fault, &self.conditions)
        })
    }

    fn check_leaders(&mut self, cluster: &Cluster, recovering: bool) -> Result<(), Evidence> {
        for shard in 0..self.shards {
            let Some((leader, _)) = leader_of(cluster, shard) else { continue };
            let known = self.leaders.entry(shard).or_insert(leader);
            if leader.term > known.term {
                let old = std::mem::replace(known, leader);
                // Slow syncs never heal, so the node may fall sick again each time its probation ends.
                let has_fault = recovering || cluster.world.has_slow_disk(old.node);
                leaders_are_stable::check(shard, old, leader, has_fault)?;
            }
        }
        Ok(())
    }

    fn check_restarts(&mut self, cluster: &Cluster) -> Result<(), Evidence> {
        let now = cluster.world.now();
        for index in 0..cluster.nodes() {
            if !cluster.world.is_up(index) {
                self.down_since.entry(index).or_insert(now);
                self.restarted.retain(|(node, _), _| *node != index);
            } else if let Some(since) = self.down_since.remove(&index) {
                let within = self.conditions.catch_up_max(now - since);
                for shard in (0..self.shards).filter(|shard| cluster.has_replica(index, *shard)) {
                    self.restarted
                        .insert((index, shard), CatchUp::new(now, within, self.conditions.write_time()));
                }
            }
        }
        for (&(index, shard), catch_up) in &mut self.restarted {
            if let Some((leader, applied)) = leader_of(cluster, shard) {
                catch_up.saw_leader(now, leader.term, applied);
            }
            let progress = cluster.node(index).and_then(|node| {
                let replica = node.shards.get(ShardId(shard))?;
                Some((replica.applied(), node.metrics.shard(replica.id()).installs.get()))
            });
            let (applied, installs) =
                progress.map_or((0, 0), |(applied, restores)| (applied, catch_up.installs(restores)));
            let (name, was_done) = (&cluster.world.nodes[index].name, catch_up.is_done());
            catch_up
                .check(now, applied, installs)
                .map_err(|text| evidence!("shard {shard} on {name} {text}"))?;
            if catch_up.is_done() && !was_done {
                cluster
                    .world
                    .trace
                    .line(name, format_args!("caught up on shard {shard} with {installs} snapshots"));
            }
        }
        Ok(())
    }

    fn check_time(&mut self, cluster: &Cluster) -> Result<(), Evidence> {
        self.clock.saw(cluster.world.now(), cluster.world.skews_ms());
        self.reports.borrow_mut().ids.drain(..).try_for_each(|sample| self.clock.check(sample))
    }
}

impl Cluster {
    /// Whether every shard has a serving leader, and every running node knows it and can reach it.
    pub(crate) fn is_settled(&self) -> bool {
        self.map().shards.iter().all(|shard| {
            let leader = self.leader_of(shard.id.0).and_then(|index| self.node(index));
            leader.is_some_and(|leader| {
                leader.shards.get(shard.id).is_some_and(|replica| replica.serving())
                    && self.running().all(|node| {
                        node.topology
                            .view()
                            .live_leader(shard.id)
                            .is_some_and(|known| known.number == leader.number())
                    })
            })
        })
    }

    /// Whether the leader of `shard` is going to hand it over to the preferred leader.
    pub(crate) fn awaits_handover(&self, shard: u32) -> bool {
        leader_of(self, shard).is_some_and(|(leader, _)| !leader.preferred)
    }
}

/// The leader of `shard` and its applied index.
fn leader_of(cluster: &Cluster, shard: u32) -> Option<(Leader, u64)> {
    let index = cluster.leader_of(shard)?;
    let node = cluster.node(index)?;
    let replica = node.shards.get(ShardId(shard))?;
    let term = replica.group().status().borrow().term;
    let preferred = node.topology.view().map.shard(replica.id())?.replicas.first() == Some(&node.number());
    Some((Leader { node: index, term, preferred }, replica.applied()))
}
