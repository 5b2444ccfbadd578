//! Converts between the RDB files of Redis and Valkey and Weir's [fragments](weir_stream::transfer::Fragment).
//!
//! Both directions are blocking and streamed. This crate handles the file around the values: header, opcodes and
//! checksum. The encodings of values are in [`weir_stream::dump`], which DUMP and RESTORE use too.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

mod format;
mod read;
mod write;

pub use format::Format;
pub use read::{Error, Event, KeyInfo, Note, Options, Reason, Skipped, Summary, read, read_dump};
pub use weir_stream::dump::types::Kind;
pub use write::{Loss, Losses, Writer, Written};
