//! Lets waiting entries go ahead of the others, while fan-outs wait for memory. `delivery/expedite.rs` chooses them.
//!
//! An *expedited* entry becomes pending like one that a worker has returned unstarted. It is therefore delivered although
//! the group's quota is used up.

use super::Flow;
use super::admission::level_of;
use super::tag::{STAGES, Stage};
use crate::command::{Placement, Rules};
use crate::stream::{EntryStore, Group};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

impl Group {
    /// Changes whenever a placement that was read earlier may have become wrong.
    pub(crate) fn epoch(&self) -> u64 {
        self.flow().map_or(0, |flow| flow.state.epoch)
    }

    /// Whether the group can schedule retries, and knows the key of each entry in its index.
    pub(crate) fn can_expedite(&self) -> bool {
        let knows_keys = |flow: &Flow| !flow.is_indexed() || flow.unknown == [0; STAGES.len()];
        self.policy.is_some() && self.flow().is_none_or(|flow| !flow.is_level7() && knows_keys(flow))
    }

    /// Defers the entries after the cursor, up to the first one that `placed` lacks. They go through admission later.
    pub(crate) fn skip(&mut self, entries: &EntryStore, placed: &[(EntryId, Placement)], rules: Rules) {
        let (cursor, mut placed, mut skipped) = (self.last_delivered_id, placed.iter(), Vec::new());
        let Some(start) = cursor.next() else { return };
        self.flow_under(rules);
        entries.walk(start, EntryId::MAX, |entry| {
            let Some((id, placed)) = placed.find(|(id, _)| *id == entry.id()) else {
                return ControlFlow::Break(());
            };
            skipped.extend(self.accept_next(entries, *id, placed.matches).then_some(*id));
            ControlFlow::Continue(())
        });
        if let Some((flow, first)) = self.flow.as_deref_mut().zip(skipped.first()) {
            if flow.undelivered() == 0 {
                flow.state.delivered_id = cursor;
            }
            // After XGROUP SETID, the cursor can pass an entry that blocks its key as a dead letter.
            skipped.iter().for_each(|id| flow.retag(*id, flow.tag_of(*id), None));
            flow.deferred.ids.set_all(&skipped, true);
            flow.deferred.unplaced_from.get_or_insert(*first);
        }
        self.drop_unused_flow();
    }

    /// Whether the entry waits behind the cursor, and nothing that the index knows of its ordering key holds it back.
    pub(crate) fn may_expedite(&self, id: EntryId, key: Option<&[u8]>) -> bool {
        let Some(flow) = self.flow() else { return false };
        let gate = key.and_then(|key| flow.gate(flow.find_key(Some(key))?));
        (flow.tag_of(id).is_some_and(|tag| tag.stage == Stage::Queued) || flow.deferred.contains(id))
            && gate.is_none_or(|gate| {
                gate.is_open()
                    && gate.counts.pending() < gate.limit()
                    && gate.first(Stage::Queued).is_none_or(|(first, _)| first >= id)
            })
    }

    /// Whether the entry has an ordered `key`, and is deferred without the index knowing that.
    pub(crate) fn hides_ordered_key(&self, id: EntryId, key: Option<&[u8]>) -> bool {
        let flow = self.index().filter(|flow| key.is_some() && flow.state.limits.per_key == 1);
        flow.is_some_and(|flow| !flow.deferred.is_placed(id) && flow.deferred.contains(id))
    }

    /// Expedites an entry, if [`Group::may_expedite`] and MAXPENDING allow it. Otherwise a deferred one joins its lane.
    pub(crate) fn expedite(&mut self, id: EntryId, placed: &Placement, now_ms: u64) {
        let may_go = self.may_expedite(id, placed.key.as_deref()) && self.room_under_max_pending() > 0;
        let Some(flow) = self.flow.as_deref_mut() else { return };
        if flow.deferred.contains(id) && (may_go || flow.is_indexed()) {
            flow.deferred.remove(&[id]);
            if flow.is_indexed() {
                flow.queue(id, placed.key.as_deref(), level_of(placed), now_ms);
            }
        } else if may_go && !flow.is_indexed() {
            flow.retag(id, flow.tag_of(id), None);
        }
        if may_go {
            self.release_ahead(id, now_ms);
            self.drop_unused_flow();
        }
    }
}
