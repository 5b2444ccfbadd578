//! The election timer and pre-votes (`docs/adr/0025-timeouts-follow-measured-latency.md`).
//!
//! openraft fixes its timeouts when it starts, so its timer is off and this module decides when to campaign and
//! whether a leader is still alive. Terms, votes and the comparison of logs remain openraft's.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use openraft::raft::{TransferLeaderRequest, TransferLeaderResponse};
use openraft::{BasicNode, EntryPayload, RaftState};
use parking_lot::Mutex;
use tokio::sync::watch;
use tonic::Status;
use weir_env::Rng;
use weir_env::mark;
use weir_env::time::{Instant, timeout_at};
use weir_store::{GroupId, LogPosition};

use crate::apply::{Raft, inspect};
use crate::election::lease::{ELECTION_STEP, Lease};
use crate::election::lost_tail::LostTail;
use crate::planted;
use crate::protocol::types::{AppendRequest, Entry, LogId, TypeConfig, Vote, VoteRequest, log_id};
use crate::protocol::wire::mirror;
use crate::transport::grpc::method;
use crate::{Error, GroupStatus, NodeId};

type VoteResponse = openraft::raft::VoteResponse<TypeConfig>;

/// The other followers' leases may end a moment later than this one's.
const MARGIN: Duration = Duration::from_millis(8);
/// How many turns each follower gets after the leader's connection closed. The first may be refused by a voter that
/// still holds its lease or has a longer log.
const ROUNDS: u32 = 3;
/// A message that the leader sent before its connection closed may be noted this much later.
const LATE_MESSAGE: Duration = Duration::from_millis(20);
/// An election counts against the old leader only within this many election timeouts after the end of its lease.
const BLAME_ELECTIONS: u32 = 4;

/// One replica's part in elections.
pub(crate) struct Elector {
    pub(crate) group: GroupId,
    pub(crate) me: NodeId,
    pub(crate) raft: Raft,
    pub(crate) lease: Arc<Lease>,
    pub(crate) lost_tail: Arc<LostTail>,
    pub(crate) status: watch::Receiver<GroupStatus>,
    pub(crate) rng: Arc<dyn Rng>,
    pub(crate) rivals: Mutex<Rivals>,
    /// The leader against which this replica last campaigned, and the term of that campaign.
    pub(crate) challenged: Mutex<Option<(FailedLeader, u64)>>,
    /// The contents of the first log entry, if this replica is among those members.
    pub(crate) first_members: OnceLock<BTreeMap<NodeId, BasicNode>>,
}

/// A leader that was replaced without having handed over.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FailedLeader {
    /// Its node.
    pub node: NodeId,
    /// Its connection closed, as it does when a process exits. Otherwise it went silent.
    pub has_disconnected: bool,
}

/// Pre-votes granted since this replica's last campaign. A split vote costs several syncs, so a replica gives way.
#[derive(Default)]
pub(crate) struct Rivals {
    /// The first one. Later ones do not count: a node that cannot win must not keep this one waiting.
    first: Option<Instant>,
    /// One went to a node with a longer log or a lower number.
    outranked: bool,
}

/// The part of the Raft state that a pre-vote compares.
struct Ballot {
    vote: Vote,
    last: Option<LogId>,
    /// Two sets during a membership change.
    voters: Vec<BTreeSet<NodeId>>,
    may_campaign: bool,
}

impl Ballot {
    fn is_quorum(&self, nodes: &BTreeSet<NodeId>) -> bool {
        self.voters.iter().all(|voters| voters.intersection(nodes).count() * 2 > voters.len())
    }
}

