//! A state machine that keeps a part of its state in block files.
//!
//! Its snapshots are *linked*: they refer to records in those files instead of containing their bytes. The files are
//! synced before the snapshot is, the snapshot before the log is purged, and a file is deleted only after every snapshot
//! that refers to it has been replaced.

use weir_env::BoxFuture;

use crate::snapshot::codec::SnapshotSink;

/// What a group needs from such a machine. See [`StateMachine::offload`](crate::StateMachine::offload).
pub trait Offload: Send + Sync {
    /// The current sizes, without waiting for apply.
    fn sizes(&self) -> OffloadSizes;

    /// Moves what it can to block files, so that the next snapshot is small.
    fn flush(&self) -> BoxFuture<'static, ()>;

    /// `Some` if memory is so short that apply should pause until the future completes.
    fn back_pressure(&self) -> Option<BoxFuture<'static, ()>>;

    /// Begins to receive another replica's linked snapshot, whose addresses refer to that replica's files.
    fn begin_receive(&self) -> Box<dyn SnapshotSink>;

    /// The size at which a block file is complete.
    fn file_bytes(&self) -> u64;
}

/// The size of a state, in bytes.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct OffloadSizes {
    /// As [`StateMachine::state_bytes`](crate::StateMachine::state_bytes).
    pub resident: u64,
    /// The part in block files, uncompressed.
    pub offloaded: u64,
}
