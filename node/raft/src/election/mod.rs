//! Detects a failed leader and elects the next one.
//!
//! [`lease`] tracks how long the leader is trusted, from the configured [`timings`] and the measured latency. When
//! it expires, [`elector`] runs a pre-vote and starts the election. [`lost_tail`] restricts the votes of a replica
//! that may have lost entries in a power failure.

pub(crate) mod elector;
pub(crate) mod lease;
pub(crate) mod lost_tail;
pub(crate) mod timings;
