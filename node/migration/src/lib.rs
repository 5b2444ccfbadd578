//! Slot migration between the shards of Weir.
