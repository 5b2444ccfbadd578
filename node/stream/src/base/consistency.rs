//! The result of a check of internal invariants, and helpers for such checks.

use alloc::{format, string::String};
use core::fmt::{self, Debug, Display};

/// A broken invariant of the state. It always means a bug.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Inconsistency(String);

pub(crate) type Validity = Result<(), Inconsistency>;

impl Inconsistency {
    pub(crate) fn new(problem: impl Display) -> Inconsistency {
        Inconsistency(format!("{problem}"))
    }

    /// Adds the name of the key or group that has the problem.
    pub(crate) fn within(self, kind: &str, name: &[u8]) -> Inconsistency {
        Inconsistency(format!("{kind} {}: {}", name.escape_ascii(), self.0))
    }
}

impl Display for Inconsistency {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.0)
    }
}

impl core::error::Error for Inconsistency {}

/// Returns an [`Inconsistency`] with a formatted message, unless the condition holds.
macro_rules! require {
    ($condition:expr, $($message:tt)+) => {
        if !$condition {
            return Err($crate::base::Inconsistency::new(format_args!($($message)+)));
        }
    };
}

pub(crate) use require;

/// Compares a value that is updated incrementally with its recount.
pub(crate) fn same<T: PartialEq + Debug>(name: &str, stored: T, recounted: T) -> Validity {
    require!(stored == recounted, "{name} is {stored:?}, but a recount gives {recounted:?}");
    Ok(())
}

/// Like [`same`], for the rows of an index. Reports only the first difference.
pub(crate) fn same_rows<T: PartialEq + Debug>(
    name: &str,
    mut stored: impl Iterator<Item = T>,
    recounted: impl Iterator<Item = T>,
) -> Validity {
    for row in recounted {
        same(name, stored.next(), Some(row))?;
    }
    same(name, stored.next(), None)
}
