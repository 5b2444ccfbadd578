//! A queue with keys, priorities, a filter, rates, pauses and recurring timers, while nodes fail, clocks step, its slot
//! moves or an upgrade is finalized.
//!
//! A run has few faults and no other clients, so that thousands of seeds are affordable.

use rand::{Rng, rngs::StdRng};

use super::{all_features, bad_day, builder::Builder, outages, plan::Plan, reshard};
use crate::{
    faults::{Fault, Who},
    operator::script::Action,
    workload::Crowd,
    world::pick,
};

fn start<'a>(plan: &'a mut Plan, rng: &'a mut StdRng) -> Builder<'a> {
    let mut script = Builder::new(plan, rng, 3);
    script.fault_ms_max = 600;
    script.plan.shards = 1;
    script.plan.crowd = Crowd {
        producers: 0,
        repeaters: 0,
        consumers: 0,
        readers: 0,
        waiters: 0,
        keyed_workers: 3,
        plain: script.chance(0.15),
        pause_ms_max: 160,
        ..script.plan.crowd
    };
    // A minute ends during the run, for CRON.
    script.plan.clock_offset_ms = script.rng.random_range(58_000..59_400);
    script.plan.set("stream-node-max-entries", script.rng.random_range(2..=4));
    script.plan.set("snapshot-log-bytes", pick(script.rng, &[2048, 4096, 8192]));
    script
}

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let mut script = start(plan, rng);
    match script.rng.random_range(0..23u32) {
        0..3 => reshard::move_slots(&mut script),
        3..6 => check_rates_through_step(&mut script),
        // A node that restarts cannot tell the step from downtime, so rates hold only in cluster time.
        6 | 7 => {
            step_clocks(&mut script);
            fail(&mut script, 2);
        }
        8..11 => fail(&mut script, 2),
        11..14 => upgrade(&mut script),
        _ => {
            fail(&mut script, 1);
            bad_day::maybe_add(&mut script);
        }
    }
    script.push(Action::Converge);
}

/// Only the runs whose one fault is a step of all clocks.
pub(super) fn draw_clock_step(plan: &mut Plan, rng: &mut StdRng) {
    let mut script = start(plan, rng);
    check_rates_through_step(&mut script);
    script.push(Action::Converge);
}

fn check_rates_through_step(script: &mut Builder) {
    script.plan.crowd.true_time_rates = true;
    step_clocks(script);
    script.sleep(1800..2200);
}

fn fail(script: &mut Builder, outages: u32) {
    for _ in 0..outages {
        let fault = outages::outage(script.rng, 1);
        script.push(Action::Inject(fault));
        script.sleep(200..600);
    }
}

/// Starts at an older format level, and finalizes the upgrade over a backlog.
fn upgrade(script: &mut Builder) {
    script.start_at_older_level();
    script.sleep(300..700);
    all_features::finalize(script);
    fail(script, 1);
}

/// Steps all clocks forward by seconds or minutes. Cluster time takes up to 3 s to follow, so this comes first.
fn step_clocks(script: &mut Builder) {
    let step_ms = script.rng.random_range(2000..8000) * pick(script.rng, &[1, 25]);
    let skew_ms = i64::from(script.plan.clock_offset_ms) + step_ms;
    for node in 0..script.plan.nodes {
        script
            .script()
            .actions
            .insert(node, Action::Inject(Fault::ClockJump { who: Who::Node(node), skew_ms }));
    }
}
