//! The peer port: serves the calls of other nodes.
//!
//! [`listener`] accepts and authenticates connections. [`service`] verifies each call, and passes it to a group
//! ([`group_calls`]) or to the node's [`PeerHandler`](crate::PeerHandler). While the port is open, [`stalls`] sends
//! the heartbeats that a blocked runtime misses.

mod group_calls;
pub(crate) mod listener;
mod service;
mod stalls;
