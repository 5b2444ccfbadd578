//! The write path, from the queue to the reply.
//!
//! `admission` reserves disk space. `batcher` collects commands into a log entry, and proposes it once it has
//! passed `level_check`. After the commit, `applier` applies the entry and replies, and `changes` reports the
//! changed keys for client-side caching.
//!
//! `chunked` splits long commands into several entries. `empty_polls` serves reads that find nothing without
//! any entry. `disk_reserve` selects the writes that may still add data on a full disk.

pub(crate) mod admission;
pub(crate) mod applier;
pub(crate) mod batcher;
mod changes;
pub mod chunked;
mod disk_reserve;
pub(crate) mod empty_polls;
pub(crate) mod level_check;
