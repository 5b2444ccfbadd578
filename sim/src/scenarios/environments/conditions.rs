//! Clusters that are slow or small for the whole run. Each has the fault that is hardest under its conditions.

use rand::{RngExt, rngs::StdRng};

use crate::{
    faults::{Crash, Fault, Mesh, Who, hold::Hold},
    invariants::time_follows_clocks::STEP_MS_MAX,
    scenarios::plan::Plan,
    world::{
        Loss,
        conditions::{Conditions, KIB, Load, MIB},
        pick,
    },
};

/// A load needs this long to fill a disk or a link.
const WORK_MS_MIN: u64 = 17_000;
/// Work continues this long after a fault: the failover time, then a period that must be calm.
const OBSERVE_MS: u64 = 20_000;

/// Round trips, syncs and name look-ups are slow for the whole run. After a quiet period a leader dies, or clocks step.
pub(super) fn slow_cluster(plan: &mut Plan, rng: &mut StdRng) {
    let (sync_ms, suddenly) = (up_to(rng, 500), rng.random_bool(0.4));
    plan.impose(Conditions {
        round_trip_ms: up_to(rng, 300),
        remote_node: rng.random_bool(0.25).then(|| rng.random_range(0..plan.nodes)),
        lookup_ms: if rng.random_bool(0.4) { up_to(rng, 1000) } else { 0 },
        sync_ms: if suddenly { 0 } else { sync_ms },
        ..Conditions::default()
    });
    let at_ms = rng.random_range(4000..9000);
    if suddenly {
        let only = rng.random_bool(0.25).then(|| Who::draw(rng, plan.nodes, plan.shards));
        plan.inject(at_ms - up_to(rng, 3000), Fault::SlowSyncs { only, sync_ms });
    }
    let who = Who::Leader(rng.random_range(0..plan.shards));
    match rng.random_range(0..5u32) {
        0 | 1 => plan.inject(at_ms, Fault::LoseNode { who, power: rng.random() }),
        2 | 3 => {
            let how = *pick(rng, &[Crash::Kill, Crash::Power]);
            plan.inject(at_ms, Fault::Crash { who, how, down_ms: rng.random_range(100..5000) });
        }
        _ => step_clocks(plan, rng, at_ms),
    }
    plan.work_ms = at_ms + OBSERVE_MS;
}

/// Steps the clocks of a minority, a majority or all nodes forward.
fn step_clocks(plan: &mut Plan, rng: &mut StdRng, at_ms: u64) {
    // The step ends the deduplication window, after which a retry may be applied twice.
    plan.crowd.repeaters = 0;
    let skew_ms = *pick(rng, &[5000, 60_000, 3_600_000, STEP_MS_MAX - 60_000]);
    let first = rng.random_range(0..plan.nodes);
    for offset in 0..rng.random_range(1..=plan.nodes) {
        let who = Who::Node((first + offset) % plan.nodes);
        plan.inject(at_ms + up_to(rng, 1000), Fault::ClockJump { who, skew_ms });
    }
}

/// Values that occupy a link for up to eight seconds each. Once some are through, a node is lost.
pub(super) fn large_values(plan: &mut Plan, rng: &mut StdRng) {
    let link = *pick(rng, &[256 * KIB, 512 * KIB, MIB, 4 * MIB]);
    let value_bytes_max = (link * *pick(rng, &[1, 4, 12, 32]) / 4).min(8 * MIB);
    plan.impose(Conditions {
        round_trip_ms: up_to(rng, 100),
        sync_ms: up_to(rng, 30),
        link_bytes_per_s: Some(link),
        disk_bytes: (16 * value_bytes_max).max(32 * MIB),
        load: Some(Load {
            writers: 1,
            hot_shards: 1,
            keys_per_writer: 1,
            value_bytes_max,
            bytes_per_s: (link / 2).min(MIB),
        }),
        ..Conditions::default()
    });
    let who = Who::draw(rng, plan.nodes, plan.shards);
    plan.inject(WORK_MS_MIN + rng.random_range(0..4000), Fault::LoseNode { who, power: false });
    plan.work_ms += 2000;
}

