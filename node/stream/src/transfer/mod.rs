//! Moves keys into and out of a shard: the mechanism behind slot migration, backup, restore, import and
//! standby replication.
//!
//! ```text
//! Machine::slice -> Slice -> diff -> Fragments -> log entries -> patch -> staged Slice -> activate or merge
//! ```
//!
//! ADR 0029 explains slot migration, and ADR 0045 standby replication (`standby`, `staging`, `history`, `updates`,
//! `resync`, `digest` and `retained`).

mod diff;
mod digest;
mod error;
mod history;
mod load;
mod migrate;
mod patch;
mod reset;
mod resync;
mod retained;
mod slice;
mod staging;
mod standby;
mod updates;

pub use crate::base::SlotSet;
pub use crate::command::fragment::{
    AppendRecord, Change, ConsumerInfo, Deduplication, EntryBlock, Fragment, HashField, Header, Initial,
    ListRun, PendingEntry, StreamInfo, decode, encode,
};
pub use crate::command::history::{Check, ClockStart, History, HistoryStep, Mark, Point, Provenance};
pub use crate::command::{
    Arrival, Attempt, Following, Handover, LoadStep, Mode, RoundEnd, ShardRole, StandbyStep, StreamNames,
    Transfer,
};
pub use crate::machine::standby::Section;
pub use crate::machine::transfers::Slice;
pub use history::Relation;
pub use load::{LOAD_IDLE_MS_MAX, LOADS_MAX, LoadState};
pub use migrate::{Decision, Offered};
pub use resync::{Inventory, InventoryPage, KeySummary};

use crate::machine::transfers::Transfers;
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply};
use alloc::{format, sync::Arc, vec::Vec};
use weir_types::SlotRange;

impl Machine {
    /// Whether the shard has applied its first entries. It may still own no slots.
    pub fn is_founded(&self) -> bool {
        !self.owned.is_empty() || self.transfers.founded
    }

    pub(crate) fn transfer(&mut self, unit: &mut Unit, transfer: &Transfer) -> Result<Reply, Refusal> {
        match transfer {
            Transfer::Found => {
                self.transfers_mut().founded = true;
                Ok(Reply::Ok)
            }
            Transfer::Offer { migration, ranges } => self.offer(*migration, ranges),
            Transfer::Stage { attempt, sequence, fragments } => {
                self.stage(unit, *attempt, *sequence, fragments)
            }
            Transfer::Freeze { attempt } => self.freeze(unit, *attempt),
            Transfer::Activate { attempt, sequence, handover } => {
                self.activate(unit, *attempt, *sequence, handover)
            }
            Transfer::Abort { attempt } => self.abort(unit, *attempt),
            Transfer::Thaw { attempt } => self.thaw(*attempt),
            Transfer::Close { migration, activated_ms } => {
                self.close(unit, *migration, activated_ms.is_some())
            }
            Transfer::Load { id, sequence, step } => self.load(unit, *id, *sequence, step),
            Transfer::Flush => self.flush(unit).map(|_| self.owned.to_reply()),
            Transfer::FlushAll => self.flush_all(unit).map(|_| self.owned.to_reply()),
            Transfer::EndLoad { id } => Ok(self.end_load(unit, *id)),
            Transfer::Standby(step) => self.standby_step(unit, step),
            Transfer::InheritRules(rules) => Ok(self.switch_rules(unit, *rules)),
        }
    }

    pub(super) fn transfers_mut(&mut self) -> &mut Transfers {
        Arc::make_mut(&mut self.transfers)
    }
}

pub(super) fn discard(unit: &mut Unit, keys: Slice) {
    unit.discard((keys.stats().keys > 0).then(|| keys.discard()));
}

pub(super) fn refused(why: &str) -> Refusal {
    Refusal::Text(format!("ERR {why}"))
}

/// Gives `slots` a value, or none, in a list of disjoint ranges.
pub(super) fn assign<T: Copy>(values: &mut Vec<(SlotRange, T)>, slots: &SlotSet, value: Option<T>) {
    for (range, earlier) in core::mem::take(values) {
        let left = SlotSet::new([range].into()).without(slots);
        values.extend(left.ranges().iter().map(|range| (*range, earlier)));
    }
    values.extend(slots.ranges().iter().filter_map(|range| Some((*range, value?))));
}
