//! Errors of backups and archives.

/// Why an operation on a destination failed. No message contains credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Error {
    /// The request cannot succeed as it is. The message names a remedy.
    #[error("{0}")]
    Refused(String),
    /// The store failed or could not be reached. A retry may succeed.
    #[error("{0}")]
    Store(String),
    /// Stored data is unusable.
    #[error("{name} is {fault}")]
    Bad {
        /// The object or backup, relative to the destination.
        name: String,
        /// What is wrong with it.
        fault: Fault,
    },
}

/// What is wrong with stored data.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum Fault {
    /// It should exist, and does not.
    #[error("missing")]
    Missing,
    /// It is shorter than it was written.
    #[error("truncated")]
    Truncated,
    /// It differs from what was written.
    #[error("damaged: {0}")]
    Damaged(String),
    /// Its last object was never written, or was deleted.
    #[error("incomplete: it has no manifest, so it is still being written or was interrupted")]
    Incomplete,
    /// The log entries from the first index to the second were stored, and are gone.
    #[error("incomplete: it has a gap, because entries {0} to {1} are missing")]
    Gap(u64, u64),
    /// It is intact, but this version cannot read it.
    #[error("in format version {0}: use a newer version of weir")]
    Newer(u8),
}

impl Fault {
    pub(crate) fn damaged(why: impl ToString) -> Fault {
        Fault::Damaged(why.to_string())
    }

    /// Attributes the fault to an object.
    pub fn of(self, name: &str) -> Error {
        Error::Bad { name: name.to_owned(), fault: self }
    }
}
