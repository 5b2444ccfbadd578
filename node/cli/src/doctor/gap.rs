//! A fact that may be unknown, and the reason if it is.

use crate::connection::Failure;
use std::fmt;
use weir_resp::ErrorKind;

/// Why a fact is unknown.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(super) struct Gap {
    pub(super) reason: String,
    /// `Other` unless it comes from an error reply.
    pub(super) kind: ErrorKind,
}

impl Gap {
    pub(super) fn new(reason: impl Into<String>) -> Gap {
        Gap { reason: reason.into(), kind: ErrorKind::Other }
    }
}

pub(super) type Fact<T> = Result<T, Gap>;

impl From<&Gap> for Gap {
    fn from(gap: &Gap) -> Gap {
        gap.clone()
    }
}

impl From<Failure> for Gap {
    fn from(failure: Failure) -> Gap {
        let mut reason = failure.to_string();
        let kind = if let Failure::Reply(kind, _) = failure { kind } else { ErrorKind::Other };
        // The message ends with the advice to grant `+weir`, which would let a monitoring user remove nodes.
        if kind == ErrorKind::NoPermission && ErrorKind::denied_command(&reason) == Some("weir|status") {
            reason.push_str("|status");
        }
        Gap { reason, kind }
    }
}

impl fmt::Display for Gap {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.reason)
    }
}
