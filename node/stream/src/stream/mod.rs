//! The stream data type. Its commands are in `write/streams`, `read` and `delivery`.
//!
//! A [`Stream`] has entries (`entry_store`), consumer groups (`group`) with their pending lists (`pending`),
//! deduplication records (`idempotence`), retention limits (`retention`), and the state of retries and timers (`queue`).

mod entry_store;
mod group;
mod idempotence;
mod offload;
mod pending;
mod queue;
mod retention;
mod trim;
mod validate;

pub use queue::{Bookkeeping, FlowStats, PolicyStats, RecordStats, SelectionStats};

pub(crate) use entry_store::{Blocks, EntryStore, is_within};
pub(crate) use group::{Consumer, Group};
pub(crate) use idempotence::{Idempotence, Producer, ProducerDebris, Producers, Record};
pub(crate) use pending::{
    Attempt, Cause, DELIVERIES_MAX, Holder, NOBODY, PendingDebris, PendingRow, Place, Schedule, one_more,
};
pub(crate) use queue::{
    Backlog, BatchOptions, Claim, DeferredLanes, Detail, Ending, EntryEvent, Fields, Flow, FlowDebris,
    FlowPosition, IdRange, JobRecord, JobState, Jobs, Journal, KEY_BYTES, KeyOfEntry, KeyOrder, KeyReport,
    Ledger, NO_IDS, Part, Pass, Payloads, Phase, ROW_BYTES, Reader, RecordDebris, Records, RowPosition,
    Scans, SuspectRoom, TimerDebris, Timers, Verdict, Work, flow_changes, ids_after, job_changes,
    merged_notes, record_changes, released_without_entries, shortened,
};
pub(crate) use retention::Retention;

use crate::cold::StoreKind;
use crate::containers::CowMap;
use alloc::sync::Arc;
use bytes::Bytes;
use queue::{Delivery, GroupFacts};
use weir_types::EntryId;

const PENDING_ROW_BYTES: u64 = 24;

/// A value of type stream.
#[derive(Clone, Default)]
pub(crate) struct Stream {
    pub(crate) entries: EntryStore,
    pub(crate) groups: CowMap<Bytes, Arc<Group>>,
    /// The total number of consumers in all groups.
    pub(crate) consumers: u64,
    /// The total number of pending entries in all groups.
    pub(crate) pending: u64,
    /// The deduplication state. It is `None` until the first idempotent XADD or XCFGSET.
    pub(crate) idempotence: Option<Arc<Idempotence>>,
    pub(crate) retention: Retention,
    /// The queue state. It is `None` until the stream first uses a policy, a timer or RETAIN-UNACKED.
    pub(crate) delivery: Option<Arc<Delivery>>,
    /// The version that the keyspace had when any part of this stream last changed.
    pub(crate) version: u64,
}

