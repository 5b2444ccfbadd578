//! The results of each origin's last forwarded call, which every replica keeps in memory in case the reply is lost.

use crate::request::tag::call_of;
use bytes::Bytes;
use std::collections::BTreeMap;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Duration, Instant};
use weir_stream::Reply;
use weir_stream::receipt::{Receipt, ReplySource, RequestId};

/// The limit for all results of one replica.
const BYTES_MAX: usize = 16 << 20;
/// How long results are kept.
const KEEP: Duration = Duration::from_secs(60);
/// How long they are kept if they exceed [`LARGE_BYTES`], or keep a block file from being deleted.
const KEEP_COSTLY: Duration = Duration::from_secs(10);
const LARGE_BYTES: usize = 64 << 10;
/// With more origins than this, those whose results are gone are forgotten too.
const ORIGINS_MAX: usize = 1 << 16;

#[derive(Default)]
pub(super) struct LastCalls {
    by_origin: BTreeMap<u64, Call>,
    bytes: usize,
    /// Receipts may be missing up to this term and index.
    gap_term: u64,
    gap_index: u64,
}

#[derive(Default)]
struct Call {
    number: u64,
    /// The log index of its last receipt.
    index: u64,
    results: Vec<Kept>,
    bytes: usize,
    is_discarded: bool,
    first_swept: Option<Instant>,
}

/// The result of one command.
pub(super) struct Kept {
    pub(super) request: RequestId,
    pub(super) source: ReplySource,
    pub(super) reply: Reply,
    pub(super) index: u64,
}

/// What the applied part of the log holds of a call.
pub(super) enum Found<'a> {
    /// Exactly these commands.
    Results(&'a [Kept]),
    /// Some commands, whose results were too large or too old to keep.
    Discarded,
    /// This replica cannot tell.
    Gap,
}

impl Call {
    /// Drops the results, and returns their size.
    fn discard(&mut self) -> usize {
        self.results = Vec::new();
        self.is_discarded = true;
        std::mem::take(&mut self.bytes)
    }
}

impl LastCalls {
    /// Keeps the final result of a command. It replaces those of the origin's earlier calls.
    pub(super) fn record(&mut self, receipt: &Receipt, reply: &Reply, index: u64) {
        let (request, number) = (receipt.request, call_of(receipt.request));
        let call = self.by_origin.entry(request.origin).or_default();
        if number < call.number {
            return;
        }
        if number > call.number {
            self.bytes -= call.bytes;
            // Successive calls tend to have the same size.
            let results = Vec::with_capacity(call.results.len());
            *call = Call { number, results, ..Call::default() };
        }
        call.index = index;
        let logged = if let ReplySource::Script(logged) = &receipt.reply { logged.as_deref() } else { None };
        let size = reply.size();
        let bytes = size_of::<Kept>()
            + size.elements * size_of::<Reply>()
            + size.payload_bytes
            + logged.map_or(0, <[u8]>::len);
        if call.is_discarded || self.bytes + bytes > shrunk(BYTES_MAX) {
            mark!("results of a call are discarded");
            self.bytes -= call.discard();
            return;
        }
        let source = match logged {
            // A slice would keep the whole log entry in memory.
            Some(logged) => ReplySource::Script(Some(Bytes::copy_from_slice(logged))),
            None => receipt.reply.clone(),
        };
        call.results.push(Kept { request, source, reply: reply.clone(), index });
        call.bytes += bytes;
        self.bytes += bytes;
    }

    /// Looks up the call of `request`, which can only have been logged in `term` and after the index `floor`.
    pub(super) fn find(&self, request: RequestId, term: u64, floor: u64) -> Found<'_> {
        if term <= self.gap_term && floor < self.gap_index {
            return Found::Gap;
        }
        match self.by_origin.get(&request.origin).filter(|call| call.number >= call_of(request)) {
            None => Found::Results(&[]),
            Some(call) if call.number > call_of(request) => Found::Gap,
            Some(call) if call.is_discarded => Found::Discarded,
            Some(call) => Found::Results(&call.results),
        }
    }

    /// Starts again after the given log position.
    pub(super) fn skip_to(&mut self, term: u64, index: u64) {
        let (gap_term, gap_index) = (self.gap_term.max(term), self.gap_index.max(index));
        *self = LastCalls { gap_term, gap_index, ..LastCalls::default() };
    }

    /// Drops old results. The number of each origin's last call stays, to show that later calls were not applied.
    pub(super) fn sweep(&mut self, now: Instant) {
        let is_crowded = self.by_origin.len() > ORIGINS_MAX;
        self.by_origin.retain(|_, call| {
            let age = now.saturating_duration_since(*call.first_swept.get_or_insert(now));
            let is_costly =
                || call.bytes > LARGE_BYTES || call.results.iter().any(|kept| kept.reply.is_cold());
            if age > KEEP || age > KEEP_COSTLY && is_costly() {
                mark!("results of a call expire");
                self.bytes -= call.discard();
            }
            let is_forgotten = is_crowded && age > KEEP;
            if is_forgotten {
                // The term of the call is not recorded, so only the index bounds this gap.
                self.gap_term = u64::MAX;
                self.gap_index = self.gap_index.max(call.index);
            }
            !is_forgotten
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::request::tag::Tag;

    #[test]
    fn a_missing_result_proves_nothing_after_expiry_or_a_snapshot() {
        let id = |call| Tag::first_request(1, call, false);
        let (mut calls, now) = (LastCalls::default(), Instant::now());
        for call in [1, 3, 2] {
            calls.record(
                &Receipt { command: 0, request: id(call), reply: ReplySource::Command },
                &Reply::Ok,
                9,
            );
        }
        calls.sweep(now);
        assert!(matches!(calls.find(id(2), 5, 0), Found::Gap));
        assert!(matches!(calls.find(id(3), 5, 0), Found::Results([_])));
        calls.sweep(now + KEEP * 2);
        assert_eq!(calls.bytes, 0);
        assert!(matches!(calls.find(id(3), 5, 0), Found::Discarded));
        assert!(matches!(calls.find(id(4), 5, 0), Found::Results([])));
        calls.skip_to(5, 20);
        assert!(matches!(calls.find(id(4), 5, 19), Found::Gap));
        assert!(matches!(calls.find(id(4), 5, 20), Found::Results([])));
        assert!(matches!(calls.find(id(4), 6, 0), Found::Results([])));
    }
}
