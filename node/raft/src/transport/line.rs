//! The connections that a node keeps to each peer.

/// The kinds of traffic that each have their own connection to a peer.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Line {
    /// Log entries.
    Bulk,
    /// Heartbeats, votes and other small calls.
    Urgent,
    /// Forwarded commands and published messages.
    Work,
    Snapshot,
}
