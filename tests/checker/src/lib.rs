//! Checks what clients observed against Weir's guarantees. Starts no processes and opens no sockets.
//!
//! A workload interprets each reply with [`reply`] and records the call in a [`history`]. [`check`] then looks for
//! violations. The simulator, the process test and the chaos test all use these same checks.

#![forbid(unsafe_code)]

pub mod check;
pub mod history;
pub mod reply;
