//! What the clients of all zones observed.

use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};

use weir_client::EntryId;

use crate::workload::client::ErrorReply;

/// Why the clients of a host could not start.
#[derive(Debug, thiserror::Error)]
pub(crate) enum SetupError {
    /// The first read of a shard was rejected.
    #[error(transparent)]
    Probe(#[from] ErrorReply),
    /// The client library could not connect, or could not open a producer or a worker.
    #[error(transparent)]
    Library(#[from] weir_client::Error),
}

/// Times are simulated time since the start of the run.
#[derive(Debug, Default)]
pub(crate) struct Ledger {
    /// An entry's field `n` is its index here.
    pub(crate) appends: Vec<Append>,
    /// Appends without an outcome.
    pub(crate) pending: usize,
    /// When an append or a final read last succeeded.
    pub(crate) progress: Duration,
    /// Rejected appends by error code.
    pub(crate) rejections: BTreeMap<String, u64>,
    /// Handler calls per entry. A duplicated append has several entries.
    pub(crate) deliveries: BTreeMap<(usize, EntryId), u64>,
    /// Appends whose handler has finished.
    pub(crate) handled: BTreeSet<usize>,
    /// By timeout: how often WAIT returned 0, 1, 2 and so on.
    pub(crate) waits: BTreeMap<u64, Vec<u64>>,
    pub(crate) probes: Vec<Probe>,
    /// Latencies in the throughput test.
    pub(crate) throughput: Vec<Duration>,
    /// By stream: the appends found in the final read. A stream that could not be read is absent.
    pub(crate) stored: BTreeMap<usize, Vec<usize>>,
    /// Streams whose final read has succeeded or failed.
    pub(crate) reads_ended: usize,
    /// Why the clients could not start.
    pub(crate) setup_error: Option<SetupError>,
    /// Outcomes that arrive after the final read has begun cannot be compared with it.
    closed: bool,
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Append {
    pub(crate) stream: usize,
    /// When the schedule asked for it. Latency counts from here, so it includes time in a client's queue.
    pub(crate) due: Duration,
    /// When XADD returned an ID, which is before the confirmation.
    pub(crate) replied: Option<Duration>,
    pub(crate) ended: Duration,
    pub(crate) outcome: Outcome,
    /// Replicas that had synced it according to WAITAOF.
    pub(crate) synced_copies: usize,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Outcome {
    Pending,
    /// XADD succeeded, and so did the confirmation if there is one.
    Acknowledged,
    /// XADD succeeded, but WAIT or WAITAOF returned too few replicas or no reply.
    Unconfirmed,
    Unknown,
    Rejected,
}

impl Outcome {
    /// Whether the server replied to XADD with an id.
    pub(crate) fn has_id(self) -> bool {
        matches!(self, Self::Acknowledged | Self::Unconfirmed)
    }
}

/// A key that is written continuously to detect gaps in its shard's service.
#[derive(Debug, Clone, Default)]
pub(crate) struct Probe {
    pub(crate) key: String,
    /// When the observation began.
    pub(crate) since: Duration,
    /// When writes were acknowledged, in order.
    pub(crate) acks: Vec<Duration>,
    /// When the newest of those writes was sent.
    pub(crate) last_sent: Duration,
    /// Since then, the server has rejected a write with an error such as OOM.
    pub(crate) rejected: bool,
}

impl Probe {
    pub(crate) fn acknowledge(&mut self, sent: Duration, now: Duration) {
        self.acks.push(now);
        (self.last_sent, self.rejected) = (self.last_sent.max(sent), false);
    }

    /// Whether the shard served after `time`. A reply that was already in flight does not show that.
    pub(crate) fn succeeded_after(&self, time: Duration) -> bool {
        self.last_sent > time
    }
}

impl Ledger {
    /// Registers an append and returns its number.
    pub(super) fn begin(&mut self, stream: usize, now: Duration) -> usize {
        self.appends.push(Append {
            stream,
            due: now,
            replied: None,
            ended: now,
            outcome: Outcome::Pending,
            synced_copies: 0,
        });
        self.pending += 1;
        self.appends.len() - 1
    }

    /// Records that XADD returned an ID.
    pub(super) fn reply(&mut self, number: usize, now: Duration) {
        self.appends[number].replied = Some(now);
    }

    pub(super) fn end(&mut self, number: usize, outcome: Outcome, synced_copies: usize, now: Duration) {
        if self.closed {
            return;
        }
        self.appends[number] = Append { ended: now, outcome, synced_copies, ..self.appends[number] };
        self.pending -= 1;
        if outcome.has_id() {
            self.progress = now;
        }
    }

    pub(super) fn reject(&mut self, number: usize, code: &str, now: Duration) {
        if !self.closed {
            *self.rejections.entry(code.to_owned()).or_default() += 1;
        }
        self.end(number, Outcome::Rejected, 0, now);
    }

    /// Counts the appends that are still pending as unknown, and ignores later outcomes.
    pub(crate) fn close(&mut self, now: Duration) {
        for append in self.appends.iter_mut().filter(|append| append.outcome == Outcome::Pending) {
            (append.outcome, append.ended) = (Outcome::Unknown, now);
        }
        self.closed = true;
    }
}
