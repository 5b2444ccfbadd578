//! Draws the faults of a plan.

use rand::{Rng, rngs::StdRng, seq::SliceRandom};

use super::hazard::{
    Hazard::{self, FullDisk, LongOutage, LostNode, Membership, SilentToClients, WrongClock, WrongClocks},
    Hazards, logarithmic,
};
use crate::{
    faults::{Crash, Cut, Damage, Fault, Who, hold::Hold},
    scenarios::plan::Plan,
    world::{Loss, disk::DiskStep, pick, sickness::Sickness},
};

const FAULT_MS_MIN: u64 = 10;
/// The longest faults of a run: around an election, below the server's write timeout, above it, and above its deduplication
/// window.
const FAULT_MS_MAX: [u64; 4] = [700, 2500, 12_000, 130_000];
/// Clients that wait for a long fault have this time to prepare.
const PREPARE_MS: u64 = 1500;

/// What every kind of fault is drawn from.
struct Draw<'a> {
    rng: &'a mut StdRng,
    plan: &'a Plan,
    who: Who,
    shard: u32,
    ms: u64,
}

pub(super) struct Kind {
    brings: &'static [Hazard],
    excludes: &'static [Hazard],
    nodes_min: usize,
    /// It needs this long to have its effect.
    ms_min: u64,
    draw: fn(Draw<'_>) -> Fault,
}

const fn kind(brings: &'static [Hazard], nodes_min: usize, draw: fn(Draw<'_>) -> Fault) -> Kind {
    Kind { brings, excludes: &[], nodes_min, ms_min: FAULT_MS_MIN, draw }
}

impl Kind {
    const fn lasting(self, ms_min: u64) -> Kind {
        Kind { ms_min, ..self }
    }
}

const CRASH: &[Hazard] = &[Hazard::Crash];
const SILENT: &[Hazard] = &[SilentToClients];

const ONE_CRASH: Kind =
    kind(CRASH, 1, |Draw { who, ms, rng, .. }| Fault::Crash { who, how: Crash::draw(rng), down_ms: ms });

pub(super) const CRASH_AT_STEP: Kind = kind(CRASH, 1, |Draw { who, ms, rng, .. }| {
    let how = Crash::AtStep { step: *pick(rng, &DiskStep::ALL), after: 0, power: rng.random_bool(0.85) };
    Fault::Crash { who, how, down_ms: ms }
});

pub(super) const POWER_LOSS: Kind = kind(CRASH, 1, |Draw { plan, ms, rng, .. }| {
    let down_ms = (0..plan.nodes).map(|_| rng.random_range(FAULT_MS_MIN..=ms)).collect();
    if rng.random_bool(0.7) { Fault::PowerLossOfAll { down_ms } } else { Fault::KillAll { down_ms } }
});

pub(super) const SLOW_DISK: Kind = kind(SILENT, 1, |Draw { who, ms, rng, .. }| Fault::SlowDisk {
    who,
    delay_ms_max: logarithmic(rng, 10..=800),
    ms,
});

pub(super) const DEPOSED_LEADER: Kind =
    kind(SILENT, 3, |Draw { shard, rng, .. }| Fault::Hold(Hold::of_deposed_leader(shard, rng)));

pub(super) const LEADER_CUT: Kind = kind(SILENT, 3, |Draw { shard, ms, rng, .. }| Fault::Cut {
    cut: Cut::FromNodes(Who::Leader(shard)),
    how: Loss::draw(rng),
    ms,
})
.lasting(500);

/// The cluster follows the majority of its clocks, so one may be off by any amount.
pub(super) const ONE_CLOCK: Kind = Kind {
    excludes: &[LostNode, Membership],
    ..kind(&[WrongClock], 3, |Draw { plan, rng, .. }| {
        let skew_ms = logarithmic(rng, 500..=10_000) as i64 * pick(rng, &[1, -1]);
        let who = Who::Node(plan.seed as usize % plan.nodes);
        Fault::ClockJump { who, skew_ms: i64::from(plan.clock_offset_ms) + skew_ms }
    })
};

const PAUSE: Kind = kind(&[], 1, |Draw { who, ms, .. }| Fault::Pause { who, ms });
const FREEZE: Kind = kind(&[], 1, |Draw { who, ms, .. }| Fault::Sick { who, sickness: Sickness::Frozen, ms });
const STRANDED: Kind = kind(SILENT, 1, |Draw { who, ms, .. }| Fault::StrandRequests { who, ms });

pub(super) const LONG_PAUSE: Kind = PAUSE.lasting(1800);
pub(super) const LONG_FREEZE: Kind = FREEZE.lasting(2000);
pub(super) const LATE_REQUESTS: Kind = STRANDED.lasting(3000);
pub(super) const LOST_MAJORITY: Kind = LEADER_CUT.lasting(4000);

