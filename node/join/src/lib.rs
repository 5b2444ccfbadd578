//! Joining, replacing and initializing Weir nodes.
