//! Creates the queue, and then cancels, deletes, trims and replays its jobs.

use rand::{RngExt, rngs::StdRng, seq::IteratorRandom};
use tokio::time::sleep;
use weir_resp::ErrorKind;

use super::{
    protocol::{GROUP, OTHER_GROUP},
    queue::Queue,
};
use crate::{
    invariants::records::{JobId, Op, Outcome, Request, State},
    workload::{
        Worker, command,
        replies::{RETRY_AFTER, unexpected},
    },
    world::pick,
};

/// During an upgrade, it waits for the format level that has records.
pub(super) async fn create(me: &mut Worker, queue: &Queue) {
    let (key, rng) = (&queue.key, me.client.rng());
    let lines = [
        format!("XGROUP CREATE {key} {GROUP} 0 MKSTREAM"),
        format!("XGROUP CREATE {key} {OTHER_GROUP} 0"),
        // Ended records may shrink, but their IDs and states outlast the run.
        format!("XCFGSET {key} {}", pick(rng, &["JOBS-BYTES 1000000", "JOBS-BYTES 4096", "JOBS-DURATION 1"])),
        format!("XCFGSET {key} RETAIN-UNACKED {}", pick(rng, &["yes", "no"])),
        format!(
            "XGROUP POLICY {key} {GROUP} ACKWAIT {} BACKOFF {} MAXDELIVER {} DEADLETTER {key}:dead{}{}",
            queue.lease_ms,
            pick(rng, &["0", "10,40", "90"]),
            rng.random_range(1..=3u32),
            if queue.has_keys { " KEYFIELD customer" } else { "" },
            if queue.has_filter { " FILTER kind 1 wanted" } else { "" },
        ),
    ];
    for line in lines {
        me.stage.trace.line(&me.name, &line);
        while let Err(error) = me.client.insist(key, &command(&line)).await {
            match error.kind() {
                ErrorKind::GroupExists => break,
                ErrorKind::NeedsUpgrade => sleep(5 * RETRY_AFTER).await,
                _ => return unexpected(me, &line, &error),
            }
        }
    }
}

/// Returns when the faults have ended. It repeats no request.
pub(super) async fn run(me: &mut Worker, queue: &Queue) {
    me.stage.crowd.pause_ms_max /= 2;
    while me.again().await {
        if let Some(op) = draw(queue, me.client.rng()) {
            queue.send(me, &op).await;
        }
    }
}

/// Returns `None` if no job suits the operation that was drawn.
fn draw(queue: &Queue, rng: &mut StdRng) -> Option<Op> {
    let known = queue.known.borrow();
    let unfinished = known.iter().filter(|(id, record)| **id == record.id && !record.state.is_ended());
    match rng.random_range(0..12u32) {
        0 | 1 => unfinished.choose(rng).map(|(id, _)| Op::Cancel(*id)),
        // This includes aliases and ended jobs.
        2 => known.keys().rev().take(8).choose(rng).map(|id| Op::Cancel(*id)),
        3 | 4 => unfinished.filter_map(|(_, record)| record.entry).choose(rng).map(Op::Delete),
        5 => unfinished.filter_map(|(_, record)| record.entry).min().map(Op::Trim),
        6 => Some(Op::ReadOtherGroup),
        _ => {
            let history = queue.history.borrow();
            let is_dead = |job: JobId| known.get(&job).is_some_and(|record| record.state == State::Dead);
            let mut dead = history.attempts.iter().filter(|attempt| is_dead(attempt.job));
            let attempt =
                dead.rfind(|attempt| !history.requests.iter().any(|one| may_replay(one, attempt.job)));
            attempt.copied().map(Op::Replay)
        }
    }
}

/// A second replay could arrive after the job has succeeded, and would then start a job without a record.
fn may_replay(request: &Request, job: JobId) -> bool {
    matches!(request.op, Op::Replay(attempt) if attempt.job == job)
        && !matches!(request.outcome, Outcome::Rejected)
}
