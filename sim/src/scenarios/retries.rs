//! A job queue with retries, dead letters and timers, while nodes fail, clocks jump and its slot moves.
//!
//! A run has only one or two outages and no other clients, so that thousands of seeds are affordable.

use rand::{Rng, rngs::StdRng};

use super::{bad_day, builder::Builder, outages, plan::Plan, reshard};
use crate::{
    faults::{Fault, Who},
    operator::script::Action,
    workload::Crowd,
    world::pick,
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let mut script = Builder::new(plan, rng, 3);
    let (plain, crowd) = (script.chance(0.2), script.plan.crowd);
    script.plan.shards = 1;
    script.plan.crowd = Crowd {
        producers: 0,
        repeaters: 0,
        consumers: 0,
        readers: 0,
        waiters: 0,
        queues: 1,
        drills: 1,
        plain,
        pause_ms_max: 60,
        ..crowd
    };
    script.plan.set("stream-node-max-entries", script.rng.random_range(2..=4));
    script.plan.set("snapshot-log-bytes", pick(script.rng, &[2048, 4096, 8192]));
    if script.chance(0.6) {
        jump_clocks(&mut script);
    }
    if script.chance(0.25) {
        reshard::move_slots(&mut script);
    } else {
        for _ in 0..*pick(script.rng, &[1, 1, 2]) {
            let fault = outages::outage(script.rng, 1);
            script.push(Action::Inject(fault));
            script.sleep(200..600);
        }
        bad_day::maybe_add(&mut script);
    }
    if script.chance(0.2) {
        jump_clocks(&mut script);
    }
    script.push(Action::Converge);
}

/// One clock jumps alone, or a majority jumps together, which cluster time then follows.
pub(super) fn jump_clocks(script: &mut Builder) {
    let (first, skew_ms) =
        (script.founder(), script.rng.random_range(-8000..8000) / pick(script.rng, &[1, 20]));
    for node in first..first + script.rng.random_range(1..=3) {
        script.push(Action::Inject(Fault::ClockJump { who: Who::Node(node % 3), skew_ms }));
    }
}
