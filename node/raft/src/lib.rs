//! Raft groups that replicate opaque batches, and the transport between nodes. This is the only crate that uses
//! openraft.
//!
//! [`Group::start`] runs one replica. The caller proposes bytes and implements [`StateMachine`], which receives
//! each committed entry once and in order. All groups of a node call other nodes through [`Peers`], and are reached
//! through [`serve_peers`]. Batching and the meaning of an entry are left to the caller.
//!
//! A write enters at `group`, is appended by `log`, sent by `replication` to each follower's `server`, and
//! delivered by `apply`. A module imports only from the rows below it:
//!
//! | Module | Job |
//! |---|---|
//! | [`offline`] | reads and rewrites the replicas of a stopped node |
//! | `server` | accepts peer connections and dispatches their calls |
//! | `group` | the handle of a replica: start, propose, read index, membership |
//! | `log` | appends to the WAL, and purges it after a snapshot |
//! | `replication` | sends entries, heartbeats and snapshots to followers |
//! | `election` | leases, pre-votes and the election timer |
//! | `apply` | delivers committed entries to the state machine |
//! | `snapshot` | builds and stores snapshots |
//! | `transport` | authenticated connections, calls and latency measurements |
//! | `buffers` | bounds the entries that wait in memory to be written or applied |
//! | `status`, `error` | [`GroupStatus`] and [`Error`] |
//! | `protocol` | openraft's type parameters; stored and sent bytes |
//! | `proposal` | tracks each proposal until its outcome is known |
//! | `planted` | hooks for the bugs that tests plant |
//!
//! The body of an `async fn` is compiled again in each crate that awaits it. Some functions therefore return a
//! boxed future and are `#[inline(never)]`, which keeps the code of tonic and openraft in this crate.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod apply;
mod buffers;
mod election;
mod error;
mod group;
mod log;
mod malformed;
pub mod offline;
mod planted;
mod proposal;
mod protocol;
mod replication;
mod server;
mod snapshot;
mod status;
mod transport;

#[cfg(test)]
mod tests;

// Running a group.
pub use election::timings::RaftTimings;
pub use error::Error;
pub use group::read_index::ReadError;
pub use group::roster::Roster;
pub use group::{Group, GroupMetrics, GroupOptions};
pub use malformed::Malformed;
pub use proposal::{Fate, Nonce, PROPOSAL_BYTES_MAX, ProposeError};
pub use protocol::runtime::seed_rng;
pub use protocol::types::NodeId;

// Implementing a group's state machine.
pub use apply::machine::{Committed, StateMachine};
pub use snapshot::codec::{SnapshotSink, SnapshotSource};
pub use snapshot::offload::{Offload, OffloadSizes};

// Observing a group.
pub use apply::watermark::Watermark;
pub use election::elector::FailedLeader;
pub use election::lease::Storage;
pub use group::inspect::RemoteLog;
pub use log::progress::ReplicaProgress;
pub use replication::contact::LeaderContact;
pub use snapshot::policy::SnapshotStats;
pub use status::GroupStatus;

// Connecting nodes.
pub use group::registry::Registry;
pub use server::listener::serve_peers;
pub use transport::handler::{CallFrom, PeerHandler, RemoteError};
pub use transport::peers::{PeerIdentity, Peers};
pub use transport::vitals::{DiskSpeed, LinkSpeed};
