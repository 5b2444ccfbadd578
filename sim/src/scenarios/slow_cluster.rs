//! Round trips, syncs and name look-ups are slow for the whole run. After a quiet period a leader dies, or clocks step.

use rand::{Rng, rngs::StdRng};

use super::{OBSERVE_MS, up_to};
use crate::{
    faults::{Crash, Fault, Who},
    invariants::time_follows_clocks::STEP_MS_MAX,
    scenarios::plan::Plan,
    world::{conditions::Conditions, pick},
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    plan.shards = rng.random_range(1..=3);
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
