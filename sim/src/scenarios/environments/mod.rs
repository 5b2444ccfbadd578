//! What lasts for a whole run: a sick node, slow links, little memory, an old format level or deferred syncs.

mod bad_day;
mod conditions;

use rand::{Rng, rngs::StdRng};

use super::{
    hazard::Hazard::{
        self, Crash, DeferredSyncs, FirstLevel, FullDisk, LittleMemory, LongOutage, LostNode, OlderLevel,
        Operator, ShortQueues, SilentToClients, SmallLimits, SplitCommands, TimedFault, Traffic, WrongClocks,
    },
    operations,
    part::Part,
    plan::Plan,
    scale::logarithmic,
    workloads,
};
use crate::{
    faults::{self, Fault, Who},
    world::{pick, sickness::Sickness},
};

/// Changes a plan that has its clients and settings.
pub(super) type Environment = Part<fn(&mut Plan, &mut StdRng)>;

const fn environment(weight: u32, add: fn(&mut Plan, &mut StdRng)) -> Environment {
    Part::new(add).weight(weight)
}

pub(super) static ALL: &[&Environment] = &[
    &ORDINARY,
    &SICK_NODE,
    &BAD_DAY,
    &BAD_DAY_ALONE,
    &OVERLOAD,
    &SMALL_PARTS,
    &LONG_OUTAGES,
    &SYNCS_EVERY_SECOND,
    &UNSYNCED_POWER_LOSSES,
    &OTHER_TIMEOUTS,
    &CLOSED_CONNECTIONS,
    &FIRST_LEVEL,
    &CLOCK_STEP,
    &UNSYNCED_HANDOVER,
    &SLOW_CLUSTER,
    &LARGE_VALUES,
    &SMALL_DISK,
    &BUSY_CATCH_UP,
    &PARTIAL_NETWORK_OF_THREE,
    &PARTIAL_NETWORK_OF_FIVE,
];

/// For an environment whose checks hold only for its own clients and faults.
const EVERYTHING_ELSE: &[Hazard] = &[Traffic, TimedFault, Operator, SmallLimits];

pub(super) static ORDINARY: Environment = environment(90, |_, _| {});

/// Faults may last for minutes.
static LONG_OUTAGES: Environment = environment(2, |_, _| {}).brings(&[LongOutage]);

/// One node half works for most of the run, and the clients of the others must be served meanwhile.
pub(super) static SICK_NODE: Environment = environment(20, sicken)
    .nodes(3..=7)
    .brings(&[Crash, SilentToClients, LostNode])
    .excludes(&[TimedFault, Operator]);

const fn bad_day() -> Environment {
    environment(18, bad_day::add).shards(1..=2).brings(&[LittleMemory]).excludes(&[
        Operator,
        FullDisk,
        LostNode,
        SmallLimits,
    ])
}

pub(super) static BAD_DAY: Environment = bad_day();
/// Only a queue that has the memory to itself gets sparse blocks.
static BAD_DAY_ALONE: Environment = bad_day().excludes(&[Traffic]);

pub(super) static OVERLOAD: Environment = environment(5, |plan, rng| {
    (plan.crowd.producers, plan.crowd.takers, plan.crowd.quitters) = (10, 4, 2);
    plan.set("queue-commands-max", rng.random_range(2..8));
    plan.set("blocked-clients-max", 2);
    plan.set("held-commands-max", rng.random_range(1..8));
    plan.set("batch-commands-max", rng.random_range(2..8));
    plan.set("batches-in-flight-max", rng.random_range(1..4));
})
.brings(&[ShortQueues])
.excludes(&[Operator]);

/// At least two, because the linearizability check needs each read of a scratcher to be one atomic step.
pub(super) static SMALL_PARTS: Environment =
    environment(2, |plan, rng| plan.set("command-part-max", rng.random_range(2..=4)))
        .brings(&[SplitCommands]);

pub(super) static SYNCS_EVERY_SECOND: Environment =
    environment(8, |plan, _| plan.set("durability", "everysec"))
        .nodes(3..=9)
        .brings(&[DeferredSyncs])
        .excludes(&[LostNode]);

