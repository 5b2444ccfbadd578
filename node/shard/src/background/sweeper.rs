//! The leader's task that proposes a sweep for each stream with timers, timeouts, rates or idle consumers that are due.

use crate::batch::growth::unapplied_bytes_max;
use crate::request::{Answer, Submission, submit};
use crate::state::{Core, State};
use futures_util::future::join_all;
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_env::time::{Duration, sleep};
use weir_stream::delivery::{Cron, DeliveryCommand, DueSweep};
use weir_stream::{Command, Reply, Rule};

/// The most streams of a database in one round.
const STREAMS_MAX: usize = 512;
/// The steps that one round divides among its streams. They take a few milliseconds to apply.
const STEPS_PER_ROUND: usize = 4096;
const STEPS_PER_STREAM_MAX: usize = 1024;
/// The pause after a round that achieved nothing.
const RETRY_AFTER: Duration = Duration::from_millis(100);
/// The shorter pause that applies while a script holds streams. Those streams stay due, so this pause bounds
/// the delay of all others.
const RETRY_HELD_AFTER: Duration = Duration::from_millis(5);
/// How far cluster time may be ahead of both the wall clocks and the log before an idle shard logs it.
const UNLOGGED_MS_MAX: u64 = 800;

pub(crate) async fn run(core: Arc<Core>, writes: mpsc::WeakUnboundedSender<Submission>) {
    while writes.upgrade().is_some() {
        if core.serving() && (core.must_switch_rules() || must_log_time(&core)) {
            // The next log entry carries the time and the switch to the new rules. An idle shard would log none,
            // so submit a no-op.
            submit(&writes, Command::ExpireDue { keys: Vec::new() }).await;
        }
        match core.serving().then(|| due_commands(&core)).flatten() {
            None => core.alarms.sweep.wait(core.clock.now_ms()).await,
            Some(commands) => {
                let mut applied = false;
                let sweep = |command| core.holds.unless_stopped(command, |command| submit(&writes, command));
                for answer in join_all(commands.into_iter().map(sweep)).await {
                    if let Some(Answer::Reply { reply: Reply::Int(fired), .. }) = answer.flatten() {
                        core.metrics.timers_fired.add(fired.unsigned_abs());
                        applied = true;
                    }
                }
                if !applied {
                    sleep(if core.holds.any() { RETRY_HELD_AFTER } else { RETRY_AFTER }).await;
                }
            }
        }
    }
}

/// Whether a restart would lose what this node knows about the time.
///
/// While cluster time is ahead of the wall clocks, a restart of all nodes can recover it only from the logs. And a
/// restarted leader would take a clock step that is not in the log for elapsed time, which refills rates.
fn must_log_time(core: &Core) -> bool {
    let (has_expiry, has_sweeps, logged_ms) = {
        let machine = &core.lock().machine;
        (machine.next_due_ms().is_some(), machine.next_sweep_ms().is_some(), machine.last_stamp_ms())
    };
    let has_stepped = || has_sweeps && !core.clock.steps_between(logged_ms, core.clock.now_ms()).is_empty();
    (has_expiry || has_sweeps)
        && core.clock.now_ms().saturating_sub(logged_ms) > UNLOGGED_MS_MAX
        && (core.clock.time_offset_ms() > UNLOGGED_MS_MAX as i64 || has_stepped())
        && !core.node.space_low()
        && core.node.services().is_some_and(|services| !services.topology.map().pairing.is_read_only())
}

/// Returns the sweeps that are due. If there are none, sets the alarm and returns `None`.
fn due_commands(core: &Core) -> Option<Vec<Command>> {
    let state = core.lock();
    let State { machine, waiters, .. } = &*state;
    let (now_ms, next_ms) = (core.clock.now_ms(), machine.next_sweep_ms());
    if next_ms.is_none_or(|next_ms| next_ms > now_ms) {
        core.alarms.sweep.set(next_ms);
        return None;
    }
    let due = machine.due_sweeps_in(now_ms, STREAMS_MAX, &|slot, key| !core.holds.stops_stream(slot, key));
    let limit = (STEPS_PER_ROUND / due.len().max(1)).clamp(1, STEPS_PER_STREAM_MAX);
    let readers = |one: &DueSweep| {
        one.checks_consumers.then(|| waiters.group_readers(&(one.database, one.key.clone())))
    };
    let (blocked, machine) = (Vec::from_iter(due.iter().map(readers)), machine.clone());
    drop(state);
    let is_full = core.node.space_low() || core.is_out_of_memory(&machine);
    let is_full = is_full && machine.rules().has(Rule::FullNodeHoldsSeries);
    // A timer that fires adds an entry to every index of its stream, unless the node is full.
    let room = core.budget().and_then(|budget| budget.room(&machine)).filter(|_| !is_full);
    let index_bytes = room.map_or(u64::MAX, |room| unapplied_bytes_max(room) / due.len().max(1) as u64);
    // Timers that are due together mostly have the same rule.
    let mut last: Option<(Cron, Option<u64>)> = None;
    let mut next_ms = |cron: &Cron| {
        last.take_if(|(known, _)| known != cron);
        last.get_or_insert_with(|| (cron.clone(), weir_command::cron::next_ms(cron, now_ms))).1
    };
    let command = |(due, blocked): (DueSweep, _)| {
        let limit = machine.sweep_limit_within(&due, now_ms, limit, index_bytes) as u32;
        let occurrences = machine.due_occurrences(&due, now_ms, limit as usize, &mut next_ms);
        let sweep = match occurrences.is_empty() && !is_full {
            true => DeliveryCommand::Sweep { key: due.key, limit, blocked },
            false => DeliveryCommand::SweepSeries {
                key: due.key,
                limit,
                blocked,
                occurrences: (!is_full).then_some(occurrences),
            },
        };
        Command::Delivery(Box::new(sweep)).in_database(due.database)
    };
    Some(due.into_iter().zip(blocked).map(command).collect())
}
