//! The write path, from the queue to the reply.
//!
//! `admission` reserves disk space. `batcher` collects commands into a log entry, and proposes it once it has
//! passed `level_check`. After the commit, `applier` applies the entry and replies, and `changes` reports the
//! changed keys for client-side caching.
//!
//! `chunked` splits long commands into several entries. `empty_polls` serves reads that find nothing without
//! any entry.

pub(crate) mod admission;
pub(crate) mod applier;
pub(crate) mod batcher;
mod changes;
pub mod chunked;
pub(crate) mod empty_polls;
pub(crate) mod level_check;
