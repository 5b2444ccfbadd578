//! What a node knows about its cluster.
//!
//! The [`map`] is replicated by the meta Raft group. It holds nodes, shards, users ([`acl`]), [`scripts`] and
//! [`functions`]. The [`identity`] is agreed during [`bootstrap`] and stored in the data directory.
//! The [`topology`], the nodes' [`health`] and the [`clock`] are soft state.
//! This crate starts no tasks: the server drives it.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub mod acl;
pub mod admission;
pub mod bootstrap;
pub mod clock;
pub mod credentials;
pub mod error;
pub mod functions;
#[doc(hidden)]
pub mod health;
pub mod identity;
pub mod ids;
pub mod key;
pub mod level;
pub mod local;
pub mod map;
pub mod recent;
pub mod rpc;
pub mod scripts;
pub mod topology;

pub use error::Error;
pub use ids::ShardId;
