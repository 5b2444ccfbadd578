//! Re-exports [`weir_membership::recover`] under its released name.
//!
//! This crate is an internal part of Weir. The Rust API for applications is `weir-client`.

#![forbid(unsafe_code)]

pub use weir_membership::recover::*;
