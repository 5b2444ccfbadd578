//! Slot migration (`docs/adr/0029-slot-migration.md`).
//!
//! ```text
//! cluster map -> driver (the source's leader): copy, catch up, hand over -> the destination's log -> cluster map
//! ```
//!
//! All state is in the map and in the two shards' logs, so a new leader can always finish or restart the work.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod attempt;
pub mod digest;
mod driver;
mod error;
pub mod export;
mod janitor;
mod link;
pub mod load;
mod planted;
mod progress;

pub use attempt::PAUSE_MAX;
pub use driver::Migrations;
pub use link::Link;
pub use progress::{Phase, Progress};
