//! The handle of one Raft replica on this node.
//!
//! [`start`] assembles the replica and spawns its tasks. Writes enter at [`Group::propose`], reads at
//! [`read_index`], and membership changes at [`roster`]. [`publisher`] keeps [`GroupStatus`] current.
//!
//! A group runs until [`Group::shutdown`] is called or its storage fails. After that, [`GroupStatus::stopped`] holds
//! the reason, new reads and proposals are rejected, and the outcome of every pending proposal is reported to the state
//! machine.

mod committed;
mod config;
pub(crate) mod inspect;
mod probes;
mod publisher;
pub(crate) mod read_index;
pub(crate) mod registry;
pub(crate) mod roster;
mod space;
mod start;
mod witness;

pub use start::GroupOptions;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use openraft::errors::{ClientWriteError, InitializeError, RaftError};
use openraft::{BasicNode, ChangeMembers};
use parking_lot::{Mutex, RwLock};
use tokio::sync::watch;
use tonic::Status;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::Instant;
use weir_env::{BoxFuture, TaskHandle};
use weir_store::{GroupId, GroupLog, SnapshotStore};

use crate::apply::Raft;
use crate::apply::machine::SharedMachine;
use crate::election::elector::Elector;
use crate::election::lease::Lease;
use crate::election::lost_tail::{LostTail, PeerProgress, ProgressRequest};
use crate::group::read_index::ReadIndex;
use crate::proposal::{PROPOSAL_BYTES_MAX, Waiting};
use crate::protocol::types::TypeConfig;
use crate::protocol::wire;
use crate::replication::contact::Contact;
use crate::replication::heartbeat::LastTick;
use crate::replication::pacing::Pacing;
use crate::replication::reversion::Reversions;
use crate::replication::snapshot_receiver::Receiver;
use crate::snapshot::policy::Compaction;
use crate::transport::latency::{Path, within};
use crate::{Error, GroupStatus, NodeId, Nonce, Peers, ProposeError, RaftTimings, ReadError, Watermark};

/// Writing this many bytes of a snapshot takes about as long as applying one byte of the log.
const STATE_PER_LOG: u64 = 3;

/// Why a node refuses entries or a snapshot.
pub(crate) const FILES_LOST: &str = "this node has lost its files";

/// The metrics of a group that [`GroupStatus`] does not include.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct GroupMetrics {
    /// The number of proposals whose outcome is not known yet.
    pub waiting: usize,
    /// The highest log index that is synced to this node's disk.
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
    copy_limit: Arc<crate::replication::throttle::CopyLimit>,
    /// The last term in which this replica began to transfer its leadership.
    resigned_term: AtomicU64,
    tasks: Mutex<Vec<TaskHandle>>,
}

impl Group {
    /// The group's ID.
    pub fn id(&self) -> GroupId {
        self.0.id
    }

    /// Names the `members` with which another replica is about to [initialize](Group::initialize) the group. This one can then
    /// take over, should that replica fail during its first election.
    pub fn expect_members(&self, members: BTreeMap<NodeId, String>) {
        self.0.elector.first_members.get_or_init(|| as_nodes(members));
    }

    /// Bootstraps the group with `members`, which maps node numbers to peer addresses. It is safe for every member to
    /// call this with the same list. Does nothing if the group is already initialized.
    ///
    /// # Errors
    /// [`Error::Invalid`] if this node is not in the list, and [`Error::Stopped`] if the group has stopped.
    pub async fn initialize(&self, members: BTreeMap<NodeId, String>) -> Result<(), Error> {
        self.0.elector.complete_first_entry().await?;
        match self.0.raft.initialize(as_nodes(members)).await {
            Ok(()) | Err(RaftError::APIError(InitializeError::NotAllowed(_))) => Ok(()),
            Err(RaftError::APIError(error)) => Err(Error::Invalid(error.to_string())),
            Err(RaftError::Fatal(fatal)) => Err(Error::Stopped(fatal.to_string())),
        }
    }

