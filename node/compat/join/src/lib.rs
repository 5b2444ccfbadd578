//! Re-exports [`weir_membership::join`] under its released name.

#![forbid(unsafe_code)]

pub use weir_membership::join::*;
