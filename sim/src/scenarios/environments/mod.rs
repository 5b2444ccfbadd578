//! What lasts for a whole run: a sick node, slow links, little memory, an old format level or deferred syncs.

mod bad_day;
mod conditions;

use rand::{RngExt, rngs::StdRng};

use super::{
    hazard::Hazard::{
        self, Crash, DeferredSyncs, FirstLevel, FullDisk, LittleMemory, LongOutage, LostNode, Membership,
        Migration, OlderLevel, Operator, ShortQueues, SilentToClients, SmallLimits, SplitCommands,
        TimedFault, Traffic, WrongClocks,
    },
    operations,
    part::Part,
    plan::{HALVINGS_MAX, Plan},
    scale::logarithmic,
    workloads,
};
use crate::{
    cluster::{Limits, tls},
    faults::{self, Cut, Fault, Who},
    workload::BLOCK_ENTRIES_MAX,
    workload::FanOuts,
    world::{
        Loss,
        conditions::{KIB, MIB},
        pick,
        sickness::Sickness,
    },
};

/// Changes a plan that has its clients and settings.
pub(super) type Environment = Part<fn(&mut Plan, &mut StdRng)>;

const fn environment(weight: u32, add: fn(&mut Plan, &mut StdRng)) -> Environment {
    Part::new(add).weight(weight)
}

pub(super) static ALL: &[&Environment] = &[
    &ORDINARY,
    &CALM,
    &SICK_NODE,
    &LOST_FILES,
    &SMALL_BUFFERS,
    &FILLING_DISK,
    &CANNOT_CALL,
    &FLUSHES,
    &FROZEN_NODE,
    &QUIET_END,
    &ROLLING_RESTART,
    &LONG_WAITS,
    &SLOW_JOIN,
    &FLAPPING_NODE,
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
    &REFUSED_CLOCK_STEP,
    &TLS_PORT,
    &UNSYNCED_HANDOVER,
    &SLOW_CLUSTER,
    &LARGE_VALUES,
    &SMALL_DISK,
    &BUSY_CATCH_UP,
    &PARTIAL_NETWORK_OF_THREE,
    &PARTIAL_NETWORK_OF_FIVE,
    &UNEVEN_SHARDS,
    &FULL_MOVES,
    &MANY_STREAMS,
    &FAN_OUTS,
];

/// For an environment whose checks hold only for its own clients and faults.
const EVERYTHING_ELSE: &[Hazard] = &[Traffic, TimedFault, Operator, SmallLimits];

pub(super) static ORDINARY: Environment = environment(50, |_, _| {});

/// Nothing goes wrong. Only then can clients check that replies are punctual, and that no command fails.
static CALM: Environment = environment(8, |plan, rng| {
    let Plan { crowd, keys_per_shard, work_ms, .. } = plan;
    (crowd.takers, crowd.false_wakers, crowd.quitters, crowd.expirers) = (3, 1, 3, 3);
    (crowd.pause_ms_max, *keys_per_shard, *work_ms) =
        (crowd.pause_ms_max.min(120), 2, rng.random_range(2500..4000));
})
.nodes(1..=4)
.brings(&[Traffic])
.excludes(&[TimedFault, Operator]);

/// Faults may last for minutes.
static LONG_OUTAGES: Environment = environment(2, |_, _| {}).brings(&[LongOutage]);

/// One node half works for most of the run, and the clients of the others must be served meanwhile.
const fn sick(weight: u32, add: fn(&mut Plan, &mut StdRng)) -> Environment {
    environment(weight, add).brings(&[Crash, SilentToClients, LostNode]).excludes(&[TimedFault, Operator])
}

pub(super) static SICK_NODE: Environment =
    sick(6, |plan, rng| sicken(Sickness::draw(rng.random_range(0..Sickness::KINDS), rng), plan, rng))
        .nodes(3..=7);
// Each of these has a mechanism of its own in the server.
pub(super) static LOST_FILES: Environment =
    sick(6, |plan, rng| sicken(Sickness::LostFiles, plan, rng)).nodes(3..=4);
