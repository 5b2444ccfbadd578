//! The continuous archive: each shard's committed log, and periodic snapshots of its state.
//!
//! A shard's *timeline* is an unbroken stretch of its log, stored as *segments*, with one or more *bases* to start a
//! replay from. A leader that cannot continue the newest timeline from its own log starts another, which leaves a gap in
//! time. [`Inventory`] derives the restorable times from object names and the [`Heartbeat`]. [`Overview`] does so
//! without listing the whole archive.
//!
//! The order of fields in the stored types is permanent.

mod heartbeat;
mod index;
mod inventory;
mod names;
mod replay;
mod spill;
mod verify;
mod writer;

pub use heartbeat::Heartbeat;
pub use index::{Overview, update_index};
pub use inventory::{Gap, Inventory, Window};
pub use names::{BaseId, Name, SegmentId, Timeline};
pub use replay::RestorePoint;
pub(crate) use replay::read_base;
pub use verify::verify;
pub use writer::{Tail, Writer};

use crate::parts::Part;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The directory of the archive within a destination.
pub const DIRECTORY: &str = "archive";

/// The manifest of a shard's snapshot. It is written after its parts.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Base {
    /// Repeats the object's name.
    pub id: (Timeline, BaseId),
    /// The parts, in order.
    pub parts: Vec<Part>,
}

/// Consecutive committed entries of a shard's log. Segments may overlap after a failover.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Segment {
    /// Repeats the object's name.
    pub id: (Timeline, SegmentId),
    /// The encoded batches by ascending index. Raft's own entries are left out.
    pub batches: Vec<(u64, Bytes)>,
}
