//! The replica's interface to the rest of the node. Every request enters through a [`ShardHandle`], which checks
//! leadership and limits and puts it on the write, read or script queue.
//!
//! `registry` holds the handles of a node. The other submodules add calls for checksums, forwarding, migration and backup.

pub(crate) mod checksum;
pub(crate) mod expectation;
pub(crate) mod gate_control;
pub(crate) mod pause;
pub(crate) mod registry;
mod write_steps;

use crate::memory::backlog::Backlog;
use crate::payloads;
use crate::planted;
use crate::read::follower::Freshness;
use crate::read::reader::ReadRequest;
use crate::request::limits::{Limits, Load, Unanswered};
use crate::request::tag::Tag;
use crate::request::{
    Answer, AnswerSender, Long, Park, Pipelined, ReadMode, ScriptRequest, Submission, Unblock,
};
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
use weir_env::time::{Duration, timeout};
use weir_script::{Reach, Runnable};
use weir_stream::transfer::SlotSet;
use weir_stream::{Command, Machine, Query, Reply};

/// How long a stopping replica waits for the outcome of its proposals.
const SETTLE_MAX: Duration = Duration::from_millis(500);

/// An answer on its way. Dropping it means that the client went away: a parked reader is removed and gets
/// no delivery; a write that was submitted goes on.
#[derive(Debug)]
pub struct Pending {
    receiver: oneshot::Receiver<Answer>,
    parked: Option<(Arc<Inner>, u64)>,
    backlog: Option<Arc<Backlog>>,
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
            // A dropped sender means that the shard stopped with the command in hand.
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

/// A shard, cheap to clone.
#[derive(Clone, Debug)]
pub struct ShardHandle(pub(crate) Arc<Inner>);

pub(crate) struct Inner {
    pub(crate) id: ShardId,
    pub(crate) core: Arc<Core>,
    pub(crate) group: weir_raft::Group,
    /// `None` once the replica has stopped.
    pub(crate) queues: RwLock<Option<Queues>>,
    pub(crate) load: Arc<Load>,
    pub(crate) limits: Limits,
    pub(crate) tickets: AtomicU64,
    pub(crate) freshness: Freshness,
}

/// The only strong senders to the replica's tasks. Once they are dropped, each task empties its queue and exits.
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

impl ShardHandle {
    /// Its number.
    pub fn id(&self) -> ShardId {
        self.0.id
    }

    /// Submits a write. Returns at once; the order of calls is the order in the log.
    ///
    /// `backlog` counts the answer while it waits to be sent.
    /// With `park`, a command that finds nothing waits until there is something, its group goes, or the deadline.
    pub fn write(&self, command: Command, park: Option<Park>, backlog: Option<Arc<Backlog>>) -> Pending {
        self.write_tagged(command, park, backlog, None)
    }

    /// As [`ShardHandle::write`], for a forwarded write that may need a receipt.
    pub fn write_tagged(
        &self,
        mut command: Command,
        park: Option<Park>,
        backlog: Option<Arc<Backlog>>,
        tag: Option<Tag>,
    ) -> Pending {
        let touches = |slots: &SlotSet| command.find_slot(|slot| slots.contains(slot)).is_some();
        let (mut sender, ticket, pending) = self.begin_request(park, backlog, touches);
        let cost = command.cost();
        if cost.consumes {
            sender.allow_reserve(&self.0.core.payloads.cache);
        }
        let queues = self.0.queues.read();
        let (queues, charge) = match self.admit_write(queues.as_ref(), cost, tag) {
            Ok(admitted) => admitted,
            Err(rejection) => {
                sender.send(rejection.into());
                return pending;
            }
        };
        self.resolve_cron_rules(&mut command);
        if chunked::has_many_ids(&command, self.0.limits.command_part_max) {
            queues.send_chunked(command, sender, charge, tag);
            return pending;
        }
        let sender = self.limit_group_reads(&mut command, cost, sender, tag, queues);
        if self.reads_too_much_history(&command, cost) {
            sender.send(Answer::Reply { reply: Reply::too_large(), index: 0 });
            return pending;
        }
        self.block_or_queue(
            queues,
            Submission::from_client(command, cost.weight, park, ticket, sender, charge),
        );
        pending
    }

