//! The state that a replica's tasks share.
//!
//! The submodules are parts of [`Core`], such as the proposals in flight and the receipts of forwarded writes.

pub(crate) mod alarm;
pub(crate) mod capture;
pub(crate) mod holds;
pub(crate) mod in_flight;
pub(crate) mod planted_replies;
pub(crate) mod receipts;
pub(crate) mod seen;

use crate::blocking::{AwaitedKey, Waiter, WaiterKind, Waiters, awaited};
use crate::memory::reply_limit;
use crate::metrics::ShardMetrics;
use crate::payloads::Payloads;
use crate::planted;
use crate::request::Answer;
use crate::request::coalesce::Workers;
use crate::request::gate::Gate;
use crate::services::{EventSink, Services};
use crate::state::alarm::Alarm;
use crate::state::capture::Capture;
use crate::state::holds::Holds;
use crate::state::in_flight::InFlight;
use crate::state::receipts::Receipts;
use crate::state::seen::SeenTimes;
use parking_lot::{Mutex, MutexGuard};
use std::collections::BTreeSet;
use std::ops::{Deref, DerefMut};
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::{Notify, mpsc, watch};
use weir_cluster::clock::StampClock;
use weir_cluster::level::Level;
use weir_env::in_place;
use weir_env::time::{Duration, Instant};
use weir_raft::GroupStatus;
use weir_stream::{Garbage, Machine, ReplyLimit};

/// How long a task waits for a shard's lock before it hands its thread's other tasks over.
const LOCK_WAIT: Duration = Duration::from_millis(2);
/// How often deadlines are checked when nothing earlier is due.
pub(crate) const TICK: Duration = Duration::from_millis(100);

/// What the tasks of one shard share.
pub(crate) struct Core {
    /// The machine and its parked readers change together: one lock.
    state: Mutex<State>,
    pub(crate) in_flight: Mutex<InFlight>,
    pub(crate) receipts: Receipts,
    pub(crate) holds: Holds,
    pub(crate) gate: Gate,
    /// The batcher locks it to propose, and a [`WritePause`](crate::WritePause) to stop that.
    pub(crate) proposing: Arc<tokio::sync::Mutex<()>>,
    pub(crate) capture: Capture,
    pub(crate) payloads: Arc<Payloads>,
    /// Held during a round of eviction, so that no block is written twice.
    pub(crate) evicting: tokio::sync::Mutex<()>,
    /// Rung when a proposal ended, so that the next batch may leave.
    proposal_ended: Notify,
    /// Commands of proposals that ended since the batcher last asked.
    pub(crate) answered: AtomicUsize,
    pub(crate) workers: Workers,
    pub(crate) applied: watch::Sender<u64>,
    /// Consensus status, known once the group runs.
    status: OnceLock<watch::Receiver<GroupStatus>>,
    pub(crate) clock: Arc<StampClock>,
    pub(crate) space_low: watch::Receiver<bool>,
    /// Large values on their way out; freed in slices by a task of their own.
    pub(crate) garbage: GarbageQueue,
    /// Rung when a client parks that may have to be ended before anybody else.
    pub(crate) earlier_deadline: Notify,
    /// Asks for a quorum round that lets blocked clients time out.
    pub(crate) confirmation_due: Notify,
    /// Rung when parked takers may now be served, for the batcher, which proposes them again.
    pub(crate) woken: Notify,
    /// Wake the leader's tasks in `sweeper.rs` and `payload_work.rs`.
    pub(crate) sweep_alarm: Alarm,
    pub(crate) letter_alarm: Alarm,
    pub(crate) admission_alarm: Alarm,
    /// Set once the node has started.
    pub(crate) services: OnceLock<Services>,
    /// The shard has applied its first entries.
    founded: AtomicBool,
    stopped: AtomicBool,
    pub(crate) metrics: Arc<ShardMetrics>,
}

/// Feeds the task that frees large values, until the replica stops.
pub(crate) struct GarbageQueue(Mutex<Option<mpsc::UnboundedSender<Garbage>>>);

impl GarbageQueue {
    /// Returns `false` if the task has exited, in which case the caller has freed the value.
    pub(crate) fn send(&self, garbage: Garbage) -> bool {
        self.0.lock().as_ref().is_some_and(|queue| queue.send(garbage).is_ok())
    }
}

