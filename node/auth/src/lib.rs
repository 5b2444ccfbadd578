//! Authentication between Weir nodes.
