//! The query half of each command, one file a command.

mod bits;
mod encoding;
pub(crate) mod hashes;
mod keys;
mod lists;
pub(crate) mod long;
mod scan;
mod sets;
mod sort;
pub(crate) mod sorted_sets;
mod whole;
mod xinfo;
mod xpending;
mod xrange;
mod xread;

pub use scan::{cursor_position, scan_position, short_cursor};
