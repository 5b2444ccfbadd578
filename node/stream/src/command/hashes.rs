//! The arguments of hash commands.

use super::{Cost, ExpireCondition, ExpireWhen, Growth, KeepUntil};
use crate::base::Extended;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A change of one hash. Positions of variants are permanent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum HashEdit {
    /// HSET and HMSET (`says_ok`). Returns the number of new fields, or OK.
    Set { pairs: Vec<(Bytes, Bytes)>, says_ok: bool },
    /// HSETNX. Returns 1 or 0.
    SetNew { field: Bytes, value: Bytes },
    /// HDEL. Returns the number of fields removed.
    Remove { fields: Vec<Bytes> },
    /// HINCRBY. Returns the new number.
    Increment { field: Bytes, by: i64 },
    /// HINCRBYFLOAT. Returns the new number.
    IncrementFloat { field: Bytes, by: Extended },
    /// HGETDEL. Returns the old values.
    GetRemove { fields: Vec<Bytes> },
    /// HGETEX with an option. Returns the values.
    GetExpire { fields: Vec<Bytes>, until: KeepUntil },
    /// HSETEX. Sets all fields and returns 1, or sets none and returns 0. If `until` is `None`, each field keeps its
    /// deadline.
    SetExpire { pairs: Vec<(Bytes, Bytes)>, condition: FieldCondition, until: Option<KeepUntil> },
    /// HEXPIRE, HPEXPIRE, HEXPIREAT and HPEXPIREAT. Returns a code per field: 1 if its deadline was set, 0 if the
    /// condition failed, 2 if it was deleted at once, and -2 if it does not exist.
    Expire { fields: Vec<Bytes>, when: ExpireWhen, condition: ExpireCondition },
    /// HPERSIST. Returns a code per field: 1 if its deadline was removed, -1 if it had none, and -2 if it does not
    /// exist.
    Persist { fields: Vec<Bytes> },
    /// HIMPORT SET. Replaces the hash with these fields, without a deadline. Returns OK.
    Replace { pairs: Vec<(Bytes, Bytes)> },
}

/// FNX and FXX of HSETEX.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum FieldCondition {
    /// Always.
    Always,
    /// FNX: none of the fields is there.
    IfAbsent,
    /// FXX: all of them are.
    IfPresent,
}

impl HashEdit {
    /// Whether it may add data, and so is refused on a full disk.
    pub fn grows(&self) -> bool {
        match self {
            HashEdit::Set { .. }
            | HashEdit::Replace { .. }
            | HashEdit::SetNew { .. }
            | HashEdit::Increment { .. }
            | HashEdit::IncrementFloat { .. }
            | HashEdit::SetExpire { .. } => true,
            HashEdit::Remove { .. }
            | HashEdit::GetRemove { .. }
            | HashEdit::GetExpire { .. }
            | HashEdit::Expire { .. }
            | HashEdit::Persist { .. } => false,
        }
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        match self {
            HashEdit::Set { pairs, .. } | HashEdit::SetExpire { pairs, .. } | HashEdit::Replace { pairs } => {
                pairs.iter().map(|(field, value)| field.len() + value.len() + 16).sum()
            }
            HashEdit::SetNew { field, value } => field.len() + value.len() + 16,
            HashEdit::Increment { field, .. } | HashEdit::IncrementFloat { field, .. } => field.len() + 16,
            HashEdit::Remove { fields }
            | HashEdit::GetRemove { fields }
            | HashEdit::GetExpire { fields, .. }
            | HashEdit::Expire { fields, .. }
            | HashEdit::Persist { fields } => fields.iter().map(|field| field.len() + 8).sum(),
        }
    }

    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::GetExpire { until, .. } => cost.consuming(until.may_have_passed()),
            Self::GetRemove { .. } => cost.consuming(true),
            // HIMPORT SET sends no field names, so the hash can be much larger than the request.
            Self::Replace { .. } => cost.with(Growth::Value(cost.weight as u64)),
            Self::Set { .. }
            | Self::SetNew { .. }
            | Self::Remove { .. }
            | Self::Increment { .. }
            | Self::IncrementFloat { .. }
            | Self::SetExpire { .. }
            | Self::Expire { .. }
            | Self::Persist { .. } => cost,
        }
    }
}

/// A read of one hash.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum HashQuery {
    /// HGET.
    Get { field: Bytes },
    /// HMGET, and HGETEX without an option.
    GetMany { fields: Vec<Bytes> },
    /// HGETALL.
    All,
    /// HKEYS.
    Fields,
    /// HVALS.
    Values,
    /// HLEN.
    Count,
    /// HEXISTS. Returns 1 or 0.
    Has { field: Bytes },
    /// HSTRLEN.
    Strlen { field: Bytes },
    /// HRANDFIELD: one field, up to `count` different ones, or `-count` of which some may be the same.
    Draw { count: Option<i64>, values: bool },
    /// HSCAN. Returns the next cursor (0 at the end) and about `count` fields, minus those that do not match
    /// the pattern.
    Scan { cursor: u64, count: u64, pattern: Option<Bytes>, values: bool },
    /// HTTL, HPTTL, HEXPIRETIME and HPEXPIRETIME. Returns the time of each field, -1 if it has no deadline, or -2 if
    /// it does not exist.
    Ends { fields: Vec<Bytes>, seconds: bool, absolute: bool },
}
