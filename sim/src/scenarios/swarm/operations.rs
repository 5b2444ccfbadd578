//! Draws what the operator does during a run.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};
use weir_admin::Operation;

use super::hazard::{
    Hazard::{self, Crash, FullDisk, LostNode, Membership, Migration, SilentToClients},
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

/// Adds an operation with faults at its steps, unless it has an `excluded` hazard. Then excludes those that it cannot bear.
pub(super) fn draw(plan: &mut Plan, excluded: &mut Hazards, rng: &mut StdRng) {
    let possible: Vec<&Kind> = KINDS
        .iter()
        .filter(|kind| plan.nodes >= kind.nodes_min && !excluded.contains(&kind.hazard))
        .collect();
    let Some(kind) =
        possible.choose(rng).filter(|_| !excluded.contains(&Crash) && !excluded.contains(&SilentToClients))
    else {
        return;
    };
    let mut script = Builder::extending(plan, rng);
    script.sleep(300..2000);
    // Older levels have no guards.
    if script.plan.crowd.guarded_workers == 0 && !script.plan.crowd.library && script.rng.random_bool(0.2) {
        script.start_at_older_level();
        all_features::finalize(&mut script);
    }
    (kind.add)(&mut script);
    script.push(Action::Converge);
    excluded.extend([LostNode, FullDisk]);
}
