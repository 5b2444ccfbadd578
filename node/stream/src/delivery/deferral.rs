//! Chooses where the leader next reads a group's deferred entries, and applies the steps that it logs.

use crate::command::{DeferralStep, Key, Rule};
use crate::machine::{Machine, Unit};
use crate::reply::Reply;
use crate::stream::{EntryStore, Flow};
use crate::write::QueueChange;
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

/// A recall fills lanes this far beyond their depth, so that short lanes do not need one for every few deliveries.
const SLACK: u64 = 12;

/// Divides a group's rounds between admission and the lanes that wait for a recall.
#[derive(Debug, Default)]
pub(super) struct RecallOrder {
    rounds: u64,
    /// Where the last recall that went by turns ended.
    reached: Option<EntryId>,
    goes_by_turns: bool,
}

impl RecallOrder {
    /// Returns the next recall without its entries, or `None` if this round is for admission.
    ///
    /// Every other recall starts at the earliest bookmark, which gathers lanes at one position so that they share their
    /// reads. The others visit the bookmarks by turns, so that a lane which is far behind does not hold up the rest.
    pub(super) fn next(&mut self, flow: &Flow, depth: u64, may_admit: bool) -> Option<DeferralStep> {
        self.rounds += 1;
        if may_admit && self.rounds.is_multiple_of(2) {
            return None;
        }
        let due = Vec::from_iter(flow.due_recalls(depth));
        let earliest = due.iter().min()?;
        self.goes_by_turns = !self.goes_by_turns;
        let in_turn = due.iter().filter(|from| self.goes_by_turns && Some(**from) > self.reached).min();
        let from = *in_turn.unwrap_or(earliest);
        Some(DeferralStep::Recall { from, entries: Vec::new(), depth: depth.saturating_add(SLACK) })
    }

    /// Records the first deferred entry that the last recall did not read.
    pub(super) fn stopped_at(&mut self, next: Option<EntryId>) {
        if self.goes_by_turns {
            self.reached = next;
        }
    }
}

impl Machine {
    pub(super) fn apply_deferral(
        &mut self,
        unit: &mut Unit,
        (key, name): (&Key, &Bytes),
        epoch: u64,
        step: &DeferralStep,
    ) -> Reply {
        if let DeferralStep::Skip { .. } | DeferralStep::Expedite { .. } = step {
            return self.apply_expediting(unit, (key, name), epoch, step);
        }
        let may_evict = self.rules.has(Rule::DeferredKeys);
        let may_hash = self.rules.has(Rule::HashedUsage);
        let now_ms = unit.now_ms;
        let apply = |store: &EntryStore, flow: &mut Flow| match step {
            _ if flow.state.epoch != epoch || !flow.is_indexed() || flow.is_level7() => {}
            DeferralStep::Evict { depth } if may_evict => flow.evict(*depth),
            DeferralStep::Rewind { kept } if may_evict => flow.rewind(*kept),
            DeferralStep::HashUsage if may_hash => flow.hash_usage(),
            DeferralStep::Recall { from, entries, depth } => {
                flow.recall(store, (*from, entries), *depth, now_ms)
            }
            _ => {}
        };
        self.change_queue(unit, key, |stream, _| {
            stream.change_group(name, |store, group| group.change_flow(|flow| apply(store, flow)));
            ((), QueueChange::GROUPS)
        });
        Reply::Ok
    }
}
