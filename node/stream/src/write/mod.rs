//! The write commands, by data type. `apply` has already checked slot ownership and deleted expired keys.
//!
//! Each command changes the keyspace, records wake-ups and events in its `Unit`, and returns a reply.

mod bits;
mod collections;
mod copy;
mod databases;
mod events;
mod expire;
mod flush;
mod hashes;
mod hyperloglog;
mod increments;
mod keys;
mod lists;
mod restore;
mod set;
mod sets;
mod slots;
mod sort;
mod sorted_sets;
mod streams;
mod strings;

pub use streams::{IdleStreams, SparseStream};
pub(crate) use streams::{QueueChange, TakeOptions};
pub(crate) use strings::STRING_MAX;
