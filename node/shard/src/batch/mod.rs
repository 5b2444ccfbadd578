//! The contents of the next log entry, which both the batcher and scripts add to.
//!
//! `arrange` orders the commands, `growth` checks them against `maxmemory`, and `draft` collects and proposes them.

pub(crate) mod arrange;
pub(crate) mod draft;
pub(crate) mod growth;
