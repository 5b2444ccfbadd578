//! A worker that knows nothing of keys: it reads with `>`, and then acknowledges its jobs, fails them, stalls or dies.

use std::{rc::Rc, time::Duration};

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::history::Id;
use weir_resp::Value;

use super::{PATIENCE, Queue, WORK, conclude, protocol, unexpected};
use crate::{
    invariants::{
        blocked_readers_wake,
        keyed::{Op, Sample},
    },
    workload::{Phase, Worker, command},
};

/// Runs until the task is aborted.
pub(super) async fn run(mut me: Worker, queue: Rc<Queue>) {
    me.stage.crowd.pause_ms_max /= 2;
    let mut deaths: u32 = 0;
    while me.again().await || me.stage.phase.get() < Phase::Healed {
        let rng = me.client.rng();
        let block_ms = rng.random_bool(0.75).then(|| rng.random_range(100..400));
        let Some(jobs) = read(&mut me, &queue, deaths, block_ms).await else { continue };
        let rng = me.client.rng();
        let work_ms = match rng.random_range(0..14u32) {
            0 => {
                deaths += 1;
                me.client.disconnect();
                me.stage.recorder.count_events("dead workers", 1);
                continue;
            }
            // The reply races with the timeout.
            1 => queue.ack_wait_ms + rng.random_range(0..30) - 15,
            _ => rng.random_range(0..20),
        };
        let decide = |id| match rng.random_range(0..20u32) {
            0 => Op::GiveUp(id),
            1..5 => Op::Fail(id),
            5..18 if queue.has_failing_key && queue.history.borrow().key_of(id) == Some(0) => Op::Fail(id),
            _ => Op::Ack(id),
        };
        let ops: Vec<Op> = jobs.into_iter().map(decide).collect();
        sleep(Duration::from_millis(work_ms)).await;
        queue.transact(&mut me, &ops, &[]).await;
    }
    // A connection from before a power loss would swallow a long read.
    me.client.disconnect();
    loop {
        if let Some(jobs) = read(&mut me, &queue, deaths, Some(blocked_readers_wake::BLOCK_MS)).await {
            queue.transact(&mut me, &Vec::from_iter(jobs.into_iter().map(Op::Ack)), &[]).await;
        }
    }
}

/// Returns at least one job, or `None`.
async fn read(me: &mut Worker, queue: &Queue, deaths: u32, block_ms: Option<u64>) -> Option<Vec<Id>> {
    let count = me.client.rng().random_range(1..=5);
    let block = block_ms.map(|ms| format!(" BLOCK {ms}")).unwrap_or_default();
    let line =
        format!("XREADGROUP GROUP {WORK} {}.{deaths} COUNT {count}{block} STREAMS {} >", me.name, queue.key);
    let reply = match block_ms {
        Some(ms) => {
            me.client.patience = PATIENCE + Duration::from_millis(ms);
            let fate = me.client.attempt(&queue.key, &command(&line)).await;
            me.client.patience = PATIENCE;
            conclude(me, &line, fate).await?
        }
        None => poll(me, queue, line.clone()).await?,
    };
    let Some(jobs) = protocol::delivered(queue, &reply) else {
        unexpected(me, &line, &reply);
        return None;
    };
    let ids: Vec<String> = jobs.iter().map(Id::to_string).collect();
    me.stage.trace.line(&me.name, format_args!("{line} > [{}]", ids.join(" ")));
    queue.received.set(queue.received.get() + jobs.len());
    Some(jobs).filter(|jobs| !jobs.is_empty())
}

/// Reads without blocking. If there is no job, it records the state that has to explain why.
async fn poll(me: &mut Worker, queue: &Queue, read: String) -> Option<Value> {
    let (sample, mut replies) =
        queue.transact(me, &[], &[read, format!("XINFO FLOW {} {WORK}", queue.key)]).await?;
    if replies[0].is_nil() {
        queue.history.borrow_mut().samples.push(Sample { empty_read: protocol::flow(&replies[1]), ..sample });
    }
    Some(replies.swap_remove(0))
}
