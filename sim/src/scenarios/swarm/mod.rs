//! A generator whose seeds each draw their own subset of workloads, faults, operations and settings.
//!
//! Leaving features out finds more than turning all on, because features mask each other. Sizes and times are drawn on a
//! logarithmic scale. Each part names the [`Hazard`](hazard::Hazard)s that it brings and those that it cannot bear, and a seed
//! combines only parts that agree.

mod environments;
mod faults;
mod hazard;
mod operations;
mod settings;
mod workloads;

use rand::{Rng, rngs::StdRng};

use self::{hazard::Hazards, workloads::Workload};
use super::plan::Plan;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let mut hazards = Hazards::default();
    let has_faults = environments::draw(plan, &mut hazards, rng);
    // The first workloads restrict the faults, and the faults restrict the others. Otherwise either the workloads that bear
    // few faults, or the faults that few workloads bear, would be rare.
    let mut chosen: Vec<&Workload> = Vec::new();
    workloads::choose(&mut chosen, rng.random_range(1..=2), plan, &mut hazards, rng);
    let operation = if has_faults { operations::choose(plan, &mut hazards, rng) } else { None };
    let wanted: Vec<_> = chosen.iter().flat_map(|workload| workload.wants).copied().collect();
    let kinds = if has_faults { faults::choose(&wanted, plan, &mut hazards, rng) } else { Vec::new() };
    workloads::choose(&mut chosen, rng.random_range(0..=6), plan, &mut hazards, rng);

    workloads::add(&chosen, plan, &hazards, rng);
    if let Some(operation) = operation {
        operation.add(plan, &hazards, rng);
    }
    faults::add(&kinds, plan, &hazards, rng);
    plan.crowd.checks_status = rng.random();
    workloads::limit_calls(plan);
}
