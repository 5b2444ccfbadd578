//! Draws the clients of a plan.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

use super::hazard::{
    Hazard::{
        self, Crash, FullDisk, LongOutage, LostNode, Membership, Migration, SilentToClients, WrongClocks,
    },
    Hazards, logarithmic,
};
use crate::{
    scenarios::plan::Plan,
    workload::{BLOCK_ENTRIES_MAX, Crowd, Mix, QUEUE_DATABASE},
    world::pick,
};

/// About the most calls of one client. The checkers' time grows faster than a history does.
const CALLS_MAX: u64 = 600;

/// Clients with keys and a checker of their own.
struct Workload {
    /// What its checker cannot judge.
    excludes: &'static [Hazard],
    add: fn(&mut Plan, &mut StdRng),
}

const fn workload(excludes: &'static [Hazard], add: fn(&mut Plan, &mut StdRng)) -> Workload {
    Workload { excludes, add }
}

const WORKLOADS: &[Workload] = &[
    workload(&[], |plan, rng| {
        plan.crowd.producers += rng.random_range(1..=4);
        plan.crowd.consumers += rng.random_range(1..=4);
        plan.crowd.readers += rng.random_range(0..=2);
    }),
    workload(&[LongOutage], |plan, rng| {
        (plan.crowd.repeaters, plan.crowd.deduplicators) = (rng.random_range(1..=4), 1)
    }),
    workload(&[], |plan, rng| {
        plan.crowd.producers += 1;
        (plan.crowd.takers, plan.crowd.quitters) = (rng.random_range(1..=3), rng.random_range(0..=4));
    }),
    workload(&[], |plan, _| (plan.crowd.takers, plan.crowd.false_wakers) = (3, 1)),
    workload(&[], |plan, rng| plan.crowd.waiters = rng.random_range(1..=4)),
    workload(&[], |plan, rng| {
        (plan.crowd.scratchers, plan.crowd.cross_checkers) = (2, rng.random_range(0..=4))
    }),
    workload(&[], |plan, rng| {
        plan.crowd.surface = rng.random_range(2..=4);
        plan.crowd.mix = *pick(rng, &[Mix::Transactions, Mix::References, Mix::Released]);
    }),
    workload(&[WrongClocks], |plan, rng| {
        (plan.crowd.timed, plan.crowd.expirers) = (rng.random_range(2..=4), 3)
    }),
    workload(&[WrongClocks], |plan, rng| plan.crowd.leaseholders = rng.random_range(3..=6)),
    workload(&[WrongClocks], |plan, rng| plan.crowd.pollers = rng.random_range(1..=4)),
    workload(&[], |plan, rng| plan.crowd.collections = rng.random_range(2..=4)),
    workload(&[], |plan, _| plan.crowd.pipeliners = 3),
    workload(&[], |plan, rng| plan.crowd.tenants = rng.random_range(2..=6)),
    workload(&[FullDisk], |plan, _| plan.crowd.restorers = 1),
    workload(&[LostNode], |plan, _| (plan.crowd.configurers, plan.crowd.cachers) = (1, 2)),
    workload(&[], |plan, _| (plan.shards, plan.crowd.enqueuers) = (plan.shards.max(2), 3)),
    workload(&[], |plan, rng| {
        plan.crowd.trimmers = 2;
        plan.set("stream-node-max-entries", rng.random_range(2..=BLOCK_ENTRIES_MAX));
    }),
    workload(&[FullDisk], |plan, _| plan.crowd.drills = 1),
    workload(&[FullDisk], |plan, _| plan.crowd.library = true),
    workload(&[LongOutage], |plan, _| plan.crowd.queues = 1),
    workload(&[LongOutage], |plan, rng| {
        plan.crowd.keyed_workers = rng.random_range(2..=3);
        // A minute ends during the run, for CRON.
        plan.clock_offset_ms = rng.random_range(55_000..59_400);
    }),
    workload(&[LongOutage], |plan, rng| {
        (plan.crowd.guarded_workers, plan.crowd.takes_ahead) = (2, rng.random())
    }),
    workload(&[LongOutage], |plan, rng| plan.crowd.record_workers = rng.random_range(2..=3)),
    workload(&[SilentToClients, LostNode, Membership, Migration, FullDisk], |plan, _| {
        (plan.nodes, plan.crowd.idle_workers) = (plan.nodes.max(3), true)
    }),
    workload(&[Crash, LongOutage, Membership, Migration, FullDisk], |plan, _| {
        (plan.nodes, plan.crowd.late_requests) = (plan.nodes.max(3), true)
    }),
];

/// Adds a few workloads, and returns the hazards that they exclude.
pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) -> Hazards {
    plan.crowd = Crowd {
        producers: 0,
        repeaters: 0,
        consumers: 0,
        takers: 0,
        quitters: 0,
        readers: 0,
        waiters: 0,
        scratchers: 0,
        plain: rng.random_bool(0.4),
        queue_database: *pick(rng, &[0, 0, QUEUE_DATABASE]),
        pause_ms_max: logarithmic(rng, 16..=500),
        ..plan.crowd
    };
    let (count, mut excluded) = (rng.random_range(1..=5), Hazards::new());
    for workload in WORKLOADS.choose_multiple(rng, count) {
        (workload.add)(plan, rng);
        excluded.extend(workload.excludes);
    }
    // Those workloads need the true time from the start.
    if excluded.contains(&WrongClocks) {
        plan.clock_offset_ms = 0;
    }
    plan.crowd.plain |= plan.crowd.configurers + plan.crowd.enqueuers > 0;
    excluded
}

/// Slows the clients of a long run down.
pub(super) fn limit_calls(plan: &mut Plan) {
    plan.crowd.pause_ms_max = plan.crowd.pause_ms_max.max(2 * plan.work_ms / CALLS_MAX);
}
