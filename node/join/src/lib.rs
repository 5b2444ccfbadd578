//! Joining, replacing and initializing Weir nodes.

mod location;

pub use location::locate;
