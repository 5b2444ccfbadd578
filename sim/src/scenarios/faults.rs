//! The kinds of faults, and their schedule.

use rand::{RngExt, rngs::StdRng, seq::SliceRandom};

use super::{
    hazard::Hazard::{
        self, DeferredSyncs, FullDisk, LongOutage, LostNode, Membership, Overlap, SilentToClients, TimeLeap,
        TimedFault, WrongClock, WrongClocks,
    },
    part::{Part, Terms},
    plan::Plan,
    scale::logarithmic,
};
use crate::{
    faults::{Crash, Cut, Damage, Fault, Who, hold::Hold},
    world::{
        Loss,
        disk::{Changes, DiskStep},
        pick,
        sickness::Sickness,
    },
};

const FAULT_MS_MIN: u64 = 10;
/// Longer than the server's deduplication window.
const LONG_OUTAGE_MS: u64 = 130_000;
/// Clients that wait for a long fault have this time to prepare.
const PREPARE_MS: u64 = 1500;
const FAULTS_MAX: usize = 16;

pub(super) type Kind = Part<Shape>;

pub(super) struct Shape {
    /// It needs this long to have its effect.
    ms_min: u64,
    /// Returns faults that begin together.
    draw: fn(Draw<'_>) -> Vec<Fault>,
}

/// What every kind of fault is drawn from.
struct Draw<'a> {
    rng: &'a mut StdRng,
    plan: &'a Plan,
    who: Who,
    shard: u32,
    ms: u64,
    /// A way to die that loses no acknowledged write.
    how: Crash,
}

