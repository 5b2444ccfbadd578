//! Draws the clients of a plan.

use rand::{Rng, rngs::StdRng, seq::SliceRandom};

use super::{
    faults::{self, Kind},
    hazard::{
        Hazard::{
            self, Crash, FullDisk, LongOutage, LostNode, Membership, Migration, OlderLevel, Overload,
            SilentToClients, Traffic, TrueTime, WrongClock, WrongClocks,
        },
        Hazards, logarithmic,
    },
};
use crate::{
    scenarios::plan::Plan,
    workload::{BLOCK_ENTRIES_MAX, Mix, QUEUE_DATABASE},
    world::pick,
};

/// About the most calls of one client. The checkers' time grows faster than a history does.
const CALLS_MAX: u64 = 600;

/// Clients with keys and a checker of their own.
pub(super) struct Workload {
    /// How often it is chosen, compared with the others. A workload that checks more rules has more.
    weight: usize,
    nodes_min: usize,
    shards_min: u32,
    brings: &'static [Hazard],
    /// What its checker cannot judge, besides [`Overload`].
    excludes: &'static [Hazard],
    /// The faults that its checker is made for.
    pub(super) wants: &'static [&'static Kind],
    add: fn(&mut Plan, &mut StdRng),
}

const ANY: Workload = Workload {
    weight: 1,
    nodes_min: 1,
    shards_min: 1,
    brings: &[Traffic],
    excludes: &[],
    wants: &[],
    add: |_, _| {},
};

/// A workload that compares TTLs with the true time.
const TIMED: Workload =
    Workload { brings: &[Traffic, TrueTime], excludes: &[WrongClocks], wants: &[&faults::ONE_CLOCK], ..ANY };

static WORKLOADS: &[Workload] = &[
    Workload {
        weight: 2,
        wants: &[&faults::POWER_LOSS],
        add: |plan, rng| {
            plan.crowd.producers += rng.random_range(1..=4);
            plan.crowd.consumers += rng.random_range(1..=4);
            plan.crowd.readers += rng.random_range(0..=2);
        },
        ..ANY
    },
    Workload {
        excludes: &[LongOutage],
        wants: &[&faults::POWER_LOSS],
        add: |plan, rng| (plan.crowd.repeaters, plan.crowd.deduplicators) = (rng.random_range(1..=4), 1),
        ..ANY
    },
    Workload {
        add: |plan, rng| {
            plan.crowd.producers += 1;
            (plan.crowd.takers, plan.crowd.quitters) = (rng.random_range(1..=3), rng.random_range(2..=4));
        },
        ..ANY
    },
    Workload { add: |plan, _| (plan.crowd.takers, plan.crowd.false_wakers) = (3, 1), ..ANY },
    Workload {
        wants: &[&faults::SLOW_DISK],
        add: |plan, rng| plan.crowd.waiters = rng.random_range(1..=4),
        ..ANY
    },
    Workload { add: |plan, _| plan.crowd.scratchers = 2, ..ANY },
    Workload { wants: &[&faults::DEPOSED_LEADER], add: |plan, _| plan.crowd.cross_checkers = 4, ..ANY },
    Workload {
        weight: 3,
        add: |plan, rng| {
            plan.crowd.surface = rng.random_range(2..=4);
            plan.crowd.mix = *pick(rng, &[Mix::Transactions, Mix::References, Mix::Released]);
        },
        ..ANY
    },
    Workload {
        add: |plan, rng| (plan.crowd.timed, plan.crowd.expirers) = (rng.random_range(2..=4), 3),
        ..TIMED
    },
    Workload { add: |plan, rng| plan.crowd.leaseholders = rng.random_range(3..=6), ..TIMED },
    Workload {
        excludes: &[WrongClocks, WrongClock],
        wants: &[&faults::LEADER_CUT],
        add: |plan, rng| plan.crowd.pollers = rng.random_range(1..=4),
        ..TIMED
    },
    Workload { add: |plan, rng| plan.crowd.collections = rng.random_range(2..=4), ..ANY },
    Workload { add: |plan, _| plan.crowd.pipeliners = 3, ..ANY },
    Workload { add: |plan, rng| plan.crowd.tenants = rng.random_range(2..=6), ..ANY },
    Workload { excludes: &[FullDisk], add: |plan, _| plan.crowd.restorers = 1, ..ANY },
    Workload {
        excludes: &[LostNode],
        add: |plan, _| (plan.crowd.configurers, plan.crowd.cachers, plan.crowd.plain) = (1, 2, true),
        ..ANY
    },
    Workload { shards_min: 2, add: |plan, _| (plan.crowd.enqueuers, plan.crowd.plain) = (3, true), ..ANY },
    Workload {
        wants: &[&faults::CRASH_AT_STEP],
        add: |plan, rng| {
            plan.crowd.trimmers = 2;
            plan.set("stream-node-max-entries", rng.random_range(2..=BLOCK_ENTRIES_MAX));
            plan.set("snapshot-log-bytes", logarithmic(rng, 2048..=16_383));
        },
        ..ANY
    },
    Workload { weight: 2, excludes: &[FullDisk], add: |plan, _| plan.crowd.drills = 1, ..ANY },
    Workload { excludes: &[FullDisk, OlderLevel], add: |plan, _| plan.crowd.library = true, ..ANY },
    Workload { weight: 2, excludes: &[FullDisk, LongOutage], add: |plan, _| plan.crowd.queues = 1, ..ANY },
    Workload {
        weight: 3,
        excludes: &[FullDisk, LongOutage],
        add: |plan, rng| plan.crowd.keyed_workers = rng.random_range(2..=3),
        ..ANY
    },
    Workload {
        weight: 3,
        excludes: &[FullDisk, LongOutage, OlderLevel],
        add: |plan, rng| (plan.crowd.guarded_workers, plan.crowd.takes_ahead) = (2, rng.random()),
        ..ANY
    },
    Workload {
        weight: 2,
        excludes: &[FullDisk, LongOutage],
        add: |plan, rng| plan.crowd.record_workers = rng.random_range(2..=3),
        ..ANY
    },
    Workload {
        weight: 2,
        nodes_min: 3,
        excludes: &[SilentToClients, LostNode, Membership, Migration, FullDisk],
        wants: &[&faults::LONG_PAUSE],
        add: |plan, _| plan.crowd.idle_workers = true,
        ..ANY
    },
    Workload {
        weight: 4,
        nodes_min: 3,
        excludes: &[Crash, LongOutage, Membership, Migration, FullDisk],
        wants: &[&faults::LONG_FREEZE, &faults::LATE_REQUESTS, &faults::LOST_MAJORITY],
        add: |plan, _| plan.crowd.late_requests = true,
        ..ANY
    },
];

