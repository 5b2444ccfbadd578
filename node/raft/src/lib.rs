//! Consensus adapter: opaque batches in, committed batches out, the same on every replica.
//!
//! [`Group::start`] runs one Raft group of this node on its part of the shared log. The server proposes
//! bytes and implements [`StateMachine`], which hears every committed entry once and in order and the
//! [`Fate`] of every proposal that apply will not tell about. [`Peers`] and [`serve_peers`] are the two
//! sides of the connection between nodes, shared by all groups.
//!
//! The library behind it (openraft) is not visible from outside. What an entry means, when to batch, and
//! who may read what is left to the server.

mod apply;
mod election;
mod error;
mod group;
mod log;
pub mod offline;
mod proposal;
mod protocol;
mod replication;
mod server;
mod snapshot;
mod transport;

#[cfg(test)]
mod tests;

pub use apply::applier::{Committed, StateMachine};
pub use apply::watermark::Watermark;
pub use error::Error;
pub use group::inspect::RemoteLog;
pub use group::publisher::GroupStatus;
pub use group::read_index::ReadError;
pub use group::roster::Roster;
pub use group::{Group, GroupMetrics, GroupOptions, RaftTimings};
pub use log::compactor::SnapshotStats;
pub use log::progress::ReplicaProgress;
pub use proposal::{Fate, Nonce, PROPOSAL_BYTES_MAX, ProposeError};
pub use protocol::runtime::seed_rng;
pub use protocol::types::NodeId;
pub use replication::contact::LeaderContact;
pub use server::service::{CallFrom, PeerHandler, Registry, serve_peers};
pub use snapshot::codec::{SnapshotSink, SnapshotSource};
pub use snapshot::offload::{Offload, OffloadSizes};
pub use transport::peers::{PeerIdentity, Peers};