const fn kind(brings: &[Hazard], draw: fn(Draw<'_>) -> Vec<Fault>) -> Kind {
    Part::new(Shape { ms_min: FAULT_MS_MIN, draw }).brings(&[TimedFault]).brings(brings)
}

impl Kind {
    const fn lasting(mut self, ms_min: u64) -> Kind {
        self.content.ms_min = ms_min;
        self
    }
}

pub(super) static ALL: &[&Kind] = &[
    &CRASH,
    &CRASH_AT_STEP,
    &KILL_ALL,
    &POWER_LOSS,
    &TORN_WRITE,
    &TERMINATE,
    &INTERRUPTED_INSTALL,
    &FAILED_SYNC,
    &LOST_DISK,
    &DAMAGED_BLOCKS,
    &FULL_DISK,
    &FULL_FOLLOWER,
    &SLOW_DISK,
    &CUT,
    &LEADER_CUT,
    &LOST_MAJORITY,
    &HOLD,
    &DEPOSED_LEADER,
    &DELAY,
    &PAUSE,
    &FREEZE,
    &LONG_FREEZE,
    &SILENCE,
    &SICKNESS,
    &STRANDED_REQUESTS,
    &LATE_REQUESTS,
    &STRANDED_CALLS,
    &CUT_CLIENTS,
    &TRANSFER,
    &ONE_CLOCK,
    &CLOCKS,
    &CLOCK_LEAP,
    &MONOTONIC_JUMP,
    &SHORT_TIMEOUTS,
];

const DIES: &[Hazard] = &[Hazard::Crash];
const SILENT: &[Hazard] = &[SilentToClients];

pub(super) static CRASH: Kind =
    kind(DIES, |Draw { who, how, ms, .. }| vec![Fault::Crash { who, how, down_ms: ms }]).weight(3);

pub(super) static CRASH_AT_STEP: Kind = kind(DIES, |Draw { plan, shard, ms, rng, .. }| {
    let node = rng.random_range(0..plan.nodes);
    if plan.nodes >= 3 && rng.random_bool(0.15) {
        let (behind_ms, how) = (rng.random_range(800..2000), at_step(&DiskStep::ALL, rng));
        return vec![Fault::InterruptedInstall { shard, behind_ms, then_ms: 0, how, down_ms: ms }];
    }
    let how = match plan.cluster().stream_cache_bytes(node) {
        Some(_) => at_step(&DiskStep::ALL, rng),
        // With the default cache, it writes no block files.
        None => at_step(&[DiskStep::ManifestRename, DiskStep::LogPurge], rng),
    };
    vec![Fault::Crash { who: Who::Node(node), how, down_ms: ms }]
})
.brings(SILENT)
.excludes(&[DeferredSyncs]);

pub(super) static KILL_ALL: Kind = kind(DIES, |mut draw| vec![Fault::KillAll { down_ms: draw.downtimes() }]);

/// Often one node loses power first, in the middle of a write.
pub(super) static POWER_LOSS: Kind = kind(DIES, |mut draw| {
    let how = match Changes::draw(draw.rng, 16) {
        (Changes::All, changes) => Crash::PowerAtChange(changes),
        (_, changes) => Crash::PowerAtRareChange(changes),
    };
    let torn = draw.rng.random_bool(0.5).then_some(Fault::Crash { who: draw.who, how, down_ms: draw.ms });
    torn.into_iter().chain([Fault::PowerLossOfAll { down_ms: draw.downtimes() }]).collect()
})
.excludes(&[DeferredSyncs]);

pub(super) static TORN_WRITE: Kind =
    kind(DIES, |Draw { who, ms, .. }| vec![Fault::Crash { who, how: Crash::PowerInLongWrite, down_ms: ms }])
        .excludes(&[DeferredSyncs])
        .weight(2);

pub(super) static TERMINATE: Kind =
    kind(DIES, |Draw { who, ms, .. }| vec![Fault::Terminate { who, down_ms: ms }]).weight(3);

pub(super) static INTERRUPTED_INSTALL: Kind =
    kind(&[Hazard::Crash, SilentToClients], |Draw { shard, how, ms, rng, .. }| {
        let (then_ms, down_ms) = (logarithmic(rng, 1..=1200), rng.random_range(50..800));
        vec![Fault::InterruptedInstall { shard, behind_ms: ms, then_ms, how, down_ms }]
    })
    .nodes(3..=9)
    .lasting(500);

pub(super) static FAILED_SYNC: Kind =
    kind(DIES, |Draw { who, plan, ms, rng, .. }| match rng.random_bool(0.25) {
        true => vec![Fault::FailBlockSync { node: rng.random_range(0..plan.nodes), down_ms: ms }],
        false => vec![Fault::FailSync { who, after: rng.random_range(0..20), down_ms: ms }],
    })
    .excludes(&[DeferredSyncs]);

pub(super) static LOST_DISK: Kind =
    kind(&[Hazard::Crash, LostNode], |Draw { who, ms, rng, .. }| match rng.random_ratio(1, 3) {
        true => vec![Fault::Wipe { who, down_ms: ms }],
        false => vec![Fault::Damage { who, what: damage(rng), down_ms: ms }],
    })
    .nodes(3..=9);

/// The other replicas must keep the blocks, so that the node can repair its own.
pub(super) static DAMAGED_BLOCKS: Kind = kind(&[], |Draw { plan, rng, .. }| {
    vec![Fault::DamageBlocks { node: rng.random_range(0..plan.nodes), what: damage(rng) }]
})
.nodes(3..=9)
.excludes(&[LostNode, Membership]);

pub(super) static FULL_DISK: Kind =
    kind(&[FullDisk], |Draw { who, ms, .. }| vec![Fault::DiskFull { who, ms }]);

/// Only a follower's WAL can run out of space, because a leader refuses writes before that.
pub(super) static FULL_FOLLOWER: Kind =
    kind(&[FullDisk], |Draw { shard, ms, .. }| vec![Fault::DiskFull { who: Who::Follower(shard), ms }])
        .nodes(3..=9)
        .lasting(1400);

pub(super) static SLOW_DISK: Kind = kind(SILENT, |Draw { who, ms, rng, .. }| {
    vec![Fault::SlowDisk { who, delay_ms_max: logarithmic(rng, 10..=800), ms }]
});

pub(super) static CUT: Kind = kind(SILENT, |Draw { plan, ms, rng, .. }| {
    let how = Loss::draw(rng);
    vec![Fault::Cut { cut: Cut::draw(rng, how, plan.nodes, plan.shards), how, ms }]
})
.nodes(2..=9)
.weight(2);

const fn leader_cut() -> Kind {
    kind(SILENT, |Draw { shard, ms, rng, .. }| {
        vec![Fault::Cut { cut: Cut::FromNodes(Who::Leader(shard)), how: Loss::draw(rng), ms }]
    })
    .nodes(3..=9)
}

pub(super) static LEADER_CUT: Kind = leader_cut().lasting(500);
pub(super) static LOST_MAJORITY: Kind = leader_cut().lasting(4000).weight(0);

pub(super) static HOLD: Kind = kind(SILENT, |Draw { who, plan, ms, rng, .. }| {
    let bridge = Cut::Bridge(0, rng.random_range(1..plan.nodes));
    vec![Fault::Hold(if rng.random_bool(0.2) {
        Hold::draw(bridge, ms, rng)
    } else {
        Hold::around(who, ms, rng)
    })]
})
.nodes(2..=9)
.lasting(100);

pub(super) static DEPOSED_LEADER: Kind =
    kind(SILENT, |Draw { shard, rng, .. }| vec![Fault::Hold(Hold::of_deposed_leader(shard, rng))])
        .nodes(3..=9)
        .weight(3);

pub(super) static DELAY: Kind =
    kind(SILENT, |Draw { ms, rng, .. }| vec![Fault::Delay { delay_ms_max: logarithmic(rng, 10..=150), ms }]);

pub(super) static PAUSE: Kind = kind(&[], |Draw { who, ms, .. }| vec![Fault::Pause { who, ms }]);

const fn freeze() -> Kind {
    kind(&[], |Draw { who, ms, .. }| vec![Fault::Sick { who, sickness: Sickness::Frozen, ms }])
}

static FREEZE: Kind = freeze();
pub(super) static LONG_FREEZE: Kind = freeze().lasting(2000).weight(0);

/// A node goes silent without closing its connections.
pub(super) static SILENCE: Kind = kind(DIES, |Draw { who, ms, rng, .. }| match rng.random_range(0..3u32) {
    0 => vec![Fault::Pause { who, ms }],
    1 => vec![Fault::Cut { cut: Cut::Isolated(who), how: Loss::Held, ms }],
    // The node is back before its peers have given up on its old connections.
    _ => vec![Fault::Crash { who, how: Crash::Power, down_ms: ms }],
})
.excludes(&[DeferredSyncs])
.lasting(1800)
.weight(2);

static SICKNESS: Kind = kind(SILENT, |Draw { who, ms, rng, .. }| {
    // The first kind loses the node.
    vec![Fault::Sick { who, sickness: Sickness::draw(rng.random_range(1..Sickness::KINDS), rng), ms }]
})
.nodes(3..=9);

const fn stranded_requests() -> Kind {
    kind(SILENT, |Draw { who, ms, .. }| vec![Fault::StrandRequests { who, ms }])
}

pub(super) static STRANDED_REQUESTS: Kind = stranded_requests();
pub(super) static LATE_REQUESTS: Kind = stranded_requests().lasting(3000).weight(0);

/// A forwarded command arrives after its sender has given up on the connection.
static STRANDED_CALLS: Kind = kind(SILENT, |Draw { shard, who, ms, rng, .. }| {
    vec![Fault::StrandCalls { who: *pick(rng, &[who, Who::Follower(shard)]), ms }]
})
.nodes(3..=9)
.lasting(1500)
.weight(2);

pub(super) static CUT_CLIENTS: Kind = kind(&[], |_| vec![Fault::CutClients]);

pub(super) static TRANSFER: Kind =
    kind(&[], |Draw { shard, .. }| vec![Fault::Transfer { shard }]).nodes(2..=9);

/// The cluster follows the majority of its clocks, so one may be off by any amount, and the others by what the settings allow.
pub(super) static ONE_CLOCK: Kind = kind(&[WrongClock], |draw| {
    let wrong = draw.plan.seed as usize % draw.plan.nodes;
    let (node, range) = match draw.rng.random_range(0..6u32) {
        0 | 1 => (wrong + draw.rng.random_range(1..draw.plan.nodes), 10..=499),
        2 => (wrong, 500..=86_400_000),
        _ => (wrong, 500..=10_000),
    };
    let skew_ms = logarithmic(draw.rng, range) as i64 * pick(draw.rng, &[1, -1]);
    draw.jump(node, 1, skew_ms)
})
.nodes(3..=9)
.excludes(&[LostNode, Membership]);

/// Any number of clocks jump together. Cluster time follows a majority.
pub(super) static CLOCKS: Kind = kind(&[WrongClocks], |draw| {
    let skew_ms = logarithmic(draw.rng, 50..=8000) as i64 * pick(draw.rng, &[1, -1]);
    let (first, count) =
        (draw.rng.random_range(0..draw.plan.nodes), draw.rng.random_range(1..=draw.plan.nodes));
    draw.jump(first, count, skew_ms)
});

pub(super) static CLOCK_LEAP: Kind = kind(&[WrongClocks, TimeLeap], |draw| {
    // The cluster refuses a step of more than a day.
    let skew_ms = draw.rng.random_range(50_000..200_000) * pick(draw.rng, &[1, 1, 2000]);
    draw.jump(0, draw.plan.nodes, skew_ms)
})
.excludes(&[WrongClocks, Membership]);

static MONOTONIC_JUMP: Kind = kind(&[WrongClocks, SilentToClients], |Draw { who, rng, .. }| {
    vec![Fault::MonotonicJump { who, ms: logarithmic(rng, 500..=8000) }]
})
.nodes(3..=9);

/// It has no effect of its own, so it lasts beside all other faults.
pub(super) static SHORT_TIMEOUTS: Kind =
    kind(&[Hazard::Crash, SilentToClients], |Draw { plan, rng, .. }| {
        vec![Fault::ShortTimeouts {
            seed: rng.random(),
            percent: *pick(rng, &[20, 50, 100]),
            ms: plan.work_ms,
        }]
    })
    .weight(8);

impl Draw<'_> {
    /// How long each node stays down.
    fn downtimes(&mut self) -> Vec<u64> {
        (0..self.plan.nodes).map(|_| self.rng.random_range(FAULT_MS_MIN..=self.ms)).collect()
    }

    /// Sets the clocks of `count` consecutive nodes.
    fn jump(&self, first: usize, count: usize, skew_ms: i64) -> Vec<Fault> {
        let skew_ms = i64::from(self.plan.clock_offset_ms) + skew_ms;
        (first..first + count)
            .map(|node| Fault::ClockJump { who: Who::Node(node % self.plan.nodes), skew_ms })
            .collect()
    }
}

