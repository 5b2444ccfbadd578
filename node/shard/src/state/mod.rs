//! The state that a replica's tasks share.
//!
//! [`Core`] holds the state machine under its lock. Its other parts each have a submodule and their own
//! synchronization. This file has the operations that involve several parts.

pub(crate) mod alarm;
mod applied;
pub(crate) mod capture;
pub(crate) mod fences;
pub(crate) mod holds;
pub(crate) mod in_flight;
mod last_calls;
pub(crate) mod lineage;
mod lock;
mod node;
pub(crate) mod planted_replies;
mod proposals;
pub(crate) mod receipts;
mod refused_fan_outs;
mod refused_ids;
pub(crate) mod seen;
mod status;

use crate::blocking::{AwaitedKey, Waiter, WaiterKind, Waiters, awaited};
use crate::memory::budget::ReplicaBookkeeping;
use crate::memory::followers::FollowerLimit;
use crate::memory::open_blocks::{Excess, Sealing};
use crate::metrics::ShardMetrics;
use crate::payloads::Payloads;
use crate::planted;
use crate::request::Answer;
use crate::request::gate::Gate;
use crate::request::sessions::Sessions;
use crate::state::alarm::Alarms;
use crate::state::applied::Applied;
use crate::state::fences::Fences;
use crate::state::holds::Holds;
use crate::state::lineage::Lineage;
use crate::state::lock::Lock;
use crate::state::node::NodeContext;
use crate::state::proposals::Proposals;
use crate::state::receipts::Receipts;
use crate::state::refused_fan_outs::RefusedFanOuts;
use crate::state::refused_ids::RefusedIds;
use crate::state::seen::SeenTimes;
use crate::state::status::Status;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::Arc;
use tokio::sync::{Notify, mpsc, watch};
use weir_cluster::clock::StampClock;
use weir_env::time::{Duration, Instant};
use weir_raft::{GroupStatus, NodeId};
use weir_stream::{Budget, Garbage, Machine, MemoryLimit};

/// How often the background tasks check for timeouts and expired keys if nothing is due earlier.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// The state that all tasks of one replica share.
pub(crate) struct Core {
    /// The state machine and its blocked clients. One lock covers both, so that no client misses a wake-up (ADR 0005).
    state: Lock<State>,
    /// The batches that this replica has proposed and that have no outcome yet.
    pub(crate) proposals: Proposals,
    /// The writes that this node has forwarded to the leader and watches for in its own log.
    pub(crate) receipts: Receipts,
    pub(crate) fences: Fences,
    pub(crate) sessions: Sessions,
    /// The keys on which writes must wait for a long script.
    pub(crate) holds: Holds,
    /// Pauses commands on the slots that a migration is about to hand over.
    pub(crate) gate: Gate,
    /// How much of the log is applied.
    pub(crate) applied: Applied,
    /// The stream entries on disk, and this replica's share of the node's memory.
    pub(crate) payloads: Arc<Payloads>,
    /// This replica's part of the node's bookkeeping.
    pub(crate) bookkeeping: ReplicaBookkeeping,
    pub(crate) sealing: Sealing,
    /// The replica's Raft role, and whether it is initialized or stopped.
    pub(crate) status: Status,
    /// The cluster clock, which provides the timestamps of batches.
    pub(crate) clock: Arc<StampClock>,
    /// Takes deleted values that are too large to free under the lock.
    pub(crate) garbage: GarbageQueue,
    /// Wakes the tasks that work for blocked clients.
    pub(crate) signals: WaiterSignals,
    /// Wakes the leader's background tasks.
    pub(crate) alarms: Alarms,
    pub(crate) refused_fan_outs: RefusedFanOuts,
    pub(crate) refused_ids: RefusedIds,
    /// The node's settings and services.
    pub(crate) node: NodeContext,
    pub(crate) metrics: Arc<ShardMetrics>,
}

