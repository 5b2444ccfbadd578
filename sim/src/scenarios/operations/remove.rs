//! Nodes are drained and removed, alive or dead, a dead node is repaired, and shards return to a node that they had left.

use rand::{RngExt, rngs::StdRng};
use weir_admin::Operation::{Drain, Rebalance, Remove, Undrain};

use super::builder::{Builder, GROW, name};
use crate::{
    cluster::membership::Step,
    faults::{Cut, Fault, Who},
    operator::script::Action,
    scenarios::plan::Plan,
    workload::filler::FILL_MS,
    world::Loss,
};

pub(super) fn alive(script: &mut Builder) {
    let node = script.founder();
    script.operate(Remove(name(node)));
}

pub(super) fn dead(script: &mut Builder) {
    let node = script.founder();
    if script.chance(0.3) {
        script.begin(Drain(name(node)));
    }
    script.stop(node);
    script.operate(Remove(name(node)));
    // It has to learn of its removal and exit.
    script.push(Action::Start(node));
    script.push(Action::Converge);
}

/// A node dies, and the cluster rebuilds its replicas. The node returns or is removed, afterwards or in the middle of that.
pub(super) fn repair(script: &mut Builder) {
    script.plan.set("auto-repair-delay-ms", script.rng.random_range(1..4000));
    if script.chance(0.5) {
        script.plan.set("replica-move-rate", script.rng.random_range(1 << 20..8 << 20));
    }
    let node = script.founder();
    script.stop(node);
    script.push(Action::ExpectRepair(node));
    script.arm(GROW);
    let is_awaited = script.chance(0.7);
    script.push(if is_awaited { Action::Converge } else { Action::Await(Step::LearnerAdded) });
    if script.chance(0.3) {
        script.operate(Remove(name(node)));
    }
    script.push(Action::Start(node));
}

/// Once the shards are filled, the operator adds up to three nodes, and then rebalances or removes a node if that fits.
pub(in crate::scenarios) fn move_full_replicas(plan: &mut Plan, rng: &mut StdRng) {
    let script = &mut Builder::new(plan, rng, false);
    // While one node holds all shards, their data fits on any node.
    script.push(Action::Command(Rebalance { replicas: None }));
    script.converge();
    script.push(Action::Sleep(FILL_MS.end));
    let joining = script.rng.random_range(-2..=3).max(0);
    for _ in 0..joining {
        let machine = script.spare();
        script.push(Action::Join(machine));
    }
    script.converge();
    let rebalances = joining > 0 && script.chance(0.6);
    let operation = if rebalances { Rebalance { replicas: None } } else { Remove(name(script.founder())) };
    script.push(Action::CommandIfItFits(operation));
    script.converge();
}

pub(super) fn leave_and_return(script: &mut Builder) {
    let node = script.rng.random_range(0..3);
    if script.chance(0.5) {
        // A slow learner keeps the move open until the goal changes.
        script.push(Action::Inject(Fault::SlowDisk { who: Who::Node(3), delay_ms_max: 150, ms: 1200 }));
        script.push(Action::Command(Drain(name(node))));
        script.push(Action::Await(Step::LearnerAdded));
    } else {
        script.operate(Drain(name(node)));
    }
    script.push(Action::Command(Undrain(name(node))));
    if script.plan.shards > 1 && script.chance(0.5) {
        script.operate(Rebalance { replicas: None });
    } else {
        let other = (node + script.rng.random_range(1..4)) % 4;
        script.operate(Drain(name(other)));
    }
}

/// A node gives up its replicas and gets new ones, while a peer is down. That peer returns when there is no leader, and
/// campaigns with a log from before both changes.
pub(super) fn leave_and_return_unseen(script: &mut Builder) {
    let node = script.rng.random_range(0..3);
    let absent = (node + script.rng.random_range(1..3)) % 3;
    script.stop(absent);
    script.operate(Drain(name(node)));
    script.push(Action::Command(Undrain(name(node))));
    script.operate(Drain(name(3)));
    let (cut, ms) = (Cut::FromNodes(Who::Node(3 - node - absent)), script.rng.random_range(500..1500));
    script.push(Action::Inject(Fault::Cut { cut, how: Loss::Held, ms }));
    script.push(Action::Start(absent));
    script.push(Action::Converge);
}

/// A node returns to a cluster in which one or both of the peers that it knew are gone.
pub(super) fn while_one_is_down(script: &mut Builder) {
    let absent = script.founder();
    script.stop(absent);
    for offset in 1..=script.rng.random_range(1..=2) {
        script.join();
        script.operate(Remove(name((absent + offset) % 3)));
    }
    script.push(Action::Start(absent));
    script.push(Action::Converge);
}
