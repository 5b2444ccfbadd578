//! A second check of real clusters, by a checker that is not ours.
//!
//! The [`workload`] uses a few strings and streams, the [`log`] keeps its commands and replies verbatim, and
//! [`porcupine`] passes them to the Go program in `tests/porcupine`, which has the models.

pub mod log;
pub mod porcupine;
pub mod workload;
