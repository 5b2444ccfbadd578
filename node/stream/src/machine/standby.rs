//! A shard's replicated state of standby replication. The order of fields is part of format level 7.

use crate::command::{Arrival, Key, ShardRole};
use alloc::collections::BTreeMap;
use alloc::vec::Vec;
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
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Feed {
    pub(crate) ranges: Vec<SlotRange>,
    /// The sequence number of the next step.
    pub(crate) next: u64,
    /// The key of the last fragment, while the round continues.
    pub(crate) last: Option<(Section, Key)>,
}

/// The keys that a standby always shows as of one moment: a slot of database 0, or a whole numbered database.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Section {
    pub(crate) database: Database,
    /// For a numbered database, its home slot.
    pub(crate) slot: Slot,
}

impl Section {
    pub(crate) fn of(database: Database, key: &[u8]) -> Section {
        Section { database, slot: database.home_slot().unwrap_or_else(|| key_slot(key)) }
    }
}
