//! A follower is down until it needs a snapshot, which then competes with steady writes for a slow link.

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

const WRITERS: u64 = 4;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    plan.shards = rng.random_range(1..=3);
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
