//! Forwards commands to the leader of their shard, on whichever node that is. The plain port is built on this.
//!
//! * [`wire`]: the encoding of requests and replies between nodes.
//! * [`lane`]: the ordered queue of one client's commands.
//! * [`blocked`]: finds out which forwarded commands are blocked at their leader.
//! * [`capacity`]: limits a call to the commands whose replies will fit.
//! * [`order`]: keeps the order in a call that mixes writes, reads and scripts.
//! * [`presence`]: keeps jobs from going to a node that has gone silent.
//! * [`remote`]: makes one call to another node, and ends it when that node's term does.
//! * [`recovery`]: finds the outcome of writes whose reply was lost.
//! * [`inquiry`]: asks other replicas for that outcome.
//! * [`resolve`]: keeps the position of a blocking XREAD across leader changes.
//! * [`stale`]: recognizes the calls that have waited for a stalled leader.
//! * [`successors`]: lets a command try a leader that was elected during its last attempt.
//! * This file: [`Forwarder`], which makes one call to one shard, and serves the calls of other nodes.
//!
//! The leader executes a forwarded command as it would for a client of its own. The forwarding node checks permissions, routes,
//! retries commands that certainly had no effect, and replies UNKNOWN if it cannot find out the outcome. Dropping a call
//! cancels it at the leader too, so a blocked command ends when its client disconnects.

mod blocked;
mod capacity;
mod error;
mod inquiry;
pub(crate) mod lane;
mod order;
mod planted;
mod presence;
mod recovery;
mod remote;
mod resolve;
mod stale;
mod successors;
pub(crate) mod wire;

pub(crate) use presence::Probes;
pub(crate) use recovery::RequestIds;
pub(crate) use stale::StallCounts;

use super::redirect::{NO_LEADER, Redirect};
use super::router::Router;
use crate::client::{binding, patience};
use bytes::Bytes;
use error::ForwardError;
use order::{Order, Path};
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_cluster::level::Feature;
use weir_config::settings::Settings;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use weir_env::{BoxFuture, Env};
use weir_raft::NodeId;
use weir_script::{Host, Invocation, RecordedCall, Recording, Runnable};
use weir_shard::backlog::{Backlog, counted};
use weir_shard::memory::{BUFFERS_FULL, ClientMemory, REPLY_BYTES_MIN, charged};
use weir_shard::{
    Answer, Park, Pending, Pipelined, Presence, ReadMode, SessionClaim, SessionId, ShardHandle, Unblock,
};
use weir_stream::transfer::SlotSet;
use weir_stream::{Cause, Command, Op, Query, Refusal, Reply, Slot};
use wire::{Outcome, Request, Tracking, Trailer};

/// How long a call waits at the leader for a migration's handover, before the caller routes it again.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// The pause before a retry when the presumed leader has rejected a call.
const RETRY_PAUSE: Duration = Duration::from_millis(10);
/// How often [`Forwarder::insist`] disregards the time that an attempt has spent at a leader that was then lost.
const LOST_LEADERS_MAX: u32 = 2;
/// How long a blocking command waits for its shard to have a leader. Workers that are written for Redis reconnect when it
/// restarts, but exit on an error reply.
pub(crate) const BLOCKED_HOLD_MAX: Duration = Duration::from_secs(60);
/// How often a command that waits for a leader checks whether it should go on waiting.
const HOLD_RECHECK: Duration = Duration::from_millis(250);

/// The size limit for the recorded script calls that one reply carries for MONITOR. The rest are left out.
const SCRIPT_CALLS_BYTES_MAX: usize = 4 << 20;

/// A request for a shard's leader, which may be another node.
#[derive(Debug, Clone)]
pub(crate) enum Forwarded {
    /// A write, with its deadline if it may block.
    Write(Command, Option<Wait>),
    /// A linearizable read, with its deadline if it may block.
    Read(Query, Option<Wait>),
    /// A script.
    Script(Runnable),
    /// For WAIT: counts the other voters whose log reaches `index`.
    Replicas {
        /// The log index of the client's last write.
        index: u64,
        /// The wait ends when this many voters have it.
        wanted: usize,
        /// The deadline, or `None` to wait forever.
        until: Option<Instant>,
    },
    /// For WAITAOF: asks whether the leader has synced its log up to this index. Needs format level 7.
    Synced(u64),
    /// For CLIENT UNBLOCK: unblocks a client, and returns whether it was blocked.
    Unblock {
        /// The client's ID from [`Forwarder::waiter`].
        waiter: u64,
        /// Whether the blocked command times out or fails.
        how: Unblock,
    },
    /// For CLIENT REVOKE: ends a session, if the shard owns `slot`. Needs format level 10.
    Revoke { session: SessionId, slot: Slot },
}

