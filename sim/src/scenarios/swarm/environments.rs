//! Draws the cluster, and what lasts for the whole run: a sick node, slow links, small limits or an operator's script.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

use super::{
    hazard::{
        Hazard::{
            Crash, LittleMemory, LostNode, Membership, Migration, OlderLevel, Overload, SilentToClients,
            Traffic, WrongClocks,
        },
        Hazards,
    },
    settings,
};
use crate::{
    faults::{Fault, Who},
    scenarios::{
        bad_day, busy_catch_up, join, keys, large_values, partial_network, plan::Plan, remove, replace,
        reshard, restore, slow_cluster, small_disk, stale_copy, zone_loss,
    },
    workload::Crowd,
    world::{pick, sickness::Sickness},
};

/// Small clusters are the most common, and their runs the cheapest.
const NODES: [usize; 24] = [1, 1, 1, 2, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 3, 4, 4, 5, 5, 6, 7, 8, 9];

type Draw = fn(&mut Plan, &mut StdRng);

/// Returns whether further faults and operations may be added.
type Environment = fn(&mut Plan, &mut Hazards, &mut StdRng) -> bool;

/// Each with its share of the seeds.
const ENVIRONMENTS: [(u32, Environment); 7] = [
    (46, healthy),
    (3, overloaded),
    (10, with_sick_node),
    (27, with_script),
    (8, with_little_memory),
    (2, with_clock_step),
    (4, with_conditions),
];

/// Returns whether further faults and operations may be added.
pub(super) fn draw(plan: &mut Plan, hazards: &mut Hazards, rng: &mut StdRng) -> bool {
    let (_, environment) = ENVIRONMENTS.choose_weighted(rng, |(share, _)| *share).unwrap_or(&ENVIRONMENTS[0]);
    environment(plan, hazards, rng)
}

fn healthy(plan: &mut Plan, _: &mut Hazards, rng: &mut StdRng) -> bool {
    (plan.nodes, plan.shards) = (*pick(rng, &NODES), *pick(rng, &[1, 1, 2, 2, 3]));
    plan.crowd = Crowd {
        producers: 0,
        repeaters: 0,
        consumers: 0,
        takers: 0,
        quitters: 0,
        readers: 0,
        waiters: 0,
        scratchers: 0,
        plain: rng.random_bool(0.4),
        patience_ms_max: rng.random_bool(0.8).then_some(1000),
        ..plan.crowd
    };
    settings::draw(plan, rng);
    true
}

fn overloaded(plan: &mut Plan, hazards: &mut Hazards, rng: &mut StdRng) -> bool {
    healthy(plan, hazards, rng);
    (plan.crowd.producers, plan.crowd.takers, plan.crowd.quitters) = (10, 4, 2);
    plan.set("queue-commands-max", rng.random_range(2..8));
    plan.set("blocked-clients-max", 2);
    plan.set("batch-commands-max", rng.random_range(2..8));
    plan.set("batches-in-flight-max", rng.random_range(1..4));
    hazards.add(&[Overload], &[Membership, Migration]);
    true
}

/// One node half works for most of the run, and the clients of the others must be served meanwhile.
fn with_sick_node(plan: &mut Plan, hazards: &mut Hazards, rng: &mut StdRng) -> bool {
    healthy(plan, hazards, rng);
    (plan.nodes, plan.keys_per_shard) = (*pick(rng, &[3, 3, 3, 3, 3, 4, 5, 7]), 1);
    (plan.crowd.bystanders, plan.crowd.patience_ms_max) = (true, None);
    // Each of the first four kinds has a mechanism of its own in the server.
    let kinds = if rng.random() { 4 } else { Sickness::KINDS };
    let sickness = Sickness::draw(rng.random_range(0..kinds), rng);
    let cycles_ms = sickness.rhythm().map_or(0, |[on, off]| (2 * on + off).as_millis() as u64 + 3000);
    let ms = cycles_ms.max(7000) + sickness.time_to_measure().as_millis() as u64;
    let who = match rng.random_bool(0.8) {
        true => Who::Leader(rng.random_range(0..plan.shards)),
        false => Who::Node(plan.nodes - 1),
    };
    plan.inject(rng.random_range(2000..3000), Fault::Sick { who, sickness, ms });
    hazards.add(&[Crash, SilentToClients, LostNode], &[]);
    false
}

/// An operator's script that is made for its cluster, and has its own faults.
fn with_script(plan: &mut Plan, hazards: &mut Hazards, rng: &mut StdRng) -> bool {
    let scripts: [Draw; 12] = [
        join::draw,
        join::draw,
        join::draw,
        remove::draw,
        replace::draw,
        replace::draw,
        stale_copy::draw,
        zone_loss::draw,
        reshard::draw,
        reshard::draw,
        reshard::draw,
        restore::draw,
    ];
    pick(rng, &scripts)(plan, rng);
    hazards.add(&[Crash, SilentToClients, Membership, Migration], &[]);
    let is_first_level = plan.operator.as_ref().is_some_and(|script| script.layout.first_level);
    // The other workloads need newer commands, and assume that a power loss takes nothing away.
    if is_first_level || plan.settings.iter().any(|(name, _)| name == "durability") {
        hazards.add(&[OlderLevel], &[Traffic]);
    }
    false
}

fn with_little_memory(plan: &mut Plan, hazards: &mut Hazards, rng: &mut StdRng) -> bool {
    bad_day::draw(plan, rng);
    hazards.add(&[Crash, SilentToClients, LittleMemory], &[Traffic]);
    false
}

/// All clocks step forward, and nothing else happens, so that rates can be checked against the true time.
fn with_clock_step(plan: &mut Plan, hazards: &mut Hazards, rng: &mut StdRng) -> bool {
    keys::draw_clock_step(plan, rng);
    hazards.add(&[WrongClocks], &[Traffic]);
    false
}

/// The time bounds under these conditions hold only for their own clients.
fn with_conditions(plan: &mut Plan, hazards: &mut Hazards, rng: &mut StdRng) -> bool {
    let conditions: [Draw; 6] = [
        slow_cluster::draw,
        slow_cluster::draw,
        large_values::draw,
        small_disk::draw,
        busy_catch_up::draw,
        partial_network::draw,
    ];
    pick(rng, &conditions)(plan, rng);
    hazards.add(&[], &[Traffic]);
    false
}