    /// Proposes a batch without waiting for its commit.
    ///
    /// Only one task per group calls this, so the order of calls is the order in the log. After `Ok`, the state machine
    /// either applies the entry with this nonce, or is notified of another outcome through
    /// [`StateMachine::settle`](crate::StateMachine::settle). If the future is dropped, the batch may have been
    /// proposed, and in that case its outcome is still reported.
    ///
    /// # Errors
    /// The batch was not proposed, and no outcome is reported.
    pub async fn propose(&self, nonce: Nonce, payload: Bytes) -> Result<(), ProposeError> {
        self.propose_in(None, nonce, payload).await
    }

    /// Like [`Group::propose`], but if `term` is given, the entry is appended only in that term. In any other term it
    /// is rejected.
    ///
    /// # Errors
    /// The same as for [`Group::propose`].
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
        if payload.len() > shrunk(PROPOSAL_BYTES_MAX) {
            mark!("proposal is too large");
            return Err(ProposeError::TooLarge { bytes: payload.len(), max: shrunk(PROPOSAL_BYTES_MAX) });
        }
        let proposal = wire::proposal(payload, Some(nonce));
        let ticket = self.0.waiting.submit(nonce);
        // The result can be ignored: if openraft has stopped, it drops the ticket, which rejects the proposal.
        let _ = match term.map(crate::protocol::types::CommittedLeaderId::new) {
            Some(leader) => self.0.raft.write(proposal).responder(ticket).with_leader(leader).await,
            None => self.0.raft.client_write_ff(proposal, Some(ticket)).await,
        };
        Ok(())
    }

    /// Confirms leadership, and returns the index that must be applied before a linearizable read. Concurrent
    /// callers share one quorum round.
    ///
    /// # Errors
    /// This node could not confirm that it is the leader, and must not serve the read.
    pub async fn read_index(&self) -> Result<u64, ReadError> {
        self.0.reads.ask().await
    }

    /// Returns a receiver that is updated whenever the group's status changes.
    pub fn status(&self) -> watch::Receiver<GroupStatus> {
        self.0.status.clone()
    }

    /// On the leader, returns each other voter with its match index: the last entry that it has acknowledged. On other
    /// replicas the list is empty.
    pub fn matched(&self) -> Vec<(NodeId, u64)> {
        self.0.matched.read().clone()
    }

    /// Returns a counter that changes whenever the result of [`Group::matched`] does.
    ///
    /// The caller is presumably waiting for followers, so this also suspends pacing for a moment: all followers get
    /// each entry without delay.
    pub fn matched_changed(&self) -> watch::Receiver<u64> {
        self.0.pacing.hurry();
        self.0.matched_version.clone()
    }

    /// The highest log index that is synced to this node's disk.
    pub fn durable_index(&self) -> u64 {
        self.0.log.synced().map_or(0, |synced| synced.index)
    }

    /// Asks the other voters for their progress, and returns how many have synced the entry at `index`. In durability
    /// mode `always`, [`Group::matched`] gives the same information without a network call.
    pub async fn synced_elsewhere(&self, index: u64) -> usize {
        let voters =
            self.0.status.borrow().voters.iter().copied().filter(|voter| self.has_files(*voter)).collect();
        let timeout = Duration::from_millis(self.0.timings.election_min_ms);
        self.0.lost_tail.synced_elsewhere(&self.0.peers, &voters, index, timeout).await
    }

    /// Asks the leader for the last index of its log. Returns `None` if no leader is known, this node is the leader, or
    /// the leader does not confirm in time that it still leads.
    pub async fn leader_log_end(&self) -> Option<u64> {
        let leader = self.0.status.borrow().leader?;
        let timeout = Duration::from_millis(self.0.timings.election_min_ms);
        let standing =
            self.0.lost_tail.ask(&self.0.peers, self.id(), &[leader].into(), timeout).await.pop()??;
        standing.last.filter(|_| standing.leads).map(|last| last.index)
    }

    /// Returns when this replica last heard from a leader, and the highest commit index that a leader has announced.
    /// Returns `None` if it has not heard from one since it started.
    pub fn leader_contact(&self) -> Option<crate::LeaderContact> {
        self.0.contact.last()
    }

    /// Marks this replica as serving follower reads for the next minute, so that the leader keeps it closely up to
    /// date. Returns `false` if it was not marked already, in which case its state may be a heartbeat or two behind.
    pub fn expect_readers(&self) -> bool {
        self.0.contact.expect_readers()
    }

    /// Whether this replica may have lost acknowledged entries in a power loss. While this is true, the replica votes
    /// only for candidates whose log is at least as up to date as that of every voter.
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

    /// Handles a peer's request for this replica's progress.
    pub(crate) async fn standing(&self, question: ProgressRequest) -> Result<PeerProgress, Status> {
        self.0.reversions.announced(question.from, question.lost);
        // The peer may be about to wait until it has caught up with this log, so stop delaying its entries.
        self.0.pacing.set_may_lag(question.from, false);
        PeerProgress::of(&self.0.raft, &self.0.log)
            .await
            .map_err(|error| Status::unavailable(error.to_string()))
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

    /// The extra time that a timeout should allow for a commit, given the measured latency and the bytes still moving.
    /// It is zero for small entries on a LAN with fast disks.
    pub fn commit_allowance(&self) -> Duration {
        self.lease().commit_latency() * 4 + self.lease().slowest(Path::moving_backlog)
    }

    /// The part of a commit's latency that is due to the network: the round-trip time to the nearest majority, without
    /// queueing delays.
    pub fn quorum_round_trip(&self) -> Duration {
        self.lease().quorum_round_trip()
    }

    /// Returns the next tick of a periodic task, aligned so that tasks wake up together. See [`Peers::next_tick`].
    pub fn next_tick(&self, period: Duration) -> Instant {
        self.0.peers.next_tick(period)
    }

    /// Limits how fast a follower gets the group's existing data. `rate` returns its current limit in bytes per second, or
    /// 0 for none. Only the first call has an effect.
    pub fn limit_copies(&self, rate: impl Fn(NodeId) -> u64 + Send + Sync + 'static) {
        let _ = self.0.copy_limit.rate.set(Box::new(rate));
    }

    /// Whether a copy is making progress under the limit of [`Group::limit_copies`].
    pub fn is_copying_at_limit(&self) -> bool {
        self.0.copy_limit.is_in_use()
    }

    /// The index up to which the state machine has applied the log.
    pub fn applied(&self) -> &Watermark {
        &self.0.applied
    }

    /// Whether this leader has begun a leadership transfer, and so accepts no proposals.
    pub fn is_transferring(&self) -> bool {
        let term = self.0.resigned_term.load(Ordering::Acquire);
        term > 0 && term == self.0.status.borrow().term
    }

    /// Transfers leadership to the node `to`, and returns once that node is the leader.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if this node is not the leader. [`Error::Invalid`] if `to` is not a voter, cannot reach a
    /// quorum, or has not taken over after two election timeouts plus an allowance for latency. Once the transfer has
    /// begun, this node accepts no proposals until the next election, even if the transfer fails.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), Error> {
        self.run_transfer(to, true).await
    }

    /// Like [`Group::transfer_leader`], but gives up the leadership even if `to` does not reply. The followers then hold an
    /// election.
    #[doc(hidden)]
    pub async fn abdicate(&self, to: NodeId) -> Result<(), Error> {
        self.run_transfer(to, false).await
    }

    #[inline(never)]
    fn run_transfer(&self, to: NodeId, asks_first: bool) -> BoxFuture<'_, Result<(), Error>> {
        Box::pin(async move {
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
            if asks_first {
                self.0.elector.check_successor(to).await?;
            }
            if let Some(vote) =
                self.lease().vote().filter(|vote| vote.leader_id.voted_for == self.0.elector.me)
            {
                self.lease().resign(vote, to);
                self.0.resigned_term.store(vote.leader_id.term, Ordering::Release);
            }
            self.0
                .raft
                .trigger()
                .transfer_leader(to)
                .await
                .map_err(|error| Error::Stopped(error.to_string()))?;
            let taken = status.wait_for(|status| status.leader == Some(to) || status.stopped.is_some());
            match within(self.0.timings.election_max() * 2, || self.lease().commit_latency() * 8, taken).await
            {
                Some(Ok(status)) if status.leader == Some(to) => Ok(()),
                Some(_) => Err(Error::Stopped("during leadership transfer".to_owned())),
                None => Err(Error::Invalid(format!("node {to} did not take over"))),
            }
        })
    }

    /// Adds a learner, which receives the log but does not vote. Returns once the membership change is committed, which
    /// may be before the learner has caught up.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if this node is not the leader, [`Error::Invalid`] if openraft rejects the change, and
    /// [`Error::Stopped`] if the group has stopped.
    pub async fn add_learner(&self, node: NodeId, addr: String) -> Result<(), Error> {
        let added = self.0.raft.add_learner(node, BasicNode { addr }, false).await;
        added.map(drop).map_err(membership_error)
    }

    /// Replaces the set of voters through joint consensus, and returns once the new membership is committed.
    ///
    /// Each new voter must already be a voter or a learner. Former voters become learners if `keep_as_learners` is set,
    /// and otherwise leave the group.
    ///
    /// # Errors
    /// [`Error::NotLeader`] if this node is not the leader, [`Error::Invalid`] if openraft rejects the change, and
    /// [`Error::Stopped`] if the group has stopped.
    pub async fn change_voters(&self, voters: BTreeSet<NodeId>, keep_as_learners: bool) -> Result<(), Error> {
        let change = ChangeMembers::ReplaceAllVoters(voters);
        let changed = self.0.raft.change_membership(change, keep_as_learners).await;
        changed.map(drop).map_err(membership_error)
    }

    /// Requests a snapshot without waiting for it. [`GroupStatus::snapshot`] advances once the snapshot is on disk.
    pub async fn trigger_snapshot(&self) {
        // The result is not awaited. A stopped group ignores the request.
        drop(self.0.compaction.request());
    }

    /// Takes a snapshot before a shutdown, if that makes the next start faster.
    ///
    /// The snapshot is taken if the next start would replay at least `log_bytes_min` bytes of log, and writing the
    /// whole state now is cheaper than that replay. Returns once the snapshot is on disk and the log that it covers is
    /// purged.
    pub async fn shorten_start(&self, log_bytes_min: u64) {
        let behind = self.0.compaction.behind();
        let last = self.0.snapshots.latest().await.ok().flatten();
        let state_bytes = last.map_or(0, |last| last.bytes);
        if behind < log_bytes_min || state_bytes > behind.saturating_mul(STATE_PER_LOG) {
            return;
        }
        self.save().await;
    }

    /// Takes a snapshot before a replica is added, if the log that it would have to copy is much larger than the data.
    pub async fn shorten_copy(&self) {
        if self.0.compaction.is_log_wasteful() {
            weir_env::mark!("a snapshot shortens a copy");
            self.save().await;
        }
    }

    /// Returns the group's current metrics.
    pub fn metrics(&self) -> GroupMetrics {
        GroupMetrics {
            waiting: self.0.waiting.len(),
            durable: self.durable_index(),
            applied: self.0.applied.get(),
        }
    }

    /// Stops the group and reports the outcomes of its pending proposals. The log and the snapshots stay on disk.
    pub async fn shutdown(&self) {
        let _ = self.0.raft.shutdown().await;
        for task in self.0.tasks.lock().drain(..) {
            task.abort();
        }
        // openraft does not stop a snapshot that is being built, and the directory may soon belong to a new replica.
        weir_env::in_place(|| self.0.snapshots.close());
        PendingRequests {
            waiting: self.0.waiting.clone(),
            machine: self.0.machine.clone(),
            reads: self.0.reads.clone(),
        }
        .settle_all();
    }

    pub(crate) fn raft(&self) -> &Raft {
        &self.0.raft
    }

    pub(crate) async fn receive_snapshot(&self, message: Bytes) -> Result<Bytes, Status> {
        if !self.0.peers.has_files() {
            mark!("call refused without files");
            return Err(Status::unavailable(FILES_LOST));
        }
        self.0.receiver.receive(&self.0.raft, message).await
    }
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

/// The reads and proposals that still need an outcome when the group stops.
struct PendingRequests {
    waiting: Arc<Waiting>,
    machine: SharedMachine,
    reads: Arc<ReadIndex>,
}

impl PendingRequests {
    fn settle_all(&self) {
        self.reads.stop();
        let outcomes = self.waiting.drain();
        let mut machine = self.machine.lock();
        for (nonce, outcome) in outcomes {
            machine.settle(nonce, outcome);
        }
    }
}

fn as_nodes(members: BTreeMap<NodeId, String>) -> BTreeMap<NodeId, BasicNode> {
    members.into_iter().map(|(node, addr)| (node, BasicNode { addr })).collect()
}
