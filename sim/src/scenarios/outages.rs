//! The faults of the job queue scenarios.

use rand::{Rng, rngs::StdRng};

use crate::{
    faults::{Crash, Cut, Fault, Who},
    world::{Loss, pick},
};

/// A short fault in a cluster of three nodes.
pub(super) fn outage(rng: &mut StdRng, shards: u32) -> Fault {
    let shard = rng.random_range(0..shards);
    let (who, ms) = (Who::draw(rng, 3, shards), rng.random_range(50..600));
    let changes = rng.random_range(0..16);
    let how =
        *pick(rng, &[Crash::Kill, Crash::Power, Crash::KillAtChange(changes), Crash::PowerAtChange(changes)]);
    match rng.random_range(0..12u32) {
        0..4 => Fault::Crash { who, how, down_ms: ms },
        4 | 5 => Fault::PowerLossOfAll { down_ms: (0..3).map(|_| rng.random_range(20..300)).collect() },
        6..9 => {
            let how = Loss::draw(rng);
            Fault::Cut { cut: Cut::draw(rng, how, 3, shards), how, ms: ms + 200 }
        }
        9 => Fault::Pause { who, ms },
        10 => Fault::Transfer { shard },
        _ => Fault::InterruptedInstall { shard, behind_ms: ms + 400, then_ms: ms / 4, how, down_ms: 50 },
    }
}
