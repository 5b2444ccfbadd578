//! Values that occupy a link for up to eight seconds each. Once some are through, a node is lost.

use rand::{Rng, rngs::StdRng};

use super::{WORK_MS_MIN, up_to};
use crate::{
    faults::{Fault, Who},
    scenarios::plan::Plan,
    world::{
        conditions::{Conditions, KIB, Load, MIB},
        pick,
    },
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    plan.shards = rng.random_range(1..=2);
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
