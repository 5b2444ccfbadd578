//! Tracks the clients that wait for each proposal.
//!
//! A proposal has one of three outcomes:
//!
//! - Applied: the applier takes the proposal and sends each client its reply.
//! - Rejected: Raft reports that the proposal will never be applied, and the clients are redirected.
//! - Unknown: neither happens before the write timeout, or Raft cannot determine the outcome. The clients get
//!   `UNKNOWN`.
//!
//! Proposals are keyed by their nonce. Nonces increase, so the oldest proposal comes first.

use crate::request::{Answer, Waiting};
use crate::state::lineage::Predictions;
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_env::time::Instant;
use weir_raft::Nonce;
use weir_stream::Batch;

/// A proposed batch whose outcome is not known yet.
pub(crate) struct Proposal {
    /// The batch itself. Keeping it saves the leader from decoding its own log entry.
    pub(crate) batch: Arc<Batch>,
    /// The results of the batch's scripts. Keeping them saves the leader from executing their writes again.
    pub(crate) predictions: Predictions,
    /// The only Raft term in which the entry can be appended.
    pub(crate) term: u64,
    /// The size of the encoded batch.
    pub(crate) bytes: usize,
    /// The number of replies that are sent once the batch is applied.
    pub(crate) clients: usize,
    /// One client per command, in the order of the batch, followed by the observers of the whole entry.
    pub(crate) waiting: Vec<Waiting>,
    /// Applying the batch confirms this replica's leadership for the blocked clients up to this ticket, so
    /// that they may time out. See `blocking/confirmation.rs`.
    pub(crate) confirms: u64,
    /// When the batcher started to build the batch.
    pub(crate) started: Instant,
    /// If there is no outcome by this time, the clients get `UNKNOWN`.
    pub(crate) deadline: Instant,
}

/// The proposals of one replica that are neither applied nor rejected yet.
#[derive(Default)]
pub(crate) struct InFlight {
    proposals: BTreeMap<u64, Proposal>,
    /// Proposals whose clients have already received `UNKNOWN`. They may still be applied, and they precede
    /// all of `proposals` in the log.
    expired: BTreeMap<u64, Proposal>,
    /// Whether a proposal has timed out, and none has had an outcome since.
    stalled: bool,
}

impl InFlight {
    /// Returns the number of proposals that have not timed out.
    pub(crate) fn len(&self) -> usize {
        self.proposals.len()
    }

    /// Whether every proposal has been applied or rejected.
    pub(crate) fn is_idle(&self) -> bool {
        self.proposals.is_empty() && self.expired.is_empty()
    }

    /// Returns the encoded size of all proposals, including those that have timed out.
    pub(crate) fn bytes(&self) -> usize {
        self.expired.values().chain(self.proposals.values()).map(|proposal| proposal.bytes).sum()
    }

    /// Returns the proposals of `term` that are not applied yet, in log order.
    pub(crate) fn unapplied(&self, term: u64) -> impl Iterator<Item = (Nonce, &Proposal)> {
        let all = self.expired.iter().chain(&self.proposals);
        all.filter(move |(_, proposal)| proposal.term == term)
            .map(|(nonce, proposal)| (Nonce(*nonce), proposal))
    }

    /// Returns a receiver for the outcome of the last batch of `term`, or `None` if there is no such batch.
    /// If that batch has already timed out, the receiver returns an error.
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

    /// Removes the proposal `nonce` and returns it, unless it has timed out.
    pub(crate) fn take(&mut self, nonce: Nonce) -> Option<Proposal> {
        self.stalled = false;
        self.expired.remove(&nonce.0);
        self.proposals.remove(&nonce.0)
    }

    /// Removes a proposal that will not reach the applier, and sends `answer` to all of its clients. Returns
    /// the number of clients.
    pub(crate) fn fail(&mut self, nonce: Nonce, answer: fn() -> Answer) -> usize {
        let Some(Proposal { waiting, clients, .. }) = self.take(nonce) else { return 0 };
        for one in waiting {
            one.answer(answer());
        }
        clients
    }

    /// Removes all proposals and replies `UNKNOWN` to their clients. Returns the number of clients.
    pub(crate) fn abandon(&mut self) -> usize {
        let last = self.proposals.values().map(|proposal| proposal.deadline).max();
        let clients = last.map_or(0, |last| self.expire(last));
        self.expired.clear();
        self.stalled = false;
        clients
    }

    /// Returns the start time of the oldest proposal that has not timed out.
    pub(crate) fn oldest(&self) -> Option<Instant> {
        self.proposals.values().next().map(|proposal| proposal.started)
    }

    /// Returns whether a proposal has timed out since the previous call, and the log has not advanced since.
    pub(crate) fn take_stall(&mut self) -> bool {
        std::mem::take(&mut self.stalled)
    }

    /// Extends the deadline of every proposal to at least `deadline`.
    pub(crate) fn postpone(&mut self, deadline: Instant) {
        for proposal in self.proposals.values_mut() {
            proposal.deadline = proposal.deadline.max(deadline);
        }
    }

    /// Replies `UNKNOWN` to the clients of each proposal whose deadline has passed, and returns the number of
    /// clients. Those proposals may still be applied.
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
            proposal.predictions = Predictions::default();
            self.expired.insert(nonce, proposal);
            self.stalled = true;
        }
        clients
    }
}
