//! The subcommands that run nodes. Not part of the library.

pub(crate) mod dev;
mod hints;
mod process;
pub(crate) mod start;
