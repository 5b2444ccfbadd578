//! Keeps modules that moved to other crates reachable at their 0.1.0 paths.

pub use weir_checker::{check, history};
pub use weir_harness::{certificates, client, connection, ports, process, slots, slow, testing};
