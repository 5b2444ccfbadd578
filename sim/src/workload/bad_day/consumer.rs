//! A worker that takes jobs in batches. It fails them with tracebacks, or commits them under a guard.

use std::{rc::Rc, slice, time::Duration};

use rand::RngExt;
use tokio::time::sleep;
use weir_checker::reply::Fate;
use weir_resp::ErrorKind;

use super::{
    Queue, Shortage, attempt,
    protocol::{self, Attempt},
    take,
};
use crate::{
    invariants::full_queues_drain,
    workload::{
        Worker, command, in_script,
        replies::{conclude, is_out_of_room},
    },
};

/// The time that the handler needs for one job.
const HANDLER_TIME: Duration = Duration::from_millis(1);

/// Runs until the task is aborted.
pub(super) async fn run(mut me: Worker, queue: Rc<Queue>) {
    loop {
        let count = me.client.rng().random_range(10..=30);
        let Some(attempts) = take(&mut me, &queue.key, count).await.filter(|jobs| !jobs.is_empty()) else {
            continue;
        };
        sleep(HANDLER_TIME * attempts.len() as u32).await;
        if queue.handlers_fail.get() {
            fail(&mut me, &queue, &attempts).await;
        } else {
            check_payloads(&me, &queue, &attempts);
            commit(&mut me, &queue.key, &attempts).await;
        }
    }
}

fn check_payloads(me: &Worker, queue: &Queue, attempts: &[Attempt]) {
    for Attempt { job, payload, .. } in attempts {
        let added = protocol::payload(&queue.day, *job);
        if let Err(evidence) = full_queues_drain::check_payload(*job, payload.as_deref(), &added) {
            me.stage.recorder.violation(full_queues_drain::NAME, evidence);
        }
    }
}

/// Makes one attempt. If it is lost, the leases end.
async fn fail(me: &mut Worker, queue: &Queue, attempts: &[Attempt]) {
    let (key, error_bytes, rng) = (&queue.key, queue.day.error_bytes, me.client.rng());
    let with_traceback = |attempt| {
        let action = format!("FAIL ERROR Timeout\n{}", protocol::noise(rng, error_bytes));
        command(&protocol::settle(key, &action, slice::from_ref(attempt)))
    };
    let commands = match error_bytes {
        0 => vec![command(&protocol::settle(key, "FAIL", attempts))],
        _ => attempts.iter().map(with_traceback).collect(),
    };
    if let Some(fate) = me.client.pipeline(key, &commands, |_, _| {}).await
        && conclude(me, "XSETTLE FAIL", fate).await.is_some()
    {
        me.stage.recorder.count_events("failed handlers", attempts.len() as u64);
    }
}

/// Repeats a commit until its outcome is known, and keeps the leases meanwhile.
pub(super) async fn commit(me: &mut Worker, key: &str, attempts: &[Attempt]) {
    let commands = protocol::commit(key, attempts);
    // An application has one way to commit, so each must work by itself.
    let is_script = me.stage.seed.is_multiple_of(2);
    loop {
        let fate = match is_script {
            true => me.client.attempt(key, &in_script(key, &commands)).await,
            false => me.client.transact(key, &commands).await,
        };
        let has_ended = matches!(&fate, Fate::Refused(error)
            if matches!(ErrorKind::of(error), ErrorKind::Stale | ErrorKind::Settled));
        // These commits add a few bytes each, which is far less than the reserve, unless other commits use it too.
        if let Fate::Refused(error) = &fate
            && is_out_of_room(error)
            && me.stage.crowd.bad_day.is_some_and(|day| day.shortage == Shortage::Memory)
            && me.stage.crowd.guarded_workers == 0
        {
            me.stage.recorder.violation(full_queues_drain::NAME, format!("a commit got {error}"));
        }
        if has_ended || conclude(me, "a guarded commit", fate).await.is_some() {
            return;
        }
        attempt(me, key, &protocol::settle(key, "RENEW", attempts)).await;
    }
}
