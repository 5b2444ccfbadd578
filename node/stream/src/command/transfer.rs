//! The log entries that move data. The order of fields and variants is part of format level 3.

use super::format::newest;
use super::fragment::Fragment;
use super::history::{ClockStart, HistoryStep};
use super::{Command, Format, Rules, StandbyStep};
use alloc::{string::String, vec::Vec};
use serde::{Deserialize, Serialize};
use weir_types::{Database, SlotRange};

/// A step of a slot migration, a load or standby replication.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum Transfer {
    /// The first entry of a shard that is created without slots.
    Found,
    /// At the source: starts a new attempt of a migration, and returns the attempt's number.
    Offer { migration: u64, ranges: Vec<SlotRange> },
    /// At the destination: applies fragments to the staged keys, which clients cannot see yet. `sequence`
    /// counts from 0, and a repeated step does nothing.
    Stage { attempt: Attempt, sequence: u64, fragments: Vec<Fragment> },
    /// At the source: stops serving the offered slots.
    Freeze { attempt: u64 },
    /// At the destination: serves the staged slots. This commits the migration. Returns a [`Decision`](crate::transfer::Decision).
    Activate { attempt: Attempt, sequence: u64, handover: Handover },
    /// At the destination: discards the attempt, unless it was activated first. Returns a [`Decision`](crate::transfer::Decision).
    Abort { attempt: Attempt },
    /// At the source: serves the slots again. Only for an attempt that the destination has aborted.
    Thaw { attempt: u64 },
    /// At the source: ends a migration for good. With `activated_ms`, the destination's timestamp of the activation,
    /// the frozen data is deleted. Without it, the entry is refused while the slots are frozen.
    Close { migration: u64, activated_ms: Option<u64> },
    /// A step of a restore or an import. `sequence` counts from 0, and a repeat does nothing.
    Load { id: u64, sequence: u64, step: LoadStep },
    /// Ends a load and discards what it has not merged.
    EndLoad { id: u64 },
    /// [`Command::Flush`], but it returns the slots that it emptied as [`Query::OwnedSlots`](crate::Query::OwnedSlots) does.
    Flush,
    /// [`Command::FlushAll`], but it also returns the slots that it emptied. Needs format level 4.
    FlushAll,
    /// Changes the shard's role, or applies changes from the primary. Needs format level 7.
    Standby(StandbyStep),
    /// At the destination, before the activation: takes the source's rules if they are newer. Needs format level 8.
    InheritRules(Rules),
}

/// Identifies an attempt of a migration. Each source numbers its attempts in ascending order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub struct Attempt {
    /// The source shard.
    pub source: u32,
    /// From [`Transfer::Offer`].
    pub number: u64,
}

/// What the destination takes over besides the keys.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Handover {
    /// The slots.
    pub ranges: Vec<SlotRange>,
    /// The source's last key version.
    pub version: u64,
    /// The source's last timestamp.
    pub stamp_ms: u64,
    /// The numbers of keys, entries, groups, consumers, pending entries and expiring keys, which the staging must match.
    pub totals: [u64; 6],
}

/// A step of a load. A step that is refused changes nothing, and does not use up its sequence number.
///
/// Slots cannot leave a shard while it has a load. The leader ends a load that has been idle for
/// [`LOAD_IDLE_MS_MAX`](crate::transfer::LOAD_IDLE_MS_MAX); an empty `Stage` keeps it alive.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum LoadStep {
    /// Step 0. Returns the shard's slots as [`Query::OwnedSlots`](crate::Query::OwnedSlots) does. With `pause_expiry`,
    /// nothing in the shard expires by itself until the load ends.
    Open { pause_expiry: bool },
    /// Applies fragments to the staged keys, which clients cannot see yet.
    Stage(Vec<Fragment>),
    /// Makes all staged keys visible, in time proportional to their number. Without `replace`, an existing key refuses
    /// the step with `BUSYKEY`. Replacing a stream never lowers its last ID.
    Merge { replace: bool },
    /// Applies writes to the visible keys, each at its own time in Unix milliseconds or else at the batch's. Returns
    /// the position and text of each error as a flat array.
    Run(Vec<(Option<u64>, Command)>),
    /// As step 0, it opens the load like `Open`, but pauses expiry only in the followed databases. As a later
    /// step, it replaces the list of those databases. Needs format level 7.
    Follow(Following),
    /// As `Open` without a pause, for a load that writes no other streams than these. The dead letters and timers of
    /// other streams do not wait for it. Needs format level 9.
    OpenFor(StreamNames),
}

