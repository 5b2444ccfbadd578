//! Sends a request to its shard: to the local replica, or on the plain port to the leader on any node.

pub(super) mod follower_reads;
pub(super) mod script_lookup;
pub(super) mod scripts;
