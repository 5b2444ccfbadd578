//! The one generator of plans.
//!
//! Each seed draws its own subset of a preset's environments, operations, workloads and faults. Leaving features out finds
//! more than turning all on, because features mask each other. A seed combines only [parts](super::part) that agree.

use std::ops::RangeInclusive;

use rand::{RngExt, rngs::StdRng};

use super::{
    faults,
    hazard::Hazard,
    operations,
    part::Terms,
    plan::Plan,
    presets::Preset,
    scale::logarithmic,
    settings,
    workloads::{self, Workload},
};
use crate::world::pick;

/// Small clusters are the most common, and their runs the cheapest.
const NODES: [u32; 28] = [1, 1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 6, 7, 8, 9];
const SHARDS: [u32; 6] = [1, 1, 1, 2, 2, 3];
/// Each request costs more there, and most workloads check nothing that depends on the number of nodes.
const MORE_WORKLOADS_ON_MANY_NODES: usize = 1;

/// Fills an empty plan. Returns the fewest nodes that its parts need.
pub(super) fn draw(preset: &Preset, plan: &mut Plan, rng: &mut StdRng) -> u32 {
    let mut terms = Terms::new(preset.nodes.clone(), preset.shards.clone());
    let mut environments = preset.environments.open(&mut terms, rng);
    let mut operations = preset.operations.open(&mut terms, rng);
    let mut workloads = preset.workloads.open(&mut terms, rng);
    let mut faults = preset.faults.open(&mut terms, rng);

    environments.take_turn(plan.seed, &mut terms);
    environments.extend(usize::MAX, &mut terms, rng);
    operations.extend(usize::MAX, &mut terms, rng);
    // The first workloads restrict the faults, and the faults restrict the others. Otherwise either the workloads that bear
    // few faults, or the faults that few workloads bear, would be rare.
    workloads.extend(rng.random_range(2..=3), &mut terms, rng);
    plan.nodes = settle(&mut terms.nodes, &NODES, rng) as usize;
    plan.shards = settle(&mut terms.shards, &SHARDS, rng);
    faults.prefer(
        workloads.chosen.iter().flat_map(|workload| workload.content.wants).copied(),
        &mut terms,
        rng,
    );
    faults.extend(usize::MAX, &mut terms, rng);
    let is_suited = |workload: &&Workload| workload.content.wants.iter().any(|kind| faults.has(kind));
    workloads.prefer(preset.workloads.optional.iter().copied().filter(is_suited), &mut terms, rng);
    workloads.extend(if plan.nodes > 5 { MORE_WORKLOADS_ON_MANY_NODES } else { usize::MAX }, &mut terms, rng);
    terms.try_bring(Hazard::Overlap);

    if preset.shrinks_limits && terms.try_bring(Hazard::SmallLimits) {
        settings::shrink_limits(plan, &terms, rng);
    }
    if !workloads.chosen.is_empty() {
        settings::draw_usual(workloads.chosen.len() as u64, plan, rng);
        plan.work_ms = logarithmic(rng, preset.work_ms.clone());
    }
    workloads::add(&workloads.chosen, plan, &terms, rng);
    for environment in &environments.chosen {
        (environment.content)(plan, rng);
    }
    // Under conditions, values may be larger than a proposal would then be allowed to be.
    if preset.shrinks_limits && plan.conditions.is_none() {
        plan.halvings = plan.halvings.max(*pick(rng, &[0, 0, 0, 4, 8, 10]));
        plan.job_delay_ms_max = *pick(rng, &[0, 0, 2, 10]);
    }
    operations::add(&operations.chosen, plan, &terms, rng);
    faults::add(&faults.chosen, *pick(rng, preset.fault_ms_max), plan, &terms, rng);
    workloads::limit_calls(plan);
    environments.nodes_min().max(operations.nodes_min()).max(workloads.nodes_min()).max(faults.nodes_min())
}

/// Narrows `range` to one of the `sizes`.
fn settle(range: &mut RangeInclusive<u32>, sizes: &[u32], rng: &mut StdRng) -> u32 {
    let fitting: Vec<u32> = sizes.iter().copied().filter(|size| range.contains(size)).collect();
    let size = *pick(rng, &fitting);
    *range = size..=size;
    size
}
