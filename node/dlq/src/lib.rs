//! Re-exports [`weir_admin::dlq`] under its released name.

pub use weir_admin::dlq::*;
