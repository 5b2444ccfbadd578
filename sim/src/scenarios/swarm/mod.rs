//! A generator whose seeds each draw their own subset of workloads, faults, operations and settings.
//!
//! Leaving features out finds more than turning all on, because features mask each other. Sizes and times are drawn on a
//! logarithmic scale. Each workload names the [`Hazard`]s that its checker cannot judge, and no other part brings those.

mod faults;
mod hazard;
mod operations;
mod settings;
mod workloads;

use rand::{Rng, rngs::StdRng};

use super::plan::Plan;
use crate::world::pick;

/// Small clusters are the most common, and their runs the cheapest.
const NODES: [usize; 24] = [1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 5, 6, 7, 8, 9];

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    (plan.nodes, plan.shards) = (*pick(rng, &NODES), *pick(rng, &[1, 1, 2, 2, 3]));
    settings::draw(plan, rng);
    let mut excluded = workloads::draw(plan, rng);
    if rng.random_bool(0.3) {
        operations::draw(plan, &mut excluded, rng);
    }
    faults::draw(plan, &excluded, rng);
    workloads::limit_calls(plan);
}
