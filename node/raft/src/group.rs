//! One Raft group on this node: started here, fed by one proposer, told by its machine.
//!
//! A group runs until [`Group::shutdown`] or until its storage fails; then [`GroupStatus::stopped`] says
//! why, reads and proposals are refused, and every proposal that still waited is settled.

mod committed;
pub(crate) mod inspect;
mod probes;
pub(crate) mod roster;
mod space;
mod witness;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::{BasicNode, ChangeMembers, Config, SnapshotPolicy};
use parking_lot::{Mutex, RwLock};
use tokio::sync::{mpsc, watch};
use tonic::Status;
use weir_env::planted::{Bug, planted};
use weir_env::time::Instant;
use weir_env::{BoxFuture, Env, TaskHandle};
use weir_store::{GroupId, GroupLog, LogPosition, SnapshotStore};

use crate::catch_up::CatchUp;
use crate::compaction::{Compaction, Compactor};
use crate::contact::Contact;
use crate::election::Elector;
use crate::heartbeat::{LastTick, send_heartbeats};
use crate::latency::{Path, within};
use crate::lease::Lease;
use crate::log_pins::{LogPins, Pinning};
use crate::log_store::{LogStore, META_LOG};
use crate::lost_tail::{LostTail, Question, Standing, term_of};
use crate::machine::{Applier, SharedMachine};
use crate::network::Network;
use crate::pacing::Pacing;
use crate::propose::{PROPOSAL_BYTES_MAX, Waiting};
use crate::read_index::ReadIndex;
use crate::reversion::Reversions;
use crate::snapshot_file::SnapshotFile;
use crate::snapshot_receiver::Receiver;
use crate::status::Publisher;
use crate::types::{LogId, Raft, TypeConfig, Vote, inspect, log_id, why};
use crate::{
    Error, Fate, GroupStatus, NodeId, Nonce, Peers, ProposeError, ReadError, StateMachine, Watermark,
    runtime, wire,
};

/// Bytes of state that are written in the time in which one byte of log is applied.
const STATE_PER_LOG: u64 = 3;

type AppendRequest = openraft::raft::AppendEntriesRequest<TypeConfig>;
type AppendAnswer = openraft::raft::StreamAppendResult<TypeConfig>;

/// The timing of elections, in milliseconds. All nodes of a cluster use the same.
///
/// A follower grants no vote for `election_max_ms` after it heard from a leader. A leader whose process died is
/// replaced then, a few round trips later, since its connections end (`election.rs`). Of one that fell silent the followers
/// wait for another `election_min_ms..election_max_ms` before they campaign. Slow links and disks extend these
/// times by what is measured (`latency.rs`).
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct RaftTimings {
    /// Between a leader's heartbeats.
    pub heartbeat_ms: u64,
    /// The shortest election timeout.
    pub election_min_ms: u64,
    /// The longest election timeout; also how long a quorum's acknowledgement counts.
    pub election_max_ms: u64,
}

impl Default for RaftTimings {
    fn default() -> Self {
        Self { heartbeat_ms: 150, election_min_ms: 300, election_max_ms: 450 }
    }
}

impl RaftTimings {
    pub(crate) fn election_min(&self) -> Duration {
        Duration::from_millis(self.election_min_ms)
    }

    /// The longest election timeout.
    pub fn election_max(&self) -> Duration {
        Duration::from_millis(self.election_max_ms)
    }
}

/// What a group is made of.
pub struct GroupOptions {
    /// The group's number, the same on all nodes.
    pub id: GroupId,
    /// This node.
    pub me: NodeId,
    /// Elections.
    pub timings: RaftTimings,
    /// The group's part of the node's log.
    pub log: GroupLog,
    /// The group's snapshots.
    pub snapshots: SnapshotStore,
    /// Clients of the other nodes.
    pub peers: Peers,
    /// The edges of the process.
    pub env: Env,
    /// The replicated thing, empty.
    pub machine: Box<dyn StateMachine>,
    /// The voters as they were founded, for as long as the log does not name any.
    pub founders: BTreeSet<NodeId>,
    /// A snapshot is taken after this many bytes of log, or the size of the last snapshot if that is more, and
    /// earlier when disk space is short. The log is then purged but for at most a quarter of this.
    pub snapshot_log_bytes: u64,
}

/// Numbers for metrics that [`GroupStatus`] does not hold.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupMetrics {
    /// Proposals whose fate is open.
    pub waiting: usize,
    /// The highest index on this node's disk.
    pub durable: u64,
    /// The last applied index.
    pub applied: u64,
}

