//! A queue whose handlers fail for a while, on nodes with little memory and disk. The other queue scenarios add the
//! same day to some of their runs.
//!
//! The limits are so small that a few hundred jobs reach them, so thousands of seeds are affordable.

use rand::{Rng, rngs::StdRng};

use super::{builder::Builder, outages, plan::Plan};
use crate::{
    cluster::Limits,
    operator::script::Action,
    workload::{BadDay, Crowd, Shortage},
    world::{
        conditions::{KIB, MIB},
        pick,
    },
};

/// Room for the data of another scenario's clients.
const OTHER_CLIENTS_BYTES: u64 = 32 * KIB;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let mut script = Builder::new(plan, rng, 3);
    script.plan.shards = *pick(script.rng, &[1, 1, 2]);
    script.plan.crowd =
        Crowd { producers: 0, repeaters: 0, consumers: 0, readers: 0, waiters: 0, ..script.plan.crowd };
    let mut day = day(script.rng);
    // A full disk has no room for repacking.
    if day.shortage != Shortage::Disk && script.chance(0.4) {
        day = with_sparse_blocks(day, script.rng);
    }
    add(&mut script, day, 0);
    for _ in 0..*pick(script.rng, &[0, 1, 1, 2]) {
        script.sleep(0..800);
        let fault = outages::outage(script.rng, script.plan.shards);
        script.push(Action::Inject(fault));
    }
    script.push(Action::Converge);
}

/// Sometimes adds a bad day to the plan of another queue, whose own invariants must hold through it.
pub(super) fn maybe_add(script: &mut Builder) {
    if script.chance(0.25) {
        // A drill expects every write to succeed.
        script.plan.crowd.drills = 0;
        let day = day(script.rng);
        add(script, day, OTHER_CLIENTS_BYTES);
    }
}

fn add(script: &mut Builder, day: BadDay, other_bytes: u64) {
    let rng = &mut *script.rng;
    let (maxmemory, disk_bytes) = match day.shortage {
        Shortage::Disk => (4 * MIB, rng.random_range(1536..2048) * KIB),
        _ => (rng.random_range(40..56u64) * KIB + other_bytes, rng.random_range(8..16) * MIB),
    };
    script.plan.limits =
        Some(Limits { maxmemory, reserve_bytes: rng.random_range(48..80) * KIB, disk_bytes });
    script.plan.crowd.bad_day = Some(day);
    // With smaller blocks, their index alone would fill the memory.
    script.plan.set("stream-node-max-entries", rng.random_range(12..=24));
    script.plan.set("snapshot-log-bytes", pick(rng, &[32 * KIB, 128 * KIB]));
}

/// Spreads the jobs of the stuck key over all blocks. There are just enough of them for an eviction, and the jobs between
/// them leave just enough waste for a repack.
fn with_sparse_blocks(day: BadDay, rng: &mut StdRng) -> BadDay {
    BadDay {
        shortage: *pick(rng, &[day.shortage, Shortage::Memory]),
        backlog: rng.random_range(160..200),
        keys: *pick(rng, &[7, 30, 1000]),
        stuck_jobs: 0,
        stuck_every: rng.random_range(5..=6),
        payload_bytes: 400,
        deliveries_max: 100,
        pauses_on_dead: true,
        ..day
    }
}

fn day(rng: &mut StdRng) -> BadDay {
    use Shortage::{Bookkeeping, Disk, Memory};
    let (shortage, keys) =
        (*pick(rng, &[Bookkeeping, Bookkeeping, Memory, Memory, Disk]), *pick(rng, &[0, 30, 1000, 1000]));
    let periods: u64 = *pick(rng, &[1, 1, 2]);
    // A full node replays only a few dead letters at a time, so each costs several requests.
    let (deliveries_max, backlog) = match rng.random_bool(0.5) {
        true => (rng.random_range(1..=2), rng.random_range(60..140)),
        false => (100, rng.random_range(300..600)),
    };
    BadDay {
        shortage,
        fills_first: rng.random_bool(0.6),
        backlog,
        keys,
        stuck_jobs: if keys > 0 && rng.random_bool(0.3) { rng.random_range(20..60) } else { 0 },
        stuck_every: 0,
        payload_bytes: *pick(rng, &[8, 100, 400]),
        error_bytes: *pick(rng, &[0, 300, 1000]),
        deliveries_max,
        pauses_on_dead: rng.random(),
        backoff_ms: rng.random_range(200..500),
        periods,
        period_ms: rng.random_range(500..900u64) / periods,
        replays_early: rng.random_bool(0.3),
    }
}
