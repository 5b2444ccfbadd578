//! Builds the next log entry, to which both the batcher and scripts add commands.
//!
//! `arrange` orders the commands, `growth` and `budget_check` check them against `maxmemory`, and `draft` collects
//! and encodes them.

pub(crate) mod arrange;
mod budget_check;
pub(crate) mod draft;
pub(crate) mod growth;
pub(crate) mod quotas;