/// Applied state and those who wait for it to change.
pub(crate) struct State {
    pub(crate) machine: Machine,
    pub(crate) waiters: Waiters,
    pub(crate) seen: SeenTimes,
}

/// The state, held. Others wait meanwhile, so the time is counted.
pub(crate) struct Held<'a> {
    state: MutexGuard<'a, State>,
    since: Instant,
    metrics: &'a ShardMetrics,
}

impl Deref for Held<'_> {
    type Target = State;
    fn deref(&self) -> &State {
        &self.state
    }
}

impl DerefMut for Held<'_> {
    fn deref_mut(&mut self) -> &mut State {
        &mut self.state
    }
}

impl Drop for Held<'_> {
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
            state: Mutex::new(State {
                machine: Machine::new(),
                waiters: Waiters::new(waiters_max),
                seen: SeenTimes::default(),
            }),
            in_flight: Mutex::default(),
            receipts: Receipts::default(),
            holds: Holds::default(),
            gate: Gate::default(),
            proposing: Arc::default(),
            capture: Capture::default(),
            payloads,
            evicting: tokio::sync::Mutex::default(),
            proposal_ended: Notify::new(),
            answered: AtomicUsize::new(0),
            workers: Workers::default(),
            applied: watch::channel(0).0,
            status: OnceLock::new(),
            clock,
            space_low,
            garbage: GarbageQueue(Mutex::new(Some(garbage))),
            stopped: AtomicBool::new(false),
            earlier_deadline: Notify::new(),
            confirmation_due: Notify::new(),
            woken: Notify::new(),
            sweep_alarm: Alarm::default(),
            letter_alarm: Alarm::default(),
            admission_alarm: Alarm::default(),
            services: OnceLock::new(),
            founded: AtomicBool::new(false),
            metrics,
        }
    }

    pub(crate) fn lock(&self) -> Held<'_> {
        // A long command may hold the lock. Waiting for it must not stop the other shards and the heartbeats.
        let state = self.state.try_lock_for(LOCK_WAIT).unwrap_or_else(|| in_place(|| self.state.lock()));
        Held { state, since: Instant::now(), metrics: &self.metrics }
    }

    pub(crate) fn attach(&self, status: watch::Receiver<GroupStatus>) {
        let _ = self.payloads.status.set(status.clone());
        let attached = self.status.set(status);
        assert!(attached.is_ok(), "a shard has one group");
    }

    /// From now on nothing is proposed, read or parked.
    pub(crate) fn mark_stopped(&self) {
        self.stopped.store(true, Ordering::Release);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Whether neither the replica nor its group has stopped.
    pub(crate) fn is_running(&self) -> bool {
        !self.is_stopped() && self.status.get().is_none_or(|status| status.borrow().stopped.is_none())
    }

    /// Replies to all waiting clients and frees the data. The group has shut down and the queues are closed.
    pub(crate) fn release(&self) {
        self.metrics.unknown.add(self.in_flight.lock().abandon() as u64);
        self.receipts.abandon();
        let mut state = self.lock();
        state.waiters.end_all();
        let machine = std::mem::take(&mut state.machine);
        self.payloads.observe(state.machine.stats());
        drop(state);
        self.garbage.send(machine.discard());
        *self.garbage.0.lock() = None;
        self.proposal_ended();
    }

    /// Leader, ready, a quorum answers, and there is a clock to stamp by: new writes may be proposed.
    pub(crate) fn may_propose(&self) -> bool {
        self.clock.is_known()
            && !self.is_stopped()
            && self.status.get().is_some_and(|s| {
                let s = s.borrow();
                let has_quorum = planted::quorum_is_alive(s.quorum_alive);
                s.is_leader && planted::leader_is_ready(s.ready && has_quorum)
            })
    }

    /// The term, if the group runs.
    pub(crate) fn term(&self) -> u64 {
        self.status.get().map_or(0, |status| status.borrow().term)
    }

    /// May propose, and the shard is initialized.
    pub(crate) fn serving(&self) -> bool {
        self.founded.load(Ordering::Acquire) && self.may_propose()
    }

    pub(crate) fn space_low(&self) -> bool {
        *self.space_low.borrow()
    }

    pub(crate) fn applied(&self) -> u64 {
        *self.applied.borrow()
    }

    pub(crate) fn watch_applied(&self) -> watch::Receiver<u64> {
        self.applied.subscribe()
    }

    pub(crate) fn now_ms(&self) -> u64 {
        self.time_of(&self.lock().machine, self.clock.now_ms())
    }

    /// The time at which `machine` is read when the cluster clock shows `clock_ms`. On a standby, it is the primary's.
    pub(crate) fn time_of(&self, machine: &Machine, clock_ms: u64) -> u64 {
        if !machine.has_primary_time() || self.clock.start_epoch() > machine.clock_start().epoch {
            // After a promotion that this shard has yet to log, the clock shows the primary's time already.
            clock_ms.max(machine.last_stamp_ms())
        } else if planted::standby_shows_expired_keys() {
            machine.last_stamp_ms()
        } else {
            machine.time_at(clock_ms)
        }
    }

    /// Tells the clock what the log has shown about the time.
    pub(crate) fn note_time(&self, machine: &Machine, stamp_ms: u64) {
        let start = machine.clock_start();
        self.clock.start_at(start);
        self.clock.saw_since(start.epoch, stamp_ms);
    }

    /// Returns when a proposal ended, or leadership was lost, since the last call.
    pub(crate) async fn wait_proposal_ended(&self) {
        self.proposal_ended.notified().await;
    }

    /// How many commands were answered since the last call.
    pub(crate) fn take_answered(&self) -> usize {
        self.answered.swap(0, Ordering::Relaxed)
    }

    pub(crate) fn proposal_ended(&self) {
        self.proposal_ended.notify_one();
    }

    /// Parks a reader, under the lock that its state was read with.
    pub(crate) fn park(&self, state: &mut State, waiter: Waiter) {
        if self.is_stopped() {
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
            self.earlier_deadline.notify_one();
        }
    }

    /// Serves parked plain readers at once; takers are proposed again by the batcher.
    pub(crate) fn wake(&self, keys: &BTreeSet<AwaitedKey>) {
        self.wake_locked(&mut self.lock(), keys);
    }

    /// As [`Core::wake`], for a caller that holds the lock.
    pub(crate) fn wake_locked(&self, state: &mut State, keys: &BTreeSet<AwaitedKey>) {
        let now_ms = self.time_of(&state.machine, self.clock.now_ms());
        let State { machine, waiters, .. } = state;
        let retry_ms = waiters.next_retry_ms();
        if waiters.wake(machine, now_ms, keys) {
            self.woken.notify_one();
        }
        if waiters.next_retry_ms().is_some_and(|at_ms| retry_ms.is_none_or(|before_ms| at_ms < before_ms)) {
            self.earlier_deadline.notify_one();
        }
    }

    /// Wakes the leader's background tasks if `machine` has work before they would wake.
    pub(crate) fn check_alarms(&self, machine: &Machine) {
        self.sweep_alarm.ring_if_earlier(|| machine.next_sweep_ms());
        self.letter_alarm.ring_if_earlier(|| machine.has_letters().then_some(0));
        self.admission_alarm.ring_if_earlier(|| machine.needs_admission().then_some(0));
    }

    /// The cluster's format level, as far as this node knows it.
    pub(crate) fn level(&self) -> Level {
        self.services.get().map_or(Level::FIRST, |services| services.topology.map().level())
    }

    /// The current limit on one reply.
    pub(crate) fn reply_limit(&self) -> ReplyLimit {
        self.services.get().map_or(ReplyLimit::DEFAULT, |services| {
            reply_limit(services.settings.client_output_buffer_limit.size())
        })
    }

    /// Where keyspace events go, if they are enabled.
    pub(crate) fn event_sink(&self) -> Option<Arc<dyn EventSink>> {
        self.services.get().filter(|services| services.settings.notify_keyspace_events.on())?.events.upgrade()
    }

    pub(crate) fn note_founded(&self, machine: &Machine) {
        self.founded.store(machine.is_founded(), Ordering::Release);
    }
}
