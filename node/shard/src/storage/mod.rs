//! Writes the state to disk. `snapshots` encodes and restores it for Raft, and `tiering` moves old stream entries to
//! block files. Reading those entries is the job of [`crate::payloads`].

pub(crate) mod snapshots;
pub(crate) mod tiering;
