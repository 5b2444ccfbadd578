//! Work at shards that another node leads, done there on behalf of a client here: what the plain port stands on.
//!
//! * [`wire`]: requests and answers between nodes.
//! * [`lane`]: what one client has under way, in order.
//! * [`blocked`]: which forwarded commands wait at their leader.
//! * [`capacity`]: how much of a call has room for its replies.
//! * [`order`]: a call that mixes writes, reads and scripts.
//! * [`recovery`]: the outcome of writes whose reply was lost.
//! * This file: one shard, wherever it is led.
//!
//! The node that leads does what it would do for a client of its own; the node in front routes, tries again what was
//! certainly not done, and tells the client UNKNOWN where nobody can tell. Rights were checked in front. A call that is
//! given up in front is given up at the leader too, so that a parked reader goes with its client.

mod blocked;
mod capacity;
pub(crate) mod lane;
mod order;
mod recovery;
pub(crate) mod wire;

pub(crate) use recovery::RequestIds;

use super::redirect::{NO_LEADER, Redirect};
use super::router::Router;
use bytes::Bytes;
use order::{Order, Path};
use recovery::{Recovery, Tracking};
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_cluster::acl::directory::Directory;
use weir_cluster::level::Feature;
use weir_cluster::rpc::Rpc;
use weir_config::settings::Settings;
use weir_env::planted::{Bug, planted};
use weir_env::time::{Instant, sleep, sleep_until, timeout, timeout_at};
use weir_env::{BoxFuture, Env};
use weir_raft::NodeId;
use weir_script::{Host, Invocation, RecordedCall, Recording, Runnable};
use weir_shard::backlog::{Backlog, counted};
use weir_shard::memory::{BUFFERS_FULL, ClientMemory, REPLY_BYTES_MIN, charged};
use weir_shard::{Answer, Park, Pending, Pipelined, ReadMode, ShardHandle, Unblock};
use weir_stream::transfer::SlotSet;
use weir_stream::{Cause, Command, Op, Query, ReadId, Refusal, Reply};
use wire::{Request, Told, Trailer, UNKNOWN_SCRIPT};

/// A forwarded call is given this much longer than the leader takes at most.
const MARGIN: Duration = Duration::from_secs(1);
/// Longest wait of one call: for ever, as timers understand it. A peer that is gone is noticed long before.
const WAIT_MAX: Duration = Duration::from_secs(365 * 24 * 3600);
/// How long a call waits at the leader for a migration's handover, before the caller routes it again.
const PAUSE_MAX: Duration = Duration::from_millis(500);
/// Pause before a leader that said it does not lead is asked again.
const AGAIN_PAUSE: Duration = Duration::from_millis(10);

/// The recorded calls of scripts that one reply carries for MONITOR. The rest are left out.
const SCRIPT_CALLS_BYTES_MAX: usize = 4 << 20;

/// A request for a shard's leader, which may be another node.
#[derive(Debug, Clone)]
pub(crate) enum Forwarded {
    /// A write; with the end of its wait if it parks.
    Write(Command, Option<Wait>),
    /// A leader's read; likewise.
    Read(Query, Option<Wait>),
    /// A script.
    Script(Runnable),
    /// WAIT: how many other voters hold the log up to this index.
    Replicas {
        /// Index.
        index: u64,
        /// As many are enough.
        wanted: usize,
        /// How long to wait for them; `None` is for ever.
        until: Option<Instant>,
    },
    /// WAITAOF: whether the leader has synced its log up to this index. Needs format level 7.
    Synced(u64),
    /// CLIENT UNBLOCK: whether it ended somebody's wait.
    Unblock {
        /// Whose.
        waiter: u64,
        /// How.
        how: Unblock,
    },
}

/// How a reader waits.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Wait {
    /// `None` is for ever.
    pub(crate) until: Option<Instant>,
    /// Its name among all readers of the cluster.
    pub(crate) waiter: u64,
}

impl Forwarded {
    /// Until when it waits, if it does.
    fn ends(&self) -> Option<Option<Instant>> {
        match self {
            Forwarded::Write(_, wait) | Forwarded::Read(_, wait) => wait.map(|wait| wait.until),
            Forwarded::Replicas { until, .. } => Some(*until),
            Forwarded::Script(_) | Forwarded::Synced(_) | Forwarded::Unblock { .. } => None,
        }
    }

    /// Whether it reads from wherever a stream ends when it begins: begun again later it would miss entries.
    fn begins_at_the_end(&self) -> bool {
        let last = |keys: &[(Bytes, ReadId)]| keys.iter().any(|(_, id)| *id == ReadId::Last);
        match self {
            Forwarded::Read(query, Some(_)) => query.stream_read().is_some_and(last),
            _ => false,
        }
    }

