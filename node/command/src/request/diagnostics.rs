//! Parsed SLOWLOG, LATENCY, MONITOR, DEBUG and similar commands.

use bytes::Bytes;

/// A parsed call.
#[derive(Debug)]
pub enum ObserveCall {
    /// SLOWLOG GET, with the maximum number of entries.
    SlowLog(usize),
    /// SLOWLOG LEN.
    SlowLogLen,
    /// SLOWLOG RESET.
    SlowLogReset,
    /// LATENCY LATEST.
    Latest,
    /// LATENCY HISTORY.
    History(Bytes),
    /// LATENCY GRAPH.
    Graph(Bytes),
    /// LATENCY RESET.
    LatencyReset(Vec<Bytes>),
    /// LATENCY DOCTOR.
    LatencyDoctor,
    /// LATENCY HISTOGRAM; no name means all.
    Histogram(Vec<Bytes>),
    /// MONITOR.
    Monitor,
    /// MEMORY STATS.
    MemoryStats,
    /// MEMORY DOCTOR.
    MemoryDoctor,
    /// LASTSAVE.
    LastSave,
    /// BGSAVE.
    BgSave,
    /// SAVE.
    Save,
    /// DEBUG, with all arguments.
    Debug(Vec<Bytes>),
    /// SHUTDOWN. With `save`, the node takes snapshots first.
    Shutdown {
        /// SAVE.
        save: bool,
    },
}

impl ObserveCall {
    /// Whether the call may have to wait before it can reply.
    pub fn waits(&self) -> bool {
        matches!(self, ObserveCall::Save | ObserveCall::Debug(_) | ObserveCall::Shutdown { .. })
    }
}
