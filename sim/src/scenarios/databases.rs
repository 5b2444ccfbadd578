//! Clients of numbered databases, while leaders change or while the databases move between shards.

use rand::rngs::StdRng;

use super::{plain_port, plan::Plan, reshard};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    if plan.seed.is_multiple_of(2) {
        reshard::draw(plan, rng);
    } else {
        plain_port::draw(plan, rng);
    }
    // With deferred syncs, a power loss may lose acknowledged writes.
    if plan.crowd.producers > 0 {
        plan.crowd.tenants = 6;
    }
}
