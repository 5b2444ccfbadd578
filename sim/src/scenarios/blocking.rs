//! Blocked readers of all kinds, while their leaders die, pause or transfer leadership, and while readers disconnect.

use rand::{Rng, rngs::StdRng};

use crate::{
    faults::{Crash, Fault, Who},
    scenarios::plan::Plan,
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    plan.crowd.takers = 3;
    plan.crowd.quitters = rng.random_range(3..=5);
    plan.crowd.producers = 2;
    plan.crowd.false_wakers = rng.random_range(0..=1);
    if plan.crowd.false_wakers > 0 {
        // With few entries, a reader that was woken for nothing reaches its timeout.
        (plan.crowd.producers, plan.crowd.repeaters, plan.crowd.waiters) = (1, 0, 0);
    }
    plan.crowd.pause_ms_max = 240;
    let mut at_ms = rng.random_range(1500..3500);
    for _ in 0..rng.random_range(1..=3u32) {
        let who = Who::draw(rng, plan.nodes, plan.shards);
        let ms = rng.random_range(200..1500);
        let fault = match rng.random_range(0..4u32) {
            0 => Fault::Crash { who, how: Crash::draw(rng), down_ms: ms },
            1 => Fault::Pause { who, ms },
            2 => Fault::Transfer { shard: rng.random_range(0..plan.shards) },
            _ => Fault::CutClients,
        };
        plan.inject(at_ms, fault);
        at_ms += ms + rng.random_range(2500..4000);
    }
}