/// Chooses up to `count` more workloads that agree with the other parts.
pub(super) fn choose(
    chosen: &mut Vec<&'static Workload>,
    count: usize,
    plan: &Plan,
    hazards: &mut Hazards,
    rng: &mut StdRng,
) {
    let mut candidates: Vec<&Workload> =
        WORKLOADS.iter().flat_map(|workload| std::iter::repeat_n(workload, workload.weight)).collect();
    candidates.shuffle(rng);
    let wanted = chosen.len() + count;
    for workload in candidates {
        if chosen.len() < wanted
            && !chosen.iter().any(|known| std::ptr::eq(*known, workload))
            && plan.nodes >= workload.nodes_min
            && plan.shards >= workload.shards_min
            && !hazards.has(Overload)
            && hazards.admit(workload.brings, workload.excludes)
        {
            chosen.push(workload);
        }
    }
}

pub(super) fn add(chosen: &[&Workload], plan: &mut Plan, hazards: &Hazards, rng: &mut StdRng) {
    if chosen.is_empty() {
        return;
    }
    // A run costs what its requests cost, so many clients are slower than a few.
    plan.crowd.pause_ms_max = logarithmic(rng, 16 + 16 * chosen.len() as u64..=400);
    plan.crowd.queue_database = *pick(rng, &[0, 0, QUEUE_DATABASE]);
    for workload in chosen {
        (workload.add)(plan, rng);
    }
    // A minute ends during the run, for CRON. A script may already have clients that need the true time.
    if plan.crowd.keyed_workers > 0 && plan.crowd.timed == 0 && !hazards.has(TrueTime) {
        plan.clock_offset_ms = rng.random_range(57_000..59_400);
    }
}

/// Slows the clients of a long run down.
pub(super) fn limit_calls(plan: &mut Plan) {
    plan.crowd.pause_ms_max = plan.crowd.pause_ms_max.max(2 * plan.work_ms / CALLS_MAX);
}