/// A running group. Clones are handles to the same group.
#[derive(Clone)]
pub struct Group(Arc<Inner>);

struct Inner {
    id: GroupId,
    timings: RaftTimings,
    peers: Peers,
    raft: Raft,
    waiting: Arc<Waiting>,
    machine: SharedMachine,
    status: watch::Receiver<GroupStatus>,
    matched: Arc<RwLock<Vec<(NodeId, u64)>>>,
    matched_version: watch::Receiver<u64>,
    log: GroupLog,
    compaction: Arc<Compaction>,
    caught_up: Arc<AtomicBool>,
    snapshots: SnapshotStore,
    applied: Watermark,
    reads: Arc<ReadIndex>,
    receiver: Arc<Receiver>,
    lost_tail: Arc<LostTail>,
    reversions: Arc<Reversions>,
    contact: Arc<Contact>,
    pacing: Arc<Pacing>,
    elector: Arc<Elector>,
    last_tick: LastTick,
    /// The last term in which this replica began to transfer its leadership.
    resigned_term: AtomicU64,
    tasks: Mutex<Vec<TaskHandle>>,
}

impl Group {
    /// Restores the newest snapshot and the log behind it as far as it was known to be committed, and joins
    /// the group's elections. A group that was never initialized waits for a leader to call.
    ///
    /// # Errors
    /// [`Error::Storage`]: the log or a snapshot cannot be read; this replica must not serve.
    pub async fn start(options: GroupOptions) -> Result<Group, Error> {
        Group::start_above(options, None).await
    }

