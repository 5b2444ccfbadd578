//! The clients of other scenarios that take part in a run with a standby.

use rand::{RngExt, rngs::StdRng};

use crate::{scenarios::Scenario, workload::Crowd};

/// A random part of the clients of `all_features` and `receipts`, because a run cannot afford all of them.
pub(super) fn few_of_all_features(rng: &mut StdRng) -> Crowd {
    let all = Scenario::AllFeatures.plan(rng.random()).map(|plan| plan.crowd).unwrap_or_default();
    // The stage has two keys with a TTL, and each of those clients needs its own.
    let mut few = Crowd { guarded_workers: 1, timed: all.timed.min(2), pause_ms_max: 600, ..all };
    // The kinds that only some runs have are all kept.
    for count in [
        &mut few.producers,
        &mut few.repeaters,
        &mut few.consumers,
        &mut few.takers,
        &mut few.readers,
        &mut few.waiters,
        &mut few.surface,
        &mut few.tenants,
        &mut few.restorers,
        &mut few.pipeliners,
        &mut few.trimmers,
        &mut few.queues,
        &mut few.keyed_workers,
        &mut few.drills,
        &mut few.cachers,
        &mut few.cross_checkers,
        &mut few.guarded_workers,
        &mut few.record_workers,
    ] {
        *count = (*count).min(2) * usize::from(rng.random_ratio(1, 4));
    }
    few
}
