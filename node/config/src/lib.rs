//! Settings of a Weir node: parsing, validation, and the values that CONFIG SET can change.
//!
//! The embedded `default.toml` lists every setting with its default and meaning. Each setting is also a flag and an
//! environment variable. A flag overrides the environment, which overrides the file, which overrides the default.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub mod address;
mod check;
pub mod descriptors;
pub mod environment;
mod error;
pub mod events;
mod log_filter;
mod manual;
mod members;
mod ports;
pub mod redis_conf;
mod schema;
pub mod settings;
mod sources;
#[cfg(test)]
mod tests;
mod units;
mod value;

pub use environment::env_name;
pub use manual::{DEFAULT_TOML, Setting, manual};
pub use members::{Member, Seed, parse_members};
pub use ports::{ADMIN_PORT_OFFSET, PEER_PORT_OFFSET, PORT_MAX};
pub use schema::{Config, ConfigError, DebugCommand, Durability, Secret, TlsAuthClients};
pub use sources::Sources;
pub use units::parse_bytes;

/// The most shards that a cluster can have.
pub const SHARDS_MAX: u32 = 1024;
