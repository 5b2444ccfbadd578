//! The replica's interface to the rest of the node. Every request enters through a [`ShardHandle`], which
//! checks leadership and limits and puts the request on the write, read or script queue.
//!
//! `write_steps` has the steps of submitting a write, and `registry` holds all handles of a node. The other
//! submodules add calls for checksums, forwarding, sessions, migration and backup.

pub(crate) mod checksum;
pub(crate) mod expectation;
pub(crate) mod gate_control;
pub(crate) mod pause;
pub(crate) mod registry;
pub(crate) mod sessions;
mod write_steps;

use crate::memory::backlog::Backlog;
use crate::metrics::JobTimeTable;
use crate::payloads;
use crate::planted;
use crate::read::follower::Freshness;
use crate::read::reader::ReadRequest;
use crate::request::limits::{Limits, Load, Unanswered};
use crate::request::presence::Presence;
use crate::request::sessions::SessionToken;
use crate::request::tag::Tag;
use crate::request::{
    Answer, AnswerSender, Long, Park, Pipelined, ReadMode, ScriptRequest, Submission, Unblock,
};
use crate::request::{ConnectionId, Order};
use crate::services::Services;
use crate::state::Core;
use crate::storage::tiering::BlockStats;
use crate::write::chunked;
use parking_lot::RwLock;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};
use tokio::sync::{mpsc, oneshot};
use weir_cluster::ShardId;
use weir_env::mark;
use weir_env::time::{Duration, timeout};
use weir_script::{Reach, Runnable};
use weir_stream::transfer::SlotSet;
use weir_stream::{Command, Machine, Query, Reply, Slot};

/// How long a stopping replica waits for the outcome of its proposals.
const SETTLE_MAX: Duration = Duration::from_millis(500);

/// A future that resolves to the outcome of a submitted request.
///
/// Dropping it means that the client has disconnected. A blocked client is then removed and receives no
/// entries, but a write that was already submitted still runs.
#[derive(Debug)]
pub struct Pending {
    receiver: oneshot::Receiver<Answer>,
    /// The replica and the request's ticket, if the request may block. `drop` uses them to remove the blocked
    /// client.
    parked: Option<(Arc<Inner>, u64)>,
    backlog: Option<Arc<Backlog>>,
}

impl Pending {
    /// A request that was refused before it was submitted.
    #[doc(hidden)]
    pub fn ready(answer: Answer) -> Pending {
        let (sender, receiver) = oneshot::channel();
        let _ = sender.send(answer);
        Pending { receiver, parked: None, backlog: None }
    }
}

impl Future for Pending {
    type Output = Answer;
    fn poll(mut self: Pin<&mut Self>, cx: &mut Context<'_>) -> Poll<Answer> {
        loop {
            let answer = ready!(Pin::new(&mut self.receiver).poll(cx));
            self.parked = None;
            if let (Some(backlog), Ok(Answer::Reply { reply, .. })) = (self.backlog.take(), &answer) {
                backlog.take(reply);
            }
            // The sender is dropped without a reply if the shard stops, or a long script's thread panics.
            match payloads::complete(answer.unwrap_or(Answer::Unknown)) {
                Ok(answer) => return Poll::Ready(answer),
                Err(from_disk) => self.receiver = from_disk,
            }
        }
    }
}

impl Drop for Pending {
    fn drop(&mut self) {
        let Some((shard, ticket)) = self.parked.take() else { return };
        if planted::serves_disconnected_clients() {
            return;
        }
        self.receiver.close();
        shard.core.lock().waiters.cancel(ticket);
    }
}

/// A handle to this node's replica of one shard. Cloning it is cheap.
#[derive(Clone, Debug)]
pub struct ShardHandle(
    pub(crate) Arc<Inner>,
    /// Set by [`ShardHandle::for_session`]: the token that the requests of this handle hold.
    pub(crate) Option<Arc<SessionToken>>,
);

pub(crate) struct Inner {
    pub(crate) id: ShardId,
    pub(crate) core: Arc<Core>,
    pub(crate) group: weir_raft::Group,
    /// The queues to the replica's tasks, or `None` once the replica has stopped.
    pub(crate) queues: RwLock<Option<Queues>>,
    pub(crate) load: Arc<Load>,
    pub(crate) limits: Limits,
    /// The next ticket. Every request gets one, so tickets give the order in which requests arrived.
    pub(crate) tickets: AtomicU64,
    pub(crate) freshness: Freshness,
}

