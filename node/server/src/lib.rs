//! The Weir server: wires the node crates into one process. Start a node with [`runtime::start_node`].
//!
//! A module imports only from the lines below its own:
//!
//! | Module | Job |
//! |---|---|
//! | [`runtime`] | start-up, shutdown, peer RPC dispatch |
//! | [`admin`], [`frontend`] | the HTTP admin port; client connections |
//! | [`handlers`] | commands that the node executes itself: INFO, CLUSTER, CONFIG, ACL, SCAN |
//! | [`node`], [`session`] | the set of services; the state of one connection |
//! | [`control`], `listing` | cluster map changes, announcements, leader balancing; `WEIR STREAMS` |
//! | [`routing`], [`messaging`], `tracking` | slot routing and forwarding; Pub/Sub; client-side caching |
//! | [`telemetry`], [`net`] | metrics, slow log, MONITOR; sockets and TLS |
//! | [`client`], `feed` | the registry of connections; changes that peers follow |
//! | `planted` | the hooks of planted bugs |
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub mod admin;
pub mod client;
mod compat;
pub mod control;
mod feed;
pub mod frontend;
pub mod handlers;
mod listing;
pub mod messaging;
pub mod net;
pub mod node;
mod planted;
pub mod routing;
pub mod runtime;
pub mod session;
pub mod telemetry;
mod tracking;

#[doc(hidden)]
pub use compat::*;
