//! Adds jobs and recurring timers, turns keys and the selection on and off, pauses and resumes, and replays dead letters.
//! After the faults, it waits for the queue to drain.

use std::time::Duration;

use rand::{RngExt, rngs::StdRng};
use tokio::time::{Instant, sleep};
use weir_checker::history::Id;

use super::{Queue, auditor::Audit, deployer::Deployer, overlap::SlowSeries};
use crate::{
    invariants::{
        Breach, blocked_readers_wake, evidence,
        keyed::{History, Job, Key, Kind, Op},
    },
    workload::{Phase, Worker, named},
    world::pick,
};

/// The keys of jobs, with a skew.
const KEYS: [Option<Key>; 8] = [Some(0), Some(0), Some(0), Some(1), Some(1), Some(2), Some(3), None];
/// The priorities of jobs. 9 is invalid.
const PRIORITIES: [Option<u8>; 9] =
    [Some(1), Some(1), Some(2), Some(3), Some(4), Some(5), Some(5), Some(9), None];
/// No jobs are added beyond this many unfinished ones, so that the queue drains soon after the faults.
const BACKLOG_MAX: usize = 12;
/// After the cluster has recovered, all jobs must end within this time.
const DRAIN_MAX: Duration = Duration::from_secs(20);
const DRAIN_POLL: Duration = Duration::from_millis(100);

pub(super) async fn run(me: &mut Worker, queue: &Queue) -> Result<(), Breach> {
    let (mut audit, mut letters) = (Audit::default(), Vec::new());
    let mut slow_series = SlowSeries::beside(&queue.key);
    let mut has_scheduler = false;
    let mut deployer = Deployer::default();
    loop {
        has_scheduler = has_scheduler || queue.filter_audit(me).await;
        if has_scheduler {
            deployer.step(me, queue).await?;
        }
        if has_scheduler {
            slow_series.step(me).await?;
        }
        let mut ops = choose(me.client.rng(), queue, &audit, &mut letters);
        if has_scheduler && let Some(switch) = switch_selection(me.client.rng(), queue) {
            ops.insert(me.client.rng().random_range(0..=ops.len()), switch);
        }
        audit = audit.next(me, queue, &ops).await?;
        letters.extend(audit.letters.iter().map(|(_, id)| *id));
        if !me.again().await && me.stage.phase.get() >= Phase::Healed {
            return drain(me, queue, audit).await?.check_end(me, queue).await;
        }
    }
}

/// The next writes. `letters` are the dead jobs that it has yet to deal with.
fn choose(rng: &mut StdRng, queue: &Queue, audit: &Audit, letters: &mut Vec<Id>) -> Vec<Op> {
    let history = queue.history.borrow();
    let is_keyed = history.keyed_period(audit.sample.at_ms + 1).is_some();
    let room = BACKLOG_MAX.saturating_sub(history.unfinished(u64::MAX).count());
    let mut ops: Vec<Op> = (0..room).map(|_| Op::Add(new_job(rng, queue, &history))).collect();
    for series in queue.series {
        if !audit.timers.contains_key(&series) || rng.random_ratio(1, 12) {
            ops.push(Op::Schedule { series, replace: rng.random() });
        }
    }
    ops.extend(endless_pauses(&history).into_iter().filter(|_| rng.random_bool(0.4)).map(Op::Resume));
    if let Some(id) = letters.pop_if(|_| rng.random_bool(0.6)) {
        let key = history.key_of(id).filter(|_| is_keyed && rng.random_bool(0.4));
        ops.push(if key.is_some() { Op::Resume(key) } else { Op::Replay(id) });
    }
    match rng.random_range(0..20u32) {
        0..4 => {
            let key = pick(rng, &KEYS).filter(|_| is_keyed);
            ops.push(Op::Pause { key, for_ms: rng.random_bool(0.7).then(|| rng.random_range(40..300)) });
        }
        4 | 6 if is_keyed => ops.push(Op::KeysOff),
        5 if queue.uses_keys => ops.push(Op::KeysOn),
        6..16 if queue.uses_keys && !is_keyed => ops.push(Op::KeysOn),
        _ => {}
    }
    ops
}