/// The only strong senders to the replica's tasks. Once they are dropped, each task empties its queue and
/// exits.
pub(crate) struct Queues {
    pub(crate) writes: mpsc::UnboundedSender<Submission>,
    pub(crate) reads: mpsc::UnboundedSender<ReadRequest>,
    pub(crate) scripts: mpsc::UnboundedSender<ScriptRequest>,
    pub(crate) long: mpsc::UnboundedSender<Long>,
}

impl std::fmt::Debug for Inner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Shard({})", self.id.0)
    }
}

/// A transaction counts with all its commands.
fn command_count(command: &Command) -> usize {
    match command {
        Command::InDatabase { command, .. } | Command::Checked { command, .. } => command_count(command),
        Command::Exec(ops) | Command::ExecWatched { ops, .. } => ops.len(),
        _ => 1,
    }
}

impl ShardHandle {
    /// Returns the shard's ID.
    pub fn id(&self) -> ShardId {
        self.0.id
    }

    /// Returns how long jobs have waited and run while this replica was the leader.
    pub fn job_times(&self) -> &JobTimeTable {
        &self.0.core.metrics.job_times
    }

    /// Submits a write and returns without waiting. Writes enter the log in the order of the calls.
    ///
    /// The reply counts towards `backlog` until it is sent. With `park`, a blocking command that finds
    /// nothing waits until data arrives, its consumer group is deleted, or its deadline passes.
    pub fn write(&self, command: Command, park: Option<Park>, backlog: Option<Arc<Backlog>>) -> Pending {
        self.write_tagged(command, park, backlog, None)
    }

    /// Submits a write like [`ShardHandle::write`]. A write that another node has forwarded has a `tag`. It
    /// is logged with a receipt, so that the other node can find its outcome if the reply is lost.
    pub fn write_tagged(
        &self,
        command: Command,
        park: Option<Park>,
        backlog: Option<Arc<Backlog>>,
        tag: Option<Tag>,
    ) -> Pending {
        self.write_forwarded(command, park, backlog, tag, None)
    }

    /// Submits a write like [`ShardHandle::write_tagged`]. If it blocks, it is skipped while `presence` shows that the
    /// forwarding node is silent.
    #[doc(hidden)]
    pub fn write_forwarded(
        &self,
        mut command: Command,
        park: Option<Park>,
        backlog: Option<Arc<Backlog>>,
        tag: Option<Tag>,
        presence: Option<Arc<Presence>>,
    ) -> Pending {
        let touches = |slots: &SlotSet| command.find_slot(|slot| slots.contains(slot)).is_some();
        let (mut sender, ticket, pending) = self.begin_request(park, backlog, touches);
        if !self.pass_fence(tag, &mut sender) {
            mark!("call is fenced");
            sender.send(Answer::Moved);
            return pending;
        }
        sender.presence = presence;
        let cost = command.cost();
        if cost.consumes {
            // The reply to a pop or a group read is the only copy of its data, so it must not be dropped.
            sender.allow_reserve(&self.0.core.payloads.cache);
        }
        let queues = self.0.queues.read();
        let (queues, charge) = match self.admit_write(queues.as_ref(), &command, cost, tag) {
            Ok(admitted) => admitted,
            Err(rejection) => {
                sender.send(rejection.into());
                return pending;
            }
        };
        self.0.core.node.count_commands(command.find_slot(|_| true), command_count(&command));
        self.resolve_cron_rules(&mut command);
        self.note_memory(&mut command);
        if chunked::has_many_ids(&command, self.0.limits.command_part_max) {
            queues.send_chunked(command, sender, charge, tag);
            return pending;
        }
        let sender = self.limit_group_reads(&mut command, cost, sender, tag, queues);
        if self.reads_too_much_history(&command, cost) {
            sender.send(Answer::Reply { reply: Reply::too_large(), index: 0 });
            return pending;
        }
        let submission = Submission::from_client(command, cost.weight, park, ticket, sender, charge);
        self.block_or_queue(queues, submission);
        pending
    }

    /// Submits a read. With `park`, an XREAD that finds nothing blocks, as described for
    /// [`ShardHandle::write`].
    pub fn read(
        &self,
        query: Query,
        mode: ReadMode,
        park: Option<Park>,
        backlog: Option<Arc<Backlog>>,
    ) -> Pending {
        let touches = |slots: &SlotSet| query.find_slot(|slot| slots.contains(slot)).is_some();
        let (sender, ticket, pending) = self.begin_request(park, backlog, touches);
        self.0.core.node.count_commands(query.find_slot(|_| true), 1);
        // The ticket seeds random queries such as SRANDMEMBER.
        let query = query.with_luck(ticket);
        match &*self.0.queues.read() {
            Some(queues) => drop(queues.reads.send(ReadRequest { query, mode, park, ticket, sender })),
            None => sender.send(Answer::Moved),
        }
        pending
    }

