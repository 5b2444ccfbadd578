//! The task that serves reads. It confirms leadership once for all waiting reads, waits for apply to reach
//! the read index, and then queries the state machine.

use crate::blocking::{Waiter, WaiterKind};
use crate::memory::{BUFFERS_FULL, INLINE_REPLY, REPLY_BYTES_MIN};
use crate::planted;
use crate::read::follower::{self, Fresh, Freshness};
use crate::request::coalesce::wait_for_next_commands;
use crate::request::{Answer, AnswerSender, Park, ReadMode, Submission};
use crate::services::Services;
use crate::state::{Core, State, StateGuard};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, oneshot};
use weir_command::error;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::Instant;
use weir_env::{Spawn, in_place};
use weir_raft::Group;
use weir_stream::{Answer as Looked, Command, Machine, Query, Refusal, Reply, ReplyLimit, Stamp};

/// A read in the reader's queue.
pub(crate) struct ReadRequest {
    pub(crate) query: Query,
    pub(crate) mode: ReadMode,
    pub(crate) park: Option<Park>,
    pub(crate) ticket: u64,
    pub(crate) sender: AnswerSender,
}

/// The most reads that share one quorum round.
const ROUND_MAX: usize = 4096;
/// The reader yields to other tasks after serving reads for this long.
const SLICE: Duration = Duration::from_millis(1);
/// How often a read may run into expired keys before it gets [`Answer::Busy`].
const DUE_ROUNDS_MAX: usize = 64;
/// In this many rounds, a read logs the deletion of just the expired keys that it has found.
const PLAIN_DUE_ROUNDS: usize = 7;

pub(crate) struct Reader {
    pub(crate) core: Arc<Core>,
    pub(crate) group: Group,
    pub(crate) requests: mpsc::UnboundedReceiver<ReadRequest>,
    pub(crate) writes: mpsc::WeakUnboundedSender<Submission>,
    pub(crate) spawn: Arc<dyn Spawn>,
    pub(crate) freshness: Freshness,
}

impl Reader {
    /// Runs until the queue is closed.
    pub(crate) async fn run(mut self) {
        let mut round = Vec::new();
        let mut answered = 0;
        loop {
            tokio::select! {
                biased;
                () = self.core.signals.confirmation_due.notified() => {}
                count = self.requests.recv_many(&mut round, ROUND_MAX) => if count == 0 {
                    return;
                },
            }
            wait_for_next_commands(answered, || {
                while round.len() < ROUND_MAX
                    && let Ok(next) = self.requests.try_recv()
                {
                    round.push(next);
                }
                round.len()
            })
            .await;
            answered = round.len();
            let (led, followed): (Vec<_>, Vec<_>) = round.drain(..).partition(|r| r.mode == ReadMode::Leader);
            let fresh = if followed.is_empty() { None } else { self.freshness.wait().await };
            let mut began = Instant::now();
            for request in followed {
                yield_after_slice(&mut began).await;
                let Some(request) = return_if_deferred(request) else { continue };
                self.answer_as_follower(request, fresh);
            }
            self.answer_as_leader(led).await;
        }
    }

    /// Serves linearizable reads after one quorum round. The same round confirms the clients that blocked
    /// without a log entry.
    async fn answer_as_leader(&self, requests: Vec<ReadRequest>) {
        let unconfirmed = self.core.lock().waiters.begin_confirmation();
        if requests.is_empty() && unconfirmed.is_none() {
            return;
        }
        let leads = self.reach_read_index().await;
        match unconfirmed {
            Some(ticket) if leads => self.core.lock().waiters.confirm(ticket),
            Some(ticket) => self.core.lock().waiters.redirect_overdue(ticket),
            None => {}
        }
        if !leads {
            for request in requests {
                request.sender.send(Answer::Moved);
            }
            return;
        }
        let mut began = Instant::now();
        for request in requests {
            yield_after_slice(&mut began).await;
            let Some(request) = return_if_deferred(request) else { continue };
            let state = self.core.lock();
            let now_ms = self.core.time_of(&state.machine, self.core.clock.now_ms());
            if planted::expires_by_local_clock(&self.core.clock, &state.machine, &request.query) {
                let mut state = state;
                finish(&self.core, &mut state, request, weir_stream::Reply::NilBulk);
                continue;
            }
            self.answer(state, now_ms, request);
        }
    }

