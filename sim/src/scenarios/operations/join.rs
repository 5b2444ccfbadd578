//! Nodes join and receive replicas: one grows to three, three to five, or one more node takes its share.

use weir_admin::Operation::{Drain, Rebalance, Remove};

use super::builder::{Builder, name};
use crate::operator::script::Action;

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