pub(super) static CANNOT_CALL: Environment =
    sick(9, |plan, rng| sicken(Sickness::CannotCall { refused: true }, plan, rng)).nodes(3..=4);
/// The swarm has it only as one of the sicknesses of [`SICK_NODE`].
pub(super) static DROPPED_CALLS: Environment =
    sick(4, |plan, rng| sicken(Sickness::CannotCall { refused: false }, plan, rng)).nodes(3..=4);
pub(super) static FROZEN_NODE: Environment = sick(7, |plan, rng| {
    plan.crowd.idle_workers = true;
    sicken(Sickness::Frozen, plan, rng);
})
.nodes(3..=4);
pub(super) static FLAPPING_NODE: Environment =
    sick(7, |plan, rng| sicken(Sickness::draw(3, rng), plan, rng)).nodes(3..=4);

/// Clients that do not read use up the buffers, the memory and the connections of nodes that have few.
static SMALL_BUFFERS: Environment = environment(5, |plan, rng| {
    (plan.crowd.hoarders, plan.crowd.hoarders_exceed_limits, plan.crowd.scratchers) = (3, true, 2);
    (plan.crowd.pause_ms_max, plan.work_ms) = (200, plan.work_ms.max(rng.random_range(4000..9000)));
    plan.halvings = *pick(rng, &[8, HALVINGS_MAX]);
    plan.set("client-output-buffer-limit", "96kb");
    plan.set("client-query-buffer-limit", pick(rng, &["96kb", "256kb"]));
    plan.set("maxmemory", pick(rng, &["384kb", "384kb", "0"]));
    plan.set("maxclients", pick(rng, &[12, 1000, 1000]));
    plan.set("command-part-max", pick(rng, &[4, 1000]));
    plan.set("stream-node-max-entries", 2);
    // After a stall, a node has to read all input of a connection before it runs any.
    if rng.random_ratio(1, 4) {
        (plan.crowd.hoarder_trickles, plan.work_ms) = (true, plan.work_ms.max(8500));
        plan.inject(1000, Fault::Pause { who: Who::Node(0), ms: 600 });
    }
})
.nodes(1..=4)
.brings(&[FullDisk, Crash, SilentToClients, TimedFault])
.excludes(&[Traffic, SmallLimits]);

/// A slow disk fills up again and again, also between a measurement of its space and the write that relies on that.
static FILLING_DISK: Environment = environment(1, |plan, rng| {
    (plan.crowd.writes_bulk, plan.crowd.producers, plan.crowd.pause_ms_max) = (true, 2, 40);
    let (who, mut at_ms) = (Who::Node(rng.random_range(0..plan.nodes)), 400);
    let sickness = Sickness::SlowDisk { sync_ms: logarithmic(rng, 50..=600) };
    plan.inject(at_ms, Fault::Sick { who, sickness, ms: 5000 });
    while at_ms < 4000 {
        let ms = logarithmic(rng, 100..=1500);
        at_ms += rng.random_range(300..1200);
        plan.inject(at_ms, Fault::DiskFull { who, ms });
        at_ms += ms;
    }
})
.nodes(1..=3)
.brings(&[FullDisk, SilentToClients, TimedFault])
.excludes(&[Traffic, Operator]);

/// One client deletes all keys again and again, while slots move.
static FLUSHES: Environment = environment(4, |plan, rng| {
    (plan.crowd.flushes, plan.crowd.does_chores, plan.crowd.pause_ms_max) = (true, true, 60);
    scale_elections(*pick(rng, &[50, 100]), plan);
    operations::move_slots_slowly(plan, rng);
})
.shards(2..=2)
.brings(&[Operator, Migration, Crash, SilentToClients])
.excludes(&[Traffic, Operator, LostNode, FullDisk]);

/// The nodes get SIGTERM one after the other. Their logs are long enough for a snapshot at shutdown.
static ROLLING_RESTART: Environment = environment(5, |plan, rng| {
    plan.set("snapshot-log-bytes", "256kb");
    plan.halvings = 10;
    let mut at_ms = 0;
    for node in 0..plan.nodes {
        at_ms += rng.random_range(1000..2000);
        plan.inject(at_ms, Fault::Terminate { who: Who::Node(node), down_ms: logarithmic(rng, 10..=500) });
    }
    if rng.random() {
        plan.inject(0, Fault::ShortTimeouts { seed: rng.random(), percent: 100, ms: plan.work_ms });
    }
})
.nodes(1..=3)
.brings(&[Crash, SilentToClients, TimedFault]);

