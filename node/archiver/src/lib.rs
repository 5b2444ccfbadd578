//! Keeps the continuous archive up to date, while the cluster map has one.
//!
//! Each shard's leader uploads its committed log and periodic bases (`uploader`), and the meta leader uploads users,
//! functions and the list of shards (`metadata`), the heartbeat of an idle cluster (`idle`) and the index.
//! Leaders publish their progress to all nodes (`progress`), so that every
//! replica retains the log that its successor would have to upload. Nothing here is on the request path, and no failure
//! here affects writes. `weir-backup` has the formats.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod context;
mod error;
mod idle;
mod log;
mod metadata;
mod probe;
mod progress;
mod rpc;
mod service;
mod uploader;

pub use context::{Context, Metrics};
pub use metadata::cluster_settings;
pub use service::Archiver;