impl Elector {
    /// Campaigns whenever the election timeout expires. Ends with the group.
    ///
    /// After silence the timeout is the lease plus a random time. A closed connection usually means that the leader's
    /// process died, so the followers then skip the random time and take turns.
    pub(crate) async fn run(self: Arc<Self>) {
        let timings = self.lease.timings;
        let mut last_attempt = Instant::now();
        let mut random = self.random_timeout();
        let (mut broken_at, mut my_turns) = (last_attempt, Vec::new());
        let mut has_disconnected = false;
        if self.ballot().await.is_ok_and(|ballot| ballot.is_quorum(&[self.me].into())) {
            random = Duration::ZERO;
        }
        loop {
            let now = Instant::now();
            if self.status.borrow().is_leader {
                last_attempt = now;
                my_turns.clear();
            }
            if self.lease.last_heard().is_none_or(|at| at > broken_at + LATE_MESSAGE) {
                my_turns.clear();
                has_disconnected = false;
            }
            let due = self.campaign_due(last_attempt, random, my_turns.last().copied()) + self.reluctance();
            if now >= due {
                if self.campaign(has_disconnected).await.is_err() {
                    return;
                }
                my_turns.pop();
                (last_attempt, random) = (now, self.random_timeout());
                continue;
            }
            // Slack can shrink, which brings the timeout forward.
            let wake = due.min(now + timings.election_max());
            if timeout_at!(wake, self.lease.broken.notified()).await.is_ok() {
                (broken_at, has_disconnected) = (Instant::now(), true);
                my_turns = turns(&self.status.borrow(), self.me, self.group);
                my_turns.reverse();
            } else if wake < due && wake.elapsed() > timings.election_max() {
                mark!("elector was stalled");
                // This process was stalled: the leader's messages may be waiting in a socket.
                last_attempt = Instant::now();
            }
        }
    }

    fn random_timeout(&self) -> Duration {
        let timings = self.lease.timings;
        let spread_ms =
            timings.election_max_ms - timings.election_min_ms + self.lease.round_trip().as_millis() as u64;
        Duration::from_millis(timings.election_min_ms + self.rng.u64() % spread_ms)
    }

    /// A node that should not lead campaigns after each of the others has had its turn.
    fn reluctance(&self) -> Duration {
        if !self.lease.peers.local().vitals.is_reluctant() {
            return Duration::ZERO;
        }
        let timings = self.lease.timings;
        let others = self.lease.with_voters(<[NodeId]>::len).saturating_sub(1) as u32;
        if others == 0 {
            return Duration::ZERO;
        }
        (timings.election_max() - timings.election_min())
            .max((ELECTION_STEP + self.lease.round_trip()) * others)
    }

    fn campaign_due(&self, last_attempt: Instant, random: Duration, turn: Option<u32>) -> Instant {
        let (quiet, leader) = (self.lease.quiet_until(), self.lease.leader_until());
        let due = match (turn, leader) {
            (Some(turn), Some(end)) if quiet == leader => {
                end + MARGIN + (ELECTION_STEP + self.lease.round_trip()) * turn
            }
            _ => quiet.map_or(last_attempt, |quiet| quiet.max(last_attempt)) + random,
        };
        let mut rivals = self.rivals.lock();
        rivals.first.take_if(|at| Some(*at) < quiet);
        rivals.first.map_or(due, |at| due.max(at + ELECTION_STEP + self.lease.commit_latency() * 2))
    }

