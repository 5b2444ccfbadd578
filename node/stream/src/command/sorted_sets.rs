//! What can be asked of sorted sets.

use super::{Cost, Growth};
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// A change of sorted sets. Its keys stand beside it, in the order of the command's arguments. Positions of variants are
/// permanent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum SortedSetEdit {
    /// ZADD. Answers the number of new members; `tells_changed`: also of those with a new score.
    Add { members: Vec<(f64, Bytes)>, only: AddOnly, tells_changed: bool },
    /// ZINCRBY and ZADD with INCR. Answers the new score, or nil if `only` forbids it.
    Increment { by: f64, member: Bytes, only: AddOnly },
    /// ZREM. Answers how many went.
    Remove { members: Vec<Bytes> },
    /// ZREMRANGEBYRANK, ZREMRANGEBYSCORE, ZREMRANGEBYLEX. Answers how many went.
    RemoveSpan(Span),
    /// ZPOPMIN and ZPOPMAX. Without a count: the member and its score, without a pair around them.
    Pop { end: ScoreEnd, count: Option<u64> },
    /// ZMPOP, BZMPOP: from the first key that has members. Answers the key and what was taken, or a nil array. Without a
    /// count, BZPOPMIN and BZPOPMAX: the key, the member and its score.
    PopFirst { end: ScoreEnd, count: Option<u64> },
    /// ZRANGESTORE: the second key's into the first. Answers how many.
    StoreRange(MemberRange),
    /// ZUNIONSTORE, ZINTERSTORE, ZDIFFSTORE: into the first key. Answers how many.
    StoreCombined(Combination),
}

/// What ZADD may touch.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AddOnly {
    /// XX: members that are there; NX: those that are not.
    pub present: Option<bool>,
    /// GT: scores that rise; LT: those that fall. New members are free of it.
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

/// A stretch of a sorted set.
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
    /// Whether this score itself is outside.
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

/// What ZRANGE and its like ask for.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct MemberRange {
    /// Where from. Ranks count in the direction of the walk.
    pub span: Span,
    /// The highest score first.
    pub reverse: bool,
    /// Members passed over.
    pub skip: u64,
    /// Most members answered.
    pub limit: Option<u64>,
}

/// A union, intersection or difference. Sets count as sorted sets with scores of 1.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
pub struct Combination {
    /// What is made of the members.
    pub operation: SetOperation,
    /// Factor of each key's scores; empty: 1 for all.
    pub weights: Vec<f64>,
    /// What is made of the scores.
    pub aggregate: Aggregate,
}

/// What is made of the members of several sets.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum SetOperation {
    /// In any.
    Union,
    /// In all.
    Intersection,
    /// In the first alone.
    Difference,
}

/// What is made of the scores that a member has in several sets.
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
    /// Whether it may add data: refused on a full disk.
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

    /// Bytes of its arguments, roughly.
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

/// A look at sorted sets.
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
    /// ZRANGE and its like.
    Range { range: MemberRange, with_scores: bool },
    /// ZUNION, ZINTER, ZDIFF.
    Combined { combination: Combination, with_scores: bool },
    /// ZINTERCARD; a limit of 0 is none.
    IntersectionLength { limit: u64 },
    /// ZRANDMEMBER: one member, up to `count` different ones, or `-count` of which some may be the same.
    Draw { count: Option<i64>, with_scores: bool },
    /// ZSCAN: the next cursor (0 at the end) and about `count` members with their scores, without those that do not fit the
    /// pattern.
    Scan { cursor: u64, count: u64, pattern: Option<Bytes> },
}
