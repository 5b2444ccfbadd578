//! Queues, scores and counters while leaders die, and while followers are brought up to date by snapshots.

use rand::{Rng, rngs::StdRng};

use crate::scenarios::plan::Plan;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    plan.crowd.collections = rng.random_range(3..=5);
    plan.crowd.pipeliners = 3;
    plan.crowd.pause_ms_max = 130;
    if rng.random_bool(0.5) {
        plan.set("snapshot-log-bytes", rng.random_range(4..16) * 1024);
    }
    super::change_leaders(plan, rng);
}
