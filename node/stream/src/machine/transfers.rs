//! A shard's replicated state of migrations and loads. The order of fields and variants is part of format level 3.

use super::standby::Standby;
use crate::command::{Following, Mode, StreamNames};
use crate::keyspace::{Databases, Garbage};
use crate::values::Stats;
use alloc::{collections::BTreeMap, string::String, vec::Vec};
use serde::{Deserialize, Serialize};
use weir_types::{Database, SlotRange};

/// Snapshots store the slices after the served keys, in the order of [`Transfers::slices`].
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Transfers {
    /// The shard counts as initialized even without slots.
    pub(crate) founded: bool,
    /// The number of the last attempt that this shard offered.
    pub(crate) attempts: u64,
    /// The last migration that this shard closed. Earlier ones can no longer be offered.
    pub(crate) closed: u64,
    pub(crate) outgoing: Option<Outgoing>,
    /// The latest attempt of each source. It is kept for good, so that a late entry cannot revive it.
    pub(crate) incoming: BTreeMap<u32, Incoming>,
    pub(crate) loads: BTreeMap<u64, Load>,
    /// The latest loads that have ended, so that a late `Open` cannot revive them.
    pub(crate) ended_loads: Vec<u64>,
    /// `None` until the shard gets its first role. It has its own snapshot record.
    #[serde(skip)]
    pub(crate) standby: Option<Standby>,
    /// The sections that its feeds are changing.
    #[serde(skip)]
    pub(crate) staged: Slice,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Outgoing {
    pub(crate) migration: u64,
    pub(crate) ranges: Vec<SlotRange>,
    /// The slots are not served, and their keys are in `keys`.
    pub(crate) frozen: bool,
    #[serde(skip)]
    pub(crate) keys: Slice,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Incoming {
    pub(crate) attempt: u64,
    pub(crate) stage: Stage,
    #[serde(skip)]
    pub(crate) keys: Slice,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(crate) enum Stage {
    Staging { next: u64 },
    Activated { stamp_ms: u64 },
    Aborted,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Load {
    /// The sequence number of the next step.
    pub(crate) next: u64,
    pub(crate) pause: Pause,
    pub(crate) active_ms: u64,
    /// The latest `Run` step that had errors, and their positions and texts, for a repeat of that step.
    pub(crate) errors: (u64, Vec<(u32, String)>),
    #[serde(skip)]
    pub(crate) keys: Slice,
}

/// Where a load pauses expiry. The first two variants have the encoding of the flag that levels 3 to 6 store.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(crate) enum Pause {
    #[default]
    Nowhere,
    Everywhere,
    In(Following),
    /// As `Nowhere`, for a load that has named its streams.
    Streams(StreamNames),
}

impl Pause {
    fn covers(&self, database: Database) -> bool {
        match self {
            Pause::Nowhere | Pause::Streams(_) => false,
            Pause::Everywhere => true,
            Pause::In(following) => following.databases.contains(&database),
        }
    }

    /// Whether two loads could apply each write of one source twice. Only a following import pauses expiry.
    pub(crate) fn conflicts_with(&self, other: &Pause) -> bool {
        match (self, other) {
            (Pause::Nowhere | Pause::Streams(_), _) | (_, Pause::Nowhere | Pause::Streams(_)) => false,
            (Pause::Everywhere, _) | (_, Pause::Everywhere) => true,
            (Pause::In(ours), Pause::In(theirs)) => {
                ours.source == theirs.source && ours.databases.iter().any(|database| other.covers(*database))
            }
        }
    }
}

impl Transfers {
    /// Whether the shard's snapshot needs no more than format level 1.
    pub(crate) fn is_unused(&self) -> bool {
        !self.founded && self.incoming.is_empty() && self.loads.is_empty() && self.ended_loads.is_empty()
    }

    pub(crate) fn slices(&self) -> impl Iterator<Item = &Slice> {
        (self.outgoing.iter().map(|outgoing| &outgoing.keys))
            .chain(self.incoming.values().map(|incoming| &incoming.keys))
            .chain(self.loads.values().map(|load| &load.keys))
            .chain(self.standby.as_ref().map(|_| &self.staged))
    }

    pub(crate) fn slices_mut(&mut self) -> impl Iterator<Item = &mut Slice> {
        (self.outgoing.iter_mut().map(|outgoing| &mut outgoing.keys))
            .chain(self.incoming.values_mut().map(|incoming| &mut incoming.keys))
            .chain(self.loads.values_mut().map(|load| &mut load.keys))
            .chain(self.standby.is_some().then_some(&mut self.staged))
    }

    /// Whether a running restore has written this stream, or may still write it.
    pub(crate) fn restores(&self, database: Database, key: &[u8]) -> bool {
        self.loads.values().any(|load| match &load.pause {
            Pause::Nowhere => true,
            Pause::Streams(streams) => streams.contains(database, key),
            Pause::Everywhere | Pause::In(_) => false,
        })
    }

    pub(crate) fn pauses_expiry_in(&self, database: Database) -> bool {
        self.is_read_only() || self.loads.values().any(|load| load.pause.covers(database))
    }

    pub(crate) fn is_read_only(&self) -> bool {
        self.standby.as_ref().is_some_and(|standby| standby.role.mode != Mode::Writable)
    }
}

/// A set of keys with their values. It shares memory with the state that it was taken from, and cloning is O(1).
#[derive(Clone, Default)]
pub struct Slice(pub(crate) Databases);

impl Slice {
    /// The statistics of its keys.
    pub fn stats(&self) -> Stats {
        self.0.total()
    }

    /// Its memory that cannot be evicted.
    pub fn pinned_bytes(&self) -> u64 {
        let stats = self.stats();
        stats.memory_bytes - stats.sealed_bytes
    }

    /// The statistics of each database that has keys.
    pub fn stats_by_database(&self) -> impl Iterator<Item = (Database, Stats)> + '_ {
        self.0.in_use().map(|(database, keys)| (database, keys.stats()))
    }

    /// Turns the slice into garbage, to be freed in the background.
    pub fn discard(self) -> Garbage {
        self.0.discard()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_pause_never_changes() {
        let following =
            Following { source: "s".into(), name: "n".into(), databases: [Database::ZERO].into() };
        let pauses = [Pause::Nowhere, Pause::Everywhere, Pause::In(following)];
        assert_eq!(postcard::to_vec(&pauses).unwrap(), [0, 1, 2, 1, b's', 1, b'n', 1, 0]);
        // The check value of CRC-32C for 32 zero bytes.
        let streams = StreamNames::new(&StreamNames::hash(Database::ZERO, &[0; 31])).unwrap();
        assert_eq!(postcard::to_vec(&Pause::Streams(streams)).unwrap(), [3, 4, 0x8a, 0x91, 0x36, 0xaa]);
    }
}