/// The deadline and the client of a blocking command.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wait {
    /// The deadline, or `None` to wait forever.
    pub(crate) until: Option<Instant>,
    /// The client's ID from [`Forwarder::waiter`].
    pub(crate) waiter: u64,
}

impl Forwarded {
    /// The deadline if the command may block. `Some(None)` means that it may block forever.
    fn blocks_until(&self) -> Option<Option<Instant>> {
        match self {
            Forwarded::Write(_, wait) | Forwarded::Read(_, wait) => wait.map(|wait| wait.until),
            Forwarded::Replicas { until, .. } => Some(*until),
            Forwarded::Script(_)
            | Forwarded::Synced(_)
            | Forwarded::Unblock { .. }
            | Forwarded::Revoke { .. } => None,
        }
    }

    /// Whether it may touch a key in `slots`.
    fn touches(&self, slots: &SlotSet) -> bool {
        match self {
            Forwarded::Write(command, _) => command.find_slot(|slot| slots.contains(slot)).is_some(),
            Forwarded::Read(query, _) => query.find_slot(|slot| slots.contains(slot)).is_some(),
            Forwarded::Script(call) => call.reach().meets_any(slots),
            Forwarded::Revoke { slot, .. } => slots.contains(*slot),
            Forwarded::Replicas { .. } | Forwarded::Synced(_) | Forwarded::Unblock { .. } => false,
        }
    }

    fn scripts(&self) -> impl Iterator<Item = &Arc<Invocation>> {
        let call = if let Forwarded::Script(call) = self { Some(call) } else { None };
        call.into_iter().flat_map(Runnable::invocations)
    }

    fn into_task(self) -> Option<Pipelined> {
        match self {
            Forwarded::Write(command, None) => Some(Pipelined::Write(command)),
            Forwarded::Read(query, None) => Some(Pipelined::Read(query)),
            Forwarded::Script(call) => Some(Pipelined::Script(call)),
            _ => None,
        }
    }

    /// Whether the command is safe to repeat, because it is neither a write nor a script.
    fn is_read(&self) -> bool {
        !matches!(self, Forwarded::Write(..) | Forwarded::Script(_))
    }
}

/// The result of one attempt to execute a forwarded command.
#[derive(Debug)]
pub(crate) enum Tried {
    /// The leader returned this result, or the outcome is unknown.
    Answered(Answer),
    /// The command had no effect and can be retried: the node lost its leadership, or the reply to a read was lost or did not
    /// fit into this call. The command may have been blocked there for some time.
    Moved,
    /// The command never started, because no leader was reached.
    NotReached,
}

impl From<Answer> for Tried {
    fn from(answer: Answer) -> Tried {
        match answer {
            Answer::Moved | Answer::Later(_) | Answer::Returned(_) => Tried::Moved,
            answer => Tried::Answered(answer),
        }
    }
}

/// The result of one call to a shard.
struct Attempt {
    /// The result of each command, in order.
    tried: Vec<Tried>,
    /// A log index that all replies reflect, if the leader named one.
    reflected: Option<u64>,
    /// The leader did not reply, or was stalled before it did.
    is_interrupted: bool,
}

impl Attempt {
    fn new(tried: Vec<Tried>, reflected: Option<u64>) -> Attempt {
        Attempt { tried, reflected, is_interrupted: false }
    }

    /// An attempt whose results were found without the leader's reply.
    fn recovered(tried: Vec<Tried>) -> Attempt {
        Attempt { tried, reflected: None, is_interrupted: true }
    }

    /// An attempt in which each command of `work` has the same result.
    fn all(work: &[Forwarded], tried: impl Fn() -> Tried) -> Attempt {
        Attempt::new(work.iter().map(|_| tried()).collect(), None)
    }
}

/// Executes work at a shard's leader, on this node or another.
pub(crate) struct Forwarder {
    pub(crate) env: Env,
    pub(crate) router: Arc<Router>,
    pub(crate) settings: Settings,
    pub(crate) memory: Arc<ClientMemory>,
    /// Resolves the scripts that other nodes forward.
    pub(crate) scripts: Arc<Host>,
    /// Resolves the users of those scripts.
    pub(crate) acl: Arc<Directory>,
    pub(crate) request_ids: RequestIds,
    pub(crate) probes: Probes,
    pub(crate) stalls: StallCounts,
}

