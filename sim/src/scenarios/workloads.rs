//! The workloads: groups of clients with keys and a checker of their own.

use rand::{RngExt, rngs::StdRng};

use super::{
    faults::{self, Kind},
    hazard::Hazard::{
        self, Crash, DeferredSyncs, FirstLevel, FullDisk, LittleMemory, LongOutage, LostNode, Membership,
        Migration, OlderLevel, Overlap, ShortQueues, SilentToClients, SplitCommands, TimeLeap, Traffic,
        TrueTime, WrongClock, WrongClocks,
    },
    part::{Part, Terms},
    plan::Plan,
    scale::logarithmic,
};
use crate::{
    workload::{BLOCK_ENTRIES_MAX, Mix, QUEUE_DATABASE},
    world::pick,
};

/// About the most calls of one client. The checkers' time grows faster than a history does.
const CALLS_MAX: u64 = 600;

/// Its weight follows the number of rules that it checks.
pub(super) type Workload = Part<Clients>;

pub(super) struct Clients {
    /// The faults that its checker is made for.
    pub(super) wants: &'static [&'static Kind],
    add: fn(&mut Plan, &mut StdRng),
}

const fn workload(add: fn(&mut Plan, &mut StdRng)) -> Workload {
    Part::new(Clients { wants: &[], add }).brings(&[Traffic]).excludes(&[
        LittleMemory,
        ShortQueues,
        SplitCommands,
        FirstLevel,
        TimeLeap,
    ])
}

impl Workload {
    const fn wants(mut self, kinds: &'static [&'static Kind]) -> Self {
        self.content.wants = kinds;
        self
    }
}

/// What the clients of plain streams bear, unlike most others.
const SIMPLE: &[Hazard] = &[ShortQueues, SplitCommands, FirstLevel];

/// A workload that compares TTLs with the true time.
const fn timed(add: fn(&mut Plan, &mut StdRng)) -> Workload {
    workload(add).brings(&[TrueTime]).excludes(&[WrongClocks])
}

/// A job queue. Its checker cannot judge `OOM` from a full disk, or requests that outlast its deduplication window.
const fn queue(weight: u32, add: fn(&mut Plan, &mut StdRng)) -> Workload {
    workload(add).weight(weight).excludes(&[FullDisk, LongOutage])
}

pub(super) static ALL: &[&Workload] = &[
    &STREAMS,
    &REPEATERS,
    &BLOCKED_READERS,
    &FALSE_WAKERS,
    &WAITERS,
    &SCRATCHERS,
    &CROSS_CHECKERS,
    &TRANSACTIONS,
    &REFERENCES,
    &RELEASES,
    &EXPIRY,
    &EXPIRING_CONTENTS,
    &LEASES,
    &POLLERS,
    &COLLECTIONS,
    &PIPELINES,
    &DATABASES,
    &RESTORES,
    &CACHES,
    &SETTINGS,
    &ENQUEUERS,
    &TRIMMERS,
    &DRILLS,
    &LIBRARY,
    &RETRIES,
    &KEYED_QUEUE,
    &RECEIPTS,
    &RUNS,
    &RECORDS,
    &LISTINGS,
    &CHORES,
    &BULK,
    &HOARDERS,
    &IDLE_WORKERS,
    &LATE_REQUESTS,
];

static CATCH_UP: &[&Kind] = &[&faults::INTERRUPTED_INSTALL];
static ONE_CLOCK: &[&Kind] = &[&faults::ONE_CLOCK];

pub(super) static STREAMS: Workload = workload(|plan, rng| {
    plan.crowd.producers += rng.random_range(1..=4);
    plan.crowd.consumers += rng.random_range(1..=4);
    plan.crowd.readers += rng.random_range(0..=2);
})
.weight(3)
.bears(SIMPLE)
.bears(&[TimeLeap])
.wants(&[&faults::POWER_LOSS, &faults::TORN_WRITE]);

pub(super) static REPEATERS: Workload = workload(|plan, rng| {
    plan.crowd.repeaters = rng.random_range(1..=4);
    plan.crowd.deduplicators = 1;
})
.excludes(&[LongOutage])
.wants(&[&faults::POWER_LOSS]);

