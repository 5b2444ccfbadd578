//! Authentication between Weir nodes.
//!
//! A connection starts with a preamble that selects one of two handshakes. Both end in an [`Encrypted`] stream.
//!
//! * [`member`]: each side proves the key that the cluster map pins for it.
//! * [`admission`]: for bootstrap and join, when no key is pinned yet. Each side proves a shared credential.
//!
//! The caller owns the pinned keys and all timeouts. The messages are part of format level 2.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub mod admission;
mod authenticator;
mod encrypted;
mod error;
pub mod member;
mod noise;
mod pake;
mod throttle;
mod wire;

#[cfg(test)]
mod tests;

pub use authenticator::{Admins, Authenticator, Credentials, NODE_CERTIFICATE_NAME};
pub use encrypted::Encrypted;
pub use error::Error;
pub use noise::public_key;
pub use throttle::{Throttle, Throttled};
pub use wire::{BoxIo, Io, Mode};