impl Forwarder {
    /// Converts the ID of a client of this node into one that is unique in the cluster, for blocking at another node. The top
    /// bit keeps it apart from the IDs of that node's own clients.
    pub(crate) fn waiter(&self, client: u64) -> u64 {
        1 << 63 | self.router.topology.view().me << 48 | client
    }

    /// Makes one attempt to execute `work` in order at the leader of `shard`. Returns one result per command.
    pub(crate) async fn attempt(&self, shard: ShardId, work: Vec<Forwarded>) -> Vec<Tried> {
        self.call(shard, work, None, 0).await.tried
    }

    /// `session` is set if `work` has writes of a client that has one. Leaders have returned `work` unexecuted `returns` times.
    async fn call(
        &self,
        shard: ShardId,
        work: Vec<Forwarded>,
        session: Option<SessionClaim>,
        returns: u32,
    ) -> Attempt {
        if let Some(local) = self.router.shards.get(shard).filter(ShardHandle::serving) {
            let reflected = Some(local.reflected_index());
            let tried = Box::pin(self.run_locally(&local, work, None, None, session)).await;
            return Attempt::new(tried, reflected);
        }
        let view = self.router.topology.view();
        let Some(leader) =
            view.live_leader(shard).map(|leader| leader.number).filter(|leader| *leader != view.me)
        else {
            return Attempt::all(&work, || Tried::NotReached);
        };
        drop(view);
        self.run_remotely(leader, shard, work, session, returns).await
    }

    /// Like [`Self::attempt`] for one command, but retries until a leader replies or the deadline `until` has passed. The
    /// time spent at a leader that is then lost, or that is sick, is no wait for a leader, and extends the deadline.
    ///
    /// # Errors
    /// No leader was found in time, or the client has given up. The command had no effect.
    pub(crate) async fn insist(
        &self,
        shard: ShardId,
        work: Forwarded,
        until: Instant,
    ) -> Result<Answer, Redirect> {
        self.insist_for(None, shard, work, until).await
    }

    /// Like [`Self::insist`], for a client that may have a session.
    pub(crate) async fn insist_for(
        &self,
        session: Option<SessionClaim>,
        shard: ShardId,
        work: Forwarded,
        mut until: Instant,
    ) -> Result<Answer, Redirect> {
        let (mut lost_leaders, mut returns, started) = (0, 0, Instant::now());
        let until_max = if until > Instant::now() { until + self.write_timeout() } else { until };
        let mut hold = (until > started).then(|| self.router.hold_max());
        let mut successors = successors::Successors::of(self, shard);
        loop {
            let (mut changed, began) = (self.router.topology.changed(), Instant::now());
            let mut attempt = self.call(shard, vec![work.clone()], session, returns).await;
            if attempt.is_interrupted {
                patience::note_wait(began);
            }
            match attempt.tried.pop() {
                Some(Tried::Answered(answer)) => return Ok(answer),
                Some(Tried::Moved) => returns += 1,
                Some(Tried::NotReached) | None => {}
            }
            if began.elapsed() > RETRY_PAUSE
                && lost_leaders < LOST_LEADERS_MAX
                && !planted::waits_for_old_leader()
            {
                lost_leaders += 1;
                until += began.elapsed();
            }
            if let Some(hold) = &mut hold {
                // A link that has just become slow is measured only while the command waits.
                let growth = self.router.hold_max().saturating_sub(*hold);
                (until, *hold) = (until + growth, *hold + growth);
            }
            if self.router.awaits_sick_leader(shard) {
                until = until.max(until_max.min(Instant::now() + self.router.hold_max()));
            }
            if !successors.may_retry(self, [shard], until) {
                mark!("no leader for a forwarded command");
                self.router.metrics.cluster_down.inc();
                return Err(NO_LEADER);
            }
            sleep(RETRY_PAUSE).await;
            let led = || {
                self.router.shards.get(shard).is_some_and(|shard| shard.serving())
                    || self.router.topology.view().live_leader(shard).is_some()
            };
            let recheck = until.min(Instant::now() + HOLD_RECHECK);
            while !led() && matches!(timeout_at!(recheck, changed.changed()).await, Ok(Ok(()))) {}
            if patience::note_wait(started) {
                return Err(Redirect::TryAgain);
            }
        }
    }