    /// Runs a pre-vote, and starts an election if a quorum grants it. `has_disconnected` is about the last leader.
    async fn campaign(&self, has_disconnected: bool) -> Result<(), Error> {
        *self.rivals.lock() = Rivals::default();
        let ballot = self.ballot().await?;
        if !ballot.may_campaign || self.is_quiet() || self.lost_tail.may_elect(ballot.last.as_ref()).is_err()
        {
            return Ok(());
        }
        let (heard, vote) = (self.lease.last_trusted(), self.lease.vote());
        let request = VoteRequest::new(Vote::new(ballot.vote.leader_id.term + 1, self.me), ballot.last);
        if self.successor_objects(&request).await {
            return Ok(());
        }
        let mut newer = None;
        let won = self.poll(&ballot, &request, |reply| {
            if !reply.vote_granted && reply.vote.leader_id.term > ballot.vote.leader_id.term {
                newer = Some(reply.vote.leader_id);
                return None;
            }
            Some(reply.vote_granted)
        });
        let won = won.await;
        if (heard, vote) != (self.lease.last_trusted(), self.lease.vote()) {
            return Ok(());
        }
        if let Some(newer) = newer {
            // Adopt the term, as openraft does. Otherwise the longest log could be refused for its term forever.
            // This grants nothing: a real vote request still has its log compared.
            let vote = Vote::new(newer.term, newer.voted_for);
            self.submit_vote(VoteRequest::new(vote, ballot.last), Some(ballot.vote)).await?;
        } else if won && !self.rivals.lock().outranked {
            tracing::info!(
                group = self.group.0,
                term = request.vote.leader_id.term,
                leader_silent_ms = self.lease.last_heard().map(|at| at.elapsed().as_millis()),
                "starting an election"
            );
            // A replica that has led since it last heard from a leader has nobody to blame.
            let has_led = ballot.vote.committed && ballot.vote.leader_id.voted_for == self.me;
            // If no majority could replace the leader at once, the fault may well lie with the followers.
            let prompt =
                self.lease.timings.election_max() * BLAME_ELECTIONS + self.lease.commit_latency() * 8;
            let is_prompt = self.lease.leader_until().is_some_and(|until| until.elapsed() < prompt);
            let failed = self.lease.last_leader().filter(|_| !has_led && is_prompt);
            *self.challenged.lock() =
                failed.map(|node| (FailedLeader { node, has_disconnected }, request.vote.leader_id.term));
            self.raft.trigger().elect(false).await.map_err(stopped)?;
        }
        Ok(())
    }

    /// Whether the target of a leadership transfer is still taking over. Only it knows how slow its disk is.
    async fn successor_objects(&self, request: &VoteRequest) -> bool {
        let Some(successor) = self.lease.successor().filter(|node| *node != self.me) else { return false };
        let objects = self.ask(successor, request).await.is_some_and(|reply| {
            // One that has missed entries cannot win.
            let saving_vote = reply.vote.leader_id.term == 0;
            if reply.vote.leader_id.voted_for == successor && !planted::trusts_successor() {
                // It may be unable to call the other voters.
                self.lease.successor_campaigns();
            }
            !reply.vote_granted && (saving_vote || reply.last_log_id >= request.last_log_id)
        });
        if !objects {
            self.lease.forget_successor();
        }
        objects
    }

    async fn ask(&self, to: NodeId, request: &VoteRequest) -> Option<VoteResponse> {
        let (request, timeout) = (mirror::encode(request), self.lease.timings.election_min());
        let reply = self.lease.peers.group_call(to, self.group, method::PRE_VOTE, request, timeout).await;
        mirror::decode("pre-vote reply", &reply.ok()?).ok()
    }

    /// Sends a pre-vote request to the other voters. Returns whether the replies that `counts` accepts make a quorum;
    /// it ends the poll by returning `None`.
    async fn poll(
        &self,
        ballot: &Ballot,
        request: &VoteRequest,
        mut counts: impl FnMut(VoteResponse) -> Option<bool>,
    ) -> bool {
        let others: BTreeSet<NodeId> =
            ballot.voters.iter().flatten().copied().filter(|to| *to != self.me).collect();
        let timeout = self.lease.timings.election_min();
        let ask = |to| async move { Some((to, self.ask(to, request).await?)) };
        let mut replies: FuturesUnordered<_> = others.into_iter().map(ask).collect();
        let mut counted = BTreeSet::from([self.me]);
        // The slack of one peer that does not reply must not hold up the next round.
        let mut end = None;
        while !ballot.is_quorum(&counted) {
            let next = match end {
                Some(end) => timeout_at!(end, replies.next()).await.ok().flatten(),
                None => replies.next().await,
            };
            let Some(reply) = next else { return false };
            let Some((from, reply)) = reply else { continue };
            let Some(granted) = counts(reply) else { return false };
            counted.extend(granted.then_some(from));
            if !granted {
                end.get_or_insert_with(|| Instant::now() + timeout + self.lease.round_trip() * 2);
            }
        }
        true
    }

