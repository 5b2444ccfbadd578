//! Appends jobs, schedules others, repeats `XSCHEDULE ADD` before and after a timer fires, and cancels timers.

use std::rc::Rc;

use rand::RngExt;
use weir_resp::Value;

use super::{Outcome, Queue, command, unexpected};
use crate::{
    invariants::queue::{Firing, Timer},
    workload::{Worker, add_command, fields_of, values},
};

/// No jobs are added to a longer backlog, so that even a queue with MAXPENDING 1 drains soon after the faults.
const BACKLOG_MAX: usize = 6;
/// Only this many of the latest timers are repeated or cancelled, so that some are still waiting.
const RECENT_MAX: usize = 4;

/// A timer for which no CANCEL has been sent.
struct Scheduled {
    token: u64,
    add: Vec<String>,
    /// An ADD had an unknown outcome, and may still arrive.
    in_doubt: bool,
}

pub(super) async fn run(mut me: Worker, queue: Rc<Queue>) {
    let mut recent: Vec<Scheduled> = Vec::new();
    while me.again().await {
        // The audits start the clock.
        let room = queue.backlog.get() <= BACKLOG_MAX && queue.clock_ms.get() > 0;
        let chosen = me.client.rng().random_range(0..recent.len().max(1));
        match me.client.rng().random_range(0..10u32) {
            0..3 if room => append(&mut me, &queue).await,
            3..7 if room => {
                recent.push(schedule(&mut me, &queue).await);
                recent.drain(..recent.len().saturating_sub(RECENT_MAX));
            }
            7 | 8 if !recent.is_empty() => {
                let timer = &mut recent[chosen];
                timer.in_doubt |= repeat(&mut me, &queue, &timer.add).await.1;
                me.stage.recorder.count_events("repeated timer adds", 1);
            }
            // CANCEL forgets a fired token, so an ADD that arrives after it would rightly fire again.
            9 if recent.get(chosen).is_some_and(|timer| !timer.in_doubt) => {
                cancel(&mut me, &queue, &recent.remove(chosen)).await
            }
            _ => {}
        }
    }
}

async fn append(me: &mut Worker, queue: &Queue) {
    let tokens: Vec<u64> =
        (0..me.client.rng().random_range(1..=4)).map(|_| me.stage.recorder.token()).collect();
    let commands: Vec<_> = tokens.iter().map(|token| add_command(&queue.key, *token)).collect();
    let Outcome::Applied(ids) = queue.send(me, &commands, false).await.outcome else { return };
    for (reply, token) in ids.iter().zip(tokens) {
        match values::id(reply) {
            Some(id) => _ = queue.history.borrow_mut().added.insert(id, token),
            None => _ = unexpected(me, "XADD", reply),
        }
    }
}

async fn schedule(me: &mut Worker, queue: &Queue) -> Scheduled {
    let (token, delay_ms) = (me.stage.recorder.token(), me.client.rng().random_range(0..600));
    let due_ms_min = queue.clock_ms.get() + delay_ms;
    let when = if me.client.rng().random() { format!("AT {due_ms_min}") } else { format!("IN {delay_ms}") };
    let mut add = command(&format!("XSCHEDULE ADD {} {token} {when}", queue.key));
    add.extend(fields_of(token));
    let (scheduled, in_doubt) = repeat(me, queue, &add).await;
    if !scheduled && !in_doubt {
        unexpected(me, "the first XSCHEDULE ADD of a token", &0);
    }
    queue.history.borrow_mut().timers.insert(token, Timer { due_ms_min, firing: Firing::Expected });
    Scheduled { token, add, in_doubt }
}

async fn cancel(me: &mut Worker, queue: &Queue, timer: &Scheduled) {
    let cancel = command(&format!("XSCHEDULE CANCEL {} {}", queue.key, timer.token));
    let firing = match repeat(me, queue, &cancel).await {
        (false, false) => Firing::Expected,
        (true, _) => Firing::Cancelled,
        (false, true) => Firing::Possible,
    };
    queue.history.borrow_mut().timers.entry(timer.token).and_modify(|timer| timer.firing = firing);
}

/// Sends a command until it gets a reply. Returns whether that was 1, and whether an attempt had an unknown outcome.
async fn repeat(me: &mut Worker, queue: &Queue, command: &[String]) -> (bool, bool) {
    let mut in_doubt = false;
    loop {
        let timed = me.client.rng().random_ratio(1, 4);
        match queue.send(me, &[command.to_vec()], timed).await.outcome {
            Outcome::Applied(replies) => {
                if !matches!(replies[0], Value::Int(0 | 1)) {
                    unexpected(me, "XSCHEDULE", &replies);
                }
                return (replies[0] == Value::Int(1), in_doubt);
            }
            Outcome::Rejected => {}
            Outcome::Unknown => in_doubt = true,
        }
    }
}
