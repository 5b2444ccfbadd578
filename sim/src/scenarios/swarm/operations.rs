//! Draws what the operator does during a run.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};
use weir_admin::Operation;

use super::hazard::{
    Hazard::{self, Crash, FullDisk, LostNode, Membership, Migration, OlderLevel, SilentToClients},
    Hazards,
};
use crate::{
    operator::script::Action,
    scenarios::{
        all_features,
        builder::{Builder, name},
        plan::Plan,
        replace, reshard,
    },
};

struct Kind {
    hazard: Hazard,
    nodes_min: usize,
    add: fn(&mut Builder),
}

const KINDS: &[Kind] = &[
    Kind { hazard: Migration, nodes_min: 1, add: reshard::move_slots },
    Kind {
        hazard: Migration,
        nodes_min: 1,
        add: |script| {
            script.arm(reshard::MIGRATION);
            let shards =
                if script.plan.shards > 1 && script.chance(0.5) { 1 } else { script.plan.shards + 1 };
            let options = reshard::options(script);
            script.push(Action::Command(Operation::Reshard { shards, replicas: None, options }));
        },
    },
    Kind {
        hazard: Membership,
        nodes_min: 1,
        add: |script| {
            script.join();
            script.operate(Operation::Rebalance { replicas: None });
        },
    },
    Kind {
        hazard: Membership,
        nodes_min: 4,
        add: |script| {
            let node = name(script.founder());
            let operation = if script.chance(0.5) { Operation::Remove(node) } else { Operation::Drain(node) };
            script.operate(operation);
        },
    },
    Kind {
        hazard: Membership,
        nodes_min: 3,
        add: |script| {
            let node = script.founder();
            replace::replace_disk(script, node);
        },
    },
];

/// The operation of a plan.
pub(super) struct Chosen(&'static Kind);

/// Sometimes chooses an operation that agrees with the other parts.
pub(super) fn choose(plan: &Plan, hazards: &mut Hazards, rng: &mut StdRng) -> Option<Chosen> {
    let kind = KINDS.choose(rng).filter(|kind| plan.nodes >= kind.nodes_min && rng.random_bool(0.25))?;
    if !hazards.admit(&[kind.hazard, Crash, SilentToClients], &[LostNode, FullDisk]) {
        return None;
    }
    if rng.random_bool(0.2) {
        hazards.admit(&[OlderLevel], &[]);
    }
    Some(Chosen(kind))
}

impl Chosen {
    /// Adds the operation, with faults at its steps.
    pub(super) fn add(&self, plan: &mut Plan, hazards: &Hazards, rng: &mut StdRng) {
        let mut script = Builder::extending(plan, rng);
        script.sleep(300..2000);
        if hazards.has(OlderLevel) {
            script.start_at_older_level();
            all_features::finalize(&mut script);
        }
        (self.0.add)(&mut script);
        script.push(Action::Converge);
    }
}