/// Notifications for the three tasks that act on behalf of blocked clients.
#[derive(Default)]
pub(crate) struct WaiterSignals {
    /// Wakes the timeout task, because a client's deadline or a retry may be due before the task's next check.
    pub(crate) earlier_deadline: Notify,
    /// Wakes the reader, because blocked clients need a quorum round before they may time out.
    pub(crate) confirmation_due: Notify,
    /// Wakes the batcher, because there are woken clients or the seen times of empty polls to propose.
    pub(crate) woken: Notify,
}

/// The queue of the task that frees large values. It is closed when the replica stops.
pub(crate) struct GarbageQueue(Mutex<Option<mpsc::UnboundedSender<Garbage>>>);

impl GarbageQueue {
    /// Queues a value to be freed. If the task has exited, frees the value on this thread and returns
    /// `false`.
    pub(crate) fn send(&self, garbage: Garbage) -> bool {
        self.0.lock().as_ref().is_some_and(|queue| queue.send(garbage).is_ok())
    }
}

/// The data under the state lock: the state machine, the clients that are blocked on it, and the seen times
/// of consumers that are not logged yet.
pub(crate) struct State {
    pub(crate) machine: Machine,
    pub(crate) lineage: Lineage,
    pub(crate) waiters: Waiters,
    pub(crate) seen: SeenTimes,
}

/// A guard for the state lock. It records how long the lock was held, because all other work of the shard
/// stalls for that time.
pub(crate) struct StateGuard<'a> {
    state: MutexGuard<'a, State>,
    since: Instant,
    metrics: &'a ShardMetrics,
}

impl Deref for StateGuard<'_> {
    type Target = State;
    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for StateGuard<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for StateGuard<'_> {
    fn drop(&mut self) {
        self.metrics.stall_time.time(self.since.elapsed());
    }
}

impl Core {
    pub(crate) fn new(
        clock: Arc<StampClock>,
        space_low: watch::Receiver<bool>,
        garbage: mpsc::UnboundedSender<Garbage>,
        waiters_max: usize,
        metrics: Arc<ShardMetrics>,
        payloads: Arc<Payloads>,
    ) -> Self {
        Core {
            state: Lock::new(State {
                machine: Machine::new(),
                lineage: Lineage::default(),
                waiters: Waiters::new(waiters_max, payloads.cache.0.blocked_clients.clone()),
                seen: SeenTimes::default(),
            }),
            proposals: Proposals::default(),
            receipts: Receipts::default(),
            fences: Fences::default(),
            sessions: Sessions::default(),
            holds: Holds::default(),
            gate: Gate::default(),
            applied: Applied::new(),
            bookkeeping: ReplicaBookkeeping::new(payloads.cache.0.bookkeeping.clone()),
            payloads,
            sealing: Sealing::default(),
            status: Status::default(),
            clock,
            garbage: GarbageQueue(Mutex::new(Some(garbage))),
            signals: WaiterSignals::default(),
            alarms: Alarms::default(),
            refused_fan_outs: RefusedFanOuts::default(),
            refused_ids: RefusedIds::default(),
            node: NodeContext::new(space_low),
            metrics,
        }
    }