    /// Creates the reply channel of a write or a read, and assigns the request its ticket.
    ///
    /// `touches` returns whether the request has a key in the given slots. If those slots are being migrated, the
    /// handover waits for the reply, unless the request may block.
    fn begin_request(
        &self,
        park: Option<Park>,
        backlog: Option<Arc<Backlog>>,
        touches: impl FnOnce(&SlotSet) -> bool,
    ) -> (AnswerSender, u64, Pending) {
        let (sender, receiver) = oneshot::channel();
        let pass = self.0.core.gate.pass(|slots| park.is_none() && touches(slots));
        let sender = AnswerSender::new(sender, backlog.clone()).with_pass(pass).with_session(self.1.clone());
        let ticket = self.0.tickets.fetch_add(1, Ordering::Relaxed);
        let parked = park.is_some().then(|| (self.0.clone(), ticket));
        (sender, ticket, Pending { receiver, parked, backlog })
    }

    /// Submits a script. It runs after the scripts and writes that were submitted before it for its slot, and after the
    /// earlier scripts with the same `backlog`.
    pub fn script(&self, call: Runnable, backlog: Option<Arc<Backlog>>) -> Pending {
        self.script_in(ReadMode::Leader, call, backlog)
    }

    /// Submits a script like [`ShardHandle::script`]. With [`ReadMode::Follower`], a follower may run the
    /// script, which then must not write.
    pub fn script_in(&self, mode: ReadMode, call: Runnable, backlog: Option<Arc<Backlog>>) -> Pending {
        self.submit_task(
            mode,
            call.reach(),
            Pipelined::Script(call),
            Order::Connection,
            backlog,
            (None, None),
        )
    }

    /// Submits a script that is ordered only within its slot. A script that another node has forwarded has a `tag`,
    /// as in [`ShardHandle::write_tagged`].
    pub fn script_tagged(&self, call: Runnable, backlog: Option<Arc<Backlog>>, tag: Option<Tag>) -> Pending {
        self.submit_task(
            ReadMode::Leader,
            call.reach(),
            Pipelined::Script(call),
            Order::Slot,
            backlog,
            (tag, None),
        )
    }

    /// Submits one command of a pipeline that mixes writes, reads and scripts.
    ///
    /// The command runs after the writes, scripts and pipelined commands that were submitted earlier for the
    /// keys in `reach`, but does not wait for them to commit. All commands of one pipeline must share a
    /// `backlog`. If the command cannot run this way, the outcome is [`Answer::Returned`].
    pub fn pipelined(
        &self,
        task: Pipelined,
        reach: Reach,
        backlog: Arc<Backlog>,
        tag: Option<Tag>,
    ) -> Pending {
        self.submit_task(ReadMode::Leader, reach, task, Order::MixedPipeline, Some(backlog), (tag, None))
    }

    /// Like [`ShardHandle::pipelined`] or, without `is_pipelined`, [`ShardHandle::script_tagged`]. The task is returned if
    /// `presence` shows that the forwarding node is silent when its turn comes.
    #[doc(hidden)]
    pub fn task_forwarded(
        &self,
        task: Pipelined,
        reach: Reach,
        is_pipelined: bool,
        backlog: Option<Arc<Backlog>>,
        tag: Option<Tag>,
        presence: Option<Arc<Presence>>,
    ) -> Pending {
        let order = if is_pipelined { Order::MixedPipeline } else { Order::Slot };
        self.submit_task(ReadMode::Leader, reach, task, order, backlog, (tag, presence))
    }

