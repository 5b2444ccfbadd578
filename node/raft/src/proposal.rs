//! Tracks each proposal until its outcome is known.
//!
//! openraft returns "forward to the leader" whether a proposal was never appended, was truncated, or is still
//! pending, and only the first is a definite outcome. Here a proposal is *submitted* when it is passed to openraft,
//! and *appended* once the log store knows its term and index. After that, the log decides:
//!
//! - Applied: the entry with that term and index is applied.
//! - Rejected: another entry is applied at that index, or one of a later term at or below it. Terms never decrease
//!   along a committed log.
//! - Unknown: an installed snapshot covers the index, or the group stops.
//!
//! If the [`Ticket`] of a submitted proposal is dropped, the proposal was never appended and is rejected.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use parking_lot::Mutex;
use tokio::sync::mpsc;
use weir_store::LogPosition;

/// Identifies one proposal within the process that made it.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nonce(pub u64);

/// The outcome of a proposal that is not delivered to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// The proposal is rejected: it will never be committed.
    NotDone,
    /// The proposal may or may not have been applied, and this node cannot find out.
    Unknown,
}

/// Why a proposal was rejected. It will never be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// This node is not the leader.
    #[error("not the leader")]
    NotLeader {
        /// The current leader, if this node knows one.
        leader: Option<u64>,
    },
    /// The batch is larger than a log entry can be.
    #[error("proposal of {bytes} bytes exceeds the limit of {max}")]
    TooLarge {
        /// The size of the batch, in bytes.
        bytes: usize,
        /// The limit, [`PROPOSAL_BYTES_MAX`].
        max: usize,
    },
    /// The group has stopped, on request or because its storage failed.
    #[error("the group has stopped")]
    Stopped,
}

/// The size limit of a proposal, in bytes. A proposal must fit into one append to the WAL and one message to a peer.
pub const PROPOSAL_BYTES_MAX: usize = 768 << 20;

#[derive(Default)]
struct Table {
    submitted: BTreeSet<Nonce>,
    /// The appended proposals, keyed by (index, term), so that they are sorted in the order in which their outcomes
    /// become known.
    appended: BTreeMap<(u64, u64), Nonce>,
    /// The term of the last applied entry. When it rises, pending proposals of older terms are rejected.
    applied_term: u64,
}

/// The pending proposals of a replica.
pub(crate) struct Waiting {
    table: Mutex<Table>,
    never_appended: mpsc::UnboundedSender<Nonce>,
}

impl Waiting {
    /// Also returns a channel that yields each proposal that was submitted to openraft but never appended.
    pub(crate) fn new() -> (Arc<Self>, mpsc::UnboundedReceiver<Nonce>) {
        let (never_appended, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { table: Mutex::default(), never_appended }), receiver)
    }

    /// Registers a proposal that is about to be submitted. The caller passes the ticket to openraft with the proposal.
    pub(crate) fn submit(self: &Arc<Self>, nonce: Nonce) -> Ticket {
        let fresh = self.table.lock().submitted.insert(nonce);
        assert!(fresh, "nonce {} proposed twice", nonce.0);
        Ticket { nonce, waiting: self.clone() }
    }

    /// Records that the log store is about to append the proposal at position `at`.
    pub(crate) fn appended(&self, nonce: Nonce, at: LogPosition) {
        let mut table = self.table.lock();
        table.submitted.remove(&nonce);
        table.appended.insert((at.index, at.term), nonce);
    }

    /// Records that the entry at `at` is being applied, and returns its nonce if this process proposed it. Pending
    /// proposals that can no longer be committed are added to `rejected`.
    pub(crate) fn applied(&self, at: LogPosition, rejected: &mut Vec<Nonce>) -> Option<Nonce> {
        let mut table = self.table.lock();
        let newer_term = at.term > table.applied_term;
        table.applied_term = table.applied_term.max(at.term);
        if table.appended.is_empty() {
            return None;
        }
        let applied = table.appended.remove(&(at.index, at.term));
        if newer_term {
            // A proposal of an older term at or above this index can no longer be committed.
            table.appended.retain(|&(index, term), nonce| {
                let ruled_out = index >= at.index && term < at.term;
                if ruled_out {
                    rejected.push(*nonce);
                }
                !ruled_out
            });
        }
        // Any remaining proposal at or below this index was overwritten by another leader's entry.
        while let Some(entry) = table.appended.first_entry() {
            if entry.key().0 > at.index {
                break;
            }
            rejected.push(entry.remove());
        }
        applied
    }

    /// Removes the proposals that an installed snapshot covers or rules out, and returns their outcomes.
    pub(crate) fn covered_by_snapshot(&self, upto: LogPosition) -> Vec<(Nonce, Fate)> {
        let mut table = self.table.lock();
        table.applied_term = table.applied_term.max(upto.term);
        let mut outcomes = Vec::new();
        table.appended.retain(|&(index, term), nonce| {
            if index == upto.index && term != upto.term || index > upto.index && term < upto.term {
                outcomes.push((*nonce, Fate::NotDone));
                return false;
            }
            if index <= upto.index {
                outcomes.push((*nonce, Fate::Unknown));
                return false;
            }
            true
        });
        outcomes
    }

    /// Removes all appended proposals when the group stops. Their outcomes are unknown.
    pub(crate) fn drain(&self) -> Vec<(Nonce, Fate)> {
        let mut table = self.table.lock();
        let appended = std::mem::take(&mut table.appended);
        appended.into_values().map(|nonce| (nonce, Fate::Unknown)).collect()
    }

    /// The number of pending proposals.
    pub(crate) fn len(&self) -> usize {
        let table = self.table.lock();
        table.submitted.len() + table.appended.len()
    }

    fn ticket_dropped(&self, nonce: Nonce) {
        if self.table.lock().submitted.remove(&nonce) {
            let _ = self.never_appended.send(nonce);
        }
    }
}

