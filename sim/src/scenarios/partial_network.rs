//! Links between nodes fail permanently, but some node still reaches a majority.

use rand::{Rng, rngs::StdRng};

use super::{OBSERVE_MS, up_to};
use crate::{
    faults::{Fault, Mesh},
    scenarios::plan::Plan,
    world::{Loss, conditions::Conditions, pick},
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    let (nodes, mesh) = *pick(
        rng,
        &[
            (3, Mesh::LeaderReaches { followers: 0, dead: 0 }),
            (3, Mesh::LeaderReaches { followers: 1, dead: 0 }),
            (5, Mesh::LeaderReaches { followers: 1, dead: 0 }),
            (5, Mesh::LeaderReaches { followers: 1, dead: 1 }),
            (5, Mesh::LeaderReaches { followers: 2, dead: 1 }),
            (5, Mesh::Star),
        ],
    );
    plan.nodes = nodes;
    plan.shards = rng.random_range(1..=2);
    plan.impose(Conditions {
        round_trip_ms: up_to(rng, 60),
        sync_ms: up_to(rng, 30),
        five_replicas: nodes == 5,
        ..Conditions::default()
    });
    let (at_ms, shard) = (rng.random_range(0..3000), rng.random_range(0..plan.shards));
    plan.inject(at_ms, Fault::LoseLinks { shard, mesh, how: Loss::draw(rng) });
    // Long enough for a leadership transfer that fails to be repeated after the failover time.
    plan.work_ms = at_ms + OBSERVE_MS + 6000;
}
