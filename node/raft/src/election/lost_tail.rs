//! Restricts the votes of a replica that may have lost the tail of its log in a power loss
//! (`docs/adr/0012-recovery-after-power-loss.md`).
//!
//! In the durability modes that do not sync every batch, a replica acknowledges entries that a power loss can erase. An
//! entry that was committed through such an acknowledgement may then exist on less than a majority, and this replica's
//! vote could elect a leader that never had it.
//!
//! After a power loss, the replica therefore asks all voters for the end of their logs. Until all have replied, it
//! neither grants nor requests votes. After that, it supports only a candidate, including itself, whose log is at least
//! as up to date as every voter's.
//!
//! The restriction is lifted once the replica has caught up: its log must contain the last entry that a leader
//! reported, and that leader's term must be no older than the replica's own.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use openraft::ServerState;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;
use weir_env::BoxFuture;
use weir_env::mark;
use weir_store::{GroupId, GroupLog};

use crate::apply::{Raft, inspect};
use crate::protocol::types::{LogId, Vote, log_id};
use crate::protocol::wire;
use crate::transport::grpc::method;
use crate::{Error, NodeId, Peers};

/// Asks a replica of the same group for its progress. The order of the fields is part of the wire format.
#[derive(Debug, Clone, Copy, Serialize, Deserialize)]
pub(crate) struct ProgressRequest {
    pub(crate) from: NodeId,
    /// Whether the sender's log may lack entries that it had acknowledged.
    pub(crate) lost: bool,
}

/// The vote and log positions of a replica. The order of the fields is part of the wire format.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct PeerProgress {
    #[serde(with = "crate::protocol::wire::mirror")]
    pub(crate) vote: Vote,
    #[serde(with = "crate::protocol::wire::mirror")]
    pub(crate) last: Option<LogId>,
    pub(crate) leads: bool,
    /// The last entry on its disk.
    #[serde(with = "crate::protocol::wire::mirror")]
    synced: Option<LogId>,
}

impl PeerProgress {
    /// Asks the replica on `node`. `None` if it does not reply in time.
    pub(crate) async fn fetch(
        peers: &Peers,
        node: NodeId,
        group: GroupId,
        question: ProgressRequest,
        timeout: Duration,
    ) -> Option<Self> {
        let reply = peers.group_call(node, group, method::STANDING, wire::to_bytes(&question), timeout).await;
        wire::from_bytes("standing", &reply.ok()?).ok()
    }

    pub(crate) async fn of(raft: &Raft, log: &GroupLog) -> Result<Self, Error> {
        let synced = log.synced().map(log_id);
        let look = move |state: &openraft::RaftState<crate::protocol::types::TypeConfig>| Self {
            synced,
            vote: *state.vote_ref(),
            last: state.log_ids.last().copied(),
            leads: state.server_state == ServerState::Leader,
        };
        inspect(raft, look).await.map_err(|error| Error::Stopped(error.to_string()))
    }
}

/// Why this replica must not help to elect a candidate.
#[derive(Debug, thiserror::Error)]
pub(crate) enum VoteRestriction {
    #[error("the candidate lacks a committed membership change")]
    MembershipChangeMissing,
    #[error("node {me} may have lost log entries, and another replica has a longer log")]
    LongerLogExists { me: NodeId },
    #[error("node {me} may have lost log entries, and not all voters have reported their progress")]
    ProgressUnknown { me: NodeId },
}

/// Tracks whether this replica's log may lack entries that it had acknowledged, and restricts its votes while it may.
pub(crate) struct LostTail {
    me: NodeId,
    group: GroupId,
    log: GroupLog,
    /// An entry that every leader must have: see [`crate::Group::start_above`].
    required: Option<LogId>,
    lost: watch::Sender<bool>,
    /// The end of the most up-to-date log among all voters. It is `None` until every voter has replied.
    floor: Mutex<Option<Option<LogId>>>,
}

impl LostTail {
    pub(crate) fn new(me: NodeId, group: GroupId, log: GroupLog, required: Option<LogId>) -> Arc<Self> {
        let lost = watch::Sender::new(log.tail_may_be_lost());
        Arc::new(Self { me, group, log, required, lost, floor: Mutex::default() })
    }

    pub(crate) fn watch(&self) -> watch::Receiver<bool> {
        self.lost.subscribe()
    }

    /// Whether this replica may help to elect a leader whose log ends with `last`, itself included.
    pub(crate) fn may_elect(&self, last: Option<&LogId>) -> Result<(), VoteRestriction> {
        if last < self.required.as_ref() {
            mark!("candidate lacks a membership change");
            return Err(VoteRestriction::MembershipChangeMissing);
        }
        if !*self.lost.borrow() {
            return Ok(());
        }
        match &*self.floor.lock() {
            Some(floor) if last >= floor.as_ref() => Ok(()),
            Some(_) => Err(VoteRestriction::LongerLogExists { me: self.me }),
            None => Err(VoteRestriction::ProgressUnknown { me: self.me }),
        }
    }

