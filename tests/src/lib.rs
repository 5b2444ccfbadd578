//! Fault injection against real `weir` processes.
//!
//! A [`workload`] records every call while [`faults`] kills and pauses nodes; [`weir_checker`] checks the history and
//! [`report`] summarizes it. [`chaos`] adds network, disk and clock faults, using Linux namespaces. It also has
//! Porcupine check [`linearizability`], and shares the schedule of [`late_replies`] with a cluster test.

#![forbid(unsafe_code)]

pub mod chaos;
pub mod faults;
pub mod late_replies;
pub mod linearizability;
mod moved;
pub mod report;
pub mod workload;

#[doc(hidden)]
pub use moved::*;