    /// Replies at once if the read is quick. Otherwise spawns a task for it, so that it does not delay other
    /// reads.
    fn answer(&self, mut state: StateGuard<'_>, now_ms: u64, request: ReadRequest) {
        if self.core.status.is_stopped() {
            return request.sender.send(Answer::Moved);
        }
        let overlay = state.seen.overlay(&state.machine, &request.query);
        let machine = overlay.as_ref().unwrap_or(&state.machine);
        if machine.is_long(&request.query) {
            request.sender.defer_later_reads();
        } else if let Looked::Reply(reply) = request.look(machine, now_ms, INLINE_REPLY) {
            if !reply.is_too_large() && !request.must_catch_up(&reply) {
                return finish(&self.core, &mut state, request, reply);
            }
            request.sender.defer_later_reads();
        }
        // Clone the state now, because later reads of the same connection must not see an older state than
        // this one.
        let machine = machine.clone();
        drop(state);
        let slow_read = SlowRead {
            core: self.core.clone(),
            writes: self.writes.clone(),
            freshness: self.freshness.clone(),
        };
        self.spawn.spawn("shard-read", Box::pin(slow_read.answer(request, machine, now_ms)));
    }

    /// Waits until the state includes every write that was acknowledged before this call. Returns `false` if
    /// leadership cannot be confirmed or is lost.
    async fn reach_read_index(&self) -> bool {
        if !self.core.serving() {
            return false;
        }
        if planted::skips_read_index() {
            return true;
        }
        let Ok(index) = self.group.read_index().await else { return false };
        let mut applied = self.core.applied.watch();
        let mut status = self.group.status();
        let lost = async {
            // The read index can be a new leader's own first entry, which may never commit, so also watch for
            // a loss of leadership.
            while self.core.may_propose() && status.changed().await.is_ok() {}
        };
        tokio::select! {
            biased;
            reached = applied.wait_for(|applied| *applied >= index) => reached.is_ok(),
            () = lost => false,
        }
    }

    /// Serves a follower read if the state is recent enough: the replica has heard from a leader lately, and
    /// has applied everything that was committed then.
    fn answer_as_follower(&self, request: ReadRequest, fresh: Option<Fresh>) {
        // WATCH prepares a write, so its versions come from the leader.
        if !fresh.is_some_and(Fresh::is_valid) || matches!(request.query.inner(), Query::Versions { .. }) {
            mark!("follower is too stale");
            request.sender.send(Answer::Moved);
            return;
        }
        self.core.metrics.follower_reads.inc();
        let state = self.core.lock();
        let now_ms = follower::now_ms(&self.core, &state.machine);
        self.answer(state, now_ms, request);
    }
}

/// Lets apply and other tasks run between reads.
async fn yield_after_slice(began: &mut Instant) {
    if began.elapsed() >= SLICE {
        tokio::task::yield_now().await;
        *began = Instant::now();
    }
}

impl ReadRequest {
    fn must_catch_up(&self, reply: &Reply) -> bool {
        self.mode == ReadMode::Follower && follower::may_be_lag(reply)
    }

    fn look(&self, machine: &Machine, now_ms: u64, limit: ReplyLimit) -> Looked {
        match self.mode {
            ReadMode::Leader => machine.query_within(now_ms, &self.query, limit),
            // A follower of a writable shard does not expire keys by its clock. It returns the state as
            // logged.
            ReadMode::Follower => Looked::Reply(machine.query_as_logged_within(now_ms, &self.query, limit)),
        }
    }
}

/// Serves one read in a task of its own, because it is long, has found expired keys, or has failed on a
/// follower that may be lagging.
struct SlowRead {
    freshness: Freshness,
    core: Arc<Core>,
    writes: mpsc::WeakUnboundedSender<Submission>,
}

