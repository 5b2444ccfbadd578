//! Builds the next log entry, to which both the batcher and scripts add commands.
//!
//! `arrange` orders the commands, `growth` and `index_growth` check them against `maxmemory`, and `draft` collects
//! and encodes them.

pub(crate) mod arrange;
pub(crate) mod draft;
pub(crate) mod growth;
mod index_growth;
