//! How the `weir` binary meets its process environment. Not part of the library.

pub(crate) mod check;
pub(crate) mod flags;
pub(crate) mod input;
mod log_targets;
pub(crate) mod open_files;
pub(crate) mod output;
pub(crate) mod signals;
