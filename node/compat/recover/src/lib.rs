//! Re-exports [`weir_membership::recover`] under its released name.

#![forbid(unsafe_code)]

pub use weir_membership::recover::*;
