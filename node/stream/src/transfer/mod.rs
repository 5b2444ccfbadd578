//! Moves keys into and out of a shard: the mechanism behind slot migration, backup, restore and import.
//!
//! ```text
//! Machine::slice -> Slice -> diff -> Fragments -> log entries -> patch -> staged Slice -> activate or merge
//! ```
//!
//! `docs/adr/0029-slot-migration.md` explains the protocol.

mod command;
mod diff;
mod fragment;
mod load;
mod migrate;
mod patch;
mod reset;
mod slice;
mod state;

pub use crate::slot_set::SlotSet;
pub use command::{Attempt, Following, Handover, LoadStep, Transfer};
pub use fragment::{
    AppendRecord, Change, ConsumerInfo, Deduplication, EntryBlock, Fragment, HashField, Header, Initial,
    ListRun, PendingEntry, StreamInfo, decode, encode,
};
pub use load::{LOAD_IDLE_MS_MAX, LOADS_MAX, LoadState};
pub use migrate::{Decision, Offered};
pub use slice::Slice;
pub(crate) use state::Transfers;
