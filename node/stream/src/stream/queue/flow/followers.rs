//! Chooses the followers of runs, and queues them again when their run is cut. `jobs/runs.rs` has their links.

use super::Flow;
use super::batch::Started;
use super::tag::{Stage, Tag};
use crate::command::Rules;
use crate::stream::Group;
use alloc::{collections::VecDeque, vec::Vec};
use weir_types::EntryId;

/// A run that a take is extending.
struct OpenRun {
    key: u64,
    last: EntryId,
    length: u64,
}

impl Flow {
    pub(crate) fn has_rate(&self) -> bool {
        self.state.limits.rate.count > 0 || self.state.limits.key_rate.count > 0
    }

    /// Starts followers for the entries in `firsts`, which are in flight. Their keys take turns, until each run has
    /// `length_max` jobs or `wants_more` returns `false`. Returns each follower with its predecessor, in that order.
    fn start_followers(
        &mut self,
        firsts: &[EntryId],
        length_max: u64,
        now_ms: u64,
        rules: Rules,
        mut wants_more: impl FnMut(EntryId) -> bool,
    ) -> Vec<(EntryId, EntryId)> {
        let mut runs = VecDeque::from_iter(firsts.iter().filter_map(|id| self.open_run(*id)));
        let (mut batch, mut links) = (Started::default(), Vec::new());
        while let Some(OpenRun { key, last, length }) = runs.pop_front() {
            let next = self.gate(key).and_then(|gate| gate.first(Stage::Queued));
            let Some((id, tag)) = next.filter(|(id, _)| last < *id && length < length_max) else { continue };
            let turn = self.spend(key, now_ms, rules);
            self.start_entry(&mut batch, id, tag, |key| turn.apply(key, &[tag.level]));
            links.push((id, last));
            runs.push_back(OpenRun { key, last: id, length: length + 1 });
            if !wants_more(id) {
                break;
            }
        }
        self.end_batch(batch);
        links
    }

    /// Puts an entry that was in flight back into its lane.
    pub(crate) fn queue_again(&mut self, id: EntryId) {
        let tag = self.tag_of(id);
        self.retag(id, tag, tag.map(|tag| Tag { stage: Stage::Queued, ..tag }));
    }

    fn open_run(&self, first: EntryId) -> Option<OpenRun> {
        let gate = self.gate(self.tag_of(first)?.key)?;
        (gate.is_ordered() && gate.counts.pending() == 1).then_some(OpenRun {
            key: gate.number,
            last: first,
            length: 1,
        })
    }

    /// Whether a later entry of the same key waits for a retry. `None` if that key is unknown.
    fn has_later_retry(&self, id: EntryId) -> Option<bool> {
        let gate = self.gate(self.tag_of(id).filter(|_| !self.has_unknown_keys())?.key)?;
        let mut tags = gate.key.lanes.iter().flat_map(|lane| {
            [Stage::Released, Stage::Parked].map(|stage| Tag { key: gate.number, level: lane.level, stage })
        });
        Some(tags.any(|tag| self.by_tag.ceiling(tag.row(id)).is_some_and(|row| row[0] == tag.encode())))
    }
}

impl Group {
    /// See [`Flow::start_followers`]. The caller must deliver them.
    pub(crate) fn start_followers(
        &mut self,
        firsts: &[EntryId],
        length_max: u64,
        now_ms: u64,
        rules: Rules,
        wants_more: impl FnMut(EntryId) -> bool,
    ) -> Option<Vec<(EntryId, EntryId)>> {
        Some(self.flow.as_mut()?.start_followers(firsts, length_max, now_ms, rules, wants_more))
    }

    /// Whether [`Group::release_unstarted`] would keep the order of the entry's key.
    pub(crate) fn may_queue_again(&self, id: EntryId) -> bool {
        id <= self.last_delivered_id && self.index().and_then(|flow| flow.has_later_retry(id)) == Some(false)
    }
}
