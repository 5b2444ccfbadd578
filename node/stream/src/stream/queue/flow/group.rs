//! Applies flow control to a group's deliveries, pending list and cursor.

use super::keys::id_of;
use super::{Flow, Stage, Tag, UNKNOWN};
use crate::command::Limits;
use crate::stream::queue::retry::is_parked;
use crate::stream::{EntryStore, Group, Nack};
use alloc::{boxed::Box, vec::Vec};
use core::ops::ControlFlow;
use weir_types::EntryId;

/// The maximum number of ready keys whose entries [`Group::startable`] counts. It assumes one entry for each further
/// key.
const KEYS_COUNTED_MAX: usize = 4;
/// The maximum number of old deliveries that a change of the limits removes from the rate windows. Sweeps remove the
/// rest.
const FORGOTTEN_MAX: usize = 1024;

impl Flow {
    /// Updates an entry's stage after its pending row has changed. `row` is `None` if the row was removed.
    pub(crate) fn row_changed(&mut self, id: EntryId, row: Option<Nack>) {
        if !self.is_keyed() {
            return;
        }
        let from = self.tag_of(id);
        let stage = match row {
            None if from.is_some_and(|tag| tag.stage == Stage::Dead) => return,
            None => return self.retag(id, from, None),
            Some(row) if !row.is_released() => Stage::InFlight,
            Some(row) if is_parked(row.delivered_ms) => Stage::Parked,
            Some(_) => Stage::Released,
        };
        self.retag(id, from, Some(Tag { key: from.map_or(UNKNOWN, |tag| tag.key), stage }));
    }

    /// Under ONDEAD PAUSE, makes an entry that is being dead-lettered keep blocking its ordering key.
    pub(crate) fn dead_letter(&mut self, id: EntryId) {
        let has_field = |tag: &Tag| self.keys.get(&tag.key).is_none_or(|key| key.name.is_some());
        if let Some(tag) = self.tag_of(id).filter(|tag| self.state.limits.pause_on_dead && has_field(tag)) {
            self.retag(id, Some(tag), Some(Tag { stage: Stage::Dead, ..tag }));
        }
    }

    /// The next entry to deliver. The caller checks the limits of the group as a whole.
    fn next(&self) -> Option<(EntryId, Tag)> {
        if !self.is_keyed() {
            return self.queued.first().and_then(|row| Some((id_of(row), Tag::decode(row[2])?)));
        }
        let [class, _, key] = self.ready.first()?;
        let tag = Tag { key, stage: if class == 0 { Stage::Parked } else { Stage::Queued } };
        Some((self.first_with(tag)?, tag))
    }
}

impl Group {
    /// The number of entries below the cursor that were not delivered yet.
    pub(crate) fn queued(&self) -> u64 {
        self.flow.as_ref().map_or(0, |flow| flow.queued.len())
    }

    pub(crate) fn first_queued(&self) -> Option<EntryId> {
        self.flow.as_ref()?.queued.first().map(id_of)
    }

    /// Whether flow control tracks the entry, because it is queued or occupies its ordering key.
    pub(crate) fn tracks(&self, id: EntryId) -> bool {
        self.flow.as_ref().is_some_and(|flow| flow.tag_of(id).is_some())
    }

    /// The first entry from `from` on that is pending or [tracked](Group::tracks).
    pub(crate) fn next_held(&self, from: EntryId) -> Option<EntryId> {
        let tables = self.flow.iter().flat_map(|flow| [&flow.queued, &flow.started]);
        let tracked = tables.filter_map(|table| table.ceiling([from.ms, from.seq, 0])).map(id_of);
        tracked.chain(self.pending.iter_from(from).next().map(|(id, _)| id)).min()
    }

    /// The `last-delivered-id` that clients see. All entries up to it have been delivered, whereas the cursor may be
    /// ahead of queued entries.
    pub(crate) fn position(&self, entries: &EntryStore) -> EntryId {
        let (Some(flow), Some(first)) = (&self.flow, self.first_queued()) else {
            return self.last_delivered_id;
        };
        let mut position = Some(flow.state.delivered_id).filter(|id| *id < first).unwrap_or(EntryId::MIN);
        entries.walk_back(position, first.prev().unwrap_or(EntryId::MIN), |entry| {
            position = entry.id();
            ControlFlow::Break(())
        });
        position
    }

    /// How many deliveries RATE and a pause allow now.
    pub(crate) fn allowance(&self) -> u64 {
        self.flow.as_deref().map_or(u64::MAX, Flow::allowance)
    }

    /// Whether new entries are delivered straight from the cursor, instead of from the queues of ordering keys.
    pub(crate) fn reads_at_cursor(&self) -> bool {
        self.key_field().is_none() && self.queued() == 0
    }

    /// Whether a pending entry may be delivered again now.
    pub(crate) fn may_redeliver(&self, id: EntryId) -> bool {
        let Some(flow) = self.flow.as_deref() else { return true };
        let allows = |tag: Tag| {
            let gate = flow.gate(tag.key);
            gate.is_some_and(|gate| {
                if tag.stage == Stage::InFlight { gate.key.is_open() } else { gate.may_retry(id) }
            })
        };
        flow.allowance() > 0 && flow.tag_of(id).is_none_or(allows)
    }

    /// Whether XCLAIM and XAUTOCLAIM may deliver a pending entry. Without a policy they always may, even during a
    /// pause: workers then retry by claiming, and would mistake a refused claim for a deleted entry.
    pub(crate) fn may_claim(&self, id: EntryId) -> bool {
        self.policy.is_none() || self.may_redeliver(id)
    }

