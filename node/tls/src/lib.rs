//! TLS over any connection of [`weir_env::Env`]: for clients, and in both directions between nodes.
//!
//! * [`Files`] names the certificate, the key and the authorities; [`Material`] is what was read from them.
//! * [`Server`] secures accepted connections, [`Dialer`] secures dialed ones. Both take new material while they are in
//!   use: connections that are open keep theirs.
//! * [`PeerNet`] is a [`weir_env::Net`] whose connections are secured both ways, so that whoever speaks over a net
//!   needs to know nothing of it.
//!
//! Files are read through [`weir_env::Disk`] and validity is checked against [`weir_env::Clock`]. Keys that are
//! protected by a password are not read.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod crypto;
mod dialer;
mod error;
mod material;
mod names;
mod peers;
mod rejections;
mod server;
mod stream;
mod validity;

#[cfg(test)]
mod tests;

pub use dialer::{Dialer, Trust};
pub use error::{Error, Reason};
pub use material::{Certificates, Files, Material};
pub use peers::PeerNet;
pub use server::{ClientAuth, Server};
pub use stream::HANDSHAKE_MAX;

/// The first byte of a TLS connection: a handshake record.
pub const FIRST_BYTE: u8 = 0x16;

/// Whether these are the first bytes that a TLS server sends to a client that does not speak TLS: an alert record.
pub fn is_alert(bytes: &[u8]) -> bool {
    matches!(bytes, [0x15, 0x03, ..])
}
