//! Counts the bytes of one connection's replies that are complete but not sent yet.
//!
//! A small command can have a large reply, and a client can pipeline many commands before the first reply is
//! sent. Two limits bound the memory for this:
//!
//! - Above [`DEFER_BYTES`], the shard returns reads without running them. The connection submits each again
//!   when its reply is the next to be sent.
//! - A write's reply cannot be deferred. Above `client-output-buffer-limit`, it is dropped and the connection
//!   is closed.
//!
//! Dropping the reply to a destructive read, such as a pop or XREADGROUP, would lose data. Above the limit,
//! those replies use a reserve that all connections of the node share, and their connection stays open.

use crate::memory::reply_limit;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_stream::{Reply, ReplyLimit};

/// A connection's reads are deferred while its unsent replies exceed this size.
pub const DEFER_BYTES: usize = 8 << 20;
/// Replies below this size are not counted. `pipeline-commands-max` already limits their number.
const COUNTED_BYTES_MIN: usize = 1024;

/// The limit on the total size of the replies to one forwarded call. It ensures that they fit into one
/// message between nodes, including their framing.
pub const FORWARDED_BYTES_MAX: usize = 960 << 20;

/// The bytes by which replies to destructive reads currently exceed their connections' limits, summed over
/// the node.
#[derive(Debug, Default)]
pub(crate) struct Reserve(AtomicUsize);

/// The size of one connection's unsent replies.
#[derive(Debug)]
pub struct Backlog {
    bytes: AtomicUsize,
    /// The part of `bytes` that is charged to the reserve.
    borrowed: AtomicUsize,
    /// The value of `client-output-buffer-limit`.
    max: usize,
    /// Set once a read has been deferred. Later reads must be deferred too, or they would see an older state
    /// than that read.
    defers: AtomicBool,
    /// Set once a reply has been dropped.
    overflowed: AtomicBool,
    /// The node's reserve. It is set once the connection has sent a destructive read. From then on, an
    /// overflow does not close the connection, because that could discard the reply to that read.
    reserve: OnceLock<Arc<Reserve>>,
    /// Whether all replies are sent in one message. If so, [`Backlog::take`] frees no memory.
    pub(crate) batched: bool,
    /// Set once a request of a forwarded call has been returned because its node was silent.
    withdrawn: AtomicBool,
}

impl Backlog {
    /// Creates an empty backlog. A reply is dropped if it would take the backlog above `max` bytes.
    pub fn new(max: usize) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            borrowed: AtomicUsize::new(0),
            max,
            defers: false.into(),
            overflowed: false.into(),
            reserve: OnceLock::new(),
            batched: false,
            withdrawn: false.into(),
        }
    }

    /// Creates a backlog for the replies to one forwarded call, which all stay in memory until the last one
    /// is ready.
    pub fn batched(max: usize) -> Self {
        let mut backlog = Self::new(max);
        backlog.batched = true;
        backlog
    }

    /// Returns the size of the unsent replies.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether the connection must be closed, because a reply was dropped for exceeding the limit.
    pub fn overflowed(&self) -> bool {
        self.overflowed.load(Ordering::Relaxed) && self.reserve.get().is_none()
    }

    pub(crate) fn use_reserve(&self, reserve: &Arc<Reserve>) {
        self.reserve.get_or_init(|| reserve.clone());
    }

    /// Adds a completed reply to the backlog. Returns `false` if the reply must be dropped, because it fits
    /// neither within the connection's limit nor in the node's reserve.
    ///
    /// `reserve_bytes_max` is the size of the reserve, or 0 if this reply may not use it.
    pub(crate) fn admit(&self, reply: &Reply, reserve_bytes_max: usize) -> bool {
        let bytes = counted(reply);
        if bytes == 0 {
            return true;
        }
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let can_be_sent = !self.batched || before + bytes <= FORWARDED_BYTES_MAX;
        // Stream entries on disk are loaded only when their reply is about to be sent, so they need no
        // reserve. That does not hold if all replies are sent together.
        let is_kept = || {
            reserve_bytes_max > 0
                && (!self.batched && reply.is_cold() || self.charge_reserve(bytes, reserve_bytes_max))
        };
        // While the backlog is small, a reply of any size is accepted, so that a client can always read one
        // large value.
        let fits = before <= shrunk(DEFER_BYTES).min(self.max / 2)
            || can_be_sent && (before + bytes <= self.max || is_kept());
        if !fits {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            self.overflowed.store(true, Ordering::Relaxed);
        }
        fits
    }

    fn charge_reserve(&self, bytes: usize, bytes_max: usize) -> bool {
        let Some(reserve) = self.reserve.get() else { return false };
        if reserve.0.fetch_add(bytes, Ordering::Relaxed) + bytes > bytes_max {
            mark!("reply reserve is exhausted");
            reserve.0.fetch_sub(bytes, Ordering::Relaxed);
            return false;
        }
        self.borrowed.fetch_add(bytes, Ordering::Relaxed);
        true
    }

    /// Returns up to `bytes` to the reserve.
    fn repay(&self, bytes: usize) {
        let Some(reserve) = self.reserve.get() else { return };
        let borrowed = self.borrowed.swap(0, Ordering::Relaxed);
        self.borrowed.fetch_add(borrowed.saturating_sub(bytes), Ordering::Relaxed);
        reserve.0.fetch_sub(borrowed.min(bytes), Ordering::Relaxed);
    }

    pub(crate) fn reply_limit(&self) -> ReplyLimit {
        reply_limit(self.max)
    }

    /// Whether a request must be returned because its node `is_silent`, or was for an earlier request of the call.
    pub(crate) fn withdraws(&self, is_silent: bool) -> bool {
        self.withdrawn.fetch_or(is_silent, Ordering::Relaxed) || is_silent
    }

    /// Defers further reads until the backlog has drained.
    pub(crate) fn defer_reads(&self) {
        self.defers.store(true, Ordering::Relaxed);
    }

    /// Whether reads must be deferred. Once that is the case, it stays so until [`Backlog::drained`] is
    /// called.
    pub(crate) fn defers_reads(&self) -> bool {
        if self.bytes() > shrunk(DEFER_BYTES) {
            mark!("reads are deferred");
            self.defer_reads();
        }
        self.defers.load(Ordering::Relaxed)
    }

    /// Removes a reply from the backlog when the connection is about to send it.
    pub fn take(&self, reply: &Reply) {
        let bytes = counted(reply);
        if bytes > 0 && !self.batched {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            if self.borrowed.load(Ordering::Relaxed) > 0 && !reply.is_cold() {
                self.repay(bytes);
            }
        }
    }

    /// Stops deferring reads. The connection calls this when it has no more commands in flight.
    pub fn drained(&self) {
        self.defers.store(false, Ordering::Relaxed);
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.repay(usize::MAX);
    }
}

/// Returns the bytes that `reply` adds to a backlog, which is 0 for a small reply.
pub fn counted(reply: &Reply) -> usize {
    let bytes = reply.size().wire_bytes();
    if bytes < COUNTED_BYTES_MIN { 0 } else { bytes }
}
