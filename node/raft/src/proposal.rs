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

/// Names one proposal inside the proposing process.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Nonce(pub u64);

/// The outcome of a proposal that is not delivered to apply.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Fate {
    /// It is not in the log and never will be.
    NotDone,
    /// It may or may not have been applied, and this node cannot find out.
    Unknown,
}

/// Why a proposal was rejected. It will never be applied.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum ProposeError {
    /// Another node leads, or nobody does.
    #[error("not the leader")]
    NotLeader {
        /// The node believed to lead.
        leader: Option<u64>,
    },
    /// The batch is larger than a log entry can be.
    #[error("proposal of {bytes} bytes exceeds the limit of {max}")]
    TooLarge {
        /// The batch's size.
        bytes: usize,
        /// The bound, [`PROPOSAL_BYTES_MAX`].
        max: usize,
    },
    /// The group has stopped, on request or because its storage failed.
    #[error("the group has stopped")]
    Stopped,
}

/// Largest proposal, in bytes: it has to fit into one call of the log and one message to a peer.
pub const PROPOSAL_BYTES_MAX: usize = 768 << 20;

#[derive(Default)]
struct Table {
    submitted: BTreeSet<Nonce>,
    /// Keyed by (index, term): the order in which the log decides.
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
    /// The receiver yields proposals that were handed over and never appended.
    pub(crate) fn new() -> (Arc<Self>, mpsc::UnboundedReceiver<Nonce>) {
        let (never_appended, receiver) = mpsc::unbounded_channel();
        (Arc::new(Self { table: Mutex::default(), never_appended }), receiver)
    }

    /// Registers a proposal that is about to be handed over; the ticket travels with it.
    pub(crate) fn submit(self: &Arc<Self>, nonce: Nonce) -> Ticket {
        let fresh = self.table.lock().submitted.insert(nonce);
        assert!(fresh, "nonce {} proposed twice", nonce.0);
        Ticket { nonce, waiting: self.clone() }
    }

    /// The log store is about to append the proposal at `at`.
    pub(crate) fn appended(&self, nonce: Nonce, at: LogPosition) {
        let mut table = self.table.lock();
        table.submitted.remove(&nonce);
        table.appended.insert((at.index, at.term), nonce);
    }

    /// Returns the local proposal that is being applied at `at`, and adds those that it rules out to `not_done`.
    pub(crate) fn applied(&self, at: LogPosition, not_done: &mut Vec<Nonce>) -> Option<Nonce> {
        let mut table = self.table.lock();
        let newer_term = at.term > table.applied_term;
        table.applied_term = table.applied_term.max(at.term);
        if table.appended.is_empty() {
            return None;
        }
        let done = table.appended.remove(&(at.index, at.term));
        if newer_term {
            // Everything at or above this index in an older term can no longer be committed.
            table.appended.retain(|&(index, term), nonce| {
                let ruled_out = index >= at.index && term < at.term;
                if ruled_out {
                    not_done.push(*nonce);
                }
                !ruled_out
            });
        }
        // Proposals at or below this index were overwritten.
        while let Some(entry) = table.appended.first_entry() {
            if entry.key().0 > at.index {
                break;
            }
            not_done.push(entry.remove());
        }
        done
    }

    /// Settles the proposals that an installed snapshot covers or rules out.
    pub(crate) fn covered_by_snapshot(&self, upto: LogPosition) -> Vec<(Nonce, Fate)> {
        let mut table = self.table.lock();
        table.applied_term = table.applied_term.max(upto.term);
        let mut fates = Vec::new();
        table.appended.retain(|&(index, term), nonce| {
            if index == upto.index && term != upto.term || index > upto.index && term < upto.term {
                fates.push((*nonce, Fate::NotDone));
                return false;
            }
            if index <= upto.index {
                fates.push((*nonce, Fate::Unknown));
                return false;
            }
            true
        });
        fates
    }

    /// Settles the appended proposals of a stopped group.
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

    fn ticket_gone(&self, nonce: Nonce) {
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
        self.waiting.ticket_gone(self.nonce);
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
    fn a_ticket_dropped_before_append_means_not_done() {
        let (waiting, mut never) = Waiting::new();
        drop(waiting.submit(Nonce(1)));
        assert_eq!(never.try_recv(), Ok(Nonce(1)));
        assert_eq!(waiting.len(), 0);
    }

    #[test]
    fn a_ticket_dropped_after_append_decides_nothing() {
        let (waiting, mut never) = waiting(&[(1, 1, 5)]);
        assert!(never.try_recv().is_err());
        assert_eq!(waiting.len(), 1);
    }

    #[test]
    fn the_same_position_is_done_and_another_term_there_is_not_done() {
        let (waiting, _never) = waiting(&[(1, 1, 5), (2, 1, 6)]);
        let mut not_done = Vec::new();
        assert_eq!(waiting.applied(at(1, 5), &mut not_done), Some(Nonce(1)));
        assert_eq!(not_done, []);
        assert_eq!(waiting.applied(at(2, 6), &mut not_done), None);
        assert_eq!(not_done, [Nonce(2)]);
    }

    #[test]
    fn an_entry_of_a_later_term_rules_out_all_older_proposals_above_it() {
        let (waiting, _never) = waiting(&[(1, 1, 7), (2, 1, 8), (3, 3, 9)]);
        let mut not_done = Vec::new();
        assert_eq!(waiting.applied(at(2, 5), &mut not_done), None);
        assert_eq!(not_done, [Nonce(1), Nonce(2)]);
        assert_eq!(waiting.applied(at(3, 9), &mut not_done), Some(Nonce(3)));
    }

    #[test]
    fn a_proposal_cut_here_may_still_be_done() {
        // Appended in term 1 and cut by a leader that died; another replica had it and now leads.
        let (waiting, _never) = waiting(&[(1, 1, 7)]);
        let mut not_done = Vec::new();
        assert_eq!(waiting.applied(at(1, 6), &mut not_done), None);
        assert_eq!(waiting.applied(at(1, 7), &mut not_done), Some(Nonce(1)));
        assert_eq!(not_done, []);
    }

    #[test]
    fn a_snapshot_leaves_what_it_covers_unknown() {
        let (waiting, _never) = waiting(&[(1, 1, 7), (2, 1, 9), (3, 1, 10)]);
        let fates = waiting.covered_by_snapshot(at(2, 9));
        assert_eq!(fates, [(Nonce(1), Fate::Unknown), (Nonce(2), Fate::NotDone), (Nonce(3), Fate::NotDone)]);
    }

    #[test]
    fn a_stopped_group_leaves_appended_proposals_unknown() {
        let (waiting, _never) = waiting(&[(1, 1, 7)]);
        assert_eq!(waiting.drain(), [(Nonce(1), Fate::Unknown)]);
        assert_eq!(waiting.len(), 0);
    }
}
