//! Answers of one connection that are finished and wait to be sent, counted in bytes.
//!
//! A small command can have a large answer, and many may be submitted before the first is sent. Above
//! [`DEFER_BYTES`] reads are no longer done but handed back, to be done when it is their turn. What a write answers
//! cannot be put off: above `client-output-buffer-limit` it is dropped, and the connection closes. The replies to
//! destructive reads then use a reserve that the node's connections share, and their connection stays open.

use crate::memory::reply_limit;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::sync::{Arc, OnceLock};
use weir_stream::{Reply, ReplyLimit};

/// Finished answers of a connection above this put its further reads off.
pub const DEFER_BYTES: usize = 8 << 20;
/// Smaller answers are not counted: there are at most `pipeline-commands-max` of them.
const COUNTED_BYTES_MIN: usize = 1024;

/// The most that the replies to one forwarded call may hold. With their framing they fit one message between nodes.
pub const FORWARDED_BYTES_MAX: usize = 960 << 20;

/// The bytes by which the replies to destructive reads exceed their limits, over all connections of a node.
#[derive(Debug, Default)]
pub(crate) struct Reserve(AtomicUsize);

/// One connection's finished answers.
#[derive(Debug)]
pub struct Backlog {
    bytes: AtomicUsize,
    /// The part of `bytes` that is charged to the reserve.
    borrowed: AtomicUsize,
    /// `client-output-buffer-limit`.
    max: usize,
    /// A read was put off: those after it are too, or they would show an older state than it.
    defers: AtomicBool,
    overflowed: AtomicBool,
    /// Set once the connection has sent a destructive read. Closing it could discard that reply.
    reserve: OnceLock<Arc<Reserve>>,
    /// The replies are sent together, so taking one frees nothing.
    batched: bool,
}

impl Backlog {
    /// Nothing waits. `max`: bytes above which an answer is dropped.
    pub fn new(max: usize) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            borrowed: AtomicUsize::new(0),
            max,
            defers: false.into(),
            overflowed: false.into(),
            reserve: OnceLock::new(),
            batched: false,
        }
    }

    /// For the replies of one forwarded call, which stay in memory until the last is ready.
    pub fn batched(max: usize) -> Self {
        let mut backlog = Self::new(max);
        backlog.batched = true;
        backlog
    }

    /// Bytes that wait.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether an answer was dropped because too many bytes waited before it: the connection must close.
    pub fn overflowed(&self) -> bool {
        self.overflowed.load(Ordering::Relaxed) && self.reserve.get().is_none()
    }

    pub(crate) fn use_reserve(&self, reserve: &Arc<Reserve>) {
        self.reserve.get_or_init(|| reserve.clone());
    }

    /// Counts a finished reply. Returns false if it must be dropped, because it exceeds the limit and does not fit a
    /// reserve of `reserve_bytes_max`.
    pub(crate) fn admit(&self, reply: &Reply, reserve_bytes_max: usize) -> bool {
        let bytes = counted(reply);
        if bytes == 0 {
            return true;
        }
        let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
        let can_be_sent = !self.batched || before + bytes <= FORWARDED_BYTES_MAX;
        // Entries on disk take no memory until it is their turn to be sent, unless all replies are sent together.
        let is_kept = || {
            reserve_bytes_max > 0
                && (!self.batched && reply.is_cold() || self.charge_reserve(bytes, reserve_bytes_max))
        };
        // One large value after a few small replies is no backlog.
        let fits = before <= DEFER_BYTES.min(self.max / 2)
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

    /// Defers further reads until the backlog has drained.
    pub(crate) fn defer_reads(&self) {
        self.defers.store(true, Ordering::Relaxed);
    }

    pub(crate) fn defers_reads(&self) -> bool {
        if self.bytes() > DEFER_BYTES {
            self.defer_reads();
        }
        self.defers.load(Ordering::Relaxed)
    }

    /// An answer that was counted is being sent.
    pub fn take(&self, reply: &Reply) {
        let bytes = counted(reply);
        if bytes > 0 && !self.batched {
            self.bytes.fetch_sub(bytes, Ordering::Relaxed);
            if self.borrowed.load(Ordering::Relaxed) > 0 && !reply.is_cold() {
                self.repay(bytes);
            }
        }
    }

    /// Nothing is in flight any more: reads may be done ahead again.
    pub fn drained(&self) {
        self.defers.store(false, Ordering::Relaxed);
    }
}

impl Drop for Backlog {
    fn drop(&mut self) {
        self.repay(usize::MAX);
    }
}

/// What an answer counts for; 0 for small ones.
pub fn counted(reply: &Reply) -> usize {
    let bytes = reply.size().wire_bytes();
    if bytes < COUNTED_BYTES_MIN { 0 } else { bytes }
}