    /// Polls the other voters until this replica has caught up. While the log names no voters, it polls
    /// `initial_voters`.
    pub(crate) async fn restore(
        self: Arc<Self>,
        raft: Raft,
        peers: Peers,
        initial_voters: BTreeSet<NodeId>,
        pause: Duration,
    ) {
        if !*self.lost.borrow() {
            return;
        }
        let group = self.group;
        mark!("log tail may be lost");
        tracing::warn!(
            group = group.0,
            "unsynced log entries may have been lost in a power loss; voting is restricted until this \
             replica catches up"
        );
        let term = term_of(&self.log);
        // The progress that a leader reported. This replica must catch up to it.
        let mut wanted: Option<PeerProgress> = None;
        loop {
            let voters: BTreeSet<NodeId> = {
                use openraft::async_runtime::watch::WatchReceiver;
                raft.metrics().borrow_watched().membership_config.membership().voter_ids().collect()
            };
            let voters = if voters.is_empty() { initial_voters.clone() } else { voters };
            let Ok(mine) = PeerProgress::of(&raft, &self.log).await else { return };
            let replies = self.ask(&peers, group, &voters, pause).await;
            let leader =
                replies.iter().flatten().filter(|theirs| theirs.leads && theirs.vote.leader_id.term >= term);
            if let Some(theirs) = leader.max_by_key(|theirs| theirs.vote.leader_id.term)
                && wanted.is_none_or(|wanted| wanted.vote.leader_id.term < theirs.vote.leader_id.term)
            {
                wanted = Some(*theirs);
            }
            if voters.contains(&self.me) && replies.iter().all(Option::is_some) {
                let longest = replies.iter().flatten().map(|theirs| theirs.last).max().flatten();
                *self.floor.lock() = Some(longest.max(mine.last));
            }
            let caught_up = match wanted {
                Some(wanted) => self.holds(wanted.last).await,
                None => false,
            };
            if (mine.leads || caught_up) && self.is_restored().await {
                mark!("lost log tail is recovered");
                tracing::info!(
                    group = group.0,
                    "replica caught up after power loss; voting restrictions lifted"
                );
                // Notify the other voters now that the restriction is lifted.
                self.ask(&peers, group, &voters, pause).await;
                return;
            }
            weir_env::time::sleep(pause).await;
        }
    }

    /// Returns how many of the other `voters` have synced the entry at `index`. Voters that do not reply in time are
    /// not counted.
    #[inline(never)]
    pub(crate) fn synced_elsewhere<'a>(
        &'a self,
        peers: &'a Peers,
        voters: &'a BTreeSet<NodeId>,
        index: u64,
        timeout: Duration,
    ) -> BoxFuture<'a, usize> {
        Box::pin(async move {
            let mut count = 0;
            for theirs in self.ask(peers, self.group, voters, timeout).await.into_iter().flatten() {
                // If both logs contain this entry, they also match in all earlier ones.
                let synced = theirs.synced.filter(|synced| synced.index >= index);
                count += usize::from(synced.is_some() && self.holds(synced).await);
            }
            count
        })
    }

    /// Returns the progress of every other voter, with `None` for each one that did not reply.
    pub(crate) async fn ask(
        &self,
        peers: &Peers,
        group: GroupId,
        voters: &BTreeSet<NodeId>,
        timeout: Duration,
    ) -> Vec<Option<PeerProgress>> {
        let question = ProgressRequest { from: self.me, lost: *self.lost.borrow() };
        let others = voters.iter().filter(|node| **node != self.me);
        let calls = others.map(|node| PeerProgress::fetch(peers, *node, group, question, timeout));
        futures_util::future::join_all(calls).await
    }

    /// Whether the log holds this entry, and so all before it.
    async fn holds(&self, entry: Option<LogId>) -> bool {
        let Some(entry) = entry else { return true };
        if self.log.state().purged.is_some_and(|purged| purged.index >= entry.index) {
            return true;
        }
        match self.log.read(entry.index..entry.index + 1, 1).await {
            Ok(found) => found.first().is_some_and(|found| log_id(found.position) == entry),
            // The log has failed, and the node stops.
            Err(_) => false,
        }
    }

    /// Durably records that the replica has caught up, and lifts the restriction. Returns `false` if the write fails.
    async fn is_restored(&self) -> bool {
        let noted = self.log.tail_restored().await;
        match &noted {
            Ok(()) => drop(self.lost.send_replace(false)),
            Err(error) => {
                tracing::warn!(%error, "cannot record that the replica caught up after power loss; retrying");
            }
        }
        noted.is_ok()
    }
}

/// The term of the group's last vote.
pub(crate) fn term_of(log: &GroupLog) -> u64 {
    let vote = log.state().vote.and_then(|vote| wire::decode_vote(vote).ok());
    vote.map_or(0, |vote| vote.leader_id.term)
}
