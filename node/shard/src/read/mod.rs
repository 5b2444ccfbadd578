//! The read path. `reader` confirms leadership, waits for apply to reach the read index, and queries the state.
//! `follower` decides whether a follower is recent enough to serve a read.

pub(crate) mod follower;
pub(crate) mod reader;
