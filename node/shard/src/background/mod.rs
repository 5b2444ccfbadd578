//! Tasks that run outside the request path: timeouts, shard initialization, key expiry and freeing large values.
//!
//! The submodules propose due timers and retries (`sweeper`), dead letters and the keys of entries (`payload_work`),
//! held jobs whose fields are on disk (`held_jobs`), jobs that pass refused fan-outs (`fan_outs`), the expiry of
//! deduplication records, and the shrinking of job records (`ended_jobs`).
//! `progress` decides when a write has timed out.

mod ended_jobs;
pub(crate) mod fan_outs;
pub(crate) mod held_jobs;
pub(crate) mod payload_work;
pub(crate) mod progress;
pub(crate) mod record_expiry;
pub(crate) mod sweeper;

use crate::background::progress::Progress;
use crate::metrics::ShardMetrics;
use crate::request::{Answer, Submission, submit};
use crate::state::{Core, TICK};
use std::iter::repeat;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot, watch};
use weir_env::time::{self, Instant};
use weir_env::{Spawn, in_place};
use weir_raft::{Group, GroupStatus};
use weir_stream::transfer::Transfer;
use weir_stream::{Command, Garbage, Machine, Settings, SlotRange};

/// A quorum round starts this long, plus two round trips, before the timeout that needs it.
const CONFIRM_AHEAD: Duration = Duration::from_millis(5);
/// The shortest sleep between two checks.
const TICK_MIN: Duration = Duration::from_millis(1);
/// The most keys that one expiry command deletes.
const EXPIRE_BATCH: usize = 1000;
/// The most keys that are being expired at once. It exceeds the number of commands that clients can queue by
/// default, so that expiry can keep up.
const EXPIRE_ROUND_MAX: usize = 512 * EXPIRE_BATCH;

/// Times out blocked clients and proposals, and wakes group readers when a pending entry can be claimed or a
/// retry is due.
///
/// This task must wait for nothing but its timer, because every other task that waits for a proposal relies
/// on it for the timeout.
pub(crate) async fn run_timeouts(
    core: Arc<Core>,
    group: Group,
    mut progress: Progress,
    writes: mpsc::WeakUnboundedSender<Submission>,
) {
    while writes.upgrade().is_some() {
        let now = Instant::now();
        let (next, next_entries_ms) = {
            let mut state = core.lock();
            state.waiters.expire(now);
            let now_ms = core.clock.now_ms().max(state.machine.last_stamp_ms());
            let (mut due, next_claim_ms) = state.waiters.claims_due(&state.machine, now_ms);
            due.append(&mut state.waiters.take_due_retries(now_ms));
            if !due.is_empty() {
                core.wake_locked(&mut state, &due);
            }
            let next_retry_ms = state.waiters.next_retry_ms().map(|at_ms| at_ms.saturating_sub(now_ms));
            if (state.seen.is_due(now) || state.machine.uses_quotas(core.budget().as_ref()))
                && core.may_propose()
            {
                core.signals.woken.notify_one();
            }
            let is_tracked = core.node.services().is_some_and(|services| services.changes.is_active());
            // This node keeps replying with OOM errors until it has applied a deletion itself, so it must not
            // lag while it is full.
            let is_full = core.is_out_of_memory(&state.machine);
            if is_tracked || is_full || state.waiters.len() > 0 && !core.may_propose() {
                group.expect_readers();
            }
            let ahead =
                |at: Instant| at.checked_sub(CONFIRM_AHEAD + group.quorum_round_trip() * 2).unwrap_or(now);
            let mut confirm_at = state.waiters.confirmation_deadline().map(ahead);
            if confirm_at.take_if(|at| *at <= now).is_some() {
                core.signals.confirmation_due.notify_one();
            }
            (
                state.waiters.next_deadline().into_iter().chain(confirm_at).min(),
                next_claim_ms.into_iter().chain(next_retry_ms).min(),
            )
        };
        progress.extend_deadlines(&core, Instant::now());
        let clients = core.proposals.in_flight().expire(now);
        core.metrics.unknown.add(clients as u64);
        core.proposals.wake_batcher();
        let entries_due = next_entries_ms.map(|ms| now + Duration::from_millis(ms).min(TICK));
        let due = next.into_iter().chain(entries_due).map(|at| at.max(now + TICK_MIN));
        let wake = due.fold(group.next_tick(TICK), Instant::min);
        // A client that blocks with an earlier deadline interrupts the sleep.
        let _ = time::timeout_at!(wake, core.signals.earlier_deadline.notified()).await;
    }
}

