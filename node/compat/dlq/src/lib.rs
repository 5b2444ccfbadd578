//! Re-exports [`weir_admin::dlq`] under its released name.

#![forbid(unsafe_code)]

pub use weir_admin::dlq::*;