fn at_step(steps: &[DiskStep], rng: &mut StdRng) -> Crash {
    let step = *pick(rng, steps);
    let after = match step {
        DiskStep::LogPurge => rng.random_range(0..4),
        DiskStep::Compaction if rng.random() => rng.random_range(0..16),
        _ => 0,
    };
    Crash::AtStep { step, after, power: rng.random_bool(0.85) }
}

fn damage(rng: &mut StdRng) -> Damage {
    *pick(rng, &[Damage::FlippedBit, Damage::CutShort])
}

/// Adds one short fault of each kind, aimed at a leader, one after the other.
pub(super) fn add_each(kinds: &[&Kind], plan: &mut Plan, rng: &mut StdRng) {
    let mut order = kinds.to_vec();
    order.shuffle(rng);
    let mut at_ms = PREPARE_MS;
    for Part { content: shape, .. } in order {
        let (shard, ms) = (rng.random_range(0..plan.shards), shape.ms_min + rng.random_range(0..500));
        let faults = (shape.draw)(Draw { rng, plan, who: Who::Leader(shard), shard, ms, how: Crash::Kill });
        faults.into_iter().for_each(|fault| plan.inject(at_ms, fault));
        at_ms += ms + rng.random_range(500..1000);
    }
}

/// Adds a fault of each kind, and then more of them until the work is nearly over.
pub(super) fn add(kinds: &[&Kind], ms_max: u64, plan: &mut Plan, terms: &Terms, rng: &mut StdRng) {
    let ms_max = if terms.has(LongOutage) { LONG_OUTAGE_MS } else { ms_max };
    let (lasting, mut order): (Vec<&Kind>, Vec<&Kind>) =
        kinds.iter().partition(|kind| std::ptr::eq(**kind, &SHORT_TIMEOUTS));
    order.shuffle(rng);
    let is_awaited = kinds.iter().any(|kind| kind.content.ms_min > PREPARE_MS);
    let mut at_ms = logarithmic(rng, 200..=1500) + if is_awaited { PREPARE_MS } else { 0 };
    let last_ms = plan.work_ms.saturating_sub(500) + ms_max / 2;
    for (count, Part { content: shape, .. }) in order.iter().cycle().take(FAULTS_MAX).enumerate() {
        if count >= order.len() && at_ms > last_ms {
            break;
        }
        // Every second fault is within a factor of four of the longest, so that a run reaches the thresholds that it can.
        let least = shape.ms_min.max(if rng.random() { ms_max / 4 } else { 0 });
        let ms = logarithmic(rng, least..=ms_max.max(shape.ms_min * 3 / 2));
        let (who, shard) = (Who::draw(rng, plan.nodes, plan.shards), rng.random_range(0..plan.shards));
        let how = match terms.has(DeferredSyncs) {
            true => *pick(rng, &[Crash::Kill, Crash::KillAtChange(ms % 16)]),
            false => Crash::draw(rng),
        };
        let mut lasts_ms = 0;
        for fault in (shape.draw)(Draw { rng, plan, who, shard, ms, how }) {
            lasts_ms = fault.lasts_ms();
            let is_followed = matches!(fault, Fault::Crash { .. });
            plan.inject(at_ms, fault);
            at_ms += if is_followed { rng.random_range(0..60) } else { 0 };
        }
        at_ms += match terms.has(Overlap) && rng.random_bool(0.3) {
            true => logarithmic(rng, 10..=lasts_ms.max(300)),
            false => lasts_ms + logarithmic(rng, 100..=1500),
        };
    }
    for Part { content: shape, .. } in lasting {
        let faults = (shape.draw)(Draw { rng, plan, who: Who::Node(0), shard: 0, ms: 0, how: Crash::Kill });
        faults.into_iter().for_each(|fault| plan.inject(0, fault));
    }
}