fn is_selection_on(history: &History) -> bool {
    history.has_selection(u64::MAX, u64::MAX) == Some(true)
}

fn new_job(rng: &mut StdRng, queue: &Queue, history: &History) -> Job {
    // Some keys come and go.
    let key = if rng.random_bool(0.15) { Some(rng.random_range(4..=Key::MAX)) } else { *pick(rng, &KEYS) };
    let kind = match rng.random_range(0..10u32) {
        0 if queue.has_unwanted_jobs && is_selection_on(history) => Kind::Unwanted,
        1 => Kind::Missing,
        2 => Kind::Mailbox,
        3..6 => Kind::Sms,
        _ => Kind::Mail,
    };
    Job { key, priority: *pick(rng, &PRIORITIES), kind, series: None }
}

/// Turns the selection on soon, and sometimes off again.
fn switch_selection(rng: &mut StdRng, queue: &Queue) -> Option<Op> {
    if is_selection_on(&queue.history.borrow()) {
        (!queue.has_unwanted_jobs && rng.random_ratio(1, 20)).then_some(Op::SelectionOff)
    } else {
        rng.random_bool(0.7).then_some(Op::SelectionOn)
    }
}

/// The pauses without FOR that are in force.
fn endless_pauses(history: &History) -> Vec<Option<Key>> {
    let mut paused: Vec<Option<Key>> = Vec::new();
    for (_, op) in &history.ops {
        match *op {
            Op::Pause { key, for_ms: None } => paused.push(key),
            Op::Pause { key, .. } | Op::Resume(key) => paused.retain(|other| *other != key),
            Op::KeysOff => paused.retain(Option::is_none),
            _ => {}
        }
    }
    paused
}

/// Ends the series and the pauses that would not end by themselves. Returns the last audit.
async fn drain(me: &mut Worker, queue: &Queue, mut audit: Audit) -> Result<Audit, Breach> {
    let (since, healed_ms) = (Instant::now(), audit.sample.at_ms);
    let mut watch = blocked_readers_wake::Watch::default();
    loop {
        // An overdue occurrence has to fire first.
        let on_time = audit.timers.iter().filter(|(_, due_ms)| **due_ms >= healed_ms);
        let mut ops: Vec<Op> = on_time.map(|(series, _)| Op::Cancel(*series)).collect();
        ops.extend(to_resume(&queue.history.borrow(), &audit).into_iter().map(Op::Resume));
        audit = audit.next(me, queue, &ops).await?;
        let is_finished = queue.history.borrow().unfinished(u64::MAX).next().is_none();
        if is_finished && !audit.has_work() && audit.timers.is_empty() || since.elapsed() > DRAIN_MAX {
            return Ok(audit);
        }
        // An exhausted job stays pending, and holds up its key, until its dead letter can be written.
        let may_await_restore = !audit.sample.pending.is_empty() && me.stage.reports.borrow().restorers > 0;
        let is_available =
            audit.has_work() && audit.flow.paused_keys == 0 && ops.is_empty() && !may_await_restore;
        let verdict = watch.check_stall(since.elapsed(), is_available, queue.received.get());
        let (flow, pending) = (&audit.flow, &audit.sample.pending);
        named(
            blocked_readers_wake::NAME,
            verdict.map_err(|text| evidence!("{text} ({flow:?}, pending {pending:?})")),
        )?;
        sleep(DRAIN_POLL).await;
    }
}

fn to_resume(history: &History, audit: &Audit) -> Vec<Option<Key>> {
    let may_be_dead = history.limits.pause_on_dead && audit.flow.paused_keys > 0;
    let dead = history.letters.iter().filter(|_| may_be_dead).filter_map(|(_, id)| history.key_of(*id));
    let mut keys: Vec<Option<Key>> = dead.map(Some).chain(endless_pauses(history)).collect();
    keys.sort_unstable();
    keys.dedup();
    keys
}
