//! Locks with a time limit, while leaders die and wall clocks jump.

use rand::{Rng, rngs::StdRng};

use crate::scenarios::plan::Plan;

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    super::expiry::draw(plan, rng);
    plan.crowd.timed = 0;
    plan.crowd.leaseholders = rng.random_range(4..=7);
}