static KINDS: &[Kind] = &[
    ONE_CRASH,
    ONE_CRASH,
    CRASH_AT_STEP,
    POWER_LOSS,
    SLOW_DISK,
    DEPOSED_LEADER,
    LEADER_CUT,
    ONE_CLOCK,
    PAUSE,
    FREEZE,
    STRANDED,
    kind(CRASH, 1, |Draw { who, ms, .. }| Fault::Terminate { who, down_ms: ms }),
    kind(CRASH, 3, |Draw { shard, ms, rng, .. }| Fault::InterruptedInstall {
        shard,
        behind_ms: ms,
        then_ms: rng.random_range(0..600),
        how: Crash::draw(rng),
        down_ms: rng.random_range(50..800),
    })
    .lasting(400),
    kind(CRASH, 1, |Draw { who, ms, rng, .. }| Fault::FailSync {
        who,
        after: rng.random_range(0..20),
        down_ms: ms,
    }),
    kind(&[Hazard::Crash, LostNode], 3, |Draw { who, ms, rng, .. }| match rng.random_range(0..3u32) {
        0 => Fault::Wipe { who, down_ms: ms },
        _ => Fault::Damage { who, what: *pick(rng, &[Damage::FlippedBit, Damage::CutShort]), down_ms: ms },
    }),
    // The other replicas must keep the blocks, so that the node can repair its own.
    Kind {
        excludes: &[LostNode, Membership],
        ..kind(&[], 3, |Draw { plan, rng, .. }| Fault::DamageBlocks {
            node: rng.random_range(0..plan.nodes),
            what: *pick(rng, &[Damage::FlippedBit, Damage::CutShort]),
        })
    },
    kind(&[FullDisk], 1, |Draw { who, ms, .. }| Fault::DiskFull { who, ms }),
    kind(SILENT, 2, |Draw { plan, ms, rng, .. }| {
        let how = Loss::draw(rng);
        Fault::Cut { cut: Cut::draw(rng, how, plan.nodes, plan.shards), how, ms }
    }),
    kind(SILENT, 1, |Draw { ms, rng, .. }| Fault::Delay { delay_ms_max: logarithmic(rng, 10..=150), ms }),
    kind(SILENT, 3, |Draw { who, ms, rng, .. }| {
        // The first kind loses the node.
        let sickness = Sickness::draw(rng.random_range(1..Sickness::KINDS), rng);
        Fault::Sick { who, sickness, ms }
    }),
    kind(&[WrongClocks], 1, |Draw { who, plan, rng, .. }| {
        let skew_ms = logarithmic(rng, 10..=8000) as i64 * pick(rng, &[1, -1]);
        Fault::ClockJump { who, skew_ms: i64::from(plan.clock_offset_ms) + skew_ms }
    }),
    kind(&[], 2, |Draw { shard, .. }| Fault::Transfer { shard }),
    kind(&[], 1, |_| Fault::CutClients),
];

/// Chooses most of the `wanted` kinds, and a few others.
pub(super) fn choose(
    wanted: &[&'static Kind],
    plan: &Plan,
    hazards: &mut Hazards,
    rng: &mut StdRng,
) -> Vec<&'static Kind> {
    let mut fits = |kind: &&Kind| plan.nodes >= kind.nodes_min && hazards.admit(kind.brings, kind.excludes);
    let mut kinds: Vec<&Kind> =
        wanted.iter().copied().filter(|_| rng.random_bool(0.7)).filter(&mut fits).collect();
    let mut others: Vec<&Kind> = KINDS.iter().collect();
    others.shuffle(rng);
    kinds.extend(others.into_iter().filter(fits).take(rng.random_range(0..=3)));
    if rng.random_ratio(1, 60) {
        hazards.admit(&[LongOutage], &[]);
    }
    kinds
}

/// Adds a fault of each kind, and then more of them while there is time. They may overlap.
pub(super) fn add(kinds: &[&Kind], plan: &mut Plan, hazards: &Hazards, rng: &mut StdRng) {
    let ms_max = match rng.random_range(0..10u32) {
        _ if hazards.has(LongOutage) => FAULT_MS_MAX[3],
        0 => FAULT_MS_MAX[2],
        1..5 => FAULT_MS_MAX[1],
        _ => FAULT_MS_MAX[0],
    };
    let mut order = kinds.to_vec();
    order.shuffle(rng);
    let is_awaited = kinds.iter().any(|kind| kind.ms_min > PREPARE_MS);
    let mut at_ms = logarithmic(rng, 200..=1500) + if is_awaited { PREPARE_MS } else { 0 };
    let last_ms = logarithmic(rng, 1500..=8000) + ms_max / 2;
    for (count, kind) in order.iter().cycle().take(12).enumerate() {
        if count >= kinds.len() && at_ms > last_ms {
            break;
        }
        // Every second fault is within a factor of four of the longest, so that a run reaches the thresholds that it can.
        let least = kind.ms_min.max(if rng.random() { ms_max / 4 } else { 0 });
        let ms = logarithmic(rng, least..=ms_max.max(kind.ms_min * 3 / 2));
        let (who, shard) = (Who::draw(rng, plan.nodes, plan.shards), rng.random_range(0..plan.shards));
        let fault = (kind.draw)(Draw { rng, plan, who, shard, ms });
        let lasts_ms = fault.lasts_ms();
        plan.inject(at_ms, fault);
        // A request that the network holds until after a thaw is late through no fault of the node.
        let overlaps = rng.random_bool(0.3) && !plan.crowd.late_requests;
        at_ms += if overlaps { lasts_ms / 3 } else { lasts_ms } + logarithmic(rng, 50..=1500);
    }
    // Only a script decides for itself when the work ends.
    if plan.operator.is_none() || hazards.has(Hazard::Traffic) {
        plan.work_ms = plan.work_ms.max(1500) + logarithmic(rng, 200..=2000);
    }
}
