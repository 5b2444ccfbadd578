//! Re-exports [`weir_admin::dlq`] under its released name.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub use weir_admin::dlq::*;