/// Only one node loses power, so the others still have every acknowledged write.
static UNSYNCED_POWER_LOSSES: Environment = environment(6, |plan, rng| {
    plan.set("durability", pick(rng, &["everysec", "os"]));
    let (who, mut at_ms) = (Who::Node(rng.random_range(0..3)), 0);
    for _ in 0..rng.random_range(1..=3u32) {
        let down_ms = logarithmic(rng, 10..=1500);
        at_ms += logarithmic(rng, 200..=2000);
        plan.inject(at_ms, Fault::Crash { who, how: faults::Crash::Power, down_ms });
        at_ms += down_ms;
    }
})
.nodes(3..=9)
.brings(&[DeferredSyncs, Crash, SilentToClients])
.excludes(&[LostNode, Operator]);

/// Heartbeats and elections take between half and one and a half of their usual time, and writes time out sooner.
static OTHER_TIMEOUTS: Environment = environment(12, |plan, rng| {
    let percent = rng.random_range(50..=150u64);
    for (name, default) in
        [("heartbeat-ms", 100), ("election-timeout-ms-min", 200), ("election-timeout-ms-max", 270)]
    {
        plan.set(name, default * percent / 100);
    }
    plan.set("write-timeout-ms", logarithmic(rng, 500..=5000));
})
.brings(&[Crash, SilentToClients]);

/// Nodes close connections that are idle, or tell Sentinel clients to move.
static CLOSED_CONNECTIONS: Environment = environment(6, |plan, rng| {
    plan.crowd.plain = true;
    if rng.random() { plan.set("timeout", 1) } else { plan.set("sentinel-port", 26379) }
})
.brings(&[Crash, SilentToClients]);

pub(super) static FIRST_LEVEL: Environment = environment(2, operations::upgrade_from_first_level)
    .brings(&[FirstLevel, OlderLevel, Operator, Crash, SilentToClients])
    .excludes(&[LostNode, FullDisk]);

/// All clocks step forward, and nothing else happens, so that rates can be checked against the true time.
pub(super) static CLOCK_STEP: Environment = environment(8, |plan, rng| {
    workloads::add_keyed_queue(plan, rng);
    (plan.crowd.true_time_rates, plan.crowd.pause_ms_max) = (true, 160);
    let skew_ms =
        i64::from(plan.clock_offset_ms) + rng.random_range(2000..8000) * if rng.random() { 25 } else { 1 };
    for node in 0..plan.nodes {
        plan.inject(0, Fault::ClockJump { who: Who::Node(node), skew_ms });
    }
    // Cluster time takes up to 3 s to follow.
    plan.work_ms = rng.random_range(2200..3200);
})
.nodes(1..=3)
.brings(&[WrongClocks])
.excludes(EVERYTHING_ELSE);

pub(super) static UNSYNCED_HANDOVER: Environment =
    environment(1, operations::lose_power_in_unsynced_handover)
        .nodes(3..=4)
        .shards(2..=2)
        .excludes(EVERYTHING_ELSE);

const fn lasting(weight: u32, add: fn(&mut Plan, &mut StdRng)) -> Environment {
    environment(weight, add).nodes(3..=3).excludes(EVERYTHING_ELSE)
}

pub(super) static SLOW_CLUSTER: Environment = lasting(3, conditions::slow_cluster);
pub(super) static LARGE_VALUES: Environment = lasting(1, conditions::large_values).shards(1..=2);
pub(super) static SMALL_DISK: Environment = lasting(2, conditions::small_disk);
pub(super) static BUSY_CATCH_UP: Environment = lasting(2, conditions::busy_catch_up);
pub(super) static PARTIAL_NETWORK_OF_THREE: Environment =
    lasting(1, conditions::partial_network).shards(1..=2);
pub(super) static PARTIAL_NETWORK_OF_FIVE: Environment =
    lasting(1, conditions::partial_network).nodes(5..=5).shards(1..=2);

fn sicken(plan: &mut Plan, rng: &mut StdRng) {
    (plan.keys_per_shard, plan.crowd.bystanders, plan.crowd.patience_ms_max) = (1, true, None);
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
}
