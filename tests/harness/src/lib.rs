//! Runs `weir` nodes as real processes, for tests and benchmarks.
//!
//! [`process`] starts, pauses and kills nodes on [`ports`] reserved for them. [`connection`] and [`client`] talk to
//! them, [`operator`] runs commands such as `weir status`, and [`disk`] wipes and restores their data.
//! A [`proxy`] delays, changes or loses their traffic, and a [`gate`] holds it.
//! [`testing`] wraps these in short calls that panic on failure; start there to write a test.

#![forbid(unsafe_code)]

mod binaries;
pub mod certificates;
pub mod client;
pub mod connection;
pub mod disk;
pub mod gate;
pub mod operator;
pub mod ports;
pub mod process;
pub mod proxy;
pub mod resources;
pub mod slots;
pub mod slow;
pub mod testing;
