//! Reads the whole queue in one transaction at intervals, waits for it to drain after the faults, and runs the checks.
//!
//! Its own group acknowledges only entries that it has recorded, so it sees every entry despite `RETAIN-UNACKED`.

use std::{collections::BTreeSet, time::Duration};

use rand::RngExt;
use tokio::{
    task::JoinHandle,
    time::{Instant, sleep},
};

use super::{AUDIT, Outcome, Queue, command, replies};
use crate::{
    invariants::{
        Breach, attempts_are_bounded, blocked_readers_wake, evidence, idle_consumers_are_removed,
        jobs_end_once, pending_is_bounded,
        queue::{Action, Firing, State},
        retention_follows_acks, retries_are_not_early, timers_fire_once,
    },
    workload::{Phase, Worker, named},
};

/// After the cluster has recovered, all timers must fire and all jobs must end within this time.
const DRAIN_MAX: Duration = Duration::from_secs(15);
/// Entries whose token is a multiple of this stay pending in the auditor's group, so that retention has to leave gaps.
const HOLD_EVERY: u64 = 7;

pub(super) async fn run(me: &mut Worker, queue: &Queue, producer: &JoinHandle<()>) -> Result<(), Breach> {
    let mut state = State::default();
    while me.stage.phase.get() < Phase::Healed || !producer.is_finished() {
        state = audit(me, queue, &state).await?;
        let pause_ms = me.stage.crowd.pause_ms_max * 2 + me.client.rng().random_range(20..100);
        sleep(Duration::from_millis(pause_ms)).await;
    }
    let deliveries =
        || queue.history.borrow().events.iter().filter(|event| event.action == Action::Delivery).count();
    let (since, mut watch) = (Instant::now(), blocked_readers_wake::Watch::default());
    loop {
        state = audit(me, queue, &state).await?;
        named(blocked_readers_wake::NAME, watch.check(since.elapsed(), &queue.policy, &state, deliveries()))?;
        if is_drained(queue, &state) || since.elapsed() > DRAIN_MAX {
            count_events(me, queue, &state);
            return check_end(queue, &state);
        }
        sleep(Duration::from_millis(150)).await;
    }
}

/// Advances the auditor's group over the entries of the `previous` state, and reads and checks the new state.
async fn audit(me: &mut Worker, queue: &Queue, previous: &State) -> Result<State, Breach> {
    let (key, mut commands) = (&queue.key, Vec::new());
    let unacknowledged = unacknowledged(previous);
    if previous.entries.keys().any(|id| *id > previous.audit.cursor) {
        commands.push(command(&format!("XREADGROUP GROUP {AUDIT} auditor STREAMS {key} >")));
    }
    if !unacknowledged.is_empty() {
        commands.push(command(&format!("XACK {key} {AUDIT} {}", unacknowledged.join(" "))));
    }
    commands.extend(replies::state_commands(queue));
    let replies = loop {
        if let Outcome::Applied(replies) = queue.send(me, &commands, true).await.outcome {
            break replies;
        }
    };
    let state = replies::state(queue, &replies).ok_or_else(|| {
        evidence!("an audit got an error or a damaged entry: {replies:?}").against("errors_are_expected")
    })?;
    queue.backlog.set(state.entries.keys().filter(|id| state.work.holds(**id)).count());
    let mut history = queue.history.borrow_mut();
    history.entries.extend(&state.entries);
    named(
        retention_follows_acks::NAME,
        retention_follows_acks::check_kept(queue.retain_unacked, &history, &state),
    )?;
    named(pending_is_bounded::NAME, pending_is_bounded::check(&queue.policy, &state))?;
    Ok(state)
}

/// The IDs that the auditor's group has yet to acknowledge.
fn unacknowledged(state: &State) -> Vec<String> {
    let open = state
        .entries
        .iter()
        .filter(|(id, token)| state.audit.holds(**id) && !token.is_multiple_of(HOLD_EVERY));
    open.map(|(id, _)| id.to_string()).collect()
}

fn is_drained(queue: &Queue, state: &State) -> bool {
    state.timers == 0
        && queue.backlog.get() == 0
        && queue.settling.get() == 0
        && unacknowledged(state).is_empty()
        && idle_consumers_are_removed::check(&queue.stopped.borrow(), state).is_ok()
        && retention_follows_acks::check_dropped(queue.retain_unacked, state).is_ok()
}

fn check_end(queue: &Queue, last: &State) -> Result<(), Breach> {
    let (policy, history) = (&queue.policy, &*queue.history.borrow());
    named(timers_fire_once::NAME, timers_fire_once::check(history, last))?;
    named(
        idle_consumers_are_removed::NAME,
        idle_consumers_are_removed::check(&queue.stopped.borrow(), last),
    )?;
    named(jobs_end_once::NAME, jobs_end_once::check(history, last))?;
    named(attempts_are_bounded::NAME, attempts_are_bounded::check(policy, history, last))?;
    named(retries_are_not_early::NAME, retries_are_not_early::check(policy, history))?;
    named(pending_is_bounded::NAME, pending_is_bounded::check_order(policy, history))?;
    named(retention_follows_acks::NAME, retention_follows_acks::check_dropped(queue.retain_unacked, last))
}

/// Reports what the run has exercised.
fn count_events(me: &Worker, queue: &Queue, last: &State) {
    let (recorder, history) = (&me.stage.recorder, queue.history.borrow());
    let tokens: BTreeSet<u64> = history.entries.values().copied().collect();
    let events = |action| history.events.iter().filter(|event| event.action == action).count();
    let counts = [
        ("jobs", history.entries.len()),
        ("redeliveries", last.redelivered as usize),
        ("unknown acks", events(Action::UnknownAck)),
        ("heartbeats", events(Action::Heartbeat)),
        ("silent releases", events(Action::Return)),
        ("fired timers", history.timers.keys().filter(|token| tokens.contains(token)).count()),
        (
            "cancelled timers",
            history.timers.values().filter(|timer| timer.firing == Firing::Cancelled).count(),
        ),
        ("stopped consumers", queue.stopped.borrow().len()),
        ("dropped entries", history.entries.len() - last.entries.len()),
    ];
    for (name, count) in counts {
        recorder.count_events(name, count as u64);
    }
    for letter in &last.letters {
        recorder.count_events(&format!("dead letters ({})", letter.reason), 1);
    }
}
