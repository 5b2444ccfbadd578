//! Consensus adapter: opaque batches in, committed batches out, the same on every replica.
//!
//! [`Group::start`] runs one Raft group of this node on its part of the shared log. The server proposes
//! bytes and implements [`StateMachine`], which hears every committed entry once and in order and the
//! [`Fate`] of every proposal that apply will not tell about. [`Peers`] and [`serve_peers`] are the two
//! sides of the connection between nodes, shared by all groups.
//!
//! The library behind it (openraft) is not visible from outside. What an entry means, when to batch, and
//! who may read what is left to the server.

mod access;
mod append_stream;
mod catch_up;
mod compaction;
mod confirmed;
mod connection;
mod contact;
mod election;
mod error;
mod group;
mod heartbeat;
mod latency;
mod lease;
mod linked_receiver;
mod log_pins;
mod log_store;
mod lost_tail;
mod machine;
mod network;
pub mod offline;
mod offload;
mod pacing;
mod peer_server;
mod peers;
mod propose;
mod read_index;
mod reversion;
mod runtime;
mod shared_calls;
mod snapshot_codec;
mod snapshot_file;
mod snapshot_receiver;
mod snapshot_transfer;
mod status;
mod types;
mod watchdog;
mod watermark;
mod wire;
mod witness;

#[cfg(test)]
mod tests;

pub use compaction::SnapshotStats;
pub use contact::LeaderContact;
pub use error::Error;
pub use group::inspect::RemoteLog;
pub use group::roster::Roster;
pub use group::{Group, GroupMetrics, GroupOptions, RaftTimings};
pub use machine::{Committed, StateMachine};
pub use offload::{Offload, OffloadSizes};
pub use peer_server::{CallFrom, PeerHandler, Registry, serve_peers};
pub use peers::{PeerIdentity, Peers};
pub use propose::{Fate, Nonce, PROPOSAL_BYTES_MAX, ProposeError};
pub use read_index::ReadError;
pub use runtime::seed_rng;
pub use snapshot_codec::{SnapshotSink, SnapshotSource};
pub use status::GroupStatus;
pub use types::NodeId;
pub use watermark::Watermark;
pub use witness::ReplicaProgress;
