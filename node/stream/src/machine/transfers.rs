//! A shard's replicated state of migrations and loads. The order of fields and variants is part of format level 3.

use super::{Following, Slice, Transfer};
use crate::machine::Machine;
use crate::unit::Unit;
use crate::{Command, Database, Refusal, Reply, SlotRange};
use alloc::collections::BTreeMap;
use alloc::format;
use alloc::string::String;
use alloc::sync::Arc;
use alloc::vec::Vec;
use serde::{Deserialize, Serialize};

/// Snapshots store the slices after the served keys, in the order of [`Transfers::slices`].
#[derive(Clone, Default, Serialize, Deserialize)]
pub(crate) struct Transfers {
    /// The shard counts as initialized even without slots.
    pub(super) founded: bool,
    /// The number of the last attempt that this shard offered.
    pub(super) attempts: u64,
    /// The last migration that this shard closed. Earlier ones can no longer be offered.
    pub(super) closed: u64,
    pub(super) outgoing: Option<Outgoing>,
    /// The latest attempt of each source. It is kept for good, so that a late entry cannot revive it.
    pub(super) incoming: BTreeMap<u32, Incoming>,
    pub(super) loads: BTreeMap<u64, Load>,
    /// The latest loads that have ended, so that a late `Open` cannot revive them.
    pub(super) ended_loads: Vec<u64>,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Outgoing {
    pub(super) migration: u64,
    pub(super) ranges: Vec<SlotRange>,
    /// The slots are not served, and their keys are in `keys`.
    pub(super) frozen: bool,
    #[serde(skip)]
    pub(super) keys: Slice,
}

#[derive(Clone, Serialize, Deserialize)]
pub(super) struct Incoming {
    pub(super) attempt: u64,
    pub(super) stage: Stage,
    #[serde(skip)]
    pub(super) keys: Slice,
}

#[derive(Clone, Copy, PartialEq, Serialize, Deserialize)]
pub(super) enum Stage {
    Staging { next: u64 },
    Activated { stamp_ms: u64 },
    Aborted,
}

#[derive(Clone, Default, Serialize, Deserialize)]
pub(super) struct Load {
    /// The sequence number of the next step.
    pub(super) next: u64,
    pub(super) pause: Pause,
    pub(super) active_ms: u64,
    /// The latest `Run` step that had errors, and their positions and texts, for a repeat of that step.
    pub(super) errors: (u64, Vec<(u32, String)>),
    #[serde(skip)]
    pub(super) keys: Slice,
}

/// Where a load pauses expiry. The first two variants have the encoding of the flag that levels 3 to 6 store.
#[derive(Clone, Default, PartialEq, Serialize, Deserialize)]
pub(super) enum Pause {
    #[default]
    Nowhere,
    Everywhere,
    In(Following),
}

impl Pause {
    fn covers(&self, database: Database) -> bool {
        match self {
            Pause::Nowhere => false,
            Pause::Everywhere => true,
            Pause::In(following) => following.databases.contains(&database),
        }
    }

    /// Whether two loads could apply each write of one source twice. Only a following import pauses expiry.
    pub(super) fn conflicts_with(&self, other: &Pause) -> bool {
        match (self, other) {
            (Pause::Nowhere, _) | (_, Pause::Nowhere) => false,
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
    }

    pub(crate) fn slices_mut(&mut self) -> impl Iterator<Item = &mut Slice> {
        (self.outgoing.iter_mut().map(|outgoing| &mut outgoing.keys))
            .chain(self.incoming.values_mut().map(|incoming| &mut incoming.keys))
            .chain(self.loads.values_mut().map(|load| &mut load.keys))
    }

    pub(crate) fn pauses_expiry_in(&self, database: Database) -> bool {
        self.loads.values().any(|load| load.pause.covers(database))
    }
}

impl Command {
    /// The time to which this command raises the shard's clock, whatever the timestamp of its batch.
    ///
    /// A handover carries each shard's time to the other, so that its steps are in order at any point in time.
    pub fn stamp_floor_ms(&self) -> u64 {
        match self {
            Command::Transfer(Transfer::Activate { handover, .. }) => handover.stamp_ms,
            Command::Transfer(Transfer::Close { activated_ms, .. }) => activated_ms.unwrap_or(0),
            _ => 0,
        }
    }
}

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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_stored_form_of_a_pause_never_changes() {
        let following =
            Following { source: "s".into(), name: "n".into(), databases: [Database::ZERO].into() };
        let pauses = [Pause::Nowhere, Pause::Everywhere, Pause::In(following)];
        assert_eq!(postcard::to_allocvec(&pauses).unwrap(), [0, 1, 2, 1, b's', 1, b'n', 1, 0]);
    }
}
