//! Re-exports [`weir_membership::recover`] under its released name.

pub use weir_membership::recover::*;