    /// Executes `work` on this node's replica. All commands are submitted before the first result is awaited, and they enter
    /// the log in that order. Nothing is executed if `presence` shows that the calling node is silent.
    async fn run_locally(
        &self,
        shard: &ShardHandle,
        work: Vec<Forwarded>,
        tracking: Option<Tracking>,
        presence: Option<&Arc<Presence>>,
        session: Option<SessionClaim>,
    ) -> Vec<Tried> {
        let touches = |slots: &SlotSet| work.iter().any(|work| work.touches(slots));
        let stuck =
            shard.is_paused(touches) && Box::pin(timeout!(PAUSE_MAX, shard.unpaused(touches))).await.is_err();
        if presence.is_some_and(|presence| presence.is_revoked()) {
            return work.iter().map(|_| Tried::Moved).collect();
        }
        if stuck || !shard.serving() || presence.is_some_and(|presence| presence.is_silent()) {
            return work.iter().map(|_| Tried::NotReached).collect();
        }
        // Nodes understand `Answer::Resume` since the level that introduced migrations.
        if let [Forwarded::Read(query, Some(_))] = &work[..]
            && resolve::is_unresolved(query)
            && self.router.topology.map().level().has(Feature::DataMovement)
        {
            return vec![Box::pin(resolve::read_or_resolve(shard, query.clone())).await.into()];
        }
        let Some(admitted) = session.map_or_else(|| Some(shard.clone()), |claim| shard.for_session(claim))
        else {
            return work.iter().map(|_| Tried::Answered(binding::expired())).collect();
        };
        let backlog = self.backlog(work.len());
        let tag = |position| tracking.map(|tracking| tracking.tag(position));
        let order = Order::of(&work);
        let fitting = capacity::fitting(shard, &work);
        let started: Vec<Started<'_>> = work
            .into_iter()
            .enumerate()
            .map(|(position, work)| match work {
                _ if position >= fitting => Started::Left,
                Forwarded::Write(..) | Forwarded::Read(..) | Forwarded::Script(_)
                    if let (Path::Pipelined(reach), Some(backlog)) = (order.path(position), &backlog) =>
                {
                    let pipelined = |task| {
                        admitted.task_forwarded(
                            task,
                            reach,
                            true,
                            Some(backlog.clone()),
                            tag(position),
                            presence.cloned(),
                        )
                    };
                    work.into_task().map(pipelined).map_or(Started::Left, Started::Pending)
                }
                Forwarded::Write(command, wait) => {
                    // The caller waits for no receipt of these.
                    let tag = tag(position).filter(|_| !matches!(command, Command::Transfer(_)));
                    Started::Pending(admitted.write_forwarded(
                        command,
                        wait.map(park),
                        backlog.clone(),
                        tag,
                        presence.cloned(),
                    ))
                }
                Forwarded::Read(query, wait) => {
                    let read = shard.read(query, ReadMode::Leader, wait.map(park), backlog.clone());
                    Started::Pending(read)
                }
                Forwarded::Script(call) => {
                    let (reach, task) = (call.reach(), Pipelined::Script(call));
                    Started::Pending(admitted.task_forwarded(
                        task,
                        reach,
                        false,
                        backlog.clone(),
                        tag(position),
                        presence.cloned(),
                    ))
                }
                Forwarded::Replicas { index, wanted, until } => {
                    Started::Future(Box::pin(wait_replicas(shard, index, wanted, until)))
                }
                Forwarded::Revoke { session, slot } => {
                    Started::Future(Box::pin(async move { shard.revoke_session(session, slot).await.into() }))
                }
                Forwarded::Synced(index) => Started::Ended(shard.group().has_synced(index).into()),
                Forwarded::Unblock { waiter, how } => Started::Ended(i64::from(shard.unblock(waiter, how))),
            })
            .collect();
        drop(admitted);
        let mut all = Vec::with_capacity(started.len());
        for started in started {
            all.push(match started {
                Started::Pending(pending) => pending.await.into(),
                Started::Future(tried) => tried.await,
                Started::Ended(count) => number(count),
                Started::Left => Tried::Moved,
            });
        }
        all
    }

    /// Returns a [`Self::call_backlog`] if a call with `count` commands needs one.
    fn backlog(&self, count: usize) -> Option<Arc<Backlog>> {
        (count > 1).then(|| self.call_backlog())
    }

