//! Who waits for which proposal.
//!
//! A proposal ends in one of three ways: apply tells that it is *done* (with the real reply), consensus tells
//! that it is *not done*, or nobody can tell in time and the client is answered *unknown*. The table is keyed
//! by nonce, which rises with time, so the oldest proposal stands first.

use crate::request::{Answer, Waiting};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_env::time::Instant;
use weir_raft::Nonce;
use weir_stream::Batch;

/// One proposal whose end nobody knows yet.
pub(crate) struct Proposal {
    /// As decoded here, so that the leader does not decode its own bytes again.
    pub(crate) batch: Arc<Batch>,
    /// The only term in which it can be appended.
    pub(crate) term: u64,
    /// Its encoded size.
    pub(crate) bytes: usize,
    /// The replies that it releases.
    pub(crate) clients: usize,
    /// One a command, in the batch's order, and then its observers.
    pub(crate) waiting: Vec<Waiting>,
    /// Applying it confirms the blocked clients up to this ticket.
    pub(crate) confirms: u64,
    /// When it was proposed.
    pub(crate) started: Instant,
    /// After this moment the clients are answered unknown.
    pub(crate) deadline: Instant,
}

/// All proposals of one shard on this node.
#[derive(Default)]
pub(crate) struct InFlight {
    proposals: BTreeMap<u64, Proposal>,
    /// Proposals whose clients have timed out. They may still be applied, ahead of all others.
    expired: BTreeMap<u64, Proposal>,
}

impl InFlight {
    pub(crate) fn len(&self) -> usize {
        self.proposals.len()
    }

    /// Whether every proposal has been applied or rejected.
    pub(crate) fn is_idle(&self) -> bool {
        self.proposals.is_empty() && self.expired.is_empty()
    }

    pub(crate) fn bytes(&self) -> usize {
        self.expired.values().chain(self.proposals.values()).map(|proposal| proposal.bytes).sum()
    }

    /// The batches of `term` that are not applied yet, in log order.
    pub(crate) fn batches(&self, term: u64) -> Vec<Arc<Batch>> {
        let all = self.expired.values().chain(self.proposals.values());
        all.filter(|proposal| proposal.term == term).map(|proposal| proposal.batch.clone()).collect()
    }

    /// Asks for the outcome of the last of [`InFlight::batches`]. The receiver fails if that has expired.
    pub(crate) fn observe_last(&mut self, term: u64) -> Option<oneshot::Receiver<Answer>> {
        let (observer, outcome) = Waiting::observer();
        match self.proposals.values_mut().next_back().filter(|last| last.term == term) {
            Some(last) => last.waiting.push(observer),
            None if self.expired.values().any(|expired| expired.term == term) => {}
            None => return None,
        }
        Some(outcome)
    }

    pub(crate) fn contains(&self, nonce: Nonce) -> bool {
        self.proposals.contains_key(&nonce.0)
    }

    pub(crate) fn insert(&mut self, nonce: Nonce, proposal: Proposal) {
        let before = self.proposals.insert(nonce.0, proposal);
        assert!(before.is_none(), "nonce {} proposed twice", nonce.0);
    }

    /// Takes the proposal that was applied.
    pub(crate) fn take(&mut self, nonce: Nonce) -> Option<Proposal> {
        self.expired.remove(&nonce.0);
        self.proposals.remove(&nonce.0)
    }

    /// Answers every client of `nonce` alike; tells how many there were.
    pub(crate) fn fail(&mut self, nonce: Nonce, answer: fn() -> Answer) -> usize {
        let Some(Proposal { waiting, clients, .. }) = self.take(nonce) else { return 0 };
        for one in waiting {
            one.answer(answer());
        }
        clients
    }

    /// Replies *unknown* to all clients, and returns their number.
    pub(crate) fn abandon(&mut self) -> usize {
        let last = self.proposals.values().map(|proposal| proposal.deadline).max();
        let clients = last.map_or(0, |last| self.expire(last));
        self.expired.clear();
        clients
    }

    /// When the oldest proposal was made.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        self.proposals.values().next().map(|proposal| proposal.started)
    }

    /// Moves every deadline that is earlier to `deadline`.
    pub(crate) fn postpone(&mut self, deadline: Instant) {
        for proposal in self.proposals.values_mut() {
            proposal.deadline = proposal.deadline.max(deadline);
        }
    }

    /// Answers *unknown* to everybody whose deadline has passed; the proposals may still be applied. Tells how
    /// many clients there were.
    pub(crate) fn expire(&mut self, now: Instant) -> usize {
        let mut clients = 0;
        while let Some(first) = self.proposals.first_entry()
            && first.get().deadline <= now
        {
            let (nonce, mut proposal) = first.remove_entry();
            clients += proposal.clients;
            std::mem::take(&mut proposal.waiting)
                .into_iter()
                .for_each(|waiting| waiting.answer(Answer::Unknown));
            self.expired.insert(nonce, proposal);
        }
        clients
    }
}
