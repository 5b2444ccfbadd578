//! The Redis protocol, versions 2 and 3, without sockets.
//!
//! - [`Decoder`] reads what clients send a server: arrays of bulk strings and inline lines.
//! - [`Value`] and [`decode_value`] read the replies of a server (used by clients, tests and the simulator).
//! - [`Encoder`] writes both protocol versions.
//! - [`Connection`] sends commands and reads replies on a stream that the caller provides.
//!
//! Every length in the input is checked against a named limit (see [`Limits`]). Decoded strings share the input
//! buffer instead of being copied, and no input makes these functions panic.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod connection;
mod decode;
mod encode;
mod error_kind;
mod inline;
mod number;
mod value;

pub use connection::{Connection, ReadError};
pub use decode::{Decoder, Limits, ProtocolError};
pub use encode::{Encoder, Proto, encode_command};
pub use error_kind::ErrorKind;
pub use inline::split as split_line;
pub use number::parse_i64;
pub use value::{DEPTH_MAX, Value, ValueError, decode_value, value_end};