/// Accompanies a proposal through openraft. Dropping it before the append rejects the proposal.
pub(crate) struct Ticket {
    nonce: Nonce,
    waiting: Arc<Waiting>,
}

impl Drop for Ticket {
    fn drop(&mut self) {
        self.waiting.ticket_dropped(self.nonce);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(term: u64, index: u64) -> LogPosition {
        LogPosition { term, index }
    }

    fn waiting(appended: &[(u64, u64, u64)]) -> (Arc<Waiting>, mpsc::UnboundedReceiver<Nonce>) {
        let (waiting, never) = Waiting::new();
        for &(nonce, term, index) in appended {
            let ticket = waiting.submit(Nonce(nonce));
            waiting.appended(Nonce(nonce), at(term, index));
            drop(ticket);
        }
        (waiting, never)
    }

    #[test]
    fn dropping_a_ticket_before_the_append_rejects_the_proposal() {
        let (waiting, mut never) = Waiting::new();
        drop(waiting.submit(Nonce(1)));
        assert_eq!(never.try_recv(), Ok(Nonce(1)));
        assert_eq!(waiting.len(), 0);
    }

    #[test]
    fn dropping_a_ticket_after_the_append_leaves_the_proposal_pending() {
        let (waiting, mut never) = waiting(&[(1, 1, 5)]);
        assert!(never.try_recv().is_err());
        assert_eq!(waiting.len(), 1);
    }

    #[test]
    fn a_proposal_is_applied_in_its_own_term_and_rejected_if_overwritten() {
        let (waiting, _never) = waiting(&[(1, 1, 5), (2, 1, 6)]);
        let mut rejected = Vec::new();
        assert_eq!(waiting.applied(at(1, 5), &mut rejected), Some(Nonce(1)));
        assert_eq!(rejected, []);
        assert_eq!(waiting.applied(at(2, 6), &mut rejected), None);
        assert_eq!(rejected, [Nonce(2)]);
    }

    #[test]
    fn an_entry_of_a_later_term_rules_out_all_older_proposals_above_it() {
        let (waiting, _never) = waiting(&[(1, 1, 7), (2, 1, 8), (3, 3, 9)]);
        let mut rejected = Vec::new();
        assert_eq!(waiting.applied(at(2, 5), &mut rejected), None);
        assert_eq!(rejected, [Nonce(1), Nonce(2)]);
        assert_eq!(waiting.applied(at(3, 9), &mut rejected), Some(Nonce(3)));
    }

    #[test]
    fn a_locally_truncated_proposal_may_still_be_applied() {
        // The proposal was appended in term 1, and then truncated here by a leader that has since died. Another replica
        // still had the entry, and is now the leader.
        let (waiting, _never) = waiting(&[(1, 1, 7)]);
        let mut rejected = Vec::new();
        assert_eq!(waiting.applied(at(1, 6), &mut rejected), None);
        assert_eq!(waiting.applied(at(1, 7), &mut rejected), Some(Nonce(1)));
        assert_eq!(rejected, []);
    }

    #[test]
    fn proposals_covered_by_a_snapshot_have_an_unknown_outcome() {
        let (waiting, _never) = waiting(&[(1, 1, 7), (2, 1, 9), (3, 1, 10)]);
        let outcomes = waiting.covered_by_snapshot(at(2, 9));
        assert_eq!(
            outcomes,
            [(Nonce(1), Fate::Unknown), (Nonce(2), Fate::NotDone), (Nonce(3), Fate::NotDone)]
        );
    }

    #[test]
    fn a_stopped_group_leaves_appended_proposals_unknown() {
        let (waiting, _never) = waiting(&[(1, 1, 7)]);
        assert_eq!(waiting.drain(), [(Nonce(1), Fate::Unknown)]);
        assert_eq!(waiting.len(), 0);
    }
}
