//! The operator subcommands of the `weir` binary. They are ordinary clients of a running cluster.

pub mod consumers;
pub mod terminal;
