//! Measures the resource usage of the servers' processes.

pub(crate) mod monitor;
pub(crate) mod syscalls;
pub(crate) mod usage;