    /// Checks leadership and the queue limits, and puts a script or a pipelined command on the script queue.
    fn submit_task(
        &self,
        mode: ReadMode,
        reach: Reach,
        task: Pipelined,
        order: Order,
        backlog: Option<Arc<Backlog>>,
        (tag, presence): (Option<Tag>, Option<Arc<Presence>>),
    ) -> Pending {
        let (sender, receiver) = oneshot::channel();
        let pass = Some(self.0.core.gate.task_pass(|slots| reach.meets_any(slots)));
        let mut sender =
            AnswerSender::new(sender, backlog.clone()).with_pass(pass).with_session(self.1.clone());
        sender.presence = presence;
        if !self.pass_fence(tag, &mut sender) {
            sender.send(Answer::Moved);
            return Pending { receiver, parked: None, backlog };
        }
        let queues = self.0.queues.read();
        let Some(queues) = queues.as_ref().filter(|_| mode == ReadMode::Follower || self.serves(tag)) else {
            sender.send(Answer::Moved);
            return Pending { receiver, parked: None, backlog };
        };
        if mode == ReadMode::Leader
            && !matches!(task, Pipelined::Read(_))
            && let Err(rejection) = self.check_storage()
        {
            sender.send(rejection.into());
            return Pending { receiver, parked: None, backlog };
        }
        if let Reach::Slot(slot) = reach {
            self.0.core.node.count_commands(Some(Slot(slot)), 1);
        }
        let ticket = self.0.tickets.fetch_add(1, Ordering::Relaxed);
        let (bytes, task) = match task {
            Pipelined::Script(ref call) => (call.weight(), task),
            Pipelined::Write(ref command) => (weir_command::cost::weight(command), task),
            Pipelined::Read(query) => (0, Pipelined::Read(query.with_luck(ticket))),
        };
        if let Some(charge) = self.0.load.charge(bytes, &self.0.limits) {
            let _ = queues.scripts.send(ScriptRequest {
                task,
                reach,
                mode,
                pipelined: order == Order::MixedPipeline,
                ticket,
                connection: backlog
                    .as_ref()
                    .filter(|_| order == Order::Connection && mode == ReadMode::Leader)
                    .map(ConnectionId::of),
                sender,
                _charge: charge,
                tag,
                discards: 0,
                overtaken: false,
                pauses_expiry: false,
                took_data: false,
            });
        } else {
            self.0.core.metrics.busy.inc();
            mark!("read queue is full");
            sender.send(Answer::Busy);
        }
        Pending { receiver, parked: None, backlog }
    }

    /// Stops the replica permanently and frees its data, even if other handles still exist.
    ///
    /// Blocked, queued and later commands get [`Answer::Moved`]. Commands that were proposed and have no
    /// outcome yet get [`Answer::Unknown`]. The caller must first record that the replica is deleted, because
    /// a snapshot that races with this call may be empty.
    pub async fn stop(&self) {
        let core = &self.0.core;
        let mut applied = core.applied.watch();
        let settled =
            async { while core.proposals.in_flight().len() > 0 && applied.changed().await.is_ok() {} };
        let _ = timeout!(SETTLE_MAX, settled).await;
        core.status.mark_stopped();
        self.0.group.shutdown().await;
        *self.0.queues.write() = None;
        core.release();
    }

    /// Whether `client` is blocked on this replica. If so, a `$` in its XREAD has been resolved to an ID, and
    /// [`ShardHandle::unblock`] can find it.
    #[doc(hidden)]
    pub fn is_blocked(&self, client: u64) -> bool {
        self.0.core.lock().waiters.has_client(client)
    }

    /// Unblocks `client`, for CLIENT UNBLOCK. Returns `false` if the client is not blocked on this replica.
    pub fn unblock(&self, client: u64, how: Unblock) -> bool {
        self.0.core.lock().waiters.unblock(client, how)
    }

    /// Serves the blocked clients of nodes that are no longer silent, and redirects those whose [`Presence`] was revoked.
    #[doc(hidden)]
    pub fn review_waiters(&self) {
        let mut state = self.0.core.lock();
        let keys = state.waiters.review();
        self.0.core.wake_locked(&mut state, &keys);
    }

    /// Whether this replica accepts commands: it is the leader, has applied the first entry of its term, is
    /// in contact with a quorum, and is not transferring its leadership.
    pub fn serving(&self) -> bool {
        // The order of the checks matters. A transfer ends only when the term does, so if it ends between the
        // two checks, the second one fails.
        !self.0.group.is_transferring() && self.0.core.serving()
    }

    /// Whether this replica accepts a write with `tag`. A forwarded write is accepted only in the term that
    /// its tag names.
    fn serves(&self, tag: Option<Tag>) -> bool {
        self.serving() && tag.is_none_or(|tag| tag.term == self.0.core.status.term())
    }

    /// The follower with less room than this node, if the shard refuses writes for lack of memory.
    #[doc(hidden)]
    pub fn full_follower(&self) -> Option<weir_raft::NodeId> {
        let core = &self.0.core;
        let (_, node) = core.fullest_follower()?;
        core.is_out_of_memory(&core.lock().machine).then_some(node)
    }

    /// Returns the replica's Raft group.
    pub fn group(&self) -> &weir_raft::Group {
        &self.0.group
    }

    /// Calls `look` with the applied state. Apply waits in the meantime, so `look` must return quickly.
    pub fn machine<R>(&self, look: impl FnOnce(&Machine) -> R) -> R {
        look(&self.0.core.lock().machine)
    }