/// A node waits for its admission, and already has clients.
static SLOW_JOIN: Environment = environment(2, |plan, rng| {
    (plan.crowd.hoarders, plan.crowd.pause_ms_max) = (3, 40);
    operations::join_slowly(plan, rng);
})
.nodes(3..=3)
.brings(&[Operator, Membership, Crash, SilentToClients])
.excludes(&[Traffic, Operator, LostNode, FullDisk]);

/// The clients stop early, and the nodes have time for the work that waits for a quiet period.
static QUIET_END: Environment = environment(2, |plan, rng| {
    (plan.crowd.writes_bulk, plan.crowd.trimmers, plan.crowd.pause_ms_max) = (true, 2, 30);
    (plan.calls_max, plan.work_ms, plan.halvings) = (Some(rng.random_range(50..300)), 28_000, 8);
    plan.set("stream-node-max-entries", rng.random_range(2..=BLOCK_ENTRIES_MAX));
    plan.set("snapshot-log-bytes", pick(rng, &["32kb", "64mb"]));
})
.nodes(1..=3)
.excludes(&[Traffic, Operator]);

/// Clients give up on a frozen node and on a stalled network, and stay blocked while a shard has no majority.
static LONG_WAITS: Environment = environment(7, |plan, rng| {
    (plan.crowd.late_requests, plan.crowd.patience_ms_max) = (true, Some(1000));
    super::faults::add_each(workloads::LATE_REQUESTS.content.wants, plan, rng);
})
.nodes(3..=4)
.brings(&[SilentToClients])
.excludes(&[TimedFault, Operator]);

const fn bad_day() -> Environment {
    environment(12, bad_day::add).shards(1..=2).brings(&[LittleMemory]).excludes(&[
        Operator,
        FullDisk,
        LostNode,
        SmallLimits,
    ])
}

pub(super) static BAD_DAY: Environment = bad_day();
/// Only a queue that has the memory to itself gets sparse blocks.
static BAD_DAY_ALONE: Environment = bad_day().weight(20).excludes(&[Traffic]);

/// The records of a third of the jobs fill the memory, and the other parents exceed the quota.
pub(super) static FAN_OUTS: Environment = environment(3, |plan, rng| {
    let (maxmemory, reserve_bytes) = (rng.random_range(64..96) * KIB, rng.random_range(48..80) * KIB);
    plan.limits = Some(Limits { maxmemory, reserve_bytes, disk_bytes: 64 * MIB });
    let (parents, children) = (rng.random_range(250..350), rng.random_range(4..12));
    plan.crowd.fan_outs =
        Some(FanOuts { parents, children, is_indexed: rng.random_bool(0.75), has_keys: rng.random() });
    (plan.crowd.patience_ms_max, plan.keys_per_shard) = (Some(1000), 1);
    plan.set("stream-node-max-entries", rng.random_range(12..=24));
    plan.set("snapshot-log-bytes", pick(rng, &[32 * KIB, 128 * KIB]));
})
.shards(1..=2)
.brings(&[LittleMemory])
.excludes(&[Traffic, Operator, FullDisk, LostNode, SmallLimits]);

/// Nodes hold different sets of shards, which grow at different rates until memory runs out. There are no faults, because
/// a node that has been away may exceed its limit.
pub(super) static UNEVEN_SHARDS: Environment =
    environment(4, fill_shards).nodes(4..=7).shards(2..=3).brings(&[LittleMemory]).excludes(EVERYTHING_ELSE);

/// The shards are filled once, and then replicas move.
pub(super) static FULL_MOVES: Environment = environment(3, |plan, rng| {
    fill_shards(plan, rng);
    plan.crowd.fills_once = true;
    operations::move_full_replicas(plan, rng);
})
.nodes(6..=6)
.shards(2..=3)
.brings(&[LittleMemory, Operator, Membership])
.excludes(EVERYTHING_ELSE);

