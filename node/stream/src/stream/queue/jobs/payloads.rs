//! Replays an entry to one group. The group holds the entry's contents until it leaves the pending list, so the stream
//! need not have it, and no other reader sees it.

use super::Jobs;
use crate::cold::Found;
use crate::containers::{Block, CowMap};
use crate::stream::queue::retry::Failure;
use crate::stream::{Cause, EntryStore, Group, NOBODY};
use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// The replayed entries of a group, each in a block of its own.
#[derive(Clone, Default)]
pub(crate) struct Payloads(pub(super) CowMap<EntryId, Arc<Block>>);

impl Payloads {
    pub(crate) fn len(&self) -> u64 {
        self.0.len() as u64
    }

    pub(crate) fn block(&self, id: EntryId) -> Option<&Block> {
        self.0.get(&id).map(|block| &**block)
    }

    pub(crate) fn blocks(&self) -> impl Iterator<Item = &Block> {
        self.0.iter().map(|(_, block)| &**block)
    }

    pub(crate) fn count_below(&self, id: EntryId) -> u64 {
        self.0.iter().take_while(|(held, _)| **held < id).count() as u64
    }

    /// The ID and the memory of each entry.
    pub(crate) fn sizes(&self) -> impl Iterator<Item = (EntryId, u64)> {
        self.0.iter().map(|(id, block)| (*id, block.memory_bytes()))
    }

    pub(crate) fn last_id(&self) -> Option<EntryId> {
        self.0.last().map(|(id, _)| *id)
    }

    #[inline]
    pub(crate) fn held(&self, id: EntryId) -> Option<Found<'_>> {
        self.block(id)?.find(id).map(Found::Resident)
    }

    /// The entry as the group sees it: the held payload if there is one, and otherwise the stream's entry.
    pub(crate) fn entry<'a>(&'a self, entries: &'a EntryStore, id: EntryId) -> Option<Found<'a>> {
        self.held(id).or_else(|| entries.entry(id))
    }
}

impl Jobs {
    /// Makes trims examine a released entry whose ID is below those that they have passed, as it can be after XSETID.
    pub(crate) fn note_released(&mut self, id: EntryId) {
        if id < self.header.trim_checked && self.payloads.block(id).is_none() {
            self.header.trim_checked = id;
        }
    }

    pub(super) fn set_payload(&mut self, id: EntryId, fields: Option<&[Bytes]>) {
        let block = fields.map(|fields| Arc::new(Block::new(id, fields, 0)));
        self.payload_bytes += block.as_ref().map_or(0, |block| block.memory_bytes());
        self.payload_bytes -= self.payloads.0.set(id, block).map_or(0, |old| old.memory_bytes());
    }
}

impl Group {
    pub(crate) fn payloads(&self) -> &Payloads {
        static NONE: Payloads = Payloads(CowMap::EMPTY);
        self.jobs.as_ref().map_or(&NONE, |jobs| &jobs.payloads)
    }

    /// Forgets the contents of a replayed entry, so that it cannot be delivered again.
    pub(crate) fn drop_payload(&mut self, id: EntryId) {
        self.jobs.iter_mut().for_each(|jobs| jobs.set_payload(id, None));
    }

    /// The size of the replayed entries that the group holds.
    pub(crate) fn payload_bytes(&self) -> u64 {
        self.jobs.as_ref().map_or(0, |jobs| jobs.payload_bytes)
    }

    /// See [`Payloads::entry`].
    pub(crate) fn entry<'a>(&'a self, entries: &'a EntryStore, id: EntryId) -> Option<Found<'a>> {
        self.payloads().entry(entries, id)
    }

    pub(crate) fn has_entry(&self, entries: &EntryStore, id: EntryId) -> bool {
        self.entry(entries, id).is_some()
    }

    /// Whether the entry is in the stream, and the group has yet to deliver it.
    pub(crate) fn will_deliver(&self, entries: &EntryStore, id: EntryId) -> bool {
        self.last_delivered_id < id && entries.has(id) || self.queued_from(id).next() == Some(id)
    }

    /// Makes an entry due now, with all its attempts. Returns `false`, and does nothing, if the group has not finished it.
    pub(crate) fn replay(
        &mut self,
        entries: &EntryStore,
        id: EntryId,
        fields: &[Bytes],
        now_ms: u64,
    ) -> bool {
        if self.pending().get(id).is_some() || self.will_deliver(entries, id) {
            return false;
        }
        self.jobs.get_or_insert_default().set_payload(id, Some(fields));
        self.flow.iter_mut().for_each(|flow| flow.track_replayed(id, fields, now_ms));
        self.retry_at_once(id, Failure { deliveries: 0, cause: Cause::Nack, at_ms: now_ms });
        true
    }

    /// The released pending entries that a trim has passed. Those with a held payload stay pending, and are left out
    /// once [`Group::note_trim_checked`] has been called for them.
    pub(crate) fn trimmed_released(&self, entries: &EntryStore) -> Vec<EntryId> {
        let holding = self.jobs.as_ref().filter(|jobs| jobs.payloads.len() > 0);
        let from = holding.map_or(EntryId::MIN, |jobs| jobs.header.trim_checked);
        let released = self.pending().iter_owned_from(NOBODY, from).map(|(id, _)| id);
        released.take_while(|id| entries.has_trimmed(*id)).collect()
    }

    /// Records that all of [`Group::trimmed_released`] up to `last` were examined.
    pub(crate) fn note_trim_checked(&mut self, last: EntryId) {
        self.jobs.iter_mut().for_each(|jobs| jobs.header.trim_checked = last.next().unwrap_or(last));
    }
}