/// A set of streams, as the ascending [hashes](StreamNames::hash) of their names. A collision only makes another
/// stream wait for a load. The encoding is part of format level 9.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamNames(bytes::Bytes);

impl StreamNames {
    /// The most streams in a set.
    pub const LEN_MAX: usize = 1 << 18;

    /// The CRC-32C of the database's number and the key, big-endian.
    pub fn hash(database: Database, key: &[u8]) -> [u8; 4] {
        static CRC: crc::Crc<u32> = crc::Crc::<u32>::new(&crc::CRC_32_ISCSI);
        let mut digest = CRC.digest();
        digest.update(&[database.number()]);
        digest.update(key);
        digest.finalize().to_be_bytes()
    }

    /// Takes concatenated hashes. Returns `None` if they are incomplete, out of order or too many.
    pub fn new(bytes: &[u8]) -> Option<StreamNames> {
        let (hashes, rest) = bytes.as_chunks::<4>();
        let is_valid = rest.is_empty() && hashes.len() <= Self::LEN_MAX && hashes.is_sorted();
        is_valid.then(|| StreamNames(bytes::Bytes::copy_from_slice(bytes)))
    }

    /// The concatenated hashes.
    pub fn as_bytes(&self) -> &[u8] {
        &self.0
    }

    pub(crate) fn contains(&self, database: Database, key: &[u8]) -> bool {
        self.as_bytes().as_chunks::<4>().0.binary_search(&Self::hash(database, key)).is_ok()
    }
}

/// An import that follows its source. The order of fields is part of format level 7.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Following {
    /// Identifies the source, which only one load may follow into each database.
    pub source: String,
    /// The source's address, for operators.
    pub name: String,
    /// The followed databases. Nothing in them expires by itself until the load ends.
    pub databases: Vec<Database>,
}

impl Transfer {
    /// Returns the format that this step needs. It ignores the commands of a [`LoadStep::Run`], which
    /// [`Command::format`] visits itself.
    pub(crate) fn format(&self) -> Format {
        let contents = match self {
            Self::Stage { fragments, .. } | Self::Load { step: LoadStep::Stage(fragments), .. } => {
                newest(fragments.iter().map(Fragment::format))
            }
            Self::Standby(StandbyStep::Stage { .. } | StandbyStep::History(_)) => Format::Level8,
            Self::Load { step: LoadStep::Follow(_), .. } | Self::Standby(_) => Format::Corrections,
            Self::Load { step: LoadStep::OpenFor(_), .. } => Format::Level9,
            Self::InheritRules(rules) => rules.format(),
            Self::FlushAll => Format::Databases,
            Self::Found
            | Self::Offer { .. }
            | Self::Freeze { .. }
            | Self::Activate { .. }
            | Self::Abort { .. }
            | Self::Thaw { .. }
            | Self::Close { .. }
            | Self::Load {
                step: LoadStep::Open { .. } | LoadStep::Merge { .. } | LoadStep::Run(_), ..
            }
            | Self::EndLoad { .. }
            | Self::Flush => Format::Transfers,
        };
        contents.max(Format::Transfers)
    }
}

impl Command {
    /// The start of the clock that this command logs, if any.
    #[doc(hidden)]
    pub fn clock_start(&self) -> Option<ClockStart> {
        let Command::Transfer(Transfer::Standby(StandbyStep::History(step))) = self else { return None };
        if let HistoryStep::StartClock(start) = **step { Some(start) } else { None }
    }

    /// Returns the time to which this command advances the shard's clock, regardless of its batch's
    /// timestamp.
    ///
    /// A handover passes each shard's time to the other. Its steps therefore have ordered timestamps across
    /// both logs, and the logs are consistent when cut at any point in time.
    pub fn stamp_floor_ms(&self) -> u64 {
        match self {
            Command::Transfer(Transfer::Activate { handover, .. }) => handover.stamp_ms,
            Command::Transfer(Transfer::Close { activated_ms, .. }) => activated_ms.unwrap_or(0),
            Command::Transfer(Transfer::Standby(
                StandbyStep::SetRole(role) | StandbyStep::Inherit { role, .. },
            )) => role.stamp_min_ms,
            _ => 0,
        }
    }
}