fn fill_shards(plan: &mut Plan, rng: &mut StdRng) {
    let (maxmemory, reserve_bytes) = (rng.random_range(128..320) * KIB, rng.random_range(48..80) * KIB);
    plan.limits = Some(Limits { maxmemory, reserve_bytes, disk_bytes: 64 * MIB });
    (plan.crowd.fills_shards, plan.crowd.plain) = (true, rng.random_bool(0.5));
    (plan.crowd.pause_ms_max, plan.keys_per_shard, plan.work_ms) = (10, 1, rng.random_range(1500..3000));
}

/// The newest blocks of all streams do not fit into memory, but their indexes do.
pub(super) static MANY_STREAMS: Environment = environment(3, |plan, rng| {
    let maxmemory = rng.random_range(160..256) * KIB;
    plan.limits = Some(Limits { maxmemory, reserve_bytes: 64 * KIB, disk_bytes: 64 * MIB });
    plan.crowd.small_streams = rng.random_range(48..=72) / plan.shards as usize;
    (plan.crowd.pause_ms_max, plan.keys_per_shard, plan.work_ms) = (4, 1, rng.random_range(2500..4500));
    (plan.crowd.plain, plan.halvings) = (rng.random_bool(0.5), *pick(rng, &[2, 4, 8]));
    plan.set("checksum-interval-ms", 1000);
})
.nodes(1..=5)
.brings(&[LittleMemory])
.excludes(&[Traffic, Operator, FullDisk, LostNode, LongOutage, SmallLimits]);

