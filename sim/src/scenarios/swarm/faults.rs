//! Draws the faults of a plan.

use rand::{Rng, rngs::StdRng, seq::IndexedRandom};

use super::hazard::{
    Hazard::{self, FullDisk, LongOutage, LostNode, SilentToClients, WrongClocks},
    Hazards, logarithmic,
};
use crate::{
    faults::{Crash, Cut, Damage, Fault, Who, hold::Hold},
    scenarios::plan::Plan,
    world::{Loss, disk::DiskStep, pick, sickness::Sickness},
};

const FAULT_MS_MIN: u64 = 10;
/// The longest faults of a run: below the server's write timeout, above it, and above its deduplication window.
const FAULT_MS_MAX: [u64; 3] = [2500, 12_000, 130_000];
/// No further fault begins after this time, plus half the longest that one may last.
const FAULTS_BEGIN_WITHIN_MS: u64 = 8000;

/// What every kind of fault is drawn from.
struct Draw<'a> {
    rng: &'a mut StdRng,
    nodes: usize,
    shards: u32,
    clock_offset_ms: i64,
    who: Who,
    ms: u64,
}

struct Kind {
    hazards: &'static [Hazard],
    nodes_min: usize,
    draw: fn(Draw<'_>) -> Fault,
}

const fn kind(hazards: &'static [Hazard], nodes_min: usize, draw: fn(Draw<'_>) -> Fault) -> Kind {
    Kind { hazards, nodes_min, draw }
}

const CRASH: &[Hazard] = &[Hazard::Crash];

const KINDS: &[Kind] = &[
    kind(CRASH, 1, |Draw { who, ms, rng, .. }| Fault::Crash { who, how: Crash::draw(rng), down_ms: ms }),
    kind(CRASH, 1, |Draw { who, ms, rng, .. }| {
        let how = Crash::AtStep { step: *pick(rng, &DiskStep::ALL), after: 0, power: rng.random_bool(0.85) };
        Fault::Crash { who, how, down_ms: ms }
    }),
    kind(CRASH, 1, |Draw { who, ms, .. }| Fault::Terminate { who, down_ms: ms }),
    kind(CRASH, 1, |Draw { nodes, ms, rng, .. }| {
        let down_ms = (0..nodes).map(|_| rng.random_range(FAULT_MS_MIN..=ms)).collect();
        if rng.random_bool(0.7) { Fault::PowerLossOfAll { down_ms } } else { Fault::KillAll { down_ms } }
    }),
    kind(CRASH, 3, |Draw { shards, ms, rng, .. }| Fault::InterruptedInstall {
        shard: rng.random_range(0..shards),
        behind_ms: ms,
        then_ms: rng.random_range(0..600),
        how: Crash::draw(rng),
        down_ms: rng.random_range(50..800),
    }),
    kind(CRASH, 1, |Draw { who, ms, rng, .. }| Fault::FailSync {
        who,
        after: rng.random_range(0..20),
        down_ms: ms,
    }),
    kind(&[Hazard::Crash, LostNode], 3, |Draw { who, ms, rng, .. }| match rng.random_range(0..3u32) {
        0 => Fault::Wipe { who, down_ms: ms },
        _ => Fault::Damage { who, what: *pick(rng, &[Damage::FlippedBit, Damage::CutShort]), down_ms: ms },
    }),
    kind(&[FullDisk], 1, |Draw { who, ms, .. }| Fault::DiskFull { who, ms }),
    kind(&[SilentToClients], 1, |Draw { who, ms, rng, .. }| Fault::SlowDisk {
        who,
        delay_ms_max: logarithmic(rng, 10..=800),
        ms,
    }),
    kind(&[], 1, |Draw { who, ms, .. }| Fault::Pause { who, ms }),
    kind(&[SilentToClients], 2, |Draw { nodes, shards, ms, rng, .. }| {
        let how = Loss::draw(rng);
        Fault::Cut { cut: Cut::draw(rng, how, nodes, shards), how, ms }
    }),
    kind(&[SilentToClients], 3, |Draw { shards, rng, .. }| {
        Fault::Hold(Hold::of_deposed_leader(rng.random_range(0..shards), rng))
    }),
    kind(&[SilentToClients], 1, |Draw { ms, rng, .. }| Fault::Delay {
        delay_ms_max: logarithmic(rng, 10..=150),
        ms,
    }),
    kind(&[SilentToClients], 1, |Draw { who, ms, .. }| Fault::StrandRequests { who, ms }),
    kind(&[], 1, |Draw { who, ms, .. }| Fault::Sick { who, sickness: Sickness::Frozen, ms }),
    kind(&[SilentToClients], 3, |Draw { who, ms, rng, .. }| {
        // The first kind loses the node.
        let sickness = Sickness::draw(rng.random_range(1..Sickness::KINDS), rng);
        Fault::Sick { who, sickness, ms }
    }),
    kind(&[WrongClocks], 1, |Draw { who, clock_offset_ms, rng, .. }| {
        let skew_ms = logarithmic(rng, 10..=8000) as i64 * pick(rng, &[1, -1]);
        Fault::ClockJump { who, skew_ms: clock_offset_ms + skew_ms }
    }),
    kind(&[], 2, |Draw { shards, rng, .. }| Fault::Transfer { shard: rng.random_range(0..shards) }),
    kind(&[], 1, |_| Fault::CutClients),
];

/// Adds faults of a few kinds that have none of the `excluded` hazards. They may overlap.
pub(super) fn draw(plan: &mut Plan, excluded: &Hazards, rng: &mut StdRng) {
    let fits = |kind: &&Kind| {
        plan.nodes >= kind.nodes_min && !kind.hazards.iter().any(|hazard| excluded.contains(hazard))
    };
    let possible: Vec<&Kind> = KINDS.iter().filter(fits).collect();
    let count = rng.random_range(1..=4);
    let kinds: Vec<&Kind> = possible.choose_multiple(rng, count).copied().collect();
    let ms_max = match rng.random_range(0..40u32) {
        0 if !excluded.contains(&LongOutage) => FAULT_MS_MAX[2],
        0..10 => FAULT_MS_MAX[1],
        _ => FAULT_MS_MAX[0],
    };
    let mut at_ms = logarithmic(rng, 200..=2000);
    for _ in 0..rng.random_range(1..=8u32) {
        // Every second fault is within a factor of four of the longest, so that a run reaches the thresholds that it can.
        let ms_min = if rng.random() { ms_max / 4 } else { FAULT_MS_MIN };
        let (nodes, shards, clock_offset_ms) = (plan.nodes, plan.shards, plan.clock_offset_ms.into());
        let (who, ms) = (Who::draw(rng, nodes, shards), logarithmic(rng, ms_min..=ms_max));
        let fault = (pick(rng, &kinds).draw)(Draw { rng, nodes, shards, clock_offset_ms, who, ms });
        let lasts_ms = fault.lasts_ms();
        plan.inject(at_ms, fault);
        at_ms += if rng.random_bool(0.3) { lasts_ms / 3 } else { lasts_ms } + logarithmic(rng, 50..=2000);
        if at_ms > FAULTS_BEGIN_WITHIN_MS + ms_max / 2 {
            break;
        }
    }
    plan.work_ms += logarithmic(rng, 500..=4000);
}