impl SlowRead {
    /// Runs the read. If it finds expired keys, logs their deletion and runs the read again.
    async fn answer(self, mut request: ReadRequest, mut machine: Machine, mut now_ms: u64) {
        for round in 0..DUE_ROUNDS_MAX {
            if round > 0 {
                if request.sender.is_closed() {
                    return;
                }
                request.park.take_if(|park| park.deadline.is_some_and(|deadline| deadline <= Instant::now()));
            }
            // A client can block on, or watch, only the shard's own state.
            let may_use_clone =
                request.park.is_none() && !matches!(request.query.inner(), Query::Versions { .. });
            let mut keys = match self.look(&request, &machine, now_ms).await {
                Looked::Reply(reply) if round == 0 && request.must_catch_up(&reply) => {
                    if !self.freshness.catch_up().await {
                        return request.sender.send(Answer::Moved);
                    }
                    machine = self.core.lock().machine.clone();
                    now_ms = follower::now_ms(&self.core, &machine);
                    continue;
                }
                Looked::Reply(Reply::NilArray) if request.park.is_some() => {
                    // Read again under the lock. A client may block only on the current state, or it could
                    // miss a wake-up.
                    let mut state = self.core.lock();
                    match in_place(|| request.look(&state.machine, now_ms, self.core.node.reply_limit())) {
                        Looked::Reply(reply) => return finish(&self.core, &mut state, request, reply),
                        Looked::Due(keys) => keys,
                    }
                }
                Looked::Reply(reply) => {
                    return in_place(|| {
                        self.core.metrics.count(machine.lookups(&request.query, &reply));
                        request.sender.send(Answer::Reply { reply, index: 0 });
                    });
                }
                Looked::Due(keys) => keys,
            };
            if round >= PLAIN_DUE_ROUNDS && !may_use_clone {
                mark!("watched or awaited keys keep expiring");
                // The command deletes those that are due at its own timestamp.
                keys = request.query.keys().cloned().collect();
            }
            let expire = Command::ExpireDue { keys }.in_database(request.query.database());
            if round >= PLAIN_DUE_ROUNDS && may_use_clone {
                mark!("keys of a read keep expiring");
                // `now_ms` is in the log by now, so these keys are gone for every later command. It is enough to delete them
                // in this clone.
                in_place(|| machine.apply(Stamp { now_ms }, &expire, false));
                continue;
            }
            let Some(Answer::Reply { .. }) = self.propose(expire).await else {
                request.sender.send(Answer::Moved);
                return;
            };
            machine = self.core.lock().machine.clone();
            // Read at the timestamp of the deletion. An earlier time would be wrong, and at a later one more
            // keys could have expired.
            now_ms = machine.last_stamp_ms();
        }
        mark!("blocked read is refused");
        request.sender.send(Answer::Busy);
    }

    /// Builds very large replies one at a time per node, so that concurrent clients do not multiply the limit.
    async fn look(&self, request: &ReadRequest, machine: &Machine, now_ms: u64) -> Looked {
        let look = |limit| in_place(|| request.look(machine, now_ms, limit));
        let Some(Services { memory, settings, .. }) = self.core.node.services() else {
            return look(ReplyLimit::DEFAULT);
        };
        if matches!(request.query.inner(), Query::Get { .. } | Query::GetRange { .. })
            && !machine.is_long(&request.query)
        {
            // The reply refers to the stored value and takes no memory of its own.
            return look(self.core.node.reply_limit());
        }
        match look(ReplyLimit::strict(shrunk(REPLY_BYTES_MIN))) {
            Looked::Reply(reply) if reply.is_too_large() => {}
            looked => return looked,
        }
        let _turn = memory.large_reply_turn().await;
        if memory.refuses_large_reads(settings) {
            return Looked::Reply(error(BUFFERS_FULL));
        }
        look(self.core.node.reply_limit())
    }

    async fn propose(&self, command: Command) -> Option<Answer> {
        let (sender, receiver) = oneshot::channel();
        self.writes.upgrade()?.send(Submission::internal(command, sender)).ok()?;
        receiver.await.ok()
    }
}

/// Returns the read to its connection if that has too many unsent replies, and otherwise to the caller. A
/// blocking read is never deferred, because no command of its connection is ahead of it.
fn return_if_deferred(request: ReadRequest) -> Option<ReadRequest> {
    if request.park.is_some() || !request.sender.defers() {
        return Some(request);
    }
    request.sender.send(Answer::Later(Box::new(request.query)));
    None
}

/// Sends the reply, or blocks the client if its XREAD has a BLOCK option and found nothing.
fn finish(core: &Core, state: &mut State, request: ReadRequest, reply: Reply) {
    core.metrics.count(state.machine.lookups(&request.query, &reply));
    let (park, keys) = match (&reply, request.park, request.query.stream_read()) {
        (Reply::NilArray, Some(park), Some(keys)) => (park, keys),
        (Reply::Error(Refusal::NotOwned(_)), Some(_), Some(_)) => {
            return request.sender.send(Answer::Resume(Box::new(request.query)));
        }
        _ => {
            request.sender.send(Answer::Reply { reply, index: 0 });
            return;
        }
    };
    let follower = request.mode == ReadMode::Follower;
    if !follower && !core.may_propose() {
        request.sender.send(Answer::Moved);
        return;
    }
    let keys = state.machine.in_database(request.query.database()).resolve_read(keys);
    let kind = WaiterKind::Plain { query: request.query.with_read_ids(keys), follower };
    core.park(state, Waiter { ticket: request.ticket, park, sender: request.sender, kind });
}