    /// Handles a pre-vote request. Changes neither the term nor the vote.
    pub(crate) async fn pre_vote(&self, request: VoteRequest) -> Result<VoteResponse, Status> {
        self.lost_tail.may_elect(request.last_log_id.as_ref()).map_err(unavailable)?;
        if self.lease.vote() != self.lease.durable_vote() {
            // openraft handles nothing while it saves a vote. The new term is not revealed before it is durable.
            return Ok(VoteResponse::new(Vote::new(0, 0), None, false));
        }
        let ballot = self.ballot().await.map_err(unavailable)?;
        let granted = !self.is_quiet() && request.last_log_id >= ballot.last && request.vote >= ballot.vote;
        if granted {
            let mut rivals = self.rivals.lock();
            rivals.first.get_or_insert_with(Instant::now);
            rivals.outranked |=
                request.last_log_id > ballot.last || request.vote.leader_id.voted_for < self.me;
        }
        Ok(VoteResponse::new(ballot.vote, ballot.last, granted))
    }

    /// Handles a vote request.
    pub(crate) async fn vote(&self, request: VoteRequest) -> Result<VoteResponse, Status> {
        self.lost_tail.may_elect(request.last_log_id.as_ref()).map_err(unavailable)?;
        self.store_first_entry(request.vote.leader_id.voted_for).await.map_err(unavailable)?;
        let current = self.ballot().await.map_err(unavailable)?.vote;
        let has_expired = !self.leads() && self.lease.leader_until() < Some(Instant::now());
        let released = (request.is_transfer || has_expired).then_some(current);
        self.submit_vote(request, released).await.map_err(unavailable)
    }

    /// A replica that has voted can no longer initialize itself, and without a log it knows no voters. If `candidate` then
    /// died, nobody would ever campaign. So this stores the first entry as if the candidate had sent it in term 0.
    async fn store_first_entry(&self, candidate: NodeId) -> Result<(), Error> {
        let Some(members) = self.first_members.get() else { return Ok(()) };
        let ballot = self.ballot().await?;
        if ballot.last.is_some() || ballot.vote.leader_id.term > 0 {
            return Ok(());
        }
        let payload = EntryPayload::Membership(members.clone().into());
        let request = AppendRequest {
            vote: if ballot.vote.is_committed() { ballot.vote } else { Vote::new_committed(0, candidate) },
            prev_log_id: None,
            entries: vec![Entry { log_id: log_id(LogPosition::new(0, 0)), payload }],
            leader_commit: None,
        };
        self.raft.append_entries(request).await.map(drop).map_err(stopped)
    }

    /// Completes [`Self::store_first_entry`] if a crash came between its vote and its entry. openraft would initialize such a
    /// replica under a vote of its own, which conflicts with the stored one.
    pub(crate) async fn complete_first_entry(&self) -> Result<(), Error> {
        let vote = self.ballot().await?.vote;
        if vote.is_committed() { self.store_first_entry(vote.leader_id.voted_for).await } else { Ok(()) }
    }

    /// Passes a vote request to openraft, which ignores the lease of the leader with the vote `released`.
    ///
    /// openraft's own lease never expires. It makes an exception only for a leadership transfer that the current leader
    /// has authorized, so the request is presented as one.
    async fn submit_vote(&self, request: VoteRequest, released: Option<Vote>) -> Result<VoteResponse, Error> {
        let VoteRequest { vote, last_log_id, .. } = request;
        let request = openraft::raft::VoteRequest { vote, last_log_id, leadership_transfer_from: released };
        self.raft.vote(request).await.map_err(stopped)
    }

    /// Returns the leader that this replica has replaced in an election, once.
    pub(crate) fn take_failed_leader(&self) -> Option<FailedLeader> {
        let status = self.status.borrow();
        let won = self.challenged.lock().take_if(|(_, term)| status.is_leader && status.term == *term);
        won.map(|(failed, _)| failed)
    }

