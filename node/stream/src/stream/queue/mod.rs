//! The state that makes a stream a work queue: group policies, retries, flow control, timers and `RETAIN-UNACKED`.
//!
//! The commands that change it are in [`crate::delivery`].

mod alternation;
mod bookkeeping;
mod dangling;
mod flow;
mod held;
mod index;
mod jobs;
mod ledger;
mod policy;
mod preference;
mod ranges;
mod records;
mod retry;
mod scans;
mod state;
mod suspect_room;
mod sweep;
mod timers;

pub use bookkeeping::Bookkeeping;
pub use flow::{FlowStats, SelectionStats};
pub use policy::PolicyStats;
pub use records::RecordStats;

pub(crate) use dangling::released_without_entries;
pub(crate) use flow::{
    Backlog, BatchOptions, DeferredLanes, Fields, Flow, FlowDebris, FlowPosition, KEY_BYTES, KeyOfEntry,
    KeyOrder, KeyReport, ROW_BYTES, Reader, flow_changes, shortened,
};
pub(super) use index::GroupFacts;
pub(crate) use jobs::{Jobs, Payloads, RowPosition, Verdict, job_changes};
pub(crate) use ledger::Ledger;
pub(crate) use ranges::{IdRange, NO_IDS, ids_after};
pub(crate) use records::{
    Detail, Ending, EntryEvent, JobRecord, Journal, Part, Pass, Phase, RecordDebris, Records, Work,
    merged_notes, record_changes,
};
pub(crate) use retry::Claim;
pub(crate) use scans::Scans;
pub(crate) use state::JobState;
pub(crate) use suspect_room::SuspectRoom;
pub(crate) use timers::{TimerDebris, Timers};

use super::{PENDING_ROW_BYTES, Stream};
use crate::command::UnackedScan;
use alloc::sync::Arc;
use index::GroupIndex;

/// The queue state of a stream as a whole. Policies are stored in their groups. An empty value is equivalent to
/// `None`.
#[derive(Clone, Default)]
pub(crate) struct Delivery {
    pub(crate) timers: Timers,
    /// `Some` while `RETAIN-UNACKED` is on.
    pub(crate) unacked: Option<UnackedScan>,
    pub(crate) ledger: Option<Ledger>,
    pub(crate) scans: Scans,
    pub(crate) records: Option<Arc<Records>>,
    /// Derived from the groups, and not stored.
    pub(crate) groups: GroupIndex,
}

impl Delivery {
    pub(crate) fn is_empty(&self) -> bool {
        self.timers.is_empty()
            && self.unacked.is_none()
            && self.ledger.is_none()
            && self.scans.is_empty()
            && self.records.is_none()
            && self.groups.policies == 0
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        const POLICY: u64 = 256;
        let records = self.records.as_deref().map_or(0, Records::memory_bytes);
        self.timers.memory_bytes() + records + self.groups.policies * POLICY + self.table_bytes()
    }

    /// The memory of the bookkeeping, apart from the pending lists.
    fn table_bytes(&self) -> u64 {
        /// The extra memory of a released row, compared with a row in flight.
        const RELEASED_ROW: u64 = 48;
        let ranges = self
            .ledger
            .as_ref()
            .map_or(0, |one| one.finished.0.memory_bytes() + one.skipped.0.memory_bytes());
        let released = self.groups.waiting + self.groups.exhausted;
        released * RELEASED_ROW
            + ranges
            + self.scans.memory_bytes()
            + self.groups.flow_bytes
            + self.groups.job_bytes
    }
}

impl Stream {
    pub(crate) fn bookkeeping(&self) -> Bookkeeping {
        let promised_bytes = self.promised_bytes();
        self.delivery.as_ref().map_or(Bookkeeping { promised_bytes, ..Bookkeeping::ZERO }, |delivery| {
            Bookkeeping {
                bytes: delivery.table_bytes() + delivery.groups.pending * PENDING_ROW_BYTES,
                index_bytes: delivery.groups.flow_bytes,
                replayed_bytes: delivery.groups.replayed_bytes,
                promised_bytes,
                ended_bytes: self.records().map_or(0, Records::ended_bytes),
                result_bytes: self.records().map_or(0, Records::detail_memory_bytes),
                offloadable_bytes: self.records().map_or(0, Records::offloadable_bytes),
                policies: delivery.groups.policies as u32,
                quotas: delivery.groups.quotas as u32,
            }
        })
    }

    /// The memory of the deduplication records, the tokens of fired timers, and the job records without their details.
    pub(crate) fn promised_bytes(&self) -> u64 {
        self.idempotence.as_ref().map_or(0, |records| records.memory_bytes())
            + self.timers().map_or(0, Timers::fired_bytes)
            + self.records().map_or(0, Records::index_bytes)
    }

    pub(crate) fn delivery_mut(&mut self) -> &mut Delivery {
        Arc::make_mut(self.delivery.get_or_insert_default())
    }

    pub(crate) fn timers(&self) -> Option<&Timers> {
        self.delivery.as_ref().map(|delivery| &delivery.timers)
    }

    pub(crate) fn unacked(&self) -> Option<UnackedScan> {
        self.delivery.as_ref()?.unacked
    }

    pub(crate) fn has_letters(&self) -> bool {
        self.delivery.as_ref().is_some_and(|delivery| !delivery.groups.letters.is_empty())
    }
}