    /// Limits the memory for the replies to a call.
    ///
    /// Reads past the backlog's threshold are left for the next call. That is not possible for writes, so past the limit their
    /// replies become UNKNOWN, except those of destructive reads. The limit is twice that of a connection, because the client
    /// cannot read any reply until the whole call has finished.
    fn call_backlog(&self) -> Arc<Backlog> {
        let bytes_max =
            self.settings.client_output_buffer_limit.size().max(shrunk(REPLY_BYTES_MIN)).saturating_mul(2);
        Arc::new(Backlog::batched(bytes_max))
    }

    /// Executes a call that the node `from` has forwarded. If `caller_full`, that node is above `maxmemory`, and its scripts may
    /// not add data. If this node `is_monitored`, the reply includes the commands that the scripts called.
    ///
    /// # Errors
    /// The request cannot be decoded, or refers to a script or user that this node cannot resolve. Nothing was executed.
    pub(crate) async fn serve(
        self: &Arc<Self>,
        from: NodeId,
        payload: &[u8],
        caller_full: bool,
        is_monitored: bool,
    ) -> Result<Bytes, ForwardError> {
        let request = Request::decode(payload)?;
        let tracking = request.tracking;
        let (shard, work) = request.into_work(Instant::now(), self, caller_full)?;
        let presence =
            self.await_presence(from, tracking.map(|tracking| tracking.tag(0).request.origin), &work).await;
        let reflected = self.router.shards.get(shard).map(|shard| shard.reflected_index());
        let shown = if is_monitored { &work[..] } else { &[] };
        let recordings: Vec<Recording> = shown
            .iter()
            .flat_map(Forwarded::scripts)
            .map(|job| self.scripts.recorder().record(job))
            .collect();
        let reads = work.iter().all(Forwarded::is_read);
        let all = if self.stalls.is_stale(tracking) {
            mark!("forwarded call is stale");
            // Only the caller knows whether the client is still waiting. If so, it repeats the call.
            work.iter().map(|_| Tried::Moved).collect()
        } else if !reads && self.router.shards.out_of_memory(&self.settings) {
            // The caller has checked only its own memory.
            Box::pin(self.above_maxmemory(shard, work, tracking, presence.as_ref(), caller_full)).await
        } else {
            self.run_for_peer(shard, work, tracking, presence.as_ref()).await
        };
        let trailer =
            Trailer { reflected, script_calls: finish_recordings(recordings), stalls: self.stalls.own() };
        let size = |tried: &Tried| match tried {
            Tried::Answered(Answer::Reply { reply, .. }) => counted(reply),
            _ => 0,
        };
        let (bytes, memory) = (all.iter().map(size).sum::<usize>(), &self.memory);
        if reads && bytes > shrunk(REPLY_BYTES_MIN) && memory.refuses_large_reads(&self.settings) {
            mark!("no buffers for a forwarded reply");
            return Ok(Outcome::encode(all.iter().map(|_| buffers_full()).collect(), &trailer));
        }
        // The replies and their encoding are in memory at the same time.
        Ok(memory.holding(2 * bytes, || charged(&self.memory, Outcome::encode(all, &trailer))))
    }

    /// Executes a call while this node is above `maxmemory`. A write that needs memory is checked only after the commands before
    /// it are applied, since they may free some. Scripts are checked when they run. In both cases this node's followers first
    /// catch up, which may also free memory, unless the caller's own limit stops the scripts anyway.
    async fn above_maxmemory(
        &self,
        shard: ShardId,
        work: Vec<Forwarded>,
        tracking: Option<Tracking>,
        presence: Option<&Arc<Presence>>,
        caller_full: bool,
    ) -> Vec<Tried> {
        let checks_writes = work.iter().any(needs_memory);
        if checks_writes || !caller_full && work.iter().any(is_writing_script) {
            self.router.catch_up(self.router.followers()).await;
        }
        if !checks_writes {
            return self.run_for_peer(shard, work, tracking, presence).await;
        }
        let mut all = Vec::with_capacity(work.len());
        for (position, one) in work.into_iter().enumerate() {
            if needs_memory(&one)
                && self.router.shards.out_of_memory(&self.settings)
                && !self.only_repeats_jobs(shard, &one)
            {
                all.push(Tried::Answered(Answer::Reply { reply: Cause::OutOfMemory.into(), index: 0 }));
            } else {
                all.extend(
                    self.run_for_peer(
                        shard,
                        vec![one],
                        tracking.map(|tracking| tracking.skip(position)),
                        presence,
                    )
                    .await,
                );
            }
        }
        all
    }

