//! Backups and archives in a folder or an S3 bucket: their formats, and how to write, check and read them.
//!
//! A destination holds [`backup`]s, which the CLI writes, and at most one [`archive`], which the nodes write. This crate
//! knows nothing about running clusters. `docs/backup.md` describes the layout.
//!
//! Its IO goes through `object_store` instead of `weir-env`, so the simulator cannot run it.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub mod archive;
pub mod backup;
mod error;
mod location;
pub mod object;
pub mod parts;
pub mod prune;
mod s3;
mod settings;
mod store;
pub mod time;

#[cfg(test)]
mod tests;

pub use error::{Error, Fault};
pub use location::Location;
pub use settings::Settings;
pub use store::{Listed, Store};