    /// [`Group::start`] for a replica whose node may have held, and deleted, an earlier one. `floor` is a committed
    /// entry at or after that replica's removal. Older leaders and candidates may still count on what the deleted replica
    /// promised, so this one rejects them.
    ///
    /// # Errors
    /// As [`Group::start`].
    // An async body is compiled in each crate that awaits it. The box keeps all of openraft in this one.
    #[inline(never)]
    pub fn start_above(
        options: GroupOptions,
        floor: Option<LogPosition>,
    ) -> BoxFuture<'static, Result<Group, Error>> {
        Box::pin(Group::open(options, floor))
    }

    async fn open(options: GroupOptions, floor: Option<LogPosition>) -> Result<Group, Error> {
        let GroupOptions {
            id,
            me,
            timings,
            log,
            snapshots,
            peers,
            env,
            machine,
            founders,
            snapshot_log_bytes,
        } = options;
        runtime::seed_process(env.rng.u64());
        let config = config(id, timings, log.may_lose_tail())?;
        if let Some(floor) = floor.filter(|floor| floor.term > term_of(&log)) {
            // No node has the number 0, so this grants nothing.
            let vote = wire::encode_vote(&Vote::new(floor.term, 0));
            log.save_vote(vote).await.map_err(|error| Error::Storage(error.to_string()))?;
        }
        let (waiting, never_appended) = Waiting::new();
        let lease = Arc::new(Lease::new(timings, peers.clone()));
        // Without syncs there is little to save, and every further copy counts.
        let pacing = Pacing::new(id, id != META_LOG && !log.may_lose_tail(), lease.clone());
        let log_store = LogStore::new(
            log.clone(),
            waiting.clone(),
            lease.clone(),
            pacing.clone(),
            machine.always_synced(),
        );
        let machine: SharedMachine = Arc::new(Mutex::new(machine));
        let compaction = Arc::new(Compaction::new(&log, snapshot_log_bytes));
        let applied = Watermark::new(0);
        let receiver =
            Arc::new(Receiver::new(env.clone(), machine.clone(), snapshots.clone(), compaction.clone()));
        SnapshotFile::check(&snapshots, log.state().purged)
            .await
            .map_err(|error| Error::Storage(error.to_string()))?;
        let applier = Applier::open(
            peers.clone(),
            env.clone(),
            machine.clone(),
            snapshots.clone(),
            waiting.clone(),
            compaction.clone(),
            applied.clone(),
        )
        .await
        .map_err(|error| Error::Storage(error.to_string()))?;
        let lost_tail = LostTail::new(me, id, log.clone(), floor.map(log_id));
        let reversions = Arc::new(Reversions::new(id, log.may_lose_tail()));
        let network = Network {
            peers: peers.clone(),
            group: id,
            lease: lease.clone(),
            lost_tail: lost_tail.clone(),
            reversions: reversions.clone(),
            pacing: pacing.clone(),
        };
        let pins = Arc::new(LogPins::default());
        let network = Pinning { network, pins: pins.clone() };
        let raft = Raft::new(me, Arc::new(config), network, log_store, applier)
            .await
            .map_err(|error| Error::Storage(why(&error)))?;

        let (status_sender, status) = watch::channel(GroupStatus::default());
        let (matched_sender, matched_version) = watch::channel(0);
        let matched = Arc::new(RwLock::new(Vec::new()));
        let reads = Arc::new(ReadIndex::default());
        let publisher = Publisher {
            me,
            lease: lease.clone(),
            pacing: pacing.clone(),
            log: log.clone(),
            applied: applied.clone(),
            status: status_sender,
            matched: matched.clone(),
            matched_version: matched_sender,
        };
        let spawn = |name, future| env.spawn.spawn(name, future);
        let end = End { waiting: waiting.clone(), machine: machine.clone(), reads: reads.clone() };
        let (contact, last_tick) = (Arc::new(Contact::default()), Arc::new(Mutex::new(Instant::now())));
        let elector = Arc::new(Elector {
            group: id,
            me,
            raft: raft.clone(),
            lease: lease.clone(),
            lost_tail: lost_tail.clone(),
            status: status.clone(),
            rng: env.rng.clone(),
            rivals: Mutex::default(),
        });
        let compactor = Compactor {
            raft: raft.clone(),
            log: log.clone(),
            shared: compaction.clone(),
            pins,
            status: status.clone(),
        };
        let caught_up = Arc::new(AtomicBool::new(false));
        let catch_up = CatchUp {
            caught_up: caught_up.clone(),
            contact: contact.clone(),
            applied: applied.clone(),
            receiver: receiver.clone(),
            status: status.clone(),
        };
        let tasks = vec![
            spawn("raft reads", Box::pin(reads.clone().run(raft.clone(), lease))),
            spawn(
                "raft lost tail",
                Box::pin(lost_tail.clone().restore(
                    raft.clone(),
                    peers.clone(),
                    founders,
                    Duration::from_millis(timings.election_min_ms),
                )),
            ),
            spawn(
                "raft heartbeats",
                Box::pin(send_heartbeats(
                    raft.clone(),
                    status.clone(),
                    peers.made(),
                    Duration::from_millis(timings.heartbeat_ms),
                    last_tick.clone(),
                )),
            ),
            spawn("raft elections", Box::pin(elector.clone().run())),
            spawn("raft snapshots", Box::pin(compactor.run())),
            spawn("raft catch-up", Box::pin(catch_up.run())),
        ];
        // Not among the tasks that shutdown aborts: they end by themselves, after the library.
        spawn("raft fates", Box::pin(settle_never_appended(never_appended, machine.clone())));
        let publish = publisher.run(raft.metrics(), raft.server_metrics());
        env.spawn.spawn(
            "raft status",
            Box::pin(async move {
                publish.await;
                end.settle_all();
            }),
        );
        Ok(Group(Arc::new(Inner {
            id,
            timings,
            peers,
            raft,
            waiting,
            machine,
            status,
            matched,
            matched_version,
            log,
            compaction,
            caught_up,
            snapshots,
            applied,
            reads,
            receiver,
            lost_tail,
            reversions,
            contact,
            pacing,
            elector,
            last_tick,
            resigned_term: AtomicU64::new(0),
            tasks: Mutex::new(tasks),
        })))
    }

    /// The group's number.
    pub fn id(&self) -> GroupId {
        self.0.id
    }

    /// Makes this node the first to know the group's members (number to peer address). Every member may do
    /// it, with the same list; where it was done before nothing happens.
    ///
    /// # Errors
    /// [`Error::Invalid`] when this node is not on the list, [`Error::Stopped`].
    pub async fn initialize(&self, members: BTreeMap<NodeId, String>) -> Result<(), Error> {
        let members: BTreeMap<_, _> =
            members.into_iter().map(|(node, addr)| (node, BasicNode { addr })).collect();
        match self.0.raft.initialize(members).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(Error::Invalid(error.to_string())),
            Err(RaftError::Fatal(fatal)) => Err(Error::Stopped(fatal.to_string())),
        }
    }

    /// Hands a batch to consensus without waiting for it.
    ///
    /// Called by one task a group: the order of calls is the order in the log. Once it returns `Ok`, exactly
    /// one of these follows: the machine applies the entry with this nonce, or it is told the nonce's
    /// [`Fate`]. A dropped future may or may not have handed the batch over; its fate is told all the same.
    ///
    /// # Errors
    /// Nothing was done and nothing will be told.
    pub async fn propose(&self, nonce: Nonce, payload: Bytes) -> Result<(), ProposeError> {
        self.propose_in(None, nonce, payload).await
    }

    /// As [`Group::propose`]. With a `term`, the entry is appended in that term or not at all.
    ///
    /// # Errors
    /// As for [`Group::propose`].
    pub async fn propose_in(
        &self,
        term: Option<u64>,
        nonce: Nonce,
        payload: Bytes,
    ) -> Result<(), ProposeError> {
        {
            let status = self.0.status.borrow();
            if status.stopped.is_some() {
                return Err(ProposeError::Stopped);
            }
            if !status.is_leader {
                return Err(ProposeError::NotLeader { leader: status.leader });
            }
        }
        if payload.len() > PROPOSAL_BYTES_MAX {
            return Err(ProposeError::TooLarge { bytes: payload.len(), max: PROPOSAL_BYTES_MAX });
        }
        let proposal = wire::proposal(payload, Some(nonce));
        let ticket = self.0.waiting.submit(nonce);
        // A library that has stopped drops the ticket, which settles the proposal.
        let _ = match term.map(crate::types::CommittedLeaderId::new) {
            Some(leader) => self.0.raft.write(proposal).responder(ticket).with_leader(leader).await,
            None => self.0.raft.client_write_ff(proposal, Some(ticket)).await,
        };
        Ok(())
    }

    /// Proves that this node leads and answers the index that apply must reach before a read that is asked
    /// for now may look at the state. One quorum round serves all who wait for it.
    ///
    /// # Errors
    /// The leadership could not be proven; the read must not be answered here.
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        self.0.reads.ask().await
    }

    /// The group's state, published when it changes.
    pub fn status(&self) -> watch::Receiver<GroupStatus> {
        self.0.status.clone()
    }

    /// The other voters and how far each has the log on its disk, as this leader knows it. Empty elsewhere.
    pub fn matched(&self) -> Vec<(NodeId, u64)> {
        self.0.matched.read().clone()
    }

    /// A version that changes whenever [`Group::matched`] does. For a while after this call, all followers get every
    /// entry at once.
    pub fn matched_changed(&self) -> watch::Receiver<u64> {
        self.0.pacing.hurry();
        self.0.matched_version.clone()
    }

    /// The highest index on this node's disk.
    pub fn durable_index(&self) -> u64 {
        self.0.log.synced().map_or(0, |synced| synced.index)
    }

    /// How many other voters have the entry at `index` on their disks, asked now. For the modes in which
    /// [`Group::matched`] tells what they hold in memory; in mode `always` that is the same and costs nothing.
    pub async fn synced_elsewhere(&self, index: u64) -> usize {
        let voters = self.0.status.borrow().voters.iter().copied().collect();
        let timeout = Duration::from_millis(self.0.timings.election_min_ms);
        self.0.lost_tail.synced_elsewhere(&self.0.peers, &voters, index, timeout).await
    }

    /// The last leader this replica accepted, and what was committed then; `None` since the start.
    pub fn leader_contact(&self) -> Option<crate::LeaderContact> {
        self.0.contact.last()
    }

    /// Whether a power loss may have taken entries that this replica had confirmed. Until it is false again the
    /// replica helps to elect only leaders that certainly have what is left of them.
    pub fn tail_lost(&self) -> watch::Receiver<bool> {
        self.0.lost_tail.watch()
    }

    #[cfg(test)]
    pub(crate) fn read_rounds(&self) -> usize {
        self.0.reads.rounds()
    }

    #[cfg(test)]
    pub(crate) fn reversions(&self) -> &Reversions {
        &self.0.reversions
    }

    /// Tells a peer how far this replica is.
    pub(crate) async fn standing(&self, question: Question) -> Result<Standing, Status> {
        self.0.reversions.announced(question.from, question.lost);
        Standing::of(&self.0.raft, &self.0.log).await.map_err(|error| Status::unavailable(error.to_string()))
    }

    pub(crate) fn contact(&self) -> &Contact {
        &self.0.contact
    }

    pub(crate) fn elector(&self) -> &Elector {
        &self.0.elector
    }

    pub(crate) fn lease(&self) -> &Lease {
        &self.0.elector.lease
    }

    pub(crate) fn last_tick(&self) -> Instant {
        *self.0.last_tick.lock()
    }

    /// How long a commit may take at the measured latency and with the bytes now in flight. Zero for small
    /// entries on a LAN with fast disks.
    pub fn commit_allowance(&self) -> Duration {
        self.lease().commit_latency() * 4 + self.lease().slowest(Path::backlog)
    }

    /// The network's share of a commit: the round trip to the nearest majority, without queueing.
    pub fn quorum_round_trip(&self) -> Duration {
        self.lease().quorum_round_trip()
    }

    /// How far the machine has applied the log.
    pub fn applied(&self) -> &Watermark {
        &self.0.applied
    }

    /// Whether this leader has begun a leadership transfer, and so accepts no proposals.
    pub fn is_transferring(&self) -> bool {
        let term = self.0.resigned_term.load(Ordering::Acquire);
        term > 0 && term == self.0.status.borrow().term
    }

    /// Hands leadership to `to` and returns once it leads.
    ///
    /// # Errors
    /// [`Error::NotLeader`]; [`Error::Invalid`] when `to` is not a voter, reaches no quorum, or did not take
    /// over within two election timeouts plus slack. A leader that tried accepts no proposals until the next election.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), Error> {
        let mut status = self.status();
        {
            let now = status.borrow();
            if !now.is_leader {
                return Err(Error::NotLeader { leader: now.leader });
            }
            if now.leader == Some(to) {
                return Ok(());
            }
            if !now.voters.contains(&to) {
                return Err(Error::Invalid(format!("node {to} is not a voter")));
            }
        }
        self.0.pacing.hurry();
        self.0.elector.check_successor(to).await?;
        if let Some(vote) = self.lease().vote().filter(|vote| vote.leader_id.voted_for == self.0.elector.me) {
            self.lease().resign(vote, to);
            self.0.resigned_term.store(vote.leader_id.term, Ordering::Release);
        }
        self.0.raft.trigger().transfer_leader(to).await.map_err(|error| Error::Stopped(error.to_string()))?;
        let taken = status.wait_for(|status| status.leader == Some(to) || status.stopped.is_some());
        match within(self.0.timings.election_max() * 2, || self.lease().commit_latency() * 8, taken).await {
            Some(Ok(status)) if status.leader == Some(to) => Ok(()),
            Some(_) => Err(Error::Stopped("during leadership transfer".to_owned())),
            None => Err(Error::Invalid(format!("node {to} did not take over"))),
        }
    }

    /// Adds a node that receives the log without a vote. Returns once that is committed; it may still lag.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Invalid`], [`Error::Stopped`].
    pub async fn add_learner(&self, node: NodeId, addr: String) -> Result<(), Error> {
        let added = self.0.raft.add_learner(node, BasicNode { addr }, false).await;
        added.map(drop).map_err(membership_error)
    }

    /// Makes exactly these nodes the voters, by joint consensus. All must be members already; voters that
    /// are left out go on as learners if `keep_as_learners`. Returns once the new membership is committed.
    ///
    /// # Errors
    /// [`Error::NotLeader`], [`Error::Invalid`], [`Error::Stopped`].
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>, keep_as_learners: bool) -> Result<(), Error> {
        let change = ChangeMembers::ReplaceAllVoters(voters);
        let changed = self.0.raft.change_membership(change, keep_as_learners).await;
        changed.map(drop).map_err(membership_error)
    }

    /// Asks for a snapshot now. [`GroupStatus::snapshot`] rises when it is on disk.
    pub async fn trigger_snapshot(&self) {
        // A stopped group takes none.
        drop(self.0.compaction.request());
    }

    /// Before a stop: takes a snapshot if the next start would apply more than `log_bytes_min` of log and writing all of the
    /// state now is less work than that. Returns when it is on disk and the log behind it is purged.
    pub async fn shorten_start(&self, log_bytes_min: u64) {
        let behind = self.0.compaction.behind();
        let last = self.0.snapshots.latest().await.ok().flatten();
        let state_bytes = last.map_or(0, |last| last.bytes);
        if behind < log_bytes_min || state_bytes > behind.saturating_mul(STATE_PER_LOG) {
            return;
        }
        self.save().await;
    }

    /// Numbers for metrics.
    pub fn metrics(&self) -> GroupMetrics {
        GroupMetrics {
            waiting: self.0.waiting.len(),
            durable: self.durable_index(),
            applied: self.0.applied.get(),
        }
    }

    /// Stops the group and settles what still waited. The log and the snapshots stay.
    pub async fn shutdown(&self) {
        let _ = self.0.raft.shutdown().await;
        for task in self.0.tasks.lock().drain(..) {
            task.abort();
        }
        End { waiting: self.0.waiting.clone(), machine: self.0.machine.clone(), reads: self.0.reads.clone() }
            .settle_all();
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    /// Answers a leader's heartbeat.
    ///
    /// The library answers once everything it accepted before is on disk, which ties the proof of
    /// leadership, and with it every read, to the speed of this node's disk. A heartbeat carries no
    /// entries, so it is answered as soon as the library has taken it, provided that the vote it
    /// acknowledges is on disk and the log matches. Everything else is the library's to answer.
    pub(crate) async fn beat(&self, request: AppendRequest) -> Result<AppendAnswer, RaftError<TypeConfig>> {
        let (vote, prev, empty) = (request.vote, request.prev_log_id, request.entries.is_empty());
        let answer = self.0.raft.append_entries(request);
        let known = inspect(&self.0.raft, move |state| {
            let matches = |prev: LogId| state.log_ids.get(prev.index) == Some(prev);
            *state.vote_ref() == vote && prev.is_none_or(matches)
        });
        tokio::pin!(answer);
        // The request is handed over first, so the state is looked at after it took effect.
        let known = tokio::select! {
            biased;
            answer = &mut answer => return Ok(answer?.into_stream_result(prev, prev)),
            known = known => known.map_err(RaftError::Fatal)?,
        };
        if known && empty && self.lease().durable_vote() == Some(vote) {
            return Ok(Ok(prev));
        }
        Ok(answer.await?.into_stream_result(prev, prev))
    }

    pub(crate) async fn receive_snapshot(&self, message: Bytes) -> Result<Bytes, Status> {
        self.0.receiver.receive(&self.0.raft, message).await
    }
}

