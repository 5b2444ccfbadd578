//! The Redis commands that Weir knows: the command table, argument parsers and reply encoding. No IO.
//!
//! [`parse()`] looks a command up in the [`table`] and turns its arguments into a [`Request`]. The server executes the
//! request, and [`reply`] encodes the result for RESP2 or RESP3.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub mod cost;
pub mod cron;
pub mod errors;
pub mod facts;
pub mod late;
mod parse;
pub mod reply;
pub mod request;
mod standalone;
pub mod syntax;
pub mod table;
#[cfg(test)]
mod tests;

pub use errors::{Refused, error};
#[doc(hidden)]
pub use parse::jobs::names_guard;
pub use request::{Block, Control, Request, ScanCall};
pub use standalone::Standalone;
pub use table::{parse, parse_as};
