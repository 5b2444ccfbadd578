//! Nodes join and receive replicas: one grows to three, three to five, or one more node takes its share.

use rand::{RngExt, rngs::StdRng};
use weir_admin::Operation::{Drain, Rebalance, Remove};

use super::builder::{Builder, FAULT_MS_MAX, name};
use crate::{
    faults::{Fault, Who},
    operator::script::Action,
    scenarios::plan::Plan,
};

pub(super) fn grow(script: &mut Builder) {
    let replicas = script.plan.nodes as u32;
    script.join();
    script.join();
    let more = Rebalance { replicas: Some(replicas + 2) };
    if script.chance(0.25) {
        script.begin(more);
        script.operate(Rebalance { replicas: Some(replicas) });
        return;
    }
    script.operate(more);
    if script.chance(0.3) {
        if replicas == 1 {
            script.operate(Rebalance { replicas: Some(1) });
        }
        script.operate(Remove(name(0)));
    }
}

pub(super) fn add_one(script: &mut Builder) {
    script.join();
    script.operate(Rebalance { replicas: None });
    if script.chance(0.5) {
        let (old, new) = (script.founder(), script.spare());
        script.stop(old);
        script.push(Action::Relocate { old, new });
        script.push(Action::Converge);
    }
}

/// A node joins, and another gives up its replicas.
pub(super) fn exchange(script: &mut Builder) {
    let node = name(script.founder());
    script.join();
    let operation = if script.chance(0.4) { Remove(node) } else { Drain(node) };
    script.operate(operation);
}

/// A node joins while the majority is paused, and its timeouts are short.
pub(in crate::scenarios) fn join_slowly(plan: &mut Plan, rng: &mut StdRng) {
    let script = &mut Builder::new(plan, rng, false);
    let ms = script.rng.random_range(1000..FAULT_MS_MAX);
    let timeouts = Fault::ShortTimeouts { seed: script.rng.random(), percent: 100, ms };
    for fault in [timeouts, Fault::Pause { who: Who::Node(0), ms }, Fault::Pause { who: Who::Node(1), ms }] {
        script.push(Action::Inject(fault));
    }
    script.join();
    script.converge();
}

pub(in crate::scenarios) fn join_with_short_timeouts(plan: &mut Plan, rng: &mut StdRng) {
    let script = &mut Builder::new(plan, rng, false);
    script.slow_down(1.0);
    script.join();
    script.converge();
}
