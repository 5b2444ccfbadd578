//! Clients write more than a volume holds while live data stays under a fifth of it. One node restarts or is lost.

use rand::{Rng, rngs::StdRng};

use super::{WORK_MS_MIN, up_to};
use crate::{
    faults::{Crash, Fault, Who},
    scenarios::plan::Plan,
    world::{
        conditions::{Conditions, KIB, Load, MIB},
        pick,
    },
};

const WRITERS: u64 = 6;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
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
