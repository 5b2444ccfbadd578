//! The format level, which decides what a cluster may write to disk and send between nodes.
//!
//! A change to a format, or to the outcome of apply, adds a level and a [`Feature`]. A released level never changes.
//! Every member stores a new level before the cluster map does, so whatever the map allows, all members can read.

use serde::{Deserialize, Serialize};
use std::fmt;
use weir_stream::{Format, Rules};

/// A set of formats.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Level(pub u32);

/// A feature needs a higher format level than the cluster has.
#[derive(Debug, thiserror::Error)]
#[error(
    "{} needs format level {}, but the cluster is at level {level}: upgrade every node, then run `weir upgrade \
     finalize`",
    .feature.description(),
    .feature.level()
)]
pub(crate) struct LevelTooLow {
    feature: Feature,
    level: Level,
}

impl Level {
    /// The formats of release 0.1.0.
    pub const FIRST: Level = Level(1);
    /// The highest level that this binary supports. New clusters start here.
    pub const NEWEST: Level = Level(10);

    /// Whether a cluster at this level may use `feature`.
    pub fn has(self, feature: Feature) -> bool {
        self >= feature.level()
    }

    /// The rules to which the shards of a cluster at this level switch.
    pub fn rules(self) -> Rules {
        Rules::at_level(self.0)
    }

    /// Checks that a cluster at this level may use `feature`.
    ///
    /// # Errors
    /// A message that names the level and the command that raises it.
    pub fn require(self, feature: Feature) -> Result<(), String> {
        self.ensure(feature).map_err(|error| error.to_string())
    }

    /// As [`Level::require`], with a typed error.
    pub(crate) fn ensure(self, feature: Feature) -> Result<(), LevelTooLow> {
        if self.has(feature) { Ok(()) } else { Err(LevelTooLow { feature, level: self }) }
    }

    /// Checks that a cluster at this level may log or forward a command or query of this format.
    ///
    /// # Errors
    /// As [`Level::require`].
    pub fn require_format(self, format: Format) -> Result<(), String> {
        self.require(match format {
            Format::First => return Ok(()),
            Format::Transfers => Feature::DataMovement,
            Format::Databases => Feature::Databases,
            Format::StreamSettings => Feature::StreamSettings,
            Format::Receipts => Feature::Receipts,
            Format::ColdStreams => Feature::ColdStreams,
            Format::Delivery => Feature::Delivery,
            Format::Corrections => Feature::Corrections,
            Format::Level8 => Feature::Level8,
            Format::Level9 => Feature::Level9,
            Format::Level10 => Feature::Level10,
            Format::Bits => Feature::BitCommands,
            Format::RecordExpiry => Feature::RecordExpiry,
        })
    }
}

impl Default for Level {
    fn default() -> Self {
        Level::FIRST
    }
}

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Something that older binaries cannot read or take part in.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Feature {
    /// Adding, moving, removing and replacing nodes; zones.
    Membership,
    /// Peers prove their identity with the keys in the cluster map.
    PeerAuthentication,
    /// Replicas compare checksums of their state.
    Checksums,
    /// Resharding, backup, restore, import and export.
    DataMovement,
    /// SETBIT, BITFIELD and the other bit commands.
    BitCommands,
    /// Leaders free the expired deduplication records of idle streams.
    RecordExpiry,
    /// `stream-idmp-*`, and changing `stream-node-max-*` at run time.
    StreamSettings,
    /// Databases 1 to 15.
    Databases,
    /// Nodes announce their replica ports.
    ReplicaPorts,
    /// Forwarded writes are logged with receipts.
    Receipts,
    /// Settings, statistics and administration on the plain port cover all nodes.
    OneServer,
    /// A forwarded call may mix writes, reads and scripts, and may name a script by its SHA-1.
    MixedCalls,
    /// Stream entries in block files, snapshots that refer to them, and retention by size.
    ColdStreams,
    /// Group policies, timers and RETAIN-UNACKED.
    Delivery,
    /// The corrected rules for queues and loads, and the commands that came with them.
    Corrections,
    /// Replication to a standby cluster.
    Standby,
    /// The rules of level 8, which [`weir_stream::Rule`] lists, and the commands of that level.
    Level8,
    /// The rules and commands of level 9.
    Level9,
    /// Client sessions, nodes that do not lead, and the rules and commands of level 10.
    Level10,
}

impl Feature {
    /// The level that introduced it.
    pub const fn level(self) -> Level {
        match self {
            Feature::Membership | Feature::PeerAuthentication | Feature::Checksums => Level(2),
            Feature::DataMovement => Level(3),
            Feature::BitCommands | Feature::RecordExpiry => Level(4),
            Feature::Databases | Feature::StreamSettings => Level(4),
            Feature::OneServer | Feature::ReplicaPorts => Level(4),
            Feature::Receipts | Feature::MixedCalls => Level(4),
            Feature::ColdStreams => Level(5),
            Feature::Delivery => Level(6),
            Feature::Corrections | Feature::Standby => Level(7),
            Feature::Level8 => Level(8),
            Feature::Level9 => Level(9),
            Feature::Level10 => Level(10),
        }
    }

    fn description(self) -> &'static str {
        match self {
            Feature::Membership => "changing nodes, their addresses or their replicas",
            Feature::PeerAuthentication => "peer authentication",
            Feature::MixedCalls => "forwarding a mixed pipeline as one call",
            Feature::Checksums => "comparing replica checksums",
            Feature::StreamSettings => "changing a stream setting",
            Feature::BitCommands => "a bit command",
            Feature::RecordExpiry => "freeing expired deduplication records",
            Feature::DataMovement => "moving slots, backing up, restoring, importing or exporting",
            Feature::ReplicaPorts => "a replica port",
            Feature::Receipts => "recovering the replies to forwarded writes",
            Feature::Databases => "a database other than 0",
            Feature::ColdStreams => "RETAIN-BYTES or MEMORY USAGE with DISK",
            Feature::Delivery => "a group policy, a timer or RETAIN-UNACKED",
            Feature::Corrections | Feature::Level8 | Feature::Level9 | Feature::Level10 => {
                "this command or option"
            }
            Feature::Standby => "standby replication",
            Feature::OneServer => "a command for all nodes",
        }
    }
}
