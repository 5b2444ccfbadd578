//! A worker. While faults are injected, it also freezes, dies, fails its jobs and fans out. Afterwards it only finishes
//! its jobs.

use std::{rc::Rc, time::Duration};

use rand::RngExt;
use tokio::time::sleep;
use weir_stream::delivery::SettleAction::{self, Done, Fail, Fatal, Renew, Silent, Unstarted};

use super::{
    protocol::{self, GROUP},
    queue::{PATIENCE, Queue, misbehaves},
};
use crate::{
    invariants::records::{Attempt, Op, Rule, Settlement},
    workload::{
        Worker, command,
        replies::{conclude, unexpected},
    },
    world::pick,
};

const BLOCK_MS: u64 = 300;

/// Runs until the task is aborted.
pub(super) async fn run(mut me: Worker, queue: Rc<Queue>) {
    me.stage.crowd.pause_ms_max /= 8;
    loop {
        me.again().await;
        let token = me.stage.recorder.token();
        let mut attempts = take(&mut me, &queue, token).await;
        while attempts.is_empty() || misbehaves(&mut me, 0.1) {
            attempts = take(&mut me, &queue, token).await;
        }
        let batch = if misbehaves(&mut me, 0.4) { 1 } else { attempts.len() };
        for attempts in attempts.chunks(batch) {
            work(&mut me, &queue, attempts).await;
        }
    }
}

async fn take(me: &mut Worker, queue: &Queue, token: u64) -> Vec<Attempt> {
    let (key, count) = (&queue.key, me.client.rng().random_range(1..=4u32));
    let line = format!("XTAKE {key} {GROUP} {} COUNT {count} BLOCK {BLOCK_MS} TOKEN {token}", me.name);
    me.client.patience = PATIENCE + Duration::from_millis(BLOCK_MS);
    let fate = me.client.attempt(key, &command(&line)).await;
    let Some(reply) = conclude(me, &line, fate).await else { return Vec::new() };
    let Some(attempts) = protocol::attempts(&reply) else {
        unexpected(me, &line, &reply);
        return Vec::new();
    };
    let shown = Vec::from_iter(attempts.iter().map(|one| format!("job {} {}", one.job, one.receipt)));
    me.stage.trace.line(&me.name, format_args!("{line} > [{}]", shown.join(", ")));
    queue.history.borrow_mut().attempts.extend(&attempts);
    attempts
}

async fn work(me: &mut Worker, queue: &Queue, attempts: &[Attempt]) {
    // The manager rarely hits the short time for which a job runs.
    if misbehaves(me, 0.1) {
        let job = pick(me.client.rng(), attempts).job;
        queue.send(me, &Op::Cancel(job)).await;
    }
    if misbehaves(me, 0.05) {
        return me.client.disconnect();
    }
    if misbehaves(me, 0.04) {
        let removal = Op::RemoveConsumer(me.name.clone());
        queue.send(me, &removal).await;
    }
    if misbehaves(me, 0.3) {
        sleep(Duration::from_millis(me.client.rng().random_range(0..2 * queue.lease_ms))).await;
    }
    // The worker goes on even if it learns that it has lost the lease.
    if misbehaves(me, 0.15) {
        settle(me, queue, Renew, attempts).await;
    }
    if misbehaves(me, 0.08) {
        queue.send(me, &Op::Ack(attempts[0])).await;
    }
    let failure = *pick(me.client.rng(), &[Fail, Fail, Fatal, Fatal, Silent, Unstarted]);
    let action = if misbehaves(me, 0.3) { failure } else { Done };
    if !settle(me, queue, action, attempts).await {
        settle(me, queue, Silent, attempts).await;
    }
}

/// Returns `false` if a guard failed.
async fn settle(me: &mut Worker, queue: &Queue, action: SettleAction, attempts: &[Attempt]) -> bool {
    let is_guarded = me.client.rng().random_bool(if action == Done { 0.6 } else { 0.25 });
    let has_notes = me.client.rng().random_bool(0.7);
    let mut children = Vec::new();
    if is_guarded && action == Done && misbehaves(me, 0.15) {
        let rng = me.client.rng();
        children.extend([Rule::None, Rule::None, Rule::Unique(0)].map(|rule| queue.prepare(rule, rng)));
        children.push(queue.prepare(Rule::After(children.clone()), rng));
    }
    queue
        .insist(
            me,
            &Op::Settle(Settlement { action, is_guarded, has_notes, attempts: attempts.to_vec(), children }),
        )
        .await
}
