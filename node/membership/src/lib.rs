//! Replica placement, membership changes and the planning of slot migrations (`docs/adr/0027-membership-by-reconciliation.md`).
//!
//! ```text
//! operator or joining node -> service -> coordinator (meta leader): survey, operations, placement, capacity -> cluster map
//! cluster map -> manifest (every node creates and deletes replicas)
//!             -> reconcile (every leader changes its group) -> coordinator (ends the move)
//! ```
//!
//! Every step can be repeated, and all state is in the map or in a Raft log, so work resumes after any failure.
//!
//! [`join`] makes a node a member, [`integrity`] detects members that cannot be trusted, and [`recover`] rebuilds a cluster
//! that lost its majority. The first two log under their released targets, `weir_join` and `weir_integrity`.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod capacity;
pub mod contacts;
mod context;
mod coordinator;
#[doc(hidden)]
pub mod departure;
mod draft;
#[cfg(test)]
mod fixtures;
pub mod founding;
mod gossip;
mod groups;
mod intake;
pub mod integrity;
pub mod join;
pub mod manifest;
mod messages;
mod operations;
pub mod placement;
mod planted;
mod reconcile;
pub mod recover;
mod resharding;
mod service;
pub mod status;
mod survey;
mod upgrade;
mod usage;

pub use context::Context;
pub use service::Service;
