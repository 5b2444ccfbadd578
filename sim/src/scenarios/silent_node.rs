//! One node after another goes silent without closing its connections, while workers are blocked on its plain port.

use rand::{Rng, rngs::StdRng};

use super::{builder::light_crowd, plan::Plan};
use crate::{
    faults::{Crash, Cut, Fault, Who},
    world::Loss,
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    // With five, a node may have no replica of a shard that it forwards to.
    plan.nodes = if rng.random_bool(0.3) { 5 } else { 3 };
    plan.crowd = light_crowd(plan.crowd);
    plan.crowd.idle_workers = true;
    let mut at_ms = 0;
    for _ in 0..4 {
        at_ms += rng.random_range(2000..3000u64);
        let (who, ms) = (Who::Node(rng.random_range(0..plan.nodes)), rng.random_range(1800..3500u64));
        let fault = match rng.random_range(0..3u32) {
            0 => Fault::Pause { who, ms },
            1 => Fault::Cut { cut: Cut::Isolated(who), how: Loss::Held, ms },
            // The node is back before its peers have given up on its old connections.
            _ => Fault::Crash { who, how: Crash::Power, down_ms: ms },
        };
        plan.inject(at_ms, fault);
        at_ms += ms;
    }
}
