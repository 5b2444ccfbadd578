//! Answers of one connection that are finished and wait to be sent, counted in bytes.
//!
//! A small command can have a large answer, and many may be submitted before the first is sent. Above
//! [`DEFER_BYTES`] reads are no longer done but handed back, to be done when it is their turn. What a write answers
//! cannot be put off: above `client-output-buffer-limit` it is dropped, and the connection closes. The replies to
//! destructive reads are exempt, and their connection stays open.

use crate::memory::reply_limit;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use weir_stream::{Reply, ReplyLimit};

/// Finished answers of a connection above this put its further reads off.
pub const DEFER_BYTES: usize = 8 << 20;
/// Smaller answers are not counted: there are at most `pipeline-commands-max` of them.
const COUNTED_BYTES_MIN: usize = 1024;

/// The most that the replies to one forwarded call may hold. With their framing they fit one message between nodes.
pub const FORWARDED_BYTES_MAX: usize = 960 << 20;

/// One connection's finished answers.
#[derive(Debug)]
pub struct Backlog {
    bytes: AtomicUsize,
    /// The part of `bytes` in replies that have yet to be read from disk.
    cold_bytes: AtomicUsize,
    /// `client-output-buffer-limit`.
    max: usize,
    /// A read was put off: those after it are too, or they would show an older state than it.
    defers: AtomicBool,
    overflowed: AtomicBool,
    /// The connection has sent a destructive read. Closing it could discard that reply.
    stays_open: AtomicBool,
    /// The replies are sent together, so taking one frees nothing.
    batched: bool,
}

impl Backlog {
    /// Nothing waits. `max`: bytes above which an answer is dropped.
    pub fn new(max: usize) -> Self {
        Self {
            bytes: AtomicUsize::new(0),
            cold_bytes: AtomicUsize::new(0),
            max,
            defers: false.into(),
            overflowed: false.into(),
            stays_open: false.into(),
            batched: false,
        }
    }

    /// For the replies of one forwarded call, which stay in memory until the last is ready.
    pub fn batched(max: usize) -> Self {
        Self { batched: true, ..Self::new(max) }
    }

    /// Bytes that wait.
    pub fn bytes(&self) -> usize {
        self.bytes.load(Ordering::Relaxed)
    }

    /// Whether an answer was dropped because too many bytes waited before it: the connection must close.
    pub fn overflowed(&self) -> bool {
        self.overflowed.load(Ordering::Relaxed) && !self.stays_open.load(Ordering::Relaxed)
    }

    pub(crate) fn keep_open(&self) {
        self.stays_open.store(true, Ordering::Relaxed);
    }

    /// Counts a finished reply. Returns false if it exceeds the limit by more than `excess_bytes_max`, and must be dropped.
    pub(crate) fn admit(&self, reply: &Reply, excess_bytes_max: usize) -> bool {
        let bytes = counted(reply);
        if bytes > 0 {
            let before = self.bytes.fetch_add(bytes, Ordering::Relaxed);
            let cold = self.bytes_on_disk(reply, bytes);
            let all_cold = self.cold_bytes.fetch_add(cold, Ordering::Relaxed) + cold;
            let max = match excess_bytes_max {
                0 => self.max,
                excess => self.max.saturating_add(excess).saturating_add(all_cold),
            };
            let max = if self.batched { max.min(FORWARDED_BYTES_MAX) } else { max };
            // One large value after a few small replies is no backlog.
            if before > DEFER_BYTES.min(self.max / 2) && before + bytes > max {
                self.bytes.fetch_sub(bytes, Ordering::Relaxed);
                self.cold_bytes.fetch_sub(cold, Ordering::Relaxed);
                self.overflowed.store(true, Ordering::Relaxed);
                return false;
            }
        }
        true
    }

    /// Entries on disk take no memory until it is their turn to be sent, unless all replies are sent together.
    fn bytes_on_disk(&self, reply: &Reply, bytes: usize) -> usize {
        if !self.batched && reply.is_cold() { bytes } else { 0 }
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
            self.cold_bytes.fetch_sub(self.bytes_on_disk(reply, bytes), Ordering::Relaxed);
        }
    }

    /// Nothing is in flight any more: reads may be done ahead again.
    pub fn drained(&self) {
        self.defers.store(false, Ordering::Relaxed);
    }
}

/// What an answer counts for; 0 for small ones.
pub fn counted(reply: &Reply) -> usize {
    let bytes = reply.size().wire_bytes();
    if bytes < COUNTED_BYTES_MIN { 0 } else { bytes }
}