    /// Counts a delivery towards RATE and KEYRATE, and records that the entry's ordering key has had its turn.
    pub(crate) fn count_delivery(&mut self, id: EntryId, now_ms: u64) {
        if let Some(flow) = self.flow.as_deref_mut() {
            flow.spend(flow.tag_of(id).map_or(UNKNOWN, |tag| tag.key), now_ms);
        }
    }

    fn room_for(&self, stage: Stage) -> u64 {
        if stage == Stage::Queued { self.room() } else { self.room_for_retries() }
    }

    /// Takes the next queued entry or parked retry, and counts its delivery. The caller sets its pending row.
    pub(crate) fn start_next(&mut self, now_ms: u64) -> Option<EntryId> {
        let (id, tag) = self.flow.as_ref()?.next().filter(|(_, tag)| self.room_for(tag.stage) > 0)?;
        let is_first = self.first_queued() == Some(id);
        let flow = self.flow.as_deref_mut()?;
        if is_first {
            flow.state.delivered_id = id.max(flow.state.delivered_id);
        }
        flow.retag(id, Some(tag), flow.is_keyed().then_some(Tag { stage: Stage::InFlight, ..tag }));
        flow.spend(tag.key, now_ms);
        self.drop_unused_flow();
        Some(id)
    }

    /// Estimates how many entries [`Group::start_next`] could return. The estimate is 0 only if there are none.
    pub(crate) fn startable(&self) -> u64 {
        let Some(flow) = self.flow.as_deref() else { return 0 };
        let Some([class, ..]) = flow.ready.first() else {
            return if flow.is_keyed() { 0 } else { self.queued().min(self.room()) };
        };
        let gates = flow.ready.iter_from([0; 3]).take(KEYS_COUNTED_MAX).filter_map(|rank| flow.gate(rank[2]));
        let more: u64 = gates.map(|gate| gate.room().saturating_sub(1)).sum();
        (flow.ready.len() + more).min(self.room_for(if class == 0 { Stage::Parked } else { Stage::Queued }))
    }

    /// Handles XNACK FORCE for an entry that is not pending, and returns whether it was queued again. Returns `None`
    /// if the caller should schedule a retry instead, because the entry still blocks its ordering key or the group
    /// has no KEYFIELD.
    pub(crate) fn requeue_finished(&mut self, id: EntryId) -> Option<bool> {
        let flow = self.flow.as_deref_mut()?;
        if let Some(tag) = flow.tag_of(id) {
            return (tag.stage == Stage::Queued).then_some(false);
        }
        let was_delivered = flow.is_keyed().then_some(id <= self.last_delivered_id)?;
        flow.retag(id, None, was_delivered.then_some(Tag { key: UNKNOWN, stage: Stage::Queued }));
        Some(was_delivered)
    }

    /// Whether the group has ordering keys and a consumer owns this row. Claims then keep the row even if its entry
    /// was deleted, so that the key stays blocked until the consumer is done.
    pub(crate) fn holds_key(&self, row: Nack) -> bool {
        self.key_field().is_some() && !row.is_released()
    }

    /// Removes the queued entries up to `last`, and those in `others`.
    pub(crate) fn drop_queued(&mut self, last: EntryId, others: impl Iterator<Item = EntryId>) {
        let Some(flow) = self.flow.as_deref_mut() else { return };
        flow.drop_queued(last);
        for id in others {
            flow.retag(id, flow.tag_of(id).filter(|tag| tag.stage == Stage::Queued), None);
        }
        self.drop_unused_flow();
    }

    /// See [`Flow::advance`].
    pub(crate) fn advance_flow(&mut self, now_ms: u64, limit: usize) {
        self.flow.iter_mut().for_each(|flow| flow.advance(now_ms, limit));
        self.drop_unused_flow();
    }

    fn drop_unused_flow(&mut self) {
        self.flow.take_if(|flow| flow.is_unused());
    }

    /// Replaces the group's limits. A change of KEYFIELD discards all known ordering keys. Returns the dead-lettered
    /// entries that thereby no longer block a key.
    pub(crate) fn set_limits(&mut self, limits: Limits, epoch: u64, now_ms: u64) -> Vec<EntryId> {
        let mut freed = Vec::new();
        if limits.key_field.as_ref() != self.key_field() {
            let old = self.flow.take().unwrap_or_default();
            freed.extend(
                old.started.iter_from([0; 3]).map(id_of).filter(|id| self.pending.get(*id).is_none()),
            );
            self.unpark_retries(now_ms);
            let flow = self.flow.insert(Box::new(old.without_keys()));
            (flow.state.limits, flow.state.epoch) = (limits, epoch);
            self.pending.iter().for_each(|(id, row)| flow.row_changed(id, Some(row)));
        } else {
            self.flow.get_or_insert_default().replace_limits(limits);
        }
        self.advance_flow(now_ms, FORGOTTEN_MAX);
        freed
    }

    /// Pauses the group, or only the ordering key `name`. An `until_ms` of 0 resumes it instead, and the result then
    /// lists the dead-lettered entries that were blocking the key.
    pub(crate) fn set_pause(&mut self, name: Option<&[u8]>, until_ms: u64, now_ms: u64) -> Vec<EntryId> {
        let (flow, mut freed) = (self.flow.get_or_insert_default(), Vec::new());
        if name.is_none() {
            flow.state.paused_until_ms = until_ms;
            self.drop_unused_flow();
            return freed;
        }
        let dead = Tag { key: flow.find_or_add_key(name, now_ms), stage: Stage::Dead };
        flow.change_key(dead.key, &|key| key.paused_until_ms = until_ms);
        while let Some(id) = flow.first_with(dead).filter(|_| until_ms == 0) {
            flow.retag(id, Some(dead), None);
            freed.push(id);
        }
        freed
    }
}
