//! Adds late messages to every plan that has network faults, whatever its scenario.

use rand::{Rng, rngs::StdRng};

use super::plan::Plan;
use crate::{
    faults::{
        Cut, Fault, Planned, Who,
        hold::Hold,
        trigger::{Effect, Trigger},
    },
    operator::script::Action,
};

/// The share of network faults that become a hold, or get one in addition.
const SHARE: f64 = 0.35;

pub(super) fn add_holds(plan: &mut Plan, rng: &mut StdRng) {
    let (nodes, shards) = (plan.nodes, plan.shards);
    let mut added = Vec::new();
    for Planned { at_ms, fault } in &mut plan.faults {
        replace(fault, nodes, shards, rng);
        added.extend(accompany(*at_ms, fault, rng));
    }
    for (at_ms, hold) in added {
        plan.inject(at_ms, Fault::Hold(hold));
    }
    for action in plan.operator.iter_mut().flat_map(|script| &mut script.actions) {
        match action {
            Action::Inject(fault) => replace(fault, nodes, shards, rng),
            Action::Arm(Trigger { effect: effect @ (Effect::Partition(_) | Effect::Deaf), .. })
                if rng.random_bool(SHARE) =>
            {
                *effect = Effect::Hold { seed: rng.random() };
            }
            _ => {}
        }
    }
}

/// Sometimes turns a partition, a delay or a pause into a hold of the same length.
fn replace(fault: &mut Fault, nodes: usize, shards: u32, rng: &mut StdRng) {
    let hold = match *fault {
        Fault::Cut { cut: Cut::FromClients(_), .. } => return,
        Fault::Cut { cut: Cut::FromNodes(who) | Cut::Isolated(who), ms, .. } | Fault::Pause { who, ms } => {
            Hold::around(who, ms, rng)
        }
        Fault::Cut { cut, ms, .. } => Hold::draw(cut, ms, rng),
        Fault::Delay { ms, .. } => Hold::around(Who::draw(rng, nodes, shards), ms, rng),
        _ => return,
    };
    if rng.random_bool(SHARE) {
        *fault = Fault::Hold(hold);
    }
}

/// Sometimes returns a hold, and its start, to go with a network fault that its scenario cannot do without.
fn accompany(at_ms: u64, fault: &Fault, rng: &mut StdRng) -> Option<(u64, Hold)> {
    let (at_ms, who, ms) = match *fault {
        Fault::Cut { cut: Cut::FromClients(who), ms, .. } => (at_ms, who, ms),
        Fault::LoseLinks { shard, .. } => (at_ms, Who::Leader(shard), rng.random_range(200..1500)),
        Fault::InterruptedInstall { shard, behind_ms, then_ms, down_ms, .. } => {
            (at_ms + behind_ms, Who::Leader(shard), then_ms + down_ms)
        }
        _ => return None,
    };
    rng.random_bool(SHARE).then(|| (at_ms, Hold::around(who, ms, rng)))
}

#[cfg(test)]
mod tests {
    use clap::ValueEnum;

    use crate::scenarios::Scenario;

    #[test]
    fn every_scenario_with_network_faults_has_holds() {
        let mut with_holds = 0;
        for scenario in Scenario::value_variants() {
            let plans: String = (1..40).filter_map(|seed| Some(scenario.plan(seed)?.to_json())).collect();
            let network = ["Cut", "Delay", "Partition", "Deaf", "LoseLinks", "InterruptedInstall"];
            if network.iter().any(|name| plans.contains(&format!("\"{name}\""))) {
                assert!(plans.contains("\"Hold\""), "{scenario:?}");
                with_holds += 1;
            }
        }
        assert!(with_holds > 20, "{with_holds}");
    }
}