pub(super) static BLOCKED_READERS: Workload = workload(|plan, rng| {
    plan.crowd.producers += 1;
    plan.keys_per_shard = 2;
    (plan.crowd.takers, plan.crowd.quitters) = (rng.random_range(1..=3), rng.random_range(2..=4));
})
.weight(2)
.bears(SIMPLE);

pub(super) static FALSE_WAKERS: Workload =
    workload(|plan, _| (plan.crowd.takers, plan.crowd.false_wakers, plan.keys_per_shard) = (3, 1, 2))
        .weight(2);

pub(super) static WAITERS: Workload = workload(|plan, rng| plan.crowd.waiters = rng.random_range(1..=4))
    .weight(2)
    .bears(SIMPLE)
    .excludes(&[DeferredSyncs])
    .wants(&[&faults::SLOW_DISK, &faults::TRANSFER]);

pub(super) static SCRATCHERS: Workload = workload(|plan, _| plan.crowd.scratchers = 2).bears(SIMPLE);

pub(super) static CROSS_CHECKERS: Workload = workload(|plan, _| plan.crowd.cross_checkers = 4)
    .weight(2)
    .nodes(3..=9)
    .wants(&[&faults::DEPOSED_LEADER, &faults::LEADER_CUT]);

fn add_surface(mix: Mix, plan: &mut Plan, rng: &mut StdRng) {
    (plan.crowd.surface, plan.crowd.mix) = (rng.random_range(2..=4), mix);
}

pub(super) static TRANSACTIONS: Workload = workload(|plan, rng| add_surface(Mix::Transactions, plan, rng));
pub(super) static REFERENCES: Workload =
    workload(|plan, rng| add_surface(Mix::References, plan, rng)).weight(2);
pub(super) static RELEASES: Workload =
    workload(|plan, rng| add_surface(Mix::Released, plan, rng)).wants(CATCH_UP);

pub(super) static EXPIRY: Workload =
    timed(|plan, rng| plan.crowd.timed = rng.random_range(2..=4)).weight(2).wants(ONE_CLOCK);

/// Scripts and pipelines on hashes and streams whose fields and entries expire.
pub(super) static EXPIRING_CONTENTS: Workload = workload(|plan, _| plan.crowd.expirers = 3).weight(2);

pub(super) static LEASES: Workload =
    timed(|plan, rng| plan.crowd.leaseholders = rng.random_range(3..=6)).weight(2).wants(ONE_CLOCK);

pub(super) static POLLERS: Workload = timed(|plan, rng| plan.crowd.pollers = rng.random_range(1..=4))
    .weight(2)
    .excludes(&[WrongClock])
    .wants(&[&faults::LEADER_CUT]);

pub(super) static COLLECTIONS: Workload =
    workload(|plan, rng| plan.crowd.collections = rng.random_range(2..=4)).weight(2);
pub(super) static PIPELINES: Workload = workload(|plan, _| plan.crowd.pipeliners = 3);
pub(super) static DATABASES: Workload =
    workload(|plan, rng| plan.crowd.tenants = rng.random_range(2..=4)).weight(2);
pub(super) static RESTORES: Workload = workload(|plan, _| plan.crowd.restorers = 1).excludes(&[FullDisk]);

/// Client-side caches, through the plain port.
pub(super) static CACHES: Workload =
    workload(|plan, _| (plan.crowd.cachers, plan.crowd.plain) = (2, true)).excludes(&[LostNode]).weight(2);

/// `CONFIG SET` for all nodes.
pub(super) static SETTINGS: Workload = workload(|plan, _| plan.crowd.configurers = 1)
    .weight(3)
    .excludes(&[LostNode])
    .wants(&[&faults::TERMINATE]);

pub(super) static ENQUEUERS: Workload = workload(|plan, _| plan.crowd.enqueuers = 3).shards(2..=3).weight(3);

pub(super) static TRIMMERS: Workload = workload(|plan, rng| {
    plan.crowd.trimmers = 2;
    use_small_blocks(plan, rng);
    plan.set("snapshot-log-bytes", logarithmic(rng, 2048..=16_383));
})
.weight(3)
.wants(&[&faults::CRASH_AT_STEP]);

pub(super) static DRILLS: Workload =
    workload(|plan, _| plan.crowd.drills = 1).weight(2).excludes(&[FullDisk]);