    fn only_repeats_jobs(&self, shard: ShardId, work: &Forwarded) -> bool {
        let Forwarded::Write(command, _) = work else { return false };
        self.router
            .shards
            .get(shard)
            .is_some_and(|shard| shard.machine(|machine| machine.only_repeats_jobs(command)))
    }

    /// Executes another node's call on the local replica, and converts the replies to a form that all nodes can decode.
    async fn run_for_peer(
        &self,
        shard: ShardId,
        work: Vec<Forwarded>,
        tracking: Option<Tracking>,
        presence: Option<&Arc<Presence>>,
    ) -> Vec<Tried> {
        let mut all = match self.router.shards.get(shard) {
            // A caller with a replica can take an oversized reply from there.
            Some(shard)
                if tracking.is_none_or(|tracking| tracking.lacks_replica)
                    && capacity::first_is_oversized(&shard, &work) =>
            {
                let refused = Answer::Reply { reply: weir_command::error(capacity::OVERSIZED), index: 0 };
                std::iter::once(Tried::Answered(refused))
                    .chain(work[1..].iter().map(|_| Tried::Moved))
                    .collect()
            }
            Some(shard) => {
                let session = tracking.and_then(|tracking| tracking.session);
                self.run_locally(&shard, work, tracking, presence, session).await
            }
            None => work.iter().map(|_| Tried::NotReached).collect(),
        };
        if !self.router.topology.map().level().has(Feature::OneServer) {
            for tried in &mut all {
                if let Tried::Answered(Answer::Reply { reply, .. }) = tried {
                    wire::replace_lines(reply);
                }
            }
        }
        all
    }
}

/// The state of one command after the leader has submitted its call.
enum Started<'a> {
    Pending(Pending),
    Future(BoxFuture<'a, Tried>),
    Ended(i64),
    /// Not submitted, because it cannot be pipelined or its reply has no room.
    Left,
}

fn finish_recordings(recordings: Vec<Recording>) -> Vec<Vec<RecordedCall>> {
    let mut bytes = 0;
    let fits = |calls: &Vec<RecordedCall>| {
        bytes += calls.iter().map(RecordedCall::bytes).sum::<usize>();
        bytes <= SCRIPT_CALLS_BYTES_MAX
    };
    recordings.into_iter().map(Recording::finish).take_while(fits).collect()
}

fn number(n: i64) -> Tried {
    Tried::Answered(Answer::Reply { reply: Reply::Int(n), index: 0 })
}

async fn wait_replicas(shard: &ShardHandle, index: u64, wanted: usize, until: Option<Instant>) -> Tried {
    let over = async {
        match until {
            Some(until) => sleep_until(until).await,
            None => std::future::pending().await,
        }
    };
    match shard.wait_replicas(index, wanted, over).await {
        // A leader that was deposed before it could count any replica leaves that to its successor.
        0 if wanted > 0 && !shard.leads() => Tried::Moved,
        count => number(count as i64),
    }
}

fn park(wait: Wait) -> Park {
    Park { deadline: wait.until, client: wait.waiter }
}

fn buffers_full() -> Tried {
    Tried::Answered(Answer::Reply { reply: Reply::Error(Refusal::Text(BUFFERS_FULL.to_owned())), index: 0 })
}

/// Whether a script was started while this node was above `maxmemory`.
fn is_script_without_memory(work: &Forwarded) -> bool {
    match work {
        Forwarded::Script(Runnable::Script(job)) => job.out_of_memory,
        Forwarded::Script(Runnable::Exec(exec)) => {
            exec.steps.iter().any(|step| matches!(step, weir_script::Step::Script(job) if job.out_of_memory))
        }
        _ => false,
    }
}

/// Whether `work` is a script, or a transaction with scripts, that can write.
fn is_writing_script(work: &Forwarded) -> bool {
    let has_command = matches!(work, Forwarded::Script(Runnable::Exec(exec))
        if exec.steps.iter().any(|step| matches!(step, weir_script::Step::Op(Op::Command(_)))));
    has_command || work.scripts().any(|job| !job.read_only && !job.source.no_writes)
}

fn needs_memory(work: &Forwarded) -> bool {
    matches!(work, Forwarded::Write(command, _) if command.cost().needs_memory && !command.is_commit())
}