    /// Locks the state.
    pub(crate) fn lock(&self) -> StateGuard<'_> {
        let state = self.state.lock();
        StateGuard { state, since: Instant::now(), metrics: &self.metrics }
    }

    /// Stores the status of the Raft group once the group has started.
    pub(crate) fn attach(&self, status: watch::Receiver<GroupStatus>) {
        let _ = self.payloads.status.set(status.clone());
        self.status.attach(status);
    }

    /// Returns the node's memory budget, or `None` if no replica has `maxmemory` and the disk is not full. It has no more
    /// room than the shard's fullest healthy replica.
    pub(crate) fn budget(&self) -> Option<Budget> {
        const UNLIMITED: MemoryLimit = MemoryLimit { bytes_max: 1 << 56, bytes_elsewhere: 0, evicts: true };
        let is_disk_full = self.node.space_low();
        let followers = self.node.follower_limits.lock().clone();
        let is_capped = is_disk_full || !followers.is_empty();
        let memory = self.payloads.memory_limit().or_else(|| is_capped.then_some(UNLIMITED))?;
        let mut budget = self.bookkeeping.budget(memory, self.payloads.cache.reserve_bytes());
        if !followers.is_empty() {
            budget.memory.bytes_elsewhere += self.follower_excess_bytes();
        }
        for (_, follower) in followers {
            let pinned_bytes = self.payloads.cache.pinned_bytes();
            budget = follower.fit(budget, pinned_bytes.saturating_sub(self.bookkeeping.node_bytes()));
        }
        Some(if is_disk_full { self.fit_to_full_disk(budget) } else { budget })
    }

    /// How much less room the shard's fullest healthy follower has than this node.
    pub(crate) fn follower_excess_bytes(&self) -> u64 {
        self.fullest_follower().map_or(0, |(bytes, _)| bytes)
    }

    /// The healthy follower with the least room, and how much less that is than this node's.
    pub(crate) fn fullest_follower(&self) -> Option<(u64, NodeId)> {
        let (cache, followers) = (&self.payloads.cache, self.node.follower_limits.lock());
        let maxmemory = cache.maxmemory().filter(|_| !followers.is_empty())?;
        let (own, reserve_bytes) = (cache.node_memory(), cache.reserve_bytes());
        let excesses =
            followers.iter().map(|(node, one)| (one.excess_bytes(own, maxmemory, reserve_bytes), *node));
        excesses.max().filter(|(bytes, _)| *bytes > 0)
    }

    /// How much of its `open_bytes` this shard should seal.
    pub(crate) fn open_excess(&self, open_bytes: u64) -> Option<Excess> {
        let (cache, followers) = (&self.payloads.cache, &self.node.follower_limits);
        cache.open_excess(open_bytes, |maxmemory| {
            let (own, reserve_bytes) = (cache.node_memory(), cache.reserve_bytes());
            let excess = |(_, one): &(NodeId, FollowerLimit)| {
                one.for_sealing(maxmemory).excess_bytes(own, maxmemory, reserve_bytes)
            };
            followers.lock().iter().map(excess).max().unwrap_or(0)
        })
    }

    /// Wakes the sealing task if this shard should seal some of its `open_bytes`.
    pub(crate) fn request_sealing(&self, open_bytes: u64) {
        if open_bytes > 0 && self.open_excess(open_bytes).is_some() && self.status.is_ready_leader() {
            self.sealing.needed.notify_one();
        }
    }

    /// Whether writes that add data get OOM if the shard has this state.
    pub(crate) fn is_out_of_memory(&self, machine: &Machine) -> bool {
        self.budget().is_some_and(|budget| budget.room(machine).is_none())
    }

    /// Updates this replica's share of the node's memory totals, and returns the statistics of `machine`.
    pub(crate) fn observe_memory(&self, machine: &Machine) -> weir_stream::Stats {
        let stats = machine.stats();
        self.payloads.observe(stats);
        self.bookkeeping.observe(machine.bookkeeping(), stats.groups, machine.rules());
        self.bookkeeping.observe_growth(stats.memory_bytes - stats.sealed_bytes);
        self.request_sealing(stats.open_bytes);
        stats
    }

    /// Whether `machine` uses less memory than the node's totals say.
    pub(crate) fn has_freed_memory(&self, machine: &Machine) -> bool {
        let unsealed_bytes = |stats: weir_stream::Stats| stats.memory_bytes - stats.sealed_bytes;
        unsealed_bytes(machine.stats()) < unsealed_bytes(*self.payloads.stats.lock())
    }

    /// Replies to all waiting clients and frees the data. Call it after the Raft group has shut down and the
    /// queues are closed.
    pub(crate) fn release(&self) {
        self.metrics.unknown.add(self.proposals.in_flight().abandon() as u64);
        self.receipts.abandon(u64::MAX, u64::MAX);
        let mut state = self.lock();
        state.waiters.redirect_all();
        let machine = std::mem::take(&mut state.machine);
        self.observe_memory(&state.machine);
        drop(state);
        self.garbage.send(machine.discard());
        *self.garbage.0.lock() = None;
        self.proposals.wake_batcher();
    }

    /// Whether this replica may propose: it is a ready leader with a quorum, it has not stopped, and it knows the cluster
    /// time, which a batch needs for its timestamp.
    pub(crate) fn may_propose(&self) -> bool {
        !self.status.is_stopped() && self.status.is_ready_leader() && self.clock.is_running()
    }

    /// Whether this replica accepts the commands of clients: it may propose, and the shard is initialized.
    pub(crate) fn serving(&self) -> bool {
        self.status.is_initialized() && self.may_propose()
    }

    /// Returns the time at which a read of the applied state would run now.
    pub(crate) fn now_ms(&self) -> u64 {
        self.time_of(&self.lock().machine, self.clock.now_ms())
    }

    /// Returns the time at which a read of `machine` runs if the cluster clock shows `clock_ms`. A standby
    /// uses the time of its primary.
    pub(crate) fn time_of(&self, machine: &Machine, clock_ms: u64) -> u64 {
        if !machine.has_primary_time() || self.clock.start_epoch() > machine.clock_start().epoch {
            // The shard uses its own cluster's clock. That includes a promoted standby whose shard has not
            // logged the promotion yet, because the clock then already continues from the primary's time.
            clock_ms.max(machine.last_stamp_ms())
        } else if planted::standby_shows_expired_keys() {
            machine.last_stamp_ms()
        } else {
            machine.time_at(clock_ms)
        }
    }

    /// Updates the cluster clock from this shard's log. It passes on the last promotion that `machine` has
    /// logged, and then `stamp_ms` as a lower bound for cluster time. The clock ignores that bound if it
    /// knows of a later promotion, because a promotion can set time back.
    pub(crate) fn note_time(&self, machine: &Machine, stamp_ms: u64) {
        let start = machine.clock_start();
        self.clock.start_at(start);
        self.clock.saw_since(start.epoch, stamp_ms);
    }

    /// Blocks a client, and wakes the timeout task if the client needs attention soon.
    ///
    /// The caller must have held the state lock since the command found nothing, or the client could miss a
    /// wake-up.
    pub(crate) fn park(&self, state: &mut State, waiter: Waiter) {
        if self.status.is_stopped() {
            return waiter.sender.send(Answer::Moved);
        }
        let needs_timer = waiter.park.deadline.is_some_and(|at| at <= Instant::now() + TICK * 2)
            || !waiter.kind.claims().is_empty();
        let retry_ms = state.waiters.next_retry_ms();
        let group_read = match &waiter.kind {
            WaiterKind::Taker(command) if state.machine.stats().retries > 0 => {
                command.awaits().map(|awaits| (awaits, awaited(command).collect::<Vec<_>>()))
            }
            _ => None,
        };
        state.waiters.park(waiter);
        if let Some((awaits, keys)) = group_read {
            keys.iter().for_each(|key| state.waiters.watch_retries(&state.machine, key, &awaits));
        }
        if needs_timer || state.waiters.next_retry_ms() != retry_ms {
            self.signals.earlier_deadline.notify_one();
        }
    }

    /// Wakes the clients that are blocked on `keys`. An XREAD gets its reply at once. XREADGROUP and pops
    /// change the state, so the batcher proposes them again.
    pub(crate) fn wake(&self, keys: &BTreeSet<AwaitedKey>) {
        self.wake_locked(&mut self.lock(), keys);
    }

    /// Does the same as [`Core::wake`], for a caller that already holds the state lock.
    pub(crate) fn wake_locked(&self, state: &mut State, keys: &BTreeSet<AwaitedKey>) {
        let now_ms = self.time_of(&state.machine, self.clock.now_ms());
        let State { machine, waiters, .. } = state;
        let retry_ms = waiters.next_retry_ms();
        if waiters.wake(machine, now_ms, keys) {
            self.signals.woken.notify_one();
        }
        if waiters.next_retry_ms().is_some_and(|at_ms| retry_ms.is_none_or(|before_ms| at_ms < before_ms)) {
            self.signals.earlier_deadline.notify_one();
        }
    }
}