    /// Asks `to` whether it can call a quorum, before leadership is handed to it. The question is a transfer
    /// request of term 0, which transfers nothing on any release.
    pub(crate) async fn check_successor(&self, to: NodeId) -> Result<(), Error> {
        if planted::trusts_successor() {
            return Ok(());
        }
        let request = TransferLeaderRequest::<TypeConfig>::new(Vote::new(0, self.me), to, None);
        let timeout = self.lease.timings.election_max() * 2;
        let call =
            self.lease.peers.group_call(to, self.group, method::TRANSFER, mirror::encode(&request), timeout);
        call.await.map(drop).map_err(|error| Error::Invalid(format!("node {to} cannot take over: {error}")))
    }

    /// Handles a leader's request to transfer leadership, which all voters receive.
    pub(crate) async fn transfer(
        &self,
        request: TransferLeaderRequest<TypeConfig>,
    ) -> Result<TransferLeaderResponse<TypeConfig>, Status> {
        if *self.lost_tail.watch().borrow() {
            mark!("vote refused after a power loss");
            return Err(Status::unavailable(
                "it may have lost log entries in a power loss and cannot lead yet",
            ));
        }
        if request.from_leader().leader_id.term == 0 {
            let ballot = self.ballot().await.map_err(unavailable)?;
            let probe = VoteRequest::new(Vote::new(0, self.me), ballot.last);
            return match self.poll(&ballot, &probe, |_| Some(true)).await {
                true => Ok(Ok(())),
                false => Err(Status::aborted("it cannot reach a majority of the replicas")),
            };
        }
        self.lease.resign(*request.from_leader(), *request.to_node_id());
        self.raft.handle_transfer_leader(request).await.map_err(unavailable)
    }

    fn leads(&self) -> bool {
        self.status.borrow().quorum_alive && !self.lease.has_resigned()
    }

    fn is_quiet(&self) -> bool {
        self.leads() || self.lease.quiet_until() > Some(Instant::now())
    }

    async fn ballot(&self) -> Result<Ballot, Error> {
        let me = self.me;
        let read = move |state: &RaftState<TypeConfig>| {
            let (effective, committed) =
                (state.membership_state.effective(), state.membership_state.committed());
            Ballot {
                vote: *state.vote_ref(),
                last: state.log_ids.last().copied(),
                voters: effective.membership().get_joint_config().clone(),
                may_campaign: !state.server_state.is_leader()
                    && effective.voter_ids().chain(committed.voter_ids()).any(|voter| voter == me),
            }
        };
        inspect(&self.raft, read).await.map_err(stopped)
    }
}

fn stopped(error: impl ToString) -> Error {
    Error::Stopped(error.to_string())
}

fn unavailable(error: impl ToString) -> Status {
    Status::unavailable(error.to_string())
}

/// This follower's turns to campaign. The order differs between groups, so that one node does not inherit every
/// group of a dead leader. Empty for a leader or a learner.
fn turns(led: &GroupStatus, me: NodeId, group: GroupId) -> Vec<u32> {
    let followers = campaign_order(&led.voters, led.leader, group);
    let Some(turn) = followers.iter().position(|follower| *follower == me) else { return Vec::new() };
    (0..ROUNDS).map(|round| round * followers.len() as u32 + turn as u32).collect()
}

/// The followers of `leader`, in the order in which they campaign when it dies.
pub(crate) fn campaign_order(voters: &[NodeId], leader: Option<NodeId>, group: GroupId) -> Vec<NodeId> {
    let mut followers: Vec<NodeId> = voters.iter().copied().filter(|voter| Some(*voter) != leader).collect();
    let first = (group.0 as usize).checked_rem(followers.len()).unwrap_or(0);
    followers.rotate_left(first);
    followers
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn followers_take_turns_and_groups_begin_with_different_ones() {
        let status = GroupStatus { leader: Some(2), voters: vec![1, 2, 3, 4], ..GroupStatus::default() };
        let all = |group| [1, 2, 3, 4].map(|me| turns(&status, me, GroupId(group)));
        assert_eq!(all(0), [vec![0, 3, 6], vec![], vec![1, 4, 7], vec![2, 5, 8]]);
        assert_eq!(all(1), [vec![2, 5, 8], vec![], vec![0, 3, 6], vec![1, 4, 7]]);
        assert!(turns(&status, 9, GroupId(0)).is_empty(), "no voter");
    }
}
