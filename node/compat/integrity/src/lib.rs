//! Re-exports [`weir_membership::integrity`] under its released name.

#![forbid(unsafe_code)]

pub use weir_membership::integrity::*;
