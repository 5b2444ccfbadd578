//! Stream entries whose fields are stored outside the state. See ADR 0039.
//!
//! Consecutive sealed blocks can be replaced by an [`Extent`]: an index that stays in memory, and a handle to the blocks'
//! bytes. The index has everything that apply needs, so apply never reads a [`Payload`]. A reply refers to the entries
//! instead, and the caller completes it with [`Reply::fill`](crate::Reply::fill).
//!
//! Which blocks are cold is local to a replica. It changes no outcome and no byte of a self-contained snapshot.

mod extent;
mod offload;
mod outline;
mod piece;
mod replicas;

#[doc(hidden)]
pub use crate::command::{Repack, Seal};
pub use extent::Extent;
pub use offload::{Packed, Run, Store, Stretch};
pub use replicas::BlockName;

pub(crate) use extent::BLOCKS_MAX;
pub(crate) use offload::{Place, StoreKind, pack};
pub(crate) use outline::{Mark, Outline};
pub(crate) use piece::{BlockRef, Found, Piece, PieceRef};
pub(crate) use replicas::stored_bytes;

use alloc::{sync::Arc, vec::Vec};
use bytes::Bytes;
use core::{any::Any, fmt, ops::Range};

/// The immutable bytes of an extent's blocks, wherever they are stored.
pub trait Payload: Any + Send + Sync {
    /// Returns the bytes, or `None` if they are unreadable or `access` does not allow reading them.
    fn read(&self, access: Access) -> Option<Bytes>;

    /// Returns the bytes of one block of `extent`, without reading the others if possible. The caller verifies them,
    /// and falls back to [`Payload::read`] if they are wrong or missing.
    #[doc(hidden)]
    fn read_block(&self, _extent: &Extent, _block: Range<usize>, _access: Access) -> Option<Bytes> {
        None
    }

    /// Appends what a linked snapshot needs to find the bytes again.
    fn put_address(&self, _out: &mut Vec<u8>) {}

    /// Hints that a reader will probably need the bytes soon. Must not block.
    fn prefetch(self: Arc<Self>) {}
}

/// How a [`Payload`] may be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Access {
    /// From memory only. Never blocks.
    Cached,
    /// From disk if necessary, and the bytes are worth caching.
    Load,
    /// From disk if necessary, for a single pass over much data.
    Scan,
}

/// Provides the payload of an extent, usually through [`Extent::read`].
pub type Load<'a> = &'a mut dyn FnMut(&Arc<Extent>) -> Option<Bytes>;

/// A payload could not be read.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Unreadable;

impl fmt::Display for Unreadable {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(
            "cannot read stream entries from disk; a damaged file is repaired from another replica, see `weir status`",
        )
    }
}

impl core::error::Error for Unreadable {}

/// Keeps the last payload, so that consecutive blocks of an extent read it once.
#[derive(Default)]
pub(crate) struct Scanner(Option<(Arc<dyn Payload>, Bytes)>);

impl Scanner {
    pub(crate) fn read(&mut self, extent: &Arc<Extent>) -> Option<Bytes> {
        self.read_with(extent, &mut |extent| extent.read(Access::Scan))
    }

    pub(crate) fn read_with(&mut self, extent: &Arc<Extent>, load: Load<'_>) -> Option<Bytes> {
        if !self.0.as_ref().is_some_and(|(last, _)| Arc::ptr_eq(last, extent.payload())) {
            self.0 = Some((extent.payload().clone(), load(extent)?));
        }
        self.0.as_ref().map(|(_, bytes)| bytes.clone())
    }
}
