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
    /// What changes the libraries.
    Change(Change),
}

/// A change of the libraries.
#[derive(Debug)]
pub enum Change {
    /// LOAD.
    Load {
        /// With its first line, which names it.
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
        /// What DUMP answered.
        payload: Bytes,
        /// What becomes of those that are there.
        policy: Policy,
    },
}

/// What RESTORE does with libraries that are there.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Policy {
    /// They stay, and none of the payload may have the name of one.
    Append,
    /// Those of the same names go.
    Replace,
    /// All go.
    Flush,
}
