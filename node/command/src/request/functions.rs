//! Parsed FUNCTION subcommands.

use bytes::Bytes;

/// FUNCTION's subcommands.
#[derive(Debug)]
pub enum FunctionCall {
    /// LIST.
    List {
        /// LIBRARYNAME.
        pattern: Option<Bytes>,
        /// WITHCODE.
        with_code: bool,
    },
    /// DUMP.
    Dump,
    /// STATS.
    Stats,
    /// KILL.
    Kill,
    /// A subcommand that changes the libraries.
    Change(Change),
}

/// A change of the libraries.
#[derive(Debug)]
pub enum Change {
    /// LOAD.
    Load {
        /// The library's code, including the `#!` line that names it.
        text: Bytes,
        /// REPLACE.
        replace: bool,
    },
    /// DELETE.
    Delete(Bytes),
    /// FLUSH.
    Flush,
    /// RESTORE.
    Restore {
        /// The reply of FUNCTION DUMP.
        payload: Bytes,
        /// What happens to the existing libraries.
        policy: Policy,
    },
}

/// What FUNCTION RESTORE does with the existing libraries.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// Keeps them, and fails if the payload has a library of the same name.
    Append,
    /// Replaces those that the payload has too.
    Replace,
    /// Deletes all of them first.
    Flush,
}
