//! The log entries of standby replication. The order of fields and variants is part of format levels 7 and 8.

use super::fragment::Fragment;
use super::history::{HistoryStep, Provenance};
use alloc::{boxed::Box, vec::Vec};
use serde::{Deserialize, Serialize};
use weir_types::SlotRange;

/// A step of standby replication. See ADR 0045.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the variant's comment describes its fields")]
pub enum StandbyStep {
    /// Sets the shard's role, unless it already has this role or a later one. A new role ends all feeds.
    SetRole(ShardRole),
    /// At the destination of a slot migration: takes the source's role, and its record of what has arrived.
    Inherit { role: ShardRole, arrivals: Vec<(SlotRange, Arrival)> },
    /// Starts a feed for some slots, and ends the feeds that overlap it. Returns the feed's number. It is refused
    /// unless the shard is [following](Mode::Following) in `epoch`.
    Open { epoch: u64, ranges: Vec<SlotRange> },
    /// The form of [`StandbyStep::Stage`] at format level 7, which publishes each slot or database as soon as
    /// the round has moved past it. With `ends_round`, the feed's slots now have the state that `source`
    /// describes.
    Apply { feed: u64, sequence: u64, fragments: Vec<Fragment>, source: Arrival, ends_round: bool },
    /// Stages the next fragments of a feed. `sequence` counts from 0, and a repeat does nothing. With `end`, it then
    /// publishes the whole round. If the round `frees_disk`, the step is admitted on a full disk. Needs format level 8.
    Stage { feed: u64, sequence: u64, fragments: Vec<Fragment>, frees_disk: bool, end: Option<Box<RoundEnd>> },
    /// Changes the shard's history. Needs format level 8.
    History(Box<HistoryStep>),
}

/// The state of the primary to which a round leads.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct RoundEnd {
    /// How recent it is.
    pub arrival: Arrival,
    /// Its place in the primary's history and time.
    pub provenance: Provenance,
}

impl From<HistoryStep> for StandbyStep {
    fn from(step: HistoryStep) -> StandbyStep {
        StandbyStep::History(Box::new(step))
    }
}

/// The part of the cluster's standby state that each shard logs.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ShardRole {
    /// Increases with each change of the role.
    pub epoch: u64,
    /// What may change the data.
    pub mode: Mode,
    /// Later key versions are above this one.
    pub version_min: u64,
    /// Later timestamps, and so generated entry IDs, are not below this one.
    pub stamp_min_ms: u64,
}

/// What may change a shard's data.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub enum Mode {
    /// Clients and the shard's own background work.
    #[default]
    Writable,
    /// Only feeds.
    Following,
    /// Nothing. Holds the number of the switchover attempt, or 0 if the cluster was replaced.
    Fenced(u64),
}

/// The state of a primary's shard from which a round was made.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Arrival {
    /// The state has every write that was acknowledged before this time on the standby's clock, in Unix milliseconds.
    pub as_of_ms: u64,
    /// The state has every write that was acknowledged before this time on the primary's clock.
    pub moment_ms: u64,
    /// Its last timestamp.
    pub stamp_ms: u64,
    /// Its last key version.
    pub version: u64,
    /// Its mode. With [`Mode::Fenced`], the state is final.
    pub mode: Mode,
}
