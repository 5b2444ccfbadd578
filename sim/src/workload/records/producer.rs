//! Submits jobs of every kind, and repeats old submissions.

use rand::{RngExt, rngs::StdRng};

use super::queue::Queue;
use crate::{
    invariants::records::{JobId, Op, Rule},
    workload::Worker,
    world::pick,
};

/// Inputs and repeats are drawn from this many of the last submissions, so that most are still unfinished.
const RECENT: usize = 6;
/// The final read returns all records in one reply. Where replies are limited, only repeats follow this many jobs.
const LIMITED_JOBS_MAX: usize = 400;

/// Returns when the faults have ended, and each of its submissions is acknowledged.
pub(super) async fn run(me: &mut Worker, queue: &Queue) {
    me.stage.crowd.pause_ms_max /= 4;
    let mut submitted: Vec<JobId> = Vec::new();
    while me.again().await {
        let is_full = me.stage.limits_replies && queue.history.borrow().submissions.len() >= LIMITED_JOBS_MAX;
        let (rng, recent) = (me.client.rng(), &submitted[submitted.len().saturating_sub(RECENT)..]);
        let id = if !recent.is_empty() && (is_full || rng.random_bool(0.1)) {
            *pick(rng, recent)
        } else {
            queue.prepare(draw_rule(recent, rng), rng)
        };
        queue.insist(me, &Op::Submit(id)).await;
        submitted.push(id);
    }
}

/// Inputs can be aliases, and can occur twice.
fn draw_rule(recent: &[JobId], rng: &mut StdRng) -> Rule {
    let name = u8::from(rng.random_bool(0.2));
    match rng.random_range(0..10u32) {
        0..3 => Rule::Unique(name),
        3..5 => Rule::Debounce(name),
        5..8 => {
            let count = rng.random_range(0..=recent.len().min(4));
            Rule::After((0..count).map(|_| *pick(rng, recent)).collect())
        }
        _ => Rule::None,
    }
}