pub(super) static OVERLOAD: Environment = environment(7, |plan, rng| {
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
    environment(6, |plan, _| plan.set("durability", "everysec"))
        .nodes(3..=9)
        .brings(&[DeferredSyncs])
        .excludes(&[LostNode]);

/// Only one node loses power, so the others still have every acknowledged write.
static UNSYNCED_POWER_LOSSES: Environment = environment(4, |plan, rng| {
    plan.set("durability", pick(rng, &["everysec", "os"]));
    let (who, mut at_ms) = (Who::Node(rng.random_range(0..3)), 0);
    for _ in 0..rng.random_range(1..=3u32) {
        let down_ms = logarithmic(rng, 10..=1500);
        at_ms += logarithmic(rng, 200..=2000);
        plan.inject(at_ms, Fault::Crash { who, how: faults::Crash::Power, down_ms });
        at_ms += down_ms;
        // The node cannot vote yet.
        if rng.random() {
            plan.inject(at_ms + rng.random_range(0..100), Fault::Transfer { shard: 0 });
        }
    }
})
.nodes(3..=9)
.brings(&[DeferredSyncs, Crash, SilentToClients])
.excludes(&[LostNode, Operator]);

/// Heartbeats and elections take between half and one and a half of their usual time, and writes time out sooner.
static OTHER_TIMEOUTS: Environment = environment(7, |plan, rng| {
    scale_elections(rng.random_range(50..=150), plan);
    plan.set("write-timeout-ms", logarithmic(rng, 500..=5000));
})
.brings(&[Crash, SilentToClients]);

/// Nodes close connections that are idle, or tell Sentinel clients to move when they are cut off.
static CLOSED_CONNECTIONS: Environment = environment(6, |plan, rng| {
    plan.crowd.plain = true;
    if rng.random_ratio(1, 3) {
        return plan.set("timeout", 1);
    }
    plan.set("sentinel-port", 26379);
    if plan.nodes > 1 && rng.random() {
        let (cut, ms) = (Cut::FromNodes(Who::Leader(0)), rng.random_range(2000..7000));
        plan.inject(rng.random_range(200..1000), Fault::Cut { cut, how: Loss::Held, ms });
    }
})
.brings(&[Crash, SilentToClients, TimedFault]);

pub(super) static FIRST_LEVEL: Environment = environment(2, operations::upgrade_from_first_level)
    .brings(&[FirstLevel, OlderLevel, Operator, Crash, SilentToClients])
    .excludes(&[LostNode, FullDisk]);

/// All clocks step forward, and nothing else happens, so that rates can be checked against the true time.
pub(super) static CLOCK_STEP: Environment = environment(6, |plan, rng| {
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

/// All clocks step forward by more than the cluster accepts, and are corrected after it has noticed.
static REFUSED_CLOCK_STEP: Environment = environment(1, |plan, rng| {
    let (at_ms, ms) = (rng.random_range(0..1000), rng.random_range(3000..5000));
    let step_ms = logarithmic(rng, 100_000_000..=10_000_000_000) as i64;
    for (at_ms, step_ms) in [(at_ms, step_ms), (at_ms + ms, 0)] {
        let skew_ms = i64::from(plan.clock_offset_ms) + step_ms;
        (0..plan.nodes)
            .for_each(|node| plan.inject(at_ms, Fault::ClockJump { who: Who::Node(node), skew_ms }));
    }
    plan.work_ms = plan.work_ms.max(at_ms + ms + 1500);
})
.nodes(1..=3)
.brings(&[WrongClocks])
// A node that restarts meanwhile takes the wrong time for right.
.excludes(&[TimedFault, Operator]);

/// Nodes have a TLS port, so their admin port waits for a handshake. One more node joins, and publishes its port.
static TLS_PORT: Environment = environment(1, |plan, rng| {
    tls::SETTINGS.iter().for_each(|(name, value)| plan.set(name, value));
    plan.crowd.hoarders = plan.crowd.hoarders.max(2);
    operations::join_with_short_timeouts(plan, rng);
})
.nodes(1..=3)
.brings(&[Operator, Membership, Crash, SilentToClients])
.excludes(&[Operator, LostNode, FullDisk]);

pub(super) static UNSYNCED_HANDOVER: Environment =
    environment(1, operations::lose_power_in_unsynced_handover)
        .nodes(3..=4)
        .shards(2..=2)
        .excludes(EVERYTHING_ELSE);

const fn lasting(weight: u32, add: fn(&mut Plan, &mut StdRng)) -> Environment {
    environment(weight, add).nodes(3..=3).excludes(EVERYTHING_ELSE)
}

pub(super) static SLOW_CLUSTER: Environment = lasting(5, conditions::slow_cluster);
pub(super) static LARGE_VALUES: Environment = lasting(1, conditions::large_values).shards(1..=2);
pub(super) static SMALL_DISK: Environment = lasting(3, conditions::small_disk);
pub(super) static BUSY_CATCH_UP: Environment = lasting(4, conditions::busy_catch_up);
pub(super) static PARTIAL_NETWORK_OF_THREE: Environment =
    lasting(1, conditions::partial_network).shards(1..=2);
pub(super) static PARTIAL_NETWORK_OF_FIVE: Environment =
    lasting(1, conditions::partial_network).nodes(5..=5).shards(1..=2);

fn scale_elections(percent: u64, plan: &mut Plan) {
    for (name, default) in
        [("heartbeat-ms", 100), ("election-timeout-ms-min", 200), ("election-timeout-ms-max", 270)]
    {
        plan.set(name, default * percent / 100);
    }
}

fn sicken(sickness: Sickness, plan: &mut Plan, rng: &mut StdRng) {
    (plan.keys_per_shard, plan.crowd.bystanders, plan.crowd.patience_ms_max) = (1, true, None);
    let cycles_ms = sickness.rhythm().map_or(0, |[on, off]| (2 * on + off).as_millis() as u64 + 3000);
    // A follower that gets only heartbeats takes 10 s to conclude that it has fallen behind.
    let least_ms = if sickness == Sickness::SmallPacketsOnly { 12_000 } else { 7000 };
    let ms = cycles_ms.max(least_ms) + sickness.time_to_measure().as_millis() as u64;
    let who = match rng.random_bool(0.9) {
        true => Who::Leader(rng.random_range(0..plan.shards)),
        false => Who::Node(plan.nodes - 1),
    };
    plan.inject(rng.random_range(2000..3000), Fault::Sick { who, sickness, ms });
}