/// Clients write more than a volume holds while live data stays under a fifth of it. One node restarts or is lost.
pub(super) fn small_disk(plan: &mut Plan, rng: &mut StdRng) {
    const WRITERS: u64 = 6;
    let disk_bytes = rng.random_range(32..=48) * MIB;
    let value_bytes_max = *pick(rng, &[32, 64, 128, 256]) * KIB;
    let live_bytes = disk_bytes * *pick(rng, &[1, 5, 10, 18]) / 100;
    plan.impose(Conditions {
        sync_ms: up_to(rng, 10),
        disk_bytes,
        load: Some(Load {
            writers: WRITERS,
            hot_shards: rng.random_range(1..=u64::from(plan.shards)),
            keys_per_writer: (live_bytes / WRITERS / value_bytes_max).max(1),
            value_bytes_max,
            bytes_per_s: disk_bytes / 11,
        }),
        ..Conditions::default()
    });
    let who = Who::draw(rng, plan.nodes, plan.shards);
    let fault = match rng.random_bool(0.3) {
        // The log that a dead replica lacks must not fill the disks of the others.
        true => Fault::LoseNode { who, power: rng.random() },
        false => Fault::Crash { who, how: Crash::draw(rng), down_ms: rng.random_range(100..4000) },
    };
    plan.inject(rng.random_range(2000..12_000), fault);
    plan.work_ms = plan.work_ms.max(WORK_MS_MIN);
}

/// A follower is down until it needs a snapshot, which then competes with steady writes for a slow link.
pub(super) fn busy_catch_up(plan: &mut Plan, rng: &mut StdRng) {
    const WRITERS: u64 = 4;
    let disk_bytes = 32 * MIB;
    let link = rng.random_range(2 * MIB..=3 * MIB);
    let bytes_per_s = link * rng.random_range(40..=65) / 100;
    let value_bytes_max = *pick(rng, &[32, 64]) * KIB;
    let live_bytes = disk_bytes * rng.random_range(12..=18) / 100;
    plan.impose(Conditions {
        round_trip_ms: up_to(rng, 30),
        sync_ms: up_to(rng, 10),
        link_bytes_per_s: Some(link),
        disk_bytes,
        load: Some(Load {
            writers: WRITERS,
            hot_shards: 1,
            keys_per_writer: live_bytes / WRITERS / value_bytes_max,
            value_bytes_max,
            bytes_per_s,
        }),
        ..Conditions::default()
    });
    let missed_bytes = disk_bytes * rng.random_range(30..=50) / 100;
    let (how, down_ms) = (*pick(rng, &[Crash::Kill, Crash::Power]), missed_bytes * 1000 / bytes_per_s);
    plan.inject(rng.random_range(1000..4000), Fault::Crash { who: Who::Follower(0), how, down_ms });
    plan.work_ms = plan.work_ms.max(WORK_MS_MIN);
}

/// Links between nodes fail permanently, but some node still reaches a majority.
pub(super) fn partial_network(plan: &mut Plan, rng: &mut StdRng) {
    let mesh = match (plan.nodes, rng.random_range(0..4usize)) {
        (..5, kind) => Mesh::LeaderReaches { followers: kind % 2, dead: 0 },
        (_, dead @ 0..2) => Mesh::LeaderReaches { followers: 1, dead },
        (_, 2) => Mesh::LeaderReaches { followers: 2, dead: 1 },
        _ => Mesh::Star,
    };
    plan.impose(Conditions {
        round_trip_ms: up_to(rng, 60),
        sync_ms: up_to(rng, 30),
        five_replicas: plan.nodes == 5,
        ..Conditions::default()
    });
    let (at_ms, shard) = (rng.random_range(0..3000), rng.random_range(0..plan.shards));
    plan.inject(at_ms, Fault::LoseLinks { shard, mesh, how: Loss::draw(rng) });
    if rng.random_bool(0.35) {
        plan.inject(at_ms, Fault::Hold(Hold::around(Who::Leader(shard), rng.random_range(200..1500), rng)));
    }
    // Long enough for a leadership transfer that fails to be repeated after the failover time.
    plan.work_ms = at_ms + OBSERVE_MS + 6000;
}

/// A number in `0..=max`. Each end of the range has a quarter of the probability.
fn up_to(rng: &mut StdRng, max: u64) -> u64 {
    match rng.random_range(0..4u32) {
        0 => 0,
        1 => max,
        _ => rng.random_range(0..=max),
    }
}
