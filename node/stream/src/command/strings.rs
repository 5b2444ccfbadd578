//! The arguments of string commands.

use super::{Cost, ExpireWhen, Growth, KeepUntil, Key};
use crate::base::Extended;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// SET.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Set {
    /// Key.
    pub key: Key,
    /// Value.
    pub value: Bytes,
    /// EX/PX (delta) or EXAT/PXAT (deadline), in ms.
    pub expire: Option<ExpireWhen>,
    /// KEEPTTL.
    pub keep_ttl: bool,
    /// NX, XX, IFEQ, IFNE.
    pub condition: SetCondition,
    /// GET: return the old value.
    pub get: bool,
}

/// MSETEX.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct SetMany {
    /// Keys and values.
    pub pairs: Vec<(Key, Bytes)>,
    /// With NX, none of the keys may exist. With XX, all of them must exist.
    pub condition: SetCondition,
    /// EX/PX (delta) or EXAT/PXAT (deadline), in ms.
    pub expire: Option<ExpireWhen>,
    /// KEEPTTL.
    pub keep_ttl: bool,
}

/// NX, XX, IFEQ, IFNE of SET.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetCondition {
    /// Always.
    Always,
    /// NX.
    IfAbsent,
    /// XX.
    IfPresent,
    /// IFEQ: the key holds this string.
    IfEqual(Bytes),
    /// IFNE: the key holds another string, or does not exist.
    IfNotEqual(Bytes),
    /// IFDEQ: the key holds a string with this digest, given as 16 hexadecimal digits.
    IfDigest(Bytes),
    /// IFDNE: the key holds a string with another digest, or does not exist.
    IfNotDigest(Bytes),
}

impl SetCondition {
    pub(super) fn weight(&self) -> usize {
        match self {
            Self::Always | Self::IfAbsent | Self::IfPresent => 0,
            Self::IfEqual(text) | Self::IfNotEqual(text) | Self::IfDigest(text) | Self::IfNotDigest(text) => {
                text.len()
            }
        }
    }
}

/// A change of a string.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum StringEdit {
    /// APPEND. Returns the new length.
    Append(Bytes),
    /// SETRANGE. Returns the new length.
    SetRange { offset: u64, value: Bytes },
    /// INCR, DECR, INCRBY, DECRBY. Returns the new number.
    Increment(i64),
    /// GETDEL. Returns the old value.
    GetDelete,
    /// GETEX. Returns the value.
    GetExpire(KeepUntil),
    /// DELEX with a condition: 1 if the key was removed, else 0.
    DeleteIf(SetCondition),
    /// INCRBYFLOAT. Returns the new number.
    IncrementFloat(Extended),
    /// INCREX. Returns the new number and what was added.
    IncrementWithin(IncrementWithin),
}

impl StringEdit {
    /// Whether it may add data, and so is refused on a full disk.
    pub fn grows(&self) -> bool {
        self.cost().grows()
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        self.cost().weight
    }

    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn cost(&self) -> Cost {
        match self {
            Self::Append(value) => Cost::storing(value.len()),
            Self::SetRange { offset, value } => Cost::plain(value.len()).with(Growth::Value(*offset)),
            Self::GetDelete => Cost::plain(0).consuming(true),
            Self::DeleteIf(condition) => Cost::plain(condition.weight()),
            Self::GetExpire(until) => Cost::plain(0).consuming(until.may_have_passed()),
            Self::Increment(_) | Self::IncrementFloat(_) | Self::IncrementWithin(_) => {
                Cost::plain(0).needing_memory(true)
            }
        }
    }
}

/// INCREX.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct IncrementWithin {
    /// What is added, and the bounds of the result.
    pub by: Increment,
    /// SATURATE: a result that is out of bounds becomes the bound; else nothing is changed.
    pub saturate: bool,
    /// EX, PX, EXAT, PXAT or PERSIST.
    pub until: Option<KeepUntil>,
    /// ENX: an existing deadline is kept.
    pub keeps_end: bool,
}

/// What INCREX adds.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub enum Increment {
    /// BYINT.
    Int(Bounded<i64>),
    /// BYFLOAT.
    Float(Bounded<Extended>),
}

/// An increment, and the bounds of the result.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "the names say it")]
pub struct Bounded<T> {
    pub by: T,
    pub lower: T,
    pub upper: T,
}

/// The result that LCS returns.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum CommonPart {
    /// The subsequence.
    Text,
    /// LEN.
    Length,
    /// IDX: the positions in both strings of each match of at least `min_len` bytes.
    Places {
        /// MINMATCHLEN.
        min_len: u64,
        /// WITHMATCHLEN.
        with_len: bool,
    },
}
