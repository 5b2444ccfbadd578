//! The planted bug `late-ack-confirms-leader`. Nothing here runs unless it is planted.
//!
//! It dates a follower's acknowledgement by the *last* request that ended at the acknowledged entry, instead of the first.
//! A deposed leader that receives old acknowledgements commits, produces an empty request with the new commit index,
//! and then takes the next old acknowledgement for a reply to it.

use std::collections::BTreeMap;

use tokio::sync::watch;
use weir_env::time::Instant;

use crate::NodeId;
use crate::apply::{Raft, inspect};
use crate::planted;
use crate::protocol::types::{AppendRequest, LogId};

/// One group's wrongly dated acknowledgements.
#[derive(Default)]
pub(crate) struct LateAcks(watch::Sender<BTreeMap<NodeId, Follower>>);

#[derive(Default)]
struct Follower {
    /// The entry at which the last empty request ended, and when that request was produced.
    empty_request: Option<(Option<LogId>, Instant)>,
    credited: Option<Instant>,
}

impl LateAcks {
    pub(super) fn empty_request(&self, to: NodeId, request: &AppendRequest) {
        if planted::credits_late_acks() {
            let produced = Some((request.prev_log_id, Instant::now()));
            self.0.send_modify(|followers| followers.entry(to).or_default().empty_request = produced);
        }
    }

    pub(super) fn acknowledged(&self, by: NodeId, matched: &LogId) {
        if planted::credits_late_acks() {
            self.0.send_modify(|followers| {
                let follower = followers.entry(by).or_default();
                if let Some((_, at)) = follower.empty_request.take_if(|(end, _)| *end <= Some(*matched)) {
                    follower.credited = Some(at);
                }
            });
        }
    }

    /// Returns the commit index once a majority is credited with a time after this call. Waits forever otherwise.
    pub(crate) async fn read_index(&self, raft: &Raft) -> u64 {
        let began = Instant::now();
        let leading = inspect(raft, |state| {
            let term = state.vote_ref().leader_id.term;
            let commit = state.local_committed().filter(|id| id.leader_id.term == term)?.index;
            let voters: Vec<NodeId> = state.membership_state.effective().voter_ids().collect();
            state.server_state.is_leader().then_some((commit, voters))
        });
        let Ok(Some((commit, voters))) = leading.await else { return std::future::pending().await };
        let is_confirmed = |followers: &BTreeMap<NodeId, Follower>| {
            let credited = voters.iter().filter_map(|voter| followers.get(voter)?.credited);
            credited.filter(|at| *at > began).count() >= voters.len() / 2
        };
        let _ = self.0.subscribe().wait_for(is_confirmed).await;
        commit
    }
}
