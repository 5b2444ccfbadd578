//! The write path, from the queue to the reply.
//!
//! `admission` reserves disk space. `batcher` collects commands into a log entry and proposes it once `level_check` has
//! passed. After the commit, `applier` applies the entry and replies. `chunked` splits long commands into several entries.

pub(crate) mod admission;
pub(crate) mod applier;
pub(crate) mod batcher;
mod changes;
pub mod chunked;
pub(crate) mod empty_polls;
pub(crate) mod level_check;