    /// Submits a read. With `park`, an XREAD that finds nothing waits as [`ShardHandle::write`] does.
    pub fn read(
        &self,
        query: Query,
        mode: ReadMode,
        park: Option<Park>,
        backlog: Option<Arc<Backlog>>,
    ) -> Pending {
        let touches = |slots: &SlotSet| query.find_slot(|slot| slots.contains(slot)).is_some();
        let (sender, ticket, pending) = self.begin_request(park, backlog, touches);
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
        let sender = AnswerSender::new(sender, backlog.clone()).with_pass(pass);
        let ticket = self.0.tickets.fetch_add(1, Ordering::Relaxed);
        let parked = park.is_some().then(|| (self.0.clone(), ticket));
        (sender, ticket, Pending { receiver, parked, backlog })
    }

    /// Submits a script. It runs after the scripts and writes that were submitted before it for its slot.
    pub fn script(&self, call: Runnable, backlog: Option<Arc<Backlog>>) -> Pending {
        self.script_in(ReadMode::Leader, call, backlog)
    }

    /// As [`ShardHandle::script`]. With [`ReadMode::Follower`], a follower runs it too, and it must not write.
    pub fn script_in(&self, mode: ReadMode, call: Runnable, backlog: Option<Arc<Backlog>>) -> Pending {
        self.submit_task(mode, call.reach(), Pipelined::Script(call), false, backlog, None)
    }

    /// As [`ShardHandle::script`], for a forwarded script that may need a receipt.
    pub fn script_tagged(&self, call: Runnable, backlog: Option<Arc<Backlog>>, tag: Option<Tag>) -> Pending {
        self.submit_task(ReadMode::Leader, call.reach(), Pipelined::Script(call), false, backlog, tag)
    }

    /// Submits a command that runs after the writes, scripts and pipelined commands that were submitted before it for
    /// `reach`, without waiting for their commit. The commands of one pipeline share a `backlog`. The answer may be
    /// [`Answer::Returned`].
    pub fn pipelined(
        &self,
        task: Pipelined,
        reach: Reach,
        backlog: Arc<Backlog>,
        tag: Option<Tag>,
    ) -> Pending {
        self.submit_task(ReadMode::Leader, reach, task, true, Some(backlog), tag)
    }

