//! The arguments that set when a key or hash field expires.

use serde::{Deserialize, Serialize};

/// A time to live or a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpireWhen {
    /// Milliseconds after the batch's timestamp. Zero or a negative value deletes at once.
    In(i64),
    /// Unix milliseconds. A time in the past deletes at once.
    At(i64),
}

/// NX XX GT LT of the EXPIRE family.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpireCondition {
    /// Always.
    Always,
    /// NX.
    IfNone,
    /// XX.
    IfSome,
    /// GT.
    IfLater,
    /// LT.
    IfSooner,
    /// XX LT.
    IfSomeAndSooner,
}

/// The new deadline of a key or field.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum KeepUntil {
    /// PERSIST.
    Forever,
    /// EX, PX, EXAT, PXAT.
    Deadline(ExpireWhen),
}

impl KeepUntil {
    pub(super) fn may_have_passed(self) -> bool {
        matches!(self, Self::Deadline(ExpireWhen::At(_) | ExpireWhen::In(..=0)))
    }
}
