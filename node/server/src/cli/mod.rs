//! The command line, environment, output and signals of the `weir` binary. These modules are not part of the library.

pub(crate) mod check;
pub(crate) mod flags;
pub(crate) mod input;
mod log_targets;
pub(crate) mod open_files;
pub(crate) mod output;
mod overview;
pub(crate) mod signals;
