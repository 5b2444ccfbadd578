//! The arguments of sorted set commands.

use super::{Cost, Growth};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A write to sorted sets. The command holds the keys, in the order of its arguments. The positions of variants are
/// permanent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum SortedSetEdit {
    /// ZADD. Returns the number of new members. With `tells_changed` (CH), it also counts those whose score changed.
    Add { members: Vec<(f64, Bytes)>, only: AddOnly, tells_changed: bool },
    /// ZINCRBY and ZADD with INCR. Returns the new score, or nil if `only` forbids it.
    Increment { by: f64, member: Bytes, only: AddOnly },
    /// ZREM. Returns the number of members removed.
    Remove { members: Vec<Bytes> },
    /// ZREMRANGEBYRANK, ZREMRANGEBYSCORE, ZREMRANGEBYLEX. Returns the number of members removed.
    RemoveSpan(Span),
    /// ZPOPMIN and ZPOPMAX. Without a count, it returns the member and its score as a flat array.
    Pop { end: ScoreEnd, count: Option<u64> },
    /// ZMPOP and BZMPOP pop from the first key that has members, and return the key and those members, or a nil
    /// array. Without a count, this is BZPOPMIN or BZPOPMAX, which return the key, the member and its score.
    PopFirst { end: ScoreEnd, count: Option<u64> },
    /// ZRANGESTORE. Stores a range of the second key at the first, and returns its number of members.
    StoreRange(MemberRange),
    /// ZUNIONSTORE, ZINTERSTORE and ZDIFFSTORE. Stores the result at the first key, and returns its number of
    /// members.
    StoreCombined(Combination),
}

/// The conditions of ZADD.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddOnly {
    /// `Some(true)` is XX, which only updates members. `Some(false)` is NX, which only adds them.
    pub present: Option<bool>,
    /// `Some(true)` is GT, which only raises scores. `Some(false)` is LT, which only lowers them. Neither affects new
    /// members.
    pub rising: Option<bool>,
}

/// Which end of the order.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum ScoreEnd {
    /// The lowest scores.
    Min,
    /// The highest scores.
    Max,
}

/// A range of a sorted set.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum Span {
    /// First and last rank, counted from the end where negative.
    Ranks(i64, i64),
    /// Lowest and highest score.
    Scores(ScoreBound, ScoreBound),
    /// Lowest and highest member, where members are in the same order as their scores.
    Members(MemberBound, MemberBound),
}

/// A bound of scores.
#[derive(Debug, Clone, Copy, PartialEq, Serialize, Deserialize)]
pub struct ScoreBound {
    /// A number or an infinity.
    pub score: f64,
    /// Whether the bound is exclusive.
    pub excluded: bool,
}

/// A bound of members.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub enum MemberBound {
    /// `-`: below all members.
    First,
    /// `[`.
    Included(Bytes),
    /// `(`.
    Excluded(Bytes),
    /// `+`: above all members.
    Last,
}

/// The arguments of ZRANGE and similar commands.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberRange {
    /// The range. Ranks count in the direction of the scan.
    pub span: Span,
    /// The highest score first.
    pub reverse: bool,
    /// The number of members to skip.
    pub skip: u64,
    /// The maximum number of members to return.
    pub limit: Option<u64>,
}

/// A union, intersection or difference. Sets count as sorted sets with scores of 1.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Combination {
    /// How the members are combined.
    pub operation: SetOperation,
    /// Factor of each key's scores; empty: 1 for all.
    pub weights: Vec<f64>,
    /// How the scores are combined.
    pub aggregate: Aggregate,
}

/// How the members of several sets are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetOperation {
    /// The members of any set.
    Union,
    /// The members of all sets.
    Intersection,
    /// The members that only the first set has.
    Difference,
}

/// How a member's scores in several sets are combined.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum Aggregate {
    /// Their sum.
    Sum,
    /// The lowest.
    Min,
    /// The highest.
    Max,
    /// The sum of the weights of the sets that have it.
    Count,
}

impl SortedSetEdit {
    /// Whether it may add data, and so is refused on a full disk.
    pub fn grows(&self) -> bool {
        match self {
            SortedSetEdit::Add { .. }
            | SortedSetEdit::Increment { .. }
            | SortedSetEdit::StoreRange(_)
            | SortedSetEdit::StoreCombined(_) => true,
            SortedSetEdit::Remove { .. }
            | SortedSetEdit::RemoveSpan(_)
            | SortedSetEdit::Pop { .. }
            | SortedSetEdit::PopFirst { .. } => false,
        }
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        match self {
            SortedSetEdit::Add { members, .. } => members.iter().map(|(_, member)| member.len() + 16).sum(),
            SortedSetEdit::Increment { member, .. } => member.len() + 16,
            SortedSetEdit::Remove { members } => members.iter().map(|member| member.len() + 8).sum(),
            SortedSetEdit::RemoveSpan(span) | SortedSetEdit::StoreRange(MemberRange { span, .. }) => {
                span.weight()
            }
            SortedSetEdit::StoreCombined(combination) => combination.weights.len() * 8 + 8,
            SortedSetEdit::Pop { .. } | SortedSetEdit::PopFirst { .. } => 8,
        }
    }

    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::Pop { .. } | Self::PopFirst { .. } => cost.consuming(true),
            Self::StoreRange(_) | Self::StoreCombined(_) => cost.with(Growth::Derived),
            Self::Add { .. } | Self::Increment { .. } | Self::Remove { .. } | Self::RemoveSpan(..) => cost,
        }
    }
}

impl Span {
    fn weight(&self) -> usize {
        let bound = |bound: &MemberBound| match bound {
            MemberBound::Included(member) | MemberBound::Excluded(member) => member.len() + 8,
            MemberBound::First | MemberBound::Last => 8,
        };
        match self {
            Span::Ranks(..) | Span::Scores(..) => 24,
            Span::Members(first, last) => bound(first) + bound(last),
        }
    }
}

/// A read of sorted sets.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum SortedSetQuery {
    /// ZSCORE.
    Score { member: Bytes },
    /// ZMSCORE.
    Scores { members: Vec<Bytes> },
    /// ZCARD.
    Length,
    /// ZRANK, ZREVRANK (`reverse`).
    Rank { member: Bytes, reverse: bool, with_score: bool },
    /// ZCOUNT, ZLEXCOUNT.
    Count(Span),
    /// ZRANGE and similar commands.
    Range { range: MemberRange, with_scores: bool },
    /// ZUNION, ZINTER, ZDIFF.
    Combined { combination: Combination, with_scores: bool },
    /// ZINTERCARD; a limit of 0 is none.
    IntersectionLength { limit: u64 },
    /// ZRANDMEMBER: one member, up to `count` different ones, or `-count` of which some may be the same.
    Draw { count: Option<i64>, with_scores: bool },
    /// ZSCAN. Returns the next cursor (0 at the end) and about `count` members with their scores, minus those
    /// that do not match the pattern.
    Scan { cursor: u64, count: u64, pattern: Option<Bytes> },
}
