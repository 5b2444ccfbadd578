//! Re-exports [`weir_membership::integrity`] under its released name.

pub use weir_membership::integrity::*;