/// The real `Producer`, `Worker` and `Queue`.
pub(super) static LIBRARY: Workload =
    workload(|plan, _| plan.crowd.library = true).weight(3).excludes(&[FullDisk, OlderLevel]);

pub(super) static RETRIES: Workload = queue(2, |plan, rng| {
    plan.crowd.queues = 1;
    use_small_blocks(plan, rng);
})
.bears(&[LittleMemory]);

pub(super) static KEYED_QUEUE: Workload = queue(4, add_keyed_queue).bears(&[LittleMemory, TimeLeap]);

pub(super) static RECEIPTS: Workload =
    queue(2, |plan, _| plan.crowd.guarded_workers = 2).excludes(&[OlderLevel]).bears(&[LittleMemory]);

/// The pipeline of [`RECEIPTS`], whose workers use `AHEAD` and `RUN`.
pub(super) static RUNS: Workload =
    queue(2, |plan, _| (plan.crowd.guarded_workers, plan.crowd.takes_ahead) = (2, true))
        .excludes(&[OlderLevel]);

pub(super) static RECORDS: Workload =
    queue(3, |plan, rng| plan.crowd.record_workers = rng.random_range(2..=3));

pub(super) static LISTINGS: Workload = workload(|plan, _| plan.crowd.lists_keys = true).weight(2);
static CHORES: Workload = workload(|plan, _| plan.crowd.does_chores = true).weight(2).excludes(&[FullDisk]);
static BULK: Workload =
    workload(|plan, _| plan.crowd.writes_bulk = true).wants(&[&faults::FULL_FOLLOWER, &faults::TORN_WRITE]);
static HOARDERS: Workload = workload(|plan, _| plan.crowd.hoarders = 1).weight(2).bears(&[ShortQueues]);

pub(super) static IDLE_WORKERS: Workload = workload(|plan, _| plan.crowd.idle_workers = true)
    .weight(2)
    .nodes(3..=9)
    .excludes(&[SilentToClients, LostNode, Membership, Migration, FullDisk])
    .wants(&[&faults::SILENCE]);

/// A request that the network holds until after a thaw is late through no fault of the node, so faults do not overlap.
pub(super) static LATE_REQUESTS: Workload = workload(|plan, _| plan.crowd.late_requests = true)
    .weight(1)
    .nodes(3..=9)
    .excludes(&[Crash, LongOutage, Membership, Migration, FullDisk, Overlap])
    .wants(&[&faults::LONG_FREEZE, &faults::LATE_REQUESTS, &faults::LOST_MAJORITY]);

pub(super) fn add_keyed_queue(plan: &mut Plan, rng: &mut StdRng) {
    plan.crowd.keyed_workers = rng.random_range(2..=3);
    // A minute ends during the run, for CRON.
    plan.clock_offset_ms = rng.random_range(58_000..59_400);
    use_small_blocks(plan, rng);
}

fn use_small_blocks(plan: &mut Plan, rng: &mut StdRng) {
    plan.set("stream-node-max-entries", rng.random_range(2..=BLOCK_ENTRIES_MAX));
}

pub(super) fn add(chosen: &[&Workload], plan: &mut Plan, terms: &Terms, rng: &mut StdRng) {
    plan.keys_per_shard = *pick(rng, &[1, 1, 2]);
    // A run costs what its requests cost, so many clients are slower than a few.
    plan.crowd.pause_ms_max = logarithmic(rng, 16 + 16 * chosen.len() as u64..=400);
    plan.crowd.queue_database = *pick(rng, &[0, 0, QUEUE_DATABASE]);
    plan.crowd.patience_ms_max = rng.random_bool(0.8).then_some(1000);
    (plan.crowd.plain, plan.crowd.checks_status) = (rng.random_ratio(1, 3), rng.random_ratio(1, 3));
    for workload in chosen {
        (workload.content.add)(plan, rng);
    }
    if terms.has(TrueTime) {
        plan.clock_offset_ms = 0;
    }
}

/// Slows the clients of a long run down.
pub(super) fn limit_calls(plan: &mut Plan) {
    plan.crowd.pause_ms_max = plan.crowd.pause_ms_max.max(2 * plan.work_ms / CALLS_MAX);
}
