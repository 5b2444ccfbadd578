//! A pipeline of jobs that commit under guards, while leaders fail, followers install snapshots and its slot moves.
//!
//! A run has few faults and no other clients, so that thousands of seeds are affordable.

use rand::{Rng, rngs::StdRng};

use super::{bad_day, builder::Builder, outages, plan::Plan, reshard};
use crate::{
    faults::{Crash, Fault, Who},
    operator::script::Action,
    workload::Crowd,
    world::pick,
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let mut script = Builder::new(plan, rng, 3);
    script.fault_ms_max = 600;
    script.plan.shards = 1;
    script.plan.crowd = Crowd {
        producers: 0,
        repeaters: 0,
        consumers: 0,
        readers: 0,
        waiters: 0,
        guarded_workers: 2,
        pause_ms_max: 160,
        ..script.plan.crowd
    };
    script.plan.set("stream-node-max-entries", script.rng.random_range(2..=4));
    script.plan.set("snapshot-log-bytes", pick(script.rng, &[2048, 4096, 8192]));
    if script.chance(0.2) {
        reshard::move_slots(&mut script);
    } else {
        for _ in 0..*pick(script.rng, &[1, 1, 1, 2]) {
            let fault = outage(script.rng);
            script.push(Action::Inject(fault));
            script.sleep(200..600);
        }
        // The memory limit of a bad day has no room for the bursts of jobs that runs need.
        if !script.plan.crowd.takes_ahead {
            bad_day::maybe_add(&mut script);
        }
    }
    script.push(Action::Converge);
}

/// Favors the death of the leader, which leaves the outcome of requests open.
fn outage(rng: &mut StdRng) -> Fault {
    if rng.random_bool(0.25) {
        return Fault::Crash { who: Who::Leader(0), how: Crash::Kill, down_ms: rng.random_range(50..600) };
    }
    outages::outage(rng, 1)
}
