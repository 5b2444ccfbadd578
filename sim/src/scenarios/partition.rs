//! Links are cut: a node from everybody, from the other nodes alone, in one direction, between two nodes only. Messages
//! wait until the cut is over, or are lost with their connections.

use rand::{Rng, rngs::StdRng};

use crate::{
    faults::{Cut, Fault, Who, hold::Hold},
    scenarios::plan::Plan,
    workload::Crowd,
    world::Loss,
};

pub(super) fn draw(plan: &mut Plan, rng: &mut StdRng) {
    plan.crowd.readers = 4;
    plan.crowd.pollers = 4;
    plan.crowd.cross_checkers = 3;
    if rng.random_bool(0.3) {
        return depose_leaders(plan, rng);
    }
    if rng.random_bool(0.2) {
        plan.nodes = 5;
    }
    let mut at_ms = rng.random_range(300..1000);
    for _ in 0..rng.random_range(3..=5u32) {
        let how = Loss::draw(rng);
        let ms = rng.random_range(150..3000);
        let fault = match rng.random_range(0..6u32) {
            // The typical cause of stale reads: a leader that is paused while another is elected.
            0 => Fault::Pause { who: Who::Leader(rng.random_range(0..plan.shards)), ms },
            1 => Fault::Cut { cut: Cut::FromNodes(Who::Leader(rng.random_range(0..plan.shards))), how, ms },
            2 => Fault::Delay { delay_ms_max: rng.random_range(20..150), ms },
            _ => Fault::Cut { cut: Cut::draw(rng, how, plan.nodes, plan.shards), how, ms },
        };
        plan.inject(at_ms, fault);
        // Cuts may overlap.
        at_ms += if rng.random_bool(0.3) { ms / 2 } else { ms + rng.random_range(300..1500) };
    }
}

/// Deposes one leader after another, while the replies to its last entries are held.
///
/// It has few writers, because a write that waits at the paused leader extends its log beyond the old replies.
fn depose_leaders(plan: &mut Plan, rng: &mut StdRng) {
    (plan.shards, plan.keys_per_shard) = (1, 1);
    plan.crowd = Crowd {
        producers: 0,
        repeaters: 0,
        consumers: 0,
        takers: 0,
        quitters: 0,
        readers: 0,
        waiters: 0,
        scratchers: 0,
        pollers: 0,
        cross_checkers: 4,
        ..plan.crowd
    };
    let mut at_ms = rng.random_range(300..1000);
    for _ in 0..8 {
        let hold = Hold::of_deposed_leader(0, rng);
        plan.inject(at_ms, Fault::Hold(hold));
        at_ms += hold.ms + rng.random_range(300..600);
    }
}
