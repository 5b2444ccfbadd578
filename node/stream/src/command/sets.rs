//! What can be asked of sets.

use super::{Cost, Growth};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// What is made of several sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Combine {
    /// SINTER: members of all.
    Intersect,
    /// SUNION: members of any.
    Unite,
    /// SDIFF: members of the first alone.
    Subtract,
}

/// A change of sets. Its keys stand beside it, in the order of the command's arguments. Positions of variants are
/// permanent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum SetEdit {
    /// SADD. Answers the number of new members.
    Add { members: Vec<Bytes> },
    /// SREM. Answers how many went.
    Remove { members: Vec<Bytes> },
    /// SPOP: one member, or a set of up to `count`.
    Pop { count: Option<u64> },
    /// SMOVE from the first key to the second. 1 or 0.
    Move { member: Bytes },
    /// SINTERSTORE, SUNIONSTORE, SDIFFSTORE: of the keys behind the first, to the first. Answers the number of members.
    Store { how: Combine },
    /// What SPOP took out when a script tried it, see [`crate::Trial`]. Answers how many went.
    Take { members: Vec<Bytes> },
}

impl SetEdit {
    /// Whether it may add data: refused on a full disk.
    pub fn grows(&self) -> bool {
        match self {
            SetEdit::Add { .. } | SetEdit::Store { .. } => true,
            SetEdit::Remove { .. } | SetEdit::Take { .. } | SetEdit::Pop { .. } | SetEdit::Move { .. } => {
                false
            }
        }
    }

    /// Bytes of its arguments, roughly.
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

/// A look at sets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum SetQuery {
    /// SMEMBERS.
    Members,
    /// SCARD.
    Count,
    /// SISMEMBER. 1 or 0.
    Has { member: Bytes },
    /// SMISMEMBER. 1 or 0 for each.
    HasEach { members: Vec<Bytes> },
    /// SRANDMEMBER: one member, up to `count` different ones, or `-count` of which some may be the same.
    Draw { count: Option<i64> },
    /// SINTER, SUNION, SDIFF.
    Combined { how: Combine },
    /// SINTERCARD, SUNIONCARD, SDIFFCARD. Counting stops at `limit`.
    CombinedCount { how: Combine, limit: Option<u64> },
    /// SSCAN: the next cursor (0 at the end) and about `count` members, without those that do not fit the pattern.
    Scan { cursor: u64, count: u64, pattern: Option<Bytes> },
}
