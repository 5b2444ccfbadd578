//! A worker that takes jobs ahead and in runs, and pipelines their settlements. Unlike the libraries, it goes on with a run
//! after a failure and settles out of order, so the order of a key depends on the server alone.

use rand::RngExt;
use weir_stream::delivery::SettleAction::{Done, Fail, Fatal, Renew, Silent, Unstarted};

use super::consumer::Consumer;
use crate::{
    invariants::receipts::{Attempt, Outcome, Room, Settlement},
    world::pick,
};

/// Runs until the task is aborted.
pub(super) async fn run(mut consumer: Consumer) {
    loop {
        let rng = consumer.rng();
        let slots: usize = *pick(rng, &[0, 1, 1, 1, 2, 4]);
        let ahead = rng.random_range(usize::from(slots == 0)..=7);
        let room = Room { slots, ahead, run: *pick(rng, &[1, 2, 3, 4, 8, 8]) };
        // Workers without the options can share the group.
        let room = rng.random_bool(0.9).then_some(room);
        let buffer = consumer.take(room).await;
        work(&mut consumer, &buffer).await;
    }
}

async fn work(consumer: &mut Consumer, mut buffer: &[Attempt]) {
    while !buffer.is_empty() && consumer.survives().await {
        if consumer.misbehaves(0.2) {
            // A guarded renewal of a follower is early, so the leases of a run can expire at different times.
            let renewals =
                Vec::from_iter(buffer.iter().map(|attempt| consumer.settlement(Renew, &[*attempt])));
            consumer.send_pipelined(&renewals).await;
        }
        if consumer.misbehaves(0.15) {
            let returned = [*pick(consumer.rng(), buffer)];
            consumer.settle(Unstarted, &returned).await;
        }
        let count: usize = *pick(consumer.rng(), &[1, 2, 4, 12, 12]);
        let (finished, rest) = buffer.split_at(count.min(buffer.len()));
        let is_batch = consumer.rng().random_bool(0.3);
        if !(is_batch && commit_together(consumer, finished).await) {
            settle_each(consumer, finished).await;
        }
        buffer = rest;
    }
}

/// Commits all jobs under one guard. Returns whether it succeeded.
async fn commit_together(consumer: &mut Consumer, attempts: &[Attempt]) -> bool {
    let mut settlement = consumer.settlement(Done, attempts);
    if consumer.misbehaves(0.15) {
        settlement.attempts.reverse();
    }
    matches!(consumer.insist(&settlement).await, Outcome::Ok | Outcome::Repeat)
}

/// Pipelines one settlement per job, and then repeats in order those that are unresolved.
async fn settle_each(consumer: &mut Consumer, attempts: &[Attempt]) {
    let mut settlements = Vec::from_iter(attempts.iter().map(|attempt| handle(consumer, *attempt)));
    if consumer.misbehaves(0.15) {
        settlements.reverse();
    }
    let outcomes = consumer.send_pipelined(&settlements).await;
    let mut open = Vec::from_iter(settlements.into_iter().zip(outcomes));
    open.retain(|(_, outcome)| !matches!(outcome, Outcome::Ok | Outcome::Repeat | Outcome::Stale));
    open.sort_by_key(|(settlement, _)| settlement.attempts[0].receipt.fence);
    for (settlement, _) in open {
        if consumer.insist(&settlement).await == Outcome::Early {
            consumer.settle(Unstarted, &settlement.attempts).await;
        }
    }
}

/// Chooses the result of a job.
fn handle(consumer: &mut Consumer, attempt: Attempt) -> Settlement {
    let failure = *pick(consumer.rng(), &[Fail, Fail, Fail, Silent, Unstarted, Fatal]);
    let action = if consumer.misbehaves(0.2) { failure } else { Done };
    consumer.settlement(action, &[attempt])
}
