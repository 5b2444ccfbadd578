//! Small blocks move to block files, which trims make sparse, while nodes lose power at each step of a checkpoint or a
//! compaction. One node may also get damaged block files, or fail to sync one.

use rand::{Rng, rngs::StdRng};

use crate::{
    faults::{Crash, Damage, Fault, Who},
    scenarios::plan::Plan,
    workload::{BLOCK_ENTRIES_MAX, Crowd},
    world::{disk::DiskStep, pick},
};

/// Shorter than other scenarios, because the cuts are many and each needs its own seeds.
pub(super) const WORK_MS: u64 = 7500;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    (plan.shards, plan.keys_per_shard) = (if rng.random_bool(0.2) { 2 } else { 1 }, 1);
    plan.crowd = Crowd {
        producers: 1,
        repeaters: 0,
        consumers: 2,
        takers: 0,
        quitters: 0,
        scratchers: 0,
        trimmers: 2,
        pause_ms_max: 200,
        patience_ms_max: Some(1000),
        ..plan.crowd
    };
    plan.set("stream-node-max-entries", rng.random_range(2..=BLOCK_ENTRIES_MAX));
    plan.set("snapshot-log-bytes", pick(rng, &[2048, 4096, 8192, 16384]));
    plan.set("checksum-interval-ms", 1000);
    let cluster = plan.cluster();
    let evicting: Vec<usize> =
        (0..plan.nodes).filter(|node| cluster.stream_cache_bytes(*node).is_some()).collect();
    for node in 0..plan.nodes {
        let mut at_ms = rng.random_range(300..2000);
        loop {
            let how = match evicting.contains(&node) {
                true => at_step(rng, &DiskStep::ALL),
                false => at_step(rng, &[DiskStep::ManifestRename, DiskStep::LogPurge]),
            };
            let fault = Fault::Crash { who: Who::Node(node), how, down_ms: rng.random_range(20..300) };
            let end_ms = at_ms + fault.lasts_ms();
            if end_ms + 500 > WORK_MS {
                break;
            }
            plan.inject(at_ms, fault);
            at_ms = end_ms + rng.random_range(50..if evicting.contains(&node) { 800 } else { 6000 });
        }
    }
    if rng.random_bool(0.5) {
        let install = Fault::InterruptedInstall {
            shard: 0,
            behind_ms: rng.random_range(800..2000),
            then_ms: 0,
            how: at_step(rng, &DiskStep::ALL),
            down_ms: rng.random_range(20..300),
        };
        plan.inject(rng.random_range(800..3000), install);
    }
    let (node, at_ms) = (*pick(rng, &evicting), rng.random_range(1500..5000));
    match rng.random_range(0..10u32) {
        0..3 => {
            for _ in 0..rng.random_range(1..=3u32) {
                let what = *pick(rng, &[Damage::FlippedBit, Damage::CutShort]);
                plan.inject(at_ms + rng.random_range(0..1500), Fault::DamageBlocks { node, what });
            }
        }
        3 => plan.inject(at_ms, Fault::FailBlockSync { node, down_ms: rng.random_range(20..300) }),
        4 | 5 => {
            let down_ms = (0..plan.nodes).map(|_| rng.random_range(20..300)).collect();
            plan.inject(at_ms, Fault::PowerLossOfAll { down_ms });
        }
        _ => {}
    }
    plan.work_ms = plan.work_ms.max(WORK_MS);
}

fn at_step(rng: &mut StdRng, steps: &[DiskStep]) -> Crash {
    let step = *pick(rng, steps);
    let after = match step {
        DiskStep::LogPurge => rng.random_range(0..4),
        DiskStep::Compaction if rng.random() => rng.random_range(0..16),
        _ => 0,
    };
    Crash::AtStep { step, after, power: rng.random_bool(0.85) }
}