    /// Returns statistics about the replica's block files.
    pub fn block_stats(&self) -> BlockStats {
        BlockStats::of(&self.0.core)
    }

    /// Frees a clone of the state, or a part of one, on a background thread.
    pub fn free(&self, garbage: weir_stream::Garbage) {
        self.0.core.garbage.send(garbage);
    }

    /// Returns the index of the last log entry that this replica has applied.
    pub fn applied(&self) -> u64 {
        self.0.core.applied.index()
    }

    /// Returns a log index whose effects are visible to every request submitted from now on. Unlike
    /// [`ShardHandle::applied`], it covers every write that this replica has acknowledged.
    #[doc(hidden)]
    pub fn reflected_index(&self) -> u64 {
        self.0.core.applied.capture.index()
    }

    /// Waits until this follower has applied all of its leader's current log. Returns `false` if the leader
    /// cannot be asked, or if catching up takes too long.
    #[doc(hidden)]
    pub async fn catch_up(&self) -> bool {
        self.0.group.expect_readers();
        self.0.freshness.catch_up().await
    }

    /// Whether `command` would exceed this node's `maxmemory` by more than is tolerated, based on the applied
    /// state. The check can be slow.
    pub fn is_overdrawn_by(&self, command: &Command) -> bool {
        let Some(budget) = self.0.core.budget() else { return false };
        let machine = self.machine(Machine::clone);
        budget.limit(&machine).is_overdrawn_by(command, &machine)
    }

    /// Whether a healthy follower has no memory for more data, although this node may have.
    #[doc(hidden)]
    pub fn is_follower_full(&self) -> bool {
        let core = &self.0.core;
        core.follower_excess_bytes() > 0 && core.is_out_of_memory(&core.lock().machine)
    }

    /// Returns the number of blocked clients.
    pub fn parked(&self) -> usize {
        self.0.core.lock().waiters.len()
    }

    /// Returns how much work has been submitted to this replica and has no reply yet.
    pub fn unanswered(&self) -> Unanswered {
        Unanswered {
            commands: self.0.load.commands.load(Ordering::Relaxed),
            bytes: self.0.load.bytes.load(Ordering::Relaxed),
            batches: self.0.core.proposals.in_flight().len(),
        }
    }

    /// Returns the current Unix time in milliseconds, for replies that contain an age or idle time. It is
    /// never earlier than the timestamp of the last applied batch.
    pub fn now_ms(&self) -> u64 {
        self.0.core.now_ms()
    }

    /// Waits until `wanted` voters other than this node have stored the log entry at `index`, for WAIT. In
    /// the `always` durability mode, they must have it on disk. In other modes, memory is enough.
    ///
    /// Returns early if `end` completes or this node loses leadership. The result is the last number of
    /// such voters that this node saw as the leader. An earlier one may include a voter that has since deleted its replica.
    pub async fn wait_replicas(&self, index: u64, wanted: usize, end: impl Future<Output = ()>) -> usize {
        let group = &self.0.group;
        let mut progress = group.matched_changed();
        let mut status = group.status();
        let mut end = std::pin::pin!(end);
        let mut confirmed = 0;
        loop {
            progress.borrow_and_update();
            status.borrow_and_update();
            let leads = self.leads();
            if leads {
                let others = group.matched();
                let holding = others
                    .iter()
                    .filter(|(node, matched)| {
                        group.has_files(*node) && planted::replica_has_write(*matched >= index)
                    })
                    .count();
                // The list is cleared when the leadership ends.
                let is_cleared = others.is_empty() && status.borrow().voters.len() > 1;
                let floor = if is_cleared { confirmed } else { 0 };
                confirmed = floor.max(planted::wait_count(holding));
            }
            if confirmed >= wanted || !leads {
                return confirmed;
            }
            let alive = tokio::select! {
                biased;
                r = progress.changed() => r.is_ok(),
                r = status.changed() => r.is_ok(),
                () = &mut end => false,
            };
            if !alive {
                return confirmed;
            }
        }
    }

    /// Gives the replica access to its node's services. Only the first call has an effect.
    pub fn attach(&self, services: Services) {
        let _ = self.0.core.payloads.client_memory.set((services.memory.clone(), services.settings.clone()));
        self.0.core.node.attach(services);
    }

    /// Whether clients should see this node as the shard's leader. A leader that has lost contact with its
    /// quorum does not count.
    pub fn leads(&self) -> bool {
        let status = self.0.group.status();
        let status = status.borrow();
        status.is_leader && status.quorum_alive
    }
}
