//! A *run* is several consecutive jobs of one ordering key, leased to one consumer. See ADR 0054.
//!
//! Each job but the first is a *follower*, and has a link to its predecessor. A job that leaves the pending list is
//! unlinked. Any other end of an attempt cuts the run there, and the followers are returned with no attempt spent.
//!
//! Invariant: between commands, both ends of a link are in flight and have leases.

use crate::base::{Validity, require, same};
use crate::command::{JobReceipt, SettleAction, Xsettle};
use crate::containers::CowMap;
use crate::stream::{Cause, EntryStore, Group, Holder};
use alloc::{collections::BTreeSet, vec::Vec};
use core::iter::successors;
use core::mem::take;
use weir_types::EntryId;

#[derive(Clone, Default)]
pub(crate) struct Runs {
    pub(super) predecessors: CowMap<EntryId, EntryId>,
    /// The inverse of `predecessors`. It is derived.
    followers: CowMap<EntryId, EntryId>,
    /// The ends of runs that wait for [`Group::return_followers`]. Empty between commands.
    tails: Vec<Vec<EntryId>>,
}

impl Runs {
    pub(super) fn memory_bytes(&self) -> u64 {
        const LINK: u64 = 80;
        self.predecessors.len() as u64 * LINK
    }

    pub(super) fn validate(&self) -> Validity {
        require!(self.tails.is_empty(), "the followers {:?} were not returned", self.tails);
        for (id, predecessor) in self.predecessors.iter() {
            same("the follower of a job", self.followers.get(predecessor), Some(id))?;
        }
        same("the number of followers", self.followers.len(), self.predecessors.len())
    }

    /// Sets the predecessor of `id`, and returns the previous one.
    pub(super) fn link(&mut self, id: EntryId, predecessor: Option<EntryId>) -> Option<EntryId> {
        let old = self.predecessors.set(id, predecessor);
        if let Some(old) = old.filter(|old| self.followers.get(old) == Some(&id)) {
            self.followers.remove(&old);
        }
        if let Some(predecessor) = predecessor {
            self.followers.insert(predecessor, id);
        }
        old
    }

    /// Removes a job from its run, which goes on without it.
    #[inline]
    pub(super) fn unlink(&mut self, id: EntryId) {
        if self.predecessors.is_empty() {
            return;
        }
        let predecessor = self.link(id, None);
        if let Some(follower) = self.followers.remove(&id) {
            self.link(follower, predecessor);
        }
    }

    /// Removes a job from its run, and marks its followers to be returned.
    #[inline]
    pub(crate) fn cut(&mut self, id: EntryId) {
        if !self.predecessors.is_empty() {
            self.link(id, None);
            self.cut_after(id);
        }
    }

    fn cut_after(&mut self, id: EntryId) {
        let tail = Vec::from_iter(successors(Some(id), |id| self.followers.remove(id)).skip(1));
        if !tail.is_empty() {
            self.tails.push(tail);
        }
    }
}

impl Group {
    fn runs(&self) -> Option<&Runs> {
        self.jobs.as_ref().map(|jobs| &jobs.runs).filter(|runs| !runs.predecessors.is_empty())
    }

    /// The unfinished job that precedes `id` in its run.
    pub(crate) fn predecessor_of(&self, id: EntryId) -> Option<EntryId> {
        self.runs()?.predecessors.get(&id).copied()
    }

    /// Removes a job from its run, and marks its followers to be returned.
    pub(crate) fn cut_run(&mut self, id: EntryId) {
        if let Some(jobs) = &mut self.jobs {
            jobs.runs.cut(id);
        }
    }

    /// Records the followers that a take has delivered, each with its predecessor.
    pub(crate) fn link_followers(&mut self, links: &[(EntryId, EntryId)]) {
        for (id, predecessor) in links {
            self.jobs.get_or_insert_default().runs.link(*id, Some(*predecessor));
        }
    }

    /// Whether `settle` must wait for the predecessor of `id`. Only a renewal and a plain return need not.
    pub(super) fn is_early(&self, settle: &Xsettle, id: EntryId) -> bool {
        let is_result =
            matches!(settle.action.plain(), SettleAction::Done | SettleAction::Fail | SettleAction::Fatal);
        let postpones = settle.delay_ms.is_some() || settle.action.split().1.task.is_some();
        (is_result || settle.guard || postpones) && self.predecessor_of(id).is_some()
    }

    /// Whether any receipt would be [early](Group::is_early) in its turn. They must all be live.
    pub(super) fn has_early_receipts(&self, settle: &Xsettle) -> bool {
        let mut done = BTreeSet::new();
        let is_early = |&JobReceipt { id, .. }: &JobReceipt| {
            if settle.action != SettleAction::Done {
                return self.is_early(settle, id);
            }
            done.insert(id);
            self.predecessor_of(id).is_some_and(|predecessor| !done.contains(&predecessor))
        };
        self.runs().is_some() && settle.receipts.iter().any(is_early)
    }

    /// Marks the followers from `id` on to be returned, because its attempt has ended without success. Returns whether
    /// `id` is one of them. Otherwise the caller must release it.
    pub(crate) fn end_run_at(&mut self, id: EntryId) -> bool {
        let predecessor = self.predecessor_of(id);
        if let Some(jobs) = self.jobs.as_mut().filter(|jobs| !jobs.runs.predecessors.is_empty()) {
            jobs.runs.cut_after(predecessor.unwrap_or(id));
        }
        predecessor.is_some()
    }

    /// Undoes the deliveries of the followers whose runs were cut, and returns their number.
    ///
    /// After a `crash`, any of them may be its cause, so they stay pending as suspects. Otherwise they are queued again,
    /// unless a pending entry could then overtake them.
    #[inline]
    pub(crate) fn return_followers(&mut self, entries: &EntryStore, crash: Option<Cause>) -> usize {
        let Some(jobs) = self.jobs.as_mut().filter(|jobs| !jobs.runs.tails.is_empty()) else { return 0 };
        take(&mut jobs.runs.tails).into_iter().map(|tail| self.return_tail(entries, tail, crash)).sum()
    }

    fn return_tail(&mut self, entries: &EntryStore, mut tail: Vec<EntryId>, crash: Option<Cause>) -> usize {
        tail.retain(|id| self.predecessor_of(*id).is_some());
        let may_queue = crash.is_none() && tail.iter().all(|id| self.may_queue_again(*id));
        for &id in &tail {
            let Some(Holder::Consumer(attempt)) = self.pending().get(id).map(|row| row.holder()) else {
                // Only a malformed fragment links a job that is not running.
                self.cut_run(id);
                continue;
            };
            if self.withdraw_if_gone(entries, id) {
                continue;
            }
            if may_queue {
                self.release_unstarted(id);
            } else {
                self.release_unspent(id, attempt, crash.unwrap_or(Cause::Nack));
                self.end_lease(id);
            }
        }
        tail.len()
    }
}
