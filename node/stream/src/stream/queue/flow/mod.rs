//! Flow control of a group: order per key, fairness, priorities, filters, rates and pauses. See ADRs 0044 and 0047.
//!
//! In this module, a *key* is an ordering key: the value of an entry's KEYFIELD. A group with KEYFIELD, PRIORITYFIELD or
//! FILTER is *indexed*. Its cursor moves when an entry is *admitted* to the index, and the entry becomes pending only
//! when it is delivered. The entries of one key and one priority level form a *lane*, and lanes take turns.
//!
//! | Module | Job |
//! |---|---|
//! | `group` | connects flow control to the group's cursor and pending list |
//! | `admission`, `placement` | read the fields of entries, and put the entries into their lanes |
//! | `deferred`, `eviction` | keep the ends of long lanes out of the index while memory is short |
//! | `expedite` | lets entries pass the fan-outs that wait for memory |
//! | `turns` | chooses the next entry |
//! | `followers` | chooses the further entries of runs |
//! | `rates` | everything that depends on time |
//! | `hashed_usage` | keeps the window of KEYRATE without its keys while memory is short |
//! | `batch` | starts and finishes the entries of one command, with shortcuts for the common cases |
//! | `bulk` | changes to a large part of the index |
//! | `records`, `paging`, `report`, `ready` | serialization and statistics |
//! | `keys` | moves entries between stages, and keeps the derived state consistent |
//! | `gate`, `summary` | what one key may deliver, and which keys are ready |
//! | `parked` | the order in which the retries of each lane became due |
//! | `key`, `name`, `tag` | the state of one key and of one entry |
//! | `validate` | checks the invariants |
//! | `level7`, `downgrade` | the frozen rules of format level 7, and records for a reader at that level |

mod admission;
mod backlogs;
mod batch;
mod bulk;
mod deferred;
mod downgrade;
mod eviction;
mod expedite;
mod followers;
mod gate;
mod group;
mod hashed_usage;
mod key;
mod keys;
mod level7;
mod name;
mod paging;
mod parked;
mod placement;
mod rates;
mod ready;
mod records;
mod report;
mod summary;
mod tag;
mod turns;
mod validate;

pub(crate) use admission::{KEY_BYTES, ROW_BYTES};
pub(crate) use backlogs::{Backlog, KeyOfEntry};
pub(crate) use bulk::FlowDebris;
pub(crate) use eviction::DeferredLanes;
pub(crate) use group::BatchOptions;
pub(crate) use placement::{Fields, shortened};
pub(crate) use records::{FlowPosition, flow_changes};
pub use report::{FlowStats, SelectionStats};
pub(crate) use report::{KeyOrder, KeyReport};
pub(crate) use turns::Reader;

use crate::command::{FlowState, Limits, PRIORITIES, SchedulerState, Selection};
use crate::containers::{HashIndex, NumberMap, TupleSet};
use deferred::Deferred;
use key::KeyState;
use parked::ParkedOrder;
use summary::Summary;
use tag::STAGES;

/// The flow control state of a group. It exists while the group has limits, a selection, a pause or queued entries.
#[derive(Clone, Default)]
pub(crate) struct Flow {
    pub(crate) state: FlowState,
    /// `None` while the group follows the rules of format level 7.
    scheduler: Option<SchedulerState>,
    keys: NumberMap<KeyState>,
    /// The ID and tag of each queued entry. If the group stops being indexed, these entries stay queued, with an
    /// unknown key.
    queued: TupleSet,
    /// The ID and tag of each entry in any other stage. Empty unless the group is indexed.
    started: TupleSet,
    /// The deliveries within the window of RATE, as (time, 0, count).
    group_usage: TupleSet,
    /// The deliveries within the window of KEYRATE, as (time, key, count).
    key_usage: TupleSet,
    /// Further such deliveries, as (rounded time, hash of the key's name, count).
    hashed_usage: TupleSet,
    /// The ID of each parked retry that timed out, and the time until which the consumer that had it does not get it.
    grace: TupleSet,
    deferred: Deferred,

    // The remaining fields are derived, and not stored.
    /// The tracked entries that their keys do not hold themselves, as (tag, ID). The entries of a lane in one stage are
    /// therefore adjacent, in ID order.
    by_tag: TupleSet,
    /// The rows of `by_tag` that are parked and are not suspects. The pending list has their causes. The estimate for a
    /// released row covers their memory.
    ordinary: TupleSet,
    parked: ParkedOrder,
    /// Finds a key by the hash of its name.
    by_name: HashIndex,
    summary: Summary,
    /// The total number of deliveries in `group_usage`.
    used: u64,
    /// The number of entries with an unknown key, per stage.
    unknown: [u64; STAGES.len()],
    /// The number of queued entries per priority level.
    queued_by_level: [u64; PRIORITIES],
    /// The memory of the keys' names and further lanes.
    key_bytes: u64,
}

impl Flow {
    /// The priorities and the filter.
    pub(crate) fn selection(&self) -> &Selection {
        static NONE: Selection = Selection::NONE;
        self.scheduler.as_ref().map_or(&NONE, |scheduler| &scheduler.selection)
    }

    pub(crate) fn is_keyed(&self) -> bool {
        self.state.limits.key_field.is_some()
    }

    /// Whether entries are admitted to the index before they are delivered.
    pub(crate) fn is_indexed(&self) -> bool {
        self.is_keyed() || self.selection().is_active()
    }

    fn is_unused(&self) -> bool {
        self.undelivered() == 0
            && !self.is_indexed()
            && self.state.limits == Limits::default()
            && self.state.paused_until_ms == 0
    }

    /// The number of queued and deferred entries.
    fn undelivered(&self) -> u64 {
        self.queued.len() + self.deferred()
    }

    /// The number of entries in the index.
    fn tracked(&self) -> u64 {
        self.queued.len() + self.started.len()
    }

    pub(crate) fn memory_bytes(&self) -> u64 {
        const KEY: u64 = 136;
        const ROW: u64 = 8;
        const PARKED: u64 = 64;
        // The codes of an entry grow with the number of keys.
        let entry = 4 + u64::from(self.keys.len().max(1).ilog2()) / 2;
        let rows =
            self.group_usage.len() + self.key_usage.len() + self.grace.len() + self.summary.pauses.len();
        let keys = self.keys.len() as u64 * KEY + self.key_bytes;
        let deferred = self.deferred.ids.memory_bytes() + self.deferred.bookmark_bytes;
        let tables = self.tracked() * entry + keys + rows * ROW + deferred + self.parked.tagged() * PARKED;
        let tables = tables + self.hashed_usage.len() * admission::HASHED_ROW_BYTES;
        (size_of::<Flow>() + self.selection().bytes()) as u64 + tables
    }
}
