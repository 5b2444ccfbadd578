//! `--replace` rebuilds a node on an empty disk, on another machine, or from a damaged directory.

use rand::RngExt;

use super::builder::Builder;
use crate::{cluster::membership::Step, faults::Damage, operator::script::Action, world::pick};

pub(super) fn add(script: &mut Builder) {
    let node = script.founder();
    match script.rng.random_range(0..8u32) {
        0 | 1 => replace_disk(script, node),
        2 => {
            replace_disk(script, node);
            script.push(Action::Converge);
            replace_disk(script, (node + 1) % script.plan.nodes);
        }
        // The replacement loses its disk too, before it is complete.
        3 => {
            replace_disk(script, node);
            let step = *pick(script.rng, &[Step::LearnerAdded, Step::Joint]);
            script.push(Action::Await(step));
            replace_disk(script, node);
        }
        // The old machine returns, and has to exit.
        4 | 5 => {
            let new = script.spare();
            script.stop(node);
            script.replace(node, new);
            script.sleep(0..500);
            script.push(Action::Start(node));
        }
        _ => {
            let damage = *pick(script.rng, &[Damage::FlippedBit, Damage::CutShort]);
            script.stop(node);
            script.push(Action::Damage(node, damage));
            script.replace(node, node);
        }
    }
    script.push(Action::Converge);
}

fn replace_disk(script: &mut Builder, node: usize) {
    script.stop(node);
    script.push(Action::Wipe(node));
    script.replace(node, node);
}
