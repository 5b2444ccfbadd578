//! The pipeline and the faults of [`receipts`], with workers that use AHEAD and RUN.

use rand::rngs::StdRng;

use super::{plan::Plan, receipts};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    plan.crowd.takes_ahead = true;
    receipts::draw(plan, rng);
}
