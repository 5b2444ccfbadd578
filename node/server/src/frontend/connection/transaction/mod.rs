//! The commands of a transaction. `queue` collects them, and `exec` turns them into one request to a shard.

pub(super) mod cross_slot;
pub(super) mod exec;
mod guard;
pub(super) mod imports;
mod metadata_changes;
pub(super) mod queue;
