//! Detects replicas that cannot be trusted although their files are intact.
//!
//! [`Witness`] fences a node whose data directory went back in time. [`Checksums`] raises an alarm when replicas have
//! different states at the same log index.

mod checksums;
mod codec;
mod witness;

pub use checksums::Checksums;
pub use weir_admin::{Alarm, Verdict};
pub use witness::Witness;
