//! One of three zones loses its power or its network, and then returns or is rebuilt.

use weir_admin::Operation::{Drain, Rebalance};

use super::builder::{Builder, name};
use crate::{operator::script::Action, world::pick};

pub(super) fn add(script: &mut Builder) {
    let grows = script.plan.nodes == 3 || script.plan.nodes == 4 && script.chance(0.3);
    // Neighbors share a zone, so a placement that ignores zones fails.
    let zones = match script.plan.nodes + usize::from(grows) {
        4 => "aabc",
        _ => *pick(script.rng, &["aabbc", "aaabc"]),
    };
    script.script().layout.zones = zones.chars().map(String::from).collect();
    if !grows && script.script().layout.first_level {
        // Level 1 places replicas without regard to zones, and finalizing the upgrade only warns about that.
        script.push(Action::Command(Rebalance { replicas: None }));
        script.push(Action::Converge);
    }
    if grows {
        script.join();
        script.operate(Rebalance { replicas: None });
        // If a fault hid the new node, the plan warns that it gets no replicas and asks for another rebalance.
        script.push(Action::Command(Rebalance { replicas: None }));
        script.push(Action::Converge);
    } else if script.chance(0.6) {
        script.begin(Drain(name(0)));
    }

    let (zone, power) = (*pick(script.rng, &["a", "a", "b", "c"]), script.chance(0.6));
    script.push(Action::LoseZone { zone: zone.to_owned(), power });
    script.sleep(0..800);
    if power {
        let rebuild = grows && script.chance(0.6);
        for (machine, _) in zones.match_indices(zone) {
            if rebuild {
                script.push(Action::Wipe(machine));
                script.replace(machine, machine);
            } else {
                script.push(Action::Start(machine));
            }
        }
    } else {
        script.push(Action::Reconnect);
    }
    script.push(Action::Converge);
}
