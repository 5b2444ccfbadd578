//! MULTI, WATCH, DISCARD and EXEC. `queue` collects the commands, and `exec` turns them into one request to a shard.

pub(super) mod cross_slot;
pub(super) mod imports;
pub(super) mod metadata_changes;
