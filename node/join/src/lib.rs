//! Re-exports [`weir_membership::join`] under its released name.

pub use weir_membership::join::*;
