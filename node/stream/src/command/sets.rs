//! The arguments of set commands.

use super::{Cost, Growth};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An operation that combines several sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Combine {
    /// SINTER: members of all.
    Intersect,
    /// SUNION: members of any.
    Unite,
    /// SDIFF: members of the first alone.
    Subtract,
}

/// A write to sets. The command holds the keys, in the order of its arguments. The positions of variants are
/// permanent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum SetEdit {
    /// SADD. Returns the number of new members.
    Add { members: Vec<Bytes> },
    /// SREM. Returns the number of members removed.
    Remove { members: Vec<Bytes> },
    /// SPOP: one member, or a set of up to `count`.
    Pop { count: Option<u64> },
    /// SMOVE from the first key to the second. Returns 1 or 0.
    Move { member: Bytes },
    /// SINTERSTORE, SUNIONSTORE and SDIFFSTORE. The first key is the destination. Returns the number of members
    /// stored.
    Store { how: Combine },
    /// Removes the members that a script's SPOP chose on the leader (see [`crate::Trial`]). Returns their number.
    Take { members: Vec<Bytes> },
}

impl SetEdit {
    /// Whether it may add data, and so is refused on a full disk.
    pub fn grows(&self) -> bool {
        match self {
            SetEdit::Add { .. } | SetEdit::Store { .. } => true,
            SetEdit::Remove { .. } | SetEdit::Take { .. } | SetEdit::Pop { .. } | SetEdit::Move { .. } => {
                false
            }
        }
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        match self {
            SetEdit::Add { members } | SetEdit::Remove { members } | SetEdit::Take { members } => {
                members.iter().map(|member| member.len() + 8).sum()
            }
            SetEdit::Move { member } => member.len() + 8,
            SetEdit::Pop { .. } | SetEdit::Store { .. } => 8,
        }
    }

    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::Pop { .. } => cost.consuming(true),
            Self::Store { .. } => cost.with(Growth::Derived),
            Self::Add { .. } | Self::Remove { .. } | Self::Move { .. } | Self::Take { .. } => cost,
        }
    }
}

/// A read of sets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum SetQuery {
    /// SMEMBERS.
    Members,
    /// SCARD.
    Count,
    /// SISMEMBER. Returns 1 or 0.
    Has { member: Bytes },
    /// SMISMEMBER. 1 or 0 for each.
    HasEach { members: Vec<Bytes> },
    /// SRANDMEMBER: one member, up to `count` different ones, or `-count` of which some may be the same.
    Draw { count: Option<i64> },
    /// SINTER, SUNION, SDIFF.
    Combined { how: Combine },
    /// SINTERCARD, SUNIONCARD, SDIFFCARD. Counting stops at `limit`.
    CombinedCount { how: Combine, limit: Option<u64> },
    /// SSCAN. Returns the next cursor (0 at the end) and about `count` members, minus those that do not match
    /// the pattern.
    Scan { cursor: u64, count: u64, pattern: Option<Bytes> },
}
