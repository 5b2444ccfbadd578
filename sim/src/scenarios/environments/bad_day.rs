//! A queue whose handlers fail for a while, on nodes with little memory and disk.
//!
//! The limits are so small that a few hundred jobs reach them, so thousands of seeds are affordable.

use rand::{RngExt, rngs::StdRng};

use crate::{
    cluster::Limits,
    scenarios::plan::Plan,
    workload::{BadDay, Shortage},
    world::{
        conditions::{KIB, MIB},
        pick,
    },
};

/// Room for the data of one other queue.
const OTHER_QUEUE_BYTES: u64 = 32 * KIB;
/// The keys of so many jobs do not fit in the pool of this reserve, but the hashes of their deliveries do.
const KEY_RATE_JOBS: u64 = 300;
const KEY_RATE_RESERVE_BYTES: u64 = 240 * KIB;

pub(super) fn add(plan: &mut Plan, rng: &mut StdRng) {
    let other_queues = [plan.crowd.queues, plan.crowd.keyed_workers, plan.crowd.guarded_workers];
    let other_bytes = OTHER_QUEUE_BYTES * other_queues.iter().filter(|clients| **clients > 0).count() as u64;
    let mut day = day(rng);
    // A full disk has no room for repacking.
    if other_bytes == 0 && day.shortage != Shortage::Disk && rng.random_bool(0.3) {
        day = with_sparse_blocks(day, rng);
    }
    let (maxmemory, disk_bytes) = match day.shortage {
        Shortage::Disk => (4 * MIB, rng.random_range(1536..2048) * KIB),
        _ => (rng.random_range(40..56u64) * KIB + other_bytes, rng.random_range(8..16) * MIB),
    };
    plan.limits = Some(Limits { maxmemory, reserve_bytes: rng.random_range(48..80) * KIB, disk_bytes });
    (plan.crowd.bad_day, plan.crowd.patience_ms_max, plan.crowd.queue_database) = (Some(day), Some(1000), 0);
    plan.set("checksum-interval-ms", 1000);
    // With smaller blocks, their index alone would fill the memory.
    plan.set("stream-node-max-entries", rng.random_range(12..=24));
    plan.set("snapshot-log-bytes", pick(rng, &[32 * KIB, 128 * KIB]));
    let has_many_keys = day.keys > day.backlog && day.backlog >= KEY_RATE_JOBS;
    if other_bytes == 0 && has_many_keys && day.shortage == Shortage::Memory && rng.random_bool(0.6) {
        plan.crowd.bad_day = Some(BadDay { has_key_rate: true, backlog: KEY_RATE_JOBS, ..day });
        plan.limits = Some(Limits { maxmemory, reserve_bytes: KEY_RATE_RESERVE_BYTES, disk_bytes });
    }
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
    let (shortage, keys) = (
        *pick(rng, &[Bookkeeping, Bookkeeping, Memory, Memory, Memory, Disk]),
        *pick(rng, &[0, 30, 30, 1000, 1000]),
    );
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
        stuck_jobs: if keys > 0 && rng.random_bool(0.5) { rng.random_range(20..60) } else { 0 },
        stuck_every: 0,
        has_key_rate: false,
        payload_bytes: *pick(rng, &[8, 100, 400]),
        error_bytes: *pick(rng, &[0, 300, 1000]),
        deliveries_max,
        pauses_on_dead: rng.random_bool(0.7),
        backoff_ms: rng.random_range(200..500),
        periods,
        period_ms: rng.random_range(500..900u64) / periods,
        replays_early: rng.random_bool(0.3),
    }
}