    /// Whether it may touch a key in `slots`.
    fn touches(&self, slots: &SlotSet) -> bool {
        match self {
            Forwarded::Write(command, _) => command.find_slot(|slot| slots.contains(slot)).is_some(),
            Forwarded::Read(query, _) => query.find_slot(|slot| slots.contains(slot)).is_some(),
            Forwarded::Script(call) => call.reach().meets_any(slots),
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

    /// Whether doing it twice is the same as once.
    fn is_read(&self) -> bool {
        !matches!(self, Forwarded::Write(..) | Forwarded::Script(_))
    }
}

/// What became of a piece of work that was tried once.
#[derive(Debug)]
pub(crate) enum Tried {
    /// It was answered by whoever leads.
    Answered(Answer),
    /// It was not done: whoever was asked does not lead any more, or the answer to a read is lost or would be too much at
    /// once. A reader may have waited there.
    Moved,
    /// It was not begun: nobody was reached, or whoever was asked does not lead.
    NotReached,
}

/// The result of one call to a shard.
struct Attempt {
    /// One for each piece of work.
    tried: Vec<Tried>,
    /// A log index that all replies reflect, if the leader named one.
    reflected: Option<u64>,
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
}

impl Forwarder {
    /// The name of a client of this node among all readers of the cluster. The numbers of clients that wait at their own
    /// node's shards are far below.
    pub(crate) fn waiter(&self, client: u64) -> u64 {
        1 << 63 | self.router.topology.view().me << 48 | client
    }

    /// Does `work` at one shard, in order, once. There are as many answers.
    pub(crate) async fn attempt(&self, shard: ShardId, work: Vec<Forwarded>) -> Vec<Tried> {
        self.call(shard, work).await.tried
    }

    async fn call(&self, shard: ShardId, work: Vec<Forwarded>) -> Attempt {
        if let Some(local) = self.router.shards.get(shard).filter(ShardHandle::serving) {
            let reflected = Some(local.reflected_index());
            return Attempt { tried: Box::pin(self.here(&local, work, None)).await, reflected };
        }
        let view = self.router.topology.view();
        let Some(leader) =
            view.live_leader(shard).map(|leader| leader.number).filter(|leader| *leader != view.me)
        else {
            return Attempt { tried: work.iter().map(|_| Tried::NotReached).collect(), reflected: None };
        };
        self.there(leader, shard, work).await
    }

    /// As [`Self::attempt`] for one piece, until it is answered or `until` has passed without a leader.
    ///
    /// # Errors
    /// Why nobody did it. Nothing was done.
    pub(crate) async fn insist(
        &self,
        shard: ShardId,
        work: Forwarded,
        until: Instant,
    ) -> Result<Answer, Redirect> {
        loop {
            let mut changed = self.router.topology.changed();
            if let Some(Tried::Answered(answer)) = self.attempt(shard, vec![work.clone()]).await.pop() {
                return Ok(answer);
            }
            if Instant::now() >= until {
                self.router.metrics.cluster_down.inc();
                return Err(NO_LEADER);
            }
            sleep(AGAIN_PAUSE).await;
            let led = || {
                self.router.shards.get(shard).is_some_and(|shard| shard.serving())
                    || self.router.topology.view().live_leader(shard).is_some()
            };
            while !led() && matches!(timeout_at(until, changed.changed()).await, Ok(Ok(()))) {}
        }
    }

    /// All is submitted before the first answer is waited for: the order of submission is the order in the log.
    async fn here(
        &self,
        shard: &ShardHandle,
        work: Vec<Forwarded>,
        tracking: Option<Tracking>,
    ) -> Vec<Tried> {
        let touches = |slots: &SlotSet| work.iter().any(|work| work.touches(slots));
        let stuck =
            shard.is_paused(touches) && Box::pin(timeout(PAUSE_MAX, shard.unpaused(touches))).await.is_err();
        if stuck || !shard.serving() {
            return work.iter().map(|_| Tried::NotReached).collect();
        }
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
                    let pipelined = |task| shard.pipelined(task, reach, backlog.clone(), tag(position));
                    work.into_task().map(pipelined).map_or(Started::Left, Started::Pending)
                }
                Forwarded::Write(command, wait) => Started::Pending(shard.write_tagged(
                    command,
                    wait.map(park),
                    backlog.clone(),
                    tag(position),
                )),
                Forwarded::Read(query, wait) => {
                    let read = shard.read(query, ReadMode::Leader, wait.map(park), backlog.clone());
                    Started::Pending(read)
                }
                Forwarded::Script(call) => {
                    Started::Pending(shard.script_tagged(call, backlog.clone(), tag(position)))
                }
                Forwarded::Replicas { index, wanted, until } => {
                    Started::Replicas(Box::pin(wait_replicas(shard, index, wanted, until)))
                }
                Forwarded::Synced(index) => Started::Ended((shard.group().durable_index() >= index).into()),
                Forwarded::Unblock { waiter, how } => Started::Ended(i64::from(shard.unblock(waiter, how))),
            })
            .collect();
        let mut all = Vec::with_capacity(started.len());
        for started in started {
            all.push(match started {
                Started::Pending(pending) => match pending.await {
                    Answer::Moved | Answer::Later(_) | Answer::Returned(_) => Tried::Moved,
                    answer => Tried::Answered(answer),
                },
                Started::Replicas(count) => number(count.await),
                Started::Ended(count) => number(count),
                Started::Left => Tried::Moved,
            });
        }
        all
    }

    /// Bounds the replies to a call with `count` pieces of work.
    ///
    /// Reads past the backlog's threshold are left for the next call. Replies to writes cannot be: past the limit they
    /// become UNKNOWN, except those of destructive reads.
    /// The limit is twice a connection's, because here the client cannot read while replies accumulate.
    fn backlog(&self, count: usize) -> Option<Arc<Backlog>> {
        let bytes_max =
            self.settings.client_output_buffer_limit.size().max(REPLY_BYTES_MIN).saturating_mul(2);
        (count > 1).then(|| Arc::new(Backlog::batched(bytes_max)))
    }

    async fn there(&self, leader: NodeId, shard: ShardId, work: Vec<Forwarded>) -> Attempt {
        let now = Instant::now();
        let longest = work
            .iter()
            .filter_map(Forwarded::ends)
            .map(|until| until.map_or(WAIT_MAX, |until| until.saturating_duration_since(now)))
            .max();
        let write_timeout = Duration::from_millis(self.router.config.write_timeout_ms);
        let limit = longest.unwrap_or_default().min(WAIT_MAX) + write_timeout + MARGIN;
        let mut recovery = Recovery::prepare(self, leader, shard, &work);
        let nobody = |_: &Forwarded| Tried::NotReached;
        let level = self.router.topology.map().level();
        let full = work.iter().any(is_script_without_memory) && level.has(Feature::OneServer);
        let rpc = if full { Rpc::ForwardOutOfMemory } else { Rpc::Forward }.number();
        let (peers, tracking) = (&self.router.peers, recovery.tracking);
        let encode = |by_digest| Request::of(shard, &work, now, by_digest).with_tracking(tracking).encode();
        let mut result = match longest {
            None if level.has(Feature::MixedCalls) => {
                peers.call_shared(leader, rpc, encode(true), limit).await
            }
            // Dropping the call ends the wait at the leader.
            _ => peers.call_work(leader, rpc, encode(false), limit).await,
        };
        if matches!(&result, Err(weir_raft::Error::Remote { reason, .. }) if reason == UNKNOWN_SCRIPT) {
            result = peers.call_work(leader, rpc, encode(false), limit).await;
        }
        let mut reflected = None;
        let tried = match result {
            Ok(bytes)
                if bytes.len() > REPLY_BYTES_MIN
                    && work.iter().all(Forwarded::is_read)
                    && self.memory.refuses_large_reads(&self.settings) =>
            {
                work.iter().map(|_| buffers_full()).collect()
            }
            Ok(bytes) => match self.memory.holding(2 * bytes.len(), || Told::decode(&bytes)) {
                Ok((told, trailer)) if told.len() == work.len() => {
                    reflected = trailer.reflected;
                    for (job, calls) in work.iter().flat_map(Forwarded::scripts).zip(trailer.script_calls) {
                        self.scripts.recorder().report(job, calls);
                    }
                    let mut all: Vec<Tried> = weir_env::in_place_if_large(bytes.len(), || {
                        told.into_iter().map(Tried::from).collect()
                    });
                    // A leader that was deposed or is stopping may know less than this node's replica will.
                    let mut until = None;
                    for (position, tried) in all.iter_mut().enumerate() {
                        if matches!(tried, Tried::Answered(Answer::Unknown)) {
                            let until = *until
                                .get_or_insert_with(|| (Instant::now() + write_timeout).min(now + limit));
                            *tried = recovery.outcome(position, until).await;
                        }
                    }
                    all
                }
                other => {
                    tracing::warn!(leader, error = ?other.err(), "invalid reply to forwarded commands");
                    work.iter().map(|_| Tried::Answered(Answer::Unknown)).collect()
                }
            },
            // The call did not leave this node, was turned away at the door, or `serve` says below that it did nothing.
            Err(
                weir_raft::Error::NotConnected { .. }
                | weir_raft::Error::NoAddress(_)
                | weir_raft::Error::Refused { .. }
                | weir_raft::Error::Removed
                | weir_raft::Error::Remote { .. },
            ) => work.iter().map(nobody).collect(),
            Err(error) => {
                tracing::info!(%error, leader, "no reply to forwarded commands");
                let until = (Instant::now() + write_timeout).min(now + limit);
                let mut all = Vec::with_capacity(work.len());
                for (position, work) in work.iter().enumerate() {
                    all.push(match work {
                        Forwarded::Write(..) if planted(Bug::ForwardAgain) => Tried::Moved,
                        Forwarded::Write(..) | Forwarded::Script(_) => {
                            recovery.outcome(position, until).await
                        }
                        _ if recovery.expects(position) => recovery.outcome_of_read(position, until).await,
                        // A read can be sent again.
                        _ => Tried::Moved,
                    });
                }
                all
            }
        };
        Attempt { tried, reflected }
    }

    /// Does what another node forwards. If that node is `caller_full`, its scripts may not add data. If this one
    /// `is_monitored`, the reply includes their calls.
    ///
    /// # Errors
    /// The request is of another version or malformed. Nothing was done.
    pub(crate) async fn serve(
        &self,
        payload: &[u8],
        caller_full: bool,
        is_monitored: bool,
    ) -> Result<Bytes, String> {
        let request = Request::decode(payload)?;
        let tracking = request.tracking;
        let (shard, work) = request.into_work(Instant::now(), self, caller_full)?;
        let reflected = self.router.shards.get(shard).map(|shard| shard.reflected_index());
        let shown = if is_monitored { &work[..] } else { &[] };
        let recordings: Vec<Recording> = shown
            .iter()
            .flat_map(Forwarded::scripts)
            .map(|job| self.scripts.recorder().record(job))
            .collect();
        let reads = work.iter().all(Forwarded::is_read);
        // The caller has checked only its own memory.
        let all = if !reads && self.router.shards.out_of_memory(&self.settings) {
            Box::pin(self.above_maxmemory(shard, work, tracking, caller_full)).await
        } else {
            self.at_home(shard, work, tracking).await
        };
        let trailer = Trailer { reflected, script_calls: finish_recordings(recordings) };
        let size = |tried: &Tried| match tried {
            Tried::Answered(Answer::Reply { reply, .. }) => counted(reply),
            _ => 0,
        };
        let (bytes, memory) = (all.iter().map(size).sum::<usize>(), &self.memory);
        if reads && bytes > REPLY_BYTES_MIN && memory.refuses_large_reads(&self.settings) {
            return Ok(Told::encode(all.iter().map(|_| buffers_full()).collect(), &trailer));
        }
        // The replies and their encoding exist side by side.
        Ok(memory.holding(2 * bytes, || charged(&self.memory, Told::encode(all, &trailer))))
    }

    /// Checks each write that needs memory once the work before it is applied, since that may have freed some. Scripts
    /// are checked when they run. Both wait for this node's followers first, unless the caller's limit stops the scripts anyway.
    async fn above_maxmemory(
        &self,
        shard: ShardId,
        work: Vec<Forwarded>,
        tracking: Option<Tracking>,
        caller_full: bool,
    ) -> Vec<Tried> {
        let checks_writes = work.iter().any(needs_memory);
        if checks_writes || !caller_full && work.iter().any(is_writing_script) {
            self.router.catch_up(self.router.followers()).await;
        }
        if !checks_writes {
            return self.at_home(shard, work, tracking).await;
        }
        let mut all = Vec::with_capacity(work.len());
        for (position, one) in work.into_iter().enumerate() {
            if needs_memory(&one) && self.router.shards.out_of_memory(&self.settings) {
                all.push(Tried::Answered(Answer::Reply { reply: Cause::OutOfMemory.into(), index: 0 }));
            } else {
                all.extend(
                    self.at_home(shard, vec![one], tracking.map(|tracking| tracking.skip(position))).await,
                );
            }
        }
        all
    }

    async fn at_home(&self, shard: ShardId, work: Vec<Forwarded>, tracking: Option<Tracking>) -> Vec<Tried> {
        let mut all = match self.router.shards.get(shard) {
            // With a receipt, the caller takes such a reply from its own replica.
            Some(shard) if tracking.is_none() && capacity::first_is_oversized(&shard, &work) => {
                let refused = Answer::Reply { reply: weir_command::error(capacity::OVERSIZED), index: 0 };
                std::iter::once(Tried::Answered(refused))
                    .chain(work[1..].iter().map(|_| Tried::Moved))
                    .collect()
            }
            Some(shard) => self.here(&shard, work, tracking).await,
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

/// What was submitted.
enum Started<'a> {
    Pending(Pending),
    Replicas(BoxFuture<'a, i64>),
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

async fn wait_replicas(shard: &ShardHandle, index: u64, wanted: usize, until: Option<Instant>) -> i64 {
    let over = async {
        match until {
            Some(until) => sleep_until(until).await,
            None => std::future::pending().await,
        }
    };
    shard.wait_replicas(index, wanted, over).await as i64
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
    matches!(work, Forwarded::Write(command, _) if command.cost().needs_memory)
}