impl Stream {
    /// Calls `change` on a group, and updates the stream's counters and indexes. Returns `None` if the group does not
    /// exist. A command calls it within `Machine::change_queue`, so that the bookkeeping follows.
    pub(crate) fn change_group<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&EntryStore, &mut Group) -> R,
    ) -> Option<R> {
        let has_records = self.records().is_some_and(|records| records.follows(name));
        let (result, events) = self.edit_group(name, |entries, group| {
            group.journaled(has_records, |group| {
                let result = change(entries, group);
                group.return_followers(entries, None);
                result
            })
        })?;
        if has_records {
            self.post_events(name, events);
        }
        Some(result)
    }

    /// Like [`Stream::change_group`], but the job records do not follow the change.
    pub(crate) fn edit_group<R>(
        &mut self,
        name: &[u8],
        change: impl FnOnce(&EntryStore, &mut Group) -> R,
    ) -> Option<R> {
        if !self.groups.contains_key(name) {
            return None;
        }
        let group = Arc::make_mut(self.groups.get_mut(name)?);
        self.consumers -= group.consumers().len() as u64;
        self.pending -= group.pending().len();
        let (before, old_cursor) = (group.facts(), group.last_delivered_id);
        let result = change(&self.entries, group);
        self.consumers += group.consumers().len() as u64;
        self.pending += group.pending().len();
        let (after, cursor) = (group.facts(), group.last_delivered_id);
        if cursor < old_cursor {
            self.rescan_from(cursor);
        }
        self.reindex_group(name, before, after);
        Some(result)
    }

    /// Removes a group and returns it.
    pub(crate) fn remove_group(&mut self, name: &[u8]) -> Option<Arc<Group>> {
        let group = self.groups.remove(name)?;
        self.consumers -= group.consumers().len() as u64;
        self.pending -= group.pending().len();
        self.reindex_group(name, group.facts(), GroupFacts::default());
        self.rescan_from(EntryId::MIN);
        Some(group)
    }

    /// Adds a group. The name must not be in use.
    pub(crate) fn add_group(&mut self, name: Bytes, group: Group) {
        self.consumers += group.consumers().len() as u64;
        self.pending += group.pending().len();
        self.reindex_group(&name, GroupFacts::default(), group.facts());
        self.rescan_from(group.last_delivered_id);
        self.groups.insert(name, Arc::new(group));
    }

    /// Returns the deduplication state, and creates it if necessary.
    pub(crate) fn idempotence_mut(&mut self) -> &mut Idempotence {
        Arc::make_mut(self.idempotence.get_or_insert_default())
    }

    /// An estimate of the memory that the stream uses.
    pub(crate) fn memory_bytes(&self) -> u64 {
        const STREAM: u64 = 176;
        const GROUP: u64 = 256;
        const CONSUMER: u64 = 160;
        STREAM
            + self.entries.memory_bytes()
            + self.groups.len() as u64 * GROUP
            + self.consumers * CONSUMER
            + self.pending_bytes()
            + self.delivery.as_ref().map_or(0, |delivery| delivery.memory_bytes())
            + self.idempotence.as_ref().map_or(0, |idempotence| idempotence.memory_bytes())
    }

    /// The stream's memory, plus the size of its cold blocks.
    pub(crate) fn data_bytes(&self) -> u64 {
        self.memory_bytes() + self.cold_bytes()
    }

    /// The size of the blocks on disk, in both stores.
    pub(crate) fn cold_bytes(&self) -> u64 {
        self.entries.cold.bytes + self.details().map_or(0, |details| details.cold.bytes)
    }

    /// The memory of the blocks that could be evicted, in both stores.
    pub(crate) fn sealed_bytes(&self) -> u64 {
        self.entries.sealed_bytes() + self.details().map_or(0, EntryStore::sealed_bytes)
    }

    /// The detail store of the job records, unless it is empty.
    pub(crate) fn details(&self) -> Option<&EntryStore> {
        self.records().map(|records| &records.details).filter(|details| details.len > 0)
    }

    pub(crate) fn store(&self, kind: StoreKind) -> Option<&EntryStore> {
        match kind {
            StoreKind::Entries => Some(&self.entries),
            StoreKind::Details => self.details(),
        }
    }

    /// Returns a store, and creates it if necessary.
    pub(crate) fn store_mut(&mut self, kind: StoreKind) -> &mut EntryStore {
        match kind {
            StoreKind::Entries => &mut self.entries,
            StoreKind::Details => &mut self.records_mut().details,
        }
    }

    /// Recomputes the first ID of each store, after blocks were loaded.
    pub(crate) fn find_first_entries(&mut self) {
        self.entries.find_first();
        if self.records().is_some() {
            self.records_mut().details.find_first();
        }
    }

    /// The stores that the stream has.
    pub(crate) fn stores(&self) -> impl Iterator<Item = (StoreKind, &EntryStore)> {
        StoreKind::ALL.into_iter().filter_map(|kind| Some((kind, self.store(kind)?)))
    }

    /// An estimate of the memory that the pending lists use.
    pub(crate) fn pending_bytes(&self) -> u64 {
        self.pending * PENDING_ROW_BYTES
    }

    /// Whether any group has the entry pending or has not read it.
    pub(crate) fn is_held(&self, id: EntryId) -> bool {
        self.groups.iter().any(|(_, group)| group.needs(id))
    }
}