/// Deletes expired keys while this node is the leader, even if no client accesses them.
///
/// Expiry shares the write queue with clients. While it is falling behind, each round takes twice as many
/// keys, so it keeps up with any rate at which clients create them.
pub(crate) async fn expire_keys(
    core: Arc<Core>,
    group: Group,
    writes: mpsc::WeakUnboundedSender<Submission>,
) {
    let mut limit = EXPIRE_BATCH;
    while writes.upgrade().is_some() {
        let now_ms = core.clock.now_ms();
        let overdue_ms = |at_ms: u64| at_ms.checked_sub(core.lock().machine.next_due_ms()?);
        if core.serving()
            && let Some(before) = overdue_ms(now_ms)
            && expire_round(&core, &writes, now_ms, limit).await
            && overdue_ms(now_ms).is_some()
        {
            if overdue_ms(core.clock.now_ms()) >= Some(before) {
                limit = (limit * 2).min(EXPIRE_ROUND_MAX);
            }
            time::sleep(TICK_MIN).await;
        } else {
            limit = (limit / 2).max(EXPIRE_BATCH);
            time::sleep_until(group.next_tick(TICK)).await;
        }
    }
}

/// Expires up to `limit` keys. Returns whether there were any and all commands were applied.
async fn expire_round(
    core: &Core,
    writes: &mpsc::WeakUnboundedSender<Submission>,
    now_ms: u64,
    limit: usize,
) -> bool {
    let due_keys = |machine: &Machine| -> Vec<_> {
        let due = |(database, _)| (database, machine.in_database(database).due_keys(now_ms, limit));
        machine.stats_by_database().map(due).filter(|(_, keys)| !keys.is_empty()).collect()
    };
    let due = if limit > EXPIRE_BATCH {
        let view = core.lock().machine.clone();
        in_place(move || due_keys(&view))
    } else {
        due_keys(&core.lock().machine)
    };
    let chunks = due.iter().flat_map(|(database, keys)| keys.chunks(EXPIRE_BATCH).zip(repeat(*database)));
    let commands: Vec<_> = chunks
        .map(|(keys, database)| async move {
            let answer =
                submit(writes, Command::ExpireDue { keys: keys.to_vec() }.in_database(database)).await;
            let applied = matches!(answer, Some(Answer::Reply { .. }));
            if applied {
                core.metrics.expired.add(keys.len() as u64);
            }
            applied
        })
        .collect();
    !due.is_empty() && !futures_util::future::join_all(commands).await.contains(&false)
}

/// Reacts to changes of leadership. When leadership is lost, it redirects the blocked clients. When it is
/// won, it wakes the leader's tasks, and gives a new shard its settings and slots.
pub(crate) async fn follow_leadership(
    core: Arc<Core>,
    mut status: watch::Receiver<GroupStatus>,
    writes: mpsc::WeakUnboundedSender<Submission>,
    slots: Vec<SlotRange>,
    settings: Settings,
) {
    let (mut led, mut gap_ended) = (false, core.clock.gap_ended());
    loop {
        status.borrow_and_update();
        let leads = core.may_propose();
        if led && !leads {
            let mut state = core.lock();
            state.waiters.redirect_leader_clients();
            state.seen = Default::default();
            // Let the batcher redirect the commands that are waiting for a commit.
            core.proposals.wake_batcher();
        }
        let won = leads && !led;
        led = leads;
        if leads && !core.lock().machine.is_founded() {
            let settle = Command::Configure(settings);
            let own = match slots.is_empty() {
                true => Command::Transfer(Transfer::Found),
                false => Command::SetOwnedSlots { ranges: slots.clone() },
            };
            if submit(&writes, settle).await.is_none() || submit(&writes, own).await.is_none() {
                return;
            }
        }
        if won {
            core.alarms.ring_all();
        }
        let changed = async {
            tokio::select! {
                biased;
                changed = status.changed() => changed.is_ok(),
                () = core.clock.known(), if !core.clock.is_known() => true,
                Ok(()) = gap_ended.changed() => {
                    core.alarms.ring_all();
                    true
                }
            }
        };
        if !changed.await {
            return;
        }
    }
}

/// Frees large values on another thread. Each job takes all values that have accumulated.
pub(crate) async fn free_garbage(
    mut garbage: mpsc::UnboundedReceiver<Garbage>,
    spawn: Arc<dyn Spawn>,
    metrics: Arc<ShardMetrics>,
) {
    loop {
        let mut values = Vec::new();
        if garbage.recv_many(&mut values, usize::MAX).await == 0 {
            return;
        }
        metrics.freeing.set(values.len() as u64);
        let (done, freed) = oneshot::channel();
        let free = move || {
            drop(values);
            let _ = done.send(());
        };
        spawn.blocking("free garbage", Box::new(free));
        let _ = freed.await;
        metrics.freeing.set(0);
    }
}
