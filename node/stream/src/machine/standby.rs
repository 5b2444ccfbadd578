//! A shard's replicated state of standby replication. The order of fields is part of format level 7.

use crate::base::SlotSet;
use crate::command::history::History;
use crate::command::{Arrival, Key, ShardRole};
use crate::keyspace::Databases;
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
use core::fmt;
use serde::{Deserialize, Serialize};
use weir_types::{Database, Slot, SlotRange, key_slot};

/// Its staged keys are in [`Transfers::staged`](super::transfers::Transfers::staged).
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Standby {
    pub(crate) role: ShardRole,
    /// The number of the last feed that was opened.
    pub(crate) opened: u64,
    /// Their slots are disjoint.
    pub(crate) feeds: BTreeMap<u64, Feed>,
    /// The sections that are staged, each with the keys that an earlier feed may have left half updated.
    pub(crate) staging: BTreeMap<Section, Vec<Key>>,
    /// The last complete round for each of these disjoint ranges.
    pub(crate) arrivals: Vec<(SlotRange, Arrival)>,
    /// It has its own snapshot record.
    #[serde(skip)]
    pub(crate) history: History,
    /// A tombstone for each served key whose staged copy was changed or deleted.
    #[serde(skip)]
    pub(crate) touched: Databases,
    #[serde(skip)]
    pub(crate) sizes: StagedSizes,
}

/// Estimates of the staged copy's memory. They may differ between replicas, so apply must not depend on them.
#[derive(Clone, Default)]
pub(crate) struct StagedSizes {
    /// The memory of the served sections that were cloned.
    pub(crate) cloned: u64,
    /// The bytes that the unfinished round of each set of slots has written.
    pub(crate) written: Vec<(SlotSet, u64)>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Feed {
    pub(crate) ranges: Vec<SlotRange>,
    /// The sequence number of the next step.
    pub(crate) next: u64,
    /// The key of the last fragment, while the round continues.
    pub(crate) last: Option<(Section, Key)>,
}

/// The unit in which a standby stages and compares keys: a slot of database 0, or a whole numbered database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Section {
    pub(crate) database: Database,
    /// For a numbered database, its home slot.
    pub(crate) slot: Slot,
}

impl fmt::Display for Section {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.database {
            Database::ZERO => write!(f, "slot {}", self.slot.0),
            database => write!(f, "database {}", database.number()),
        }
    }
}

impl Section {
    pub(crate) fn of(database: Database, key: &[u8]) -> Section {
        Section { database, slot: database.home_slot().unwrap_or_else(|| key_slot(key)) }
    }
}
