//! Nodes join and receive replicas: one grows to three, three to five, or a fourth node takes its share.

use rand::{Rng, rngs::StdRng};
use weir_admin::Operation::{Rebalance, Remove};

use super::{
    builder::{Builder, name},
    plan::Plan,
};
use crate::operator::script::Action;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    match rng.random_range(0..8u32) {
        0..3 => grow(Builder::new(plan, rng, 1)),
        3..6 => grow(Builder::new(plan, rng, 3)),
        _ => add_one(Builder::new(plan, rng, 3)),
    }
}

fn grow(mut script: Builder) {
    let replicas = script.plan.nodes as u32;
    if replicas > 1 {
        script.maybe_defer_syncs();
    }
    script.maybe_upgrade();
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

fn add_one(mut script: Builder) {
    script.plan.shards = 2;
    script.maybe_upgrade();
    script.join();
    script.operate(Rebalance { replicas: None });
    if script.chance(0.5) {
        let (old, new) = (script.founder(), script.spare());
        script.stop(old);
        script.push(Action::Relocate { old, new });
        script.push(Action::Converge);
    }
}