    fn submit_task(
        &self,
        mode: ReadMode,
        reach: Reach,
        task: Pipelined,
        pipelined: bool,
        backlog: Option<Arc<Backlog>>,
        tag: Option<Tag>,
    ) -> Pending {
        let (sender, receiver) = oneshot::channel();
        let pass = self.0.core.gate.pass(|slots| reach.meets_any(slots));
        let sender = AnswerSender::new(sender, backlog.clone()).with_pass(pass);
        let queues = self.0.queues.read();
        let Some(queues) = queues.as_ref().filter(|_| mode == ReadMode::Follower || self.serves(tag)) else {
            sender.send(Answer::Moved);
            return Pending { receiver, parked: None, backlog };
        };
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
                pipelined,
                ticket,
                sender,
                _charge: charge,
                tag,
                discards: 0,
                overtaken: false,
                over_all_keys: false,
            });
        } else {
            self.0.core.metrics.busy.inc();
            sender.send(Answer::Busy);
        }
        Pending { receiver, parked: None, backlog }
    }

    /// Stops the replica for good and frees its data, even while other handles exist.
    ///
    /// Blocked, queued and later commands get [`Answer::Moved`]. Those that were started and have no outcome get
    /// [`Answer::Unknown`]. Record the replica's deletion first: a snapshot that races with this call may be empty.
    pub async fn stop(&self) {
        let core = &self.0.core;
        let mut applied = core.applied.watch();
        let settled =
            async { while core.proposals.in_flight().len() > 0 && applied.changed().await.is_ok() {} };
        let _ = timeout(SETTLE_MAX, settled).await;
        core.status.mark_stopped();
        self.0.group.shutdown().await;
        *self.0.queues.write() = None;
        core.release();
    }

    /// Whether `client` is blocked here: its `$` has been resolved, and [`ShardHandle::unblock`] would find it.
    pub fn is_blocked(&self, client: u64) -> bool {
        self.0.core.lock().waiters.has_client(client)
    }

    /// Ends the wait of `client`; false when none of its readers is parked here.
    pub fn unblock(&self, client: u64, how: Unblock) -> bool {
        self.0.core.lock().waiters.unblock(client, how)
    }

    /// Whether this node leads the shard, has applied its own first entry, has a quorum, and is not transferring its
    /// leadership.
    pub fn serving(&self) -> bool {
        // In this order: a transfer ends only with the term, and then the second check fails.
        !self.0.group.is_transferring() && self.0.core.serving()
    }

    fn serves(&self, tag: Option<Tag>) -> bool {
        self.serving() && tag.is_none_or(|tag| tag.term == self.0.core.status.term())
    }

    /// The Raft group below.
    pub fn group(&self) -> &weir_raft::Group {
        &self.0.group
    }

    /// A short look at the applied state. Holds up apply, so no long walks.
    pub fn machine<R>(&self, look: impl FnOnce(&Machine) -> R) -> R {
        look(&self.0.core.lock().machine)
    }

    /// The state of its block files.
    pub fn block_stats(&self) -> BlockStats {
        BlockStats::of(&self.0.core)
    }

    /// Frees a clone of the state, or a part of one, off the runtime's threads.
    pub fn free(&self, garbage: weir_stream::Garbage) {
        self.0.core.garbage.send(garbage);
    }

    /// Index up to which this replica has applied.
    pub fn applied(&self) -> u64 {
        self.0.core.applied.index()
    }

    /// A log index that every request submitted from now on reflects. Unlike [`ShardHandle::applied`], it covers all writes
    /// that this replica has acknowledged.
    pub fn reflected_index(&self) -> u64 {
        self.0.core.applied.capture.index()
    }

    /// Waits until this follower has applied its leader's log. Returns `false` if it cannot soon.
    pub async fn catch_up(&self) -> bool {
        self.0.group.expect_readers();
        self.0.freshness.catch_up().await
    }

    /// Whether `command` would go too far beyond this node's `maxmemory`, judged by the applied state. May take long.
    pub fn is_overdrawn_by(&self, command: &Command) -> bool {
        let limit = self.0.core.payloads.memory_limit();
        limit.is_some_and(|limit| limit.is_overdrawn_by(command, &self.machine(Machine::clone)))
    }

    /// Number of parked readers.
    pub fn parked(&self) -> usize {
        self.0.core.lock().waiters.len()
    }

    /// What was submitted here and is not answered yet.
    pub fn unanswered(&self) -> Unanswered {
        Unanswered {
            commands: self.0.load.commands.load(Ordering::Relaxed),
            bytes: self.0.load.bytes.load(Ordering::Relaxed),
            batches: self.0.core.proposals.in_flight().len(),
        }
    }

    /// Milliseconds for replies that show ages: never behind the last stamp.
    pub fn now_ms(&self) -> u64 {
        self.0.core.now_ms()
    }

    /// How many *other* voters hold `index` on disk (in memory in modes other than `always`). Ends when that is
    /// at least `wanted`, when `end` does, or when this node no longer leads; with the last proven number.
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
                    .filter(|(_, matched)| planted::replica_has_write(*matched >= index))
                    .count();
                confirmed = confirmed.max(planted::wait_count(holding));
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

    /// Connects the replica to its node. Only the first call has an effect.
    pub fn attach(&self, services: Services) {
        let _ = self.0.core.payloads.client_memory.set((services.memory.clone(), services.settings.clone()));
        self.0.core.node.attach(services);
    }

    /// Whether this node leads the shard as clients see it: a leader that no quorum answers counts as deposed.
    pub fn leads(&self) -> bool {
        let status = self.0.group.status();
        let status = status.borrow();
        status.is_leader && status.quorum_alive
    }
}
