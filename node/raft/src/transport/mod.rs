//! Connections to other nodes: gRPC over HTTP/2, shared by all groups. Messages are opaque bytes here.
//!
//! A call starts in [`peers`], which picks a [`connection`]; small calls may share a stream ([`shared_calls`]).
//! [`access`] authenticates a connection, [`watchdog`] closes a dead one, [`progress`] keeps a slow one open, and
//! [`latency`] has the measurements that extend timeouts. [`vitals`] has those that reveal a sick node. [`hedge`]
//! repeats a late vote. [`grpc`] and [`handler`] are shared with the receiving side, [`crate::server`].

pub(crate) mod access;
mod connection;
pub(crate) mod grpc;
pub(crate) mod handler;
mod hedge;
pub(crate) mod latency;
mod line;
pub(crate) mod peers;
pub(crate) mod progress;
pub(crate) mod rollback_suspects;
pub(crate) mod shared_calls;
pub(crate) mod vitals;
pub(crate) mod watchdog;
