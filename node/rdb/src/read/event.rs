//! What the reader reports.

use crate::Format;
use bytes::Bytes;
use std::{fmt, io};
use weir_stream::dump::types::Kind;
use weir_stream::transfer::Fragment;

/// The next thing in the input.
#[derive(Debug, Clone, PartialEq)]
pub enum Event {
    /// A property of the file, such as `redis-ver` or `repl-offset`.
    Aux {
        /// Its name.
        name: Bytes,
        /// Its value.
        value: Bytes,
    },
    /// The source of a function library.
    Function(Bytes),
    /// Precedes the fragments of a key, even if it has expired.
    Key(KeyInfo),
    /// Part of the current key. The first one starts with `Change::Create`.
    Fragment(Fragment),
    /// The key is carried, with a caveat.
    Note {
        /// The key.
        key: Bytes,
        /// The caveat.
        note: Note,
    },
    /// Something is not carried. If the key has had fragments, one with `Change::Delete` precedes this event.
    Skipped(Skipped),
}

/// What is known of a key before its value.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct KeyInfo {
    /// Its database in the input.
    pub database: u64,
    /// Its name.
    pub key: Bytes,
    /// Its type.
    pub kind: Kind,
    /// When it expires, in Unix milliseconds.
    pub deadline_ms: Option<u64>,
}

/// A caveat about a key that is carried.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Note {
    /// The string is a HyperLogLog.
    HyperLogLog,
    /// A module had attached metadata to the key.
    ModuleMetadata,
    /// A field's deadline was later than Weir can store.
    DeadlineLowered,
}

impl fmt::Display for Note {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Note::HyperLogLog => {
                "a HyperLogLog: imported as a string, which the PF commands read from format level 7"
            }
            Note::ModuleMetadata => "imported without the metadata that a module attached",
            Note::DeadlineLowered => "a field's deadline is lowered to the year 4199",
        })
    }
}

/// Data that is not carried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Skipped {
    /// The database that it was in.
    pub database: u64,
    /// `None` for a module's global data.
    pub key: Option<Bytes>,
    /// Why.
    pub reason: Reason,
}

/// Why data is not carried.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum Reason {
    /// It is not in a selected database.
    OtherDatabase,
    /// It belongs to the module type of this name.
    Module(String),
    /// Weir has no such thing.
    Unsupported(&'static str),
    /// A string, element or stream entry is too large.
    TooLarge {
        /// Its size.
        bytes: u64,
        /// The limit.
        limit: u64,
    },
}

impl fmt::Display for Reason {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Reason::OtherDatabase => f.write_str("in another database"),
            Reason::Module(name) => write!(f, "module type {name}"),
            Reason::Unsupported(what) => f.write_str(what),
            Reason::TooLarge { bytes, limit } => {
                write!(f, "an element of {bytes} bytes; the limit is {limit}")
            }
        }
    }
}

/// A file that was read to its end.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct Summary {
    /// Its version.
    pub format: Format,
    /// Its size.
    pub bytes: u64,
    /// False before version 5, or if the server ran with `rdbchecksum no`. Damage may then have gone unnoticed.
    pub has_checksum: bool,
}

/// Why the input could not be read. `place` names the offset and, if there is one, the key.
#[derive(Debug, thiserror::Error)]
#[expect(missing_docs, reason = "the messages describe the variants")]
pub enum Error {
    #[error("{0}")]
    Io(io::Error),
    #[error("reading was stopped")]
    Stopped,
    #[error("not an RDB file: {0}")]
    NotRdb(&'static str),
    #[error(
        "{0} is not supported: this version of weir reads the files of Redis up to 8.10 and Valkey up to 9.1"
    )]
    Version(Format),
    #[error("the RDB data is truncated {place}: copy it again after the save has finished")]
    Truncated { place: String },
    #[error("the RDB data is damaged {place}: copy or save it again")]
    Damaged { place: String },
    #[error("unknown record type {number} {place}: the RDB data is damaged, or from an unsupported server")]
    UnknownType { number: u8, place: String },
    #[error("the RDB data is damaged (its checksum does not match): copy or save it again")]
    Checksum,
    #[error("the DUMP payload is damaged, or from a server newer than Redis 8.10 or Valkey 9.1")]
    Payload,
}