fn config(id: GroupId, timings: RaftTimings, may_lose_tail: bool) -> Result<Config, Error> {
    /// A year. openraft's timeouts cannot change while it runs, so those of `lease.rs` and the transport apply instead.
    const NEVER_MS: u64 = 365 * 24 * 3_600_000;
    if timings.election_min_ms >= timings.election_max_ms {
        return Err(Error::Invalid("the minimum election timeout must be below the maximum".to_owned()));
    }
    let config = Config {
        cluster_name: format!("group {id}"),
        enable_heartbeat: false,
        enable_elect: false,
        enable_tick: false,
        heartbeat_interval: 60_000,
        election_timeout_min: NEVER_MS,
        election_timeout_max: NEVER_MS + 1,
        // Only timeouts of ours bound a snapshot's transfer, chunk by chunk.
        install_snapshot_timeout: 3_600_000,
        max_payload_entries: 1024,
        // Replication starts before the other work of the same turn.
        broadcast_submitted_on_append: Some(true),
        // Snapshots and purging go by bytes, see `compaction.rs`.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        // A leader that crashed after replicating and before its own sync would come back in the same
        // term without those entries, and reuse their positions for others.
        enable_leader_restore: Some(planted(Bug::LeaderRestore)),
        // A replica that lost its log's tail in a power loss (possible in the modes that do not sync every
        // batch) is sent that tail again; otherwise the leader would take it for replicated for ever. Who may
        // claim that is decided in `reversion.rs`.
        allow_log_reversion: Some(may_lose_tail),
        ..Config::default()
    };
    config.validate().map_err(|error| Error::Invalid(error.to_string()))
}

fn membership_error(error: RaftError<TypeConfig, ClientWriteError<TypeConfig>>) -> Error {
    match error {
        RaftError::APIError(ClientWriteError::ForwardToLeader(forward)) => {
            Error::NotLeader { leader: forward.leader_id }
        }
        RaftError::APIError(error) => Error::Invalid(error.to_string()),
        RaftError::Fatal(fatal) => Error::Stopped(fatal.to_string()),
    }
}

/// What is owed to waiting callers when the group is over.
struct End {
    waiting: Arc<Waiting>,
    machine: SharedMachine,
    reads: Arc<ReadIndex>,
}

impl End {
    fn settle_all(&self) {
        self.reads.stop();
        let fates = self.waiting.drain();
        let mut machine = self.machine.lock();
        for (nonce, fate) in fates {
            machine.settle(nonce, fate);
        }
    }
}

async fn settle_never_appended(mut nonces: mpsc::UnboundedReceiver<Nonce>, machine: SharedMachine) {
    while let Some(nonce) = nonces.recv().await {
        machine.lock().settle(nonce, Fate::NotDone);
    }
}
