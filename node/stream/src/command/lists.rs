//! The arguments of list commands.

use super::Cost;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// An end of a list.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub enum End {
    /// LEFT: the head.
    Left,
    /// RIGHT: the tail.
    Right,
}

/// A write to lists. The command holds the keys, in the order of its arguments. The positions of variants are
/// permanent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum ListEdit {
    /// LPUSH, RPUSH, LPUSHX, RPUSHX. Returns the new length.
    Push { end: End, elements: Vec<Bytes>, only_if_present: bool },
    /// LPOP, RPOP. Returns the element, or with a count a list of them.
    Pop { end: End, count: Option<u64> },
    /// BLPOP and BRPOP or, with a count, LMPOP and BLMPOP. Returns the first key that holds a list, and the elements
    /// popped from it.
    PopAny { end: End, count: Option<u64> },
    /// LMOVE, BLMOVE, RPOPLPUSH, BRPOPLPUSH. Returns the element.
    Move { from: End, to: End },
    /// LMOVEM and BLMOVEM. Returns the elements in their order at the destination. With `exactly`, it moves `count`
    /// elements or none. With `one_by_one`, their order is reversed if `from` and `to` are the same end.
    MoveMany { from: End, to: End, count: u64, exactly: bool, one_by_one: bool },
    /// LSET. A negative position counts from the tail.
    Set { index: i64, element: Bytes },
    /// LINSERT BEFORE or AFTER. Returns the new length, or -1 without the pivot.
    Insert { before: bool, pivot: Bytes, element: Bytes },
    /// LREM. Removes the first `count` elements that equal `element`, the last ones if `count` is negative, or all if
    /// it is 0. Returns their number.
    Remove { count: i64, element: Bytes },
    /// LTRIM.
    Trim { start: i64, end: i64 },
}

impl ListEdit {
    /// Whether it may add data, and so is refused on a full disk.
    pub fn grows(&self) -> bool {
        match self {
            ListEdit::Push { .. } | ListEdit::Set { .. } | ListEdit::Insert { .. } => true,
            ListEdit::Pop { .. } | ListEdit::PopAny { .. } => false,
            // Moving elements adds no data.
            ListEdit::Move { .. } | ListEdit::MoveMany { .. } => false,
            ListEdit::Remove { .. } | ListEdit::Trim { .. } => false,
        }
    }

    /// The approximate size of its arguments in bytes.
    pub fn weight(&self) -> usize {
        match self {
            ListEdit::Push { elements, .. } => elements.iter().map(|element| element.len() + 8).sum(),
            ListEdit::Set { element, .. } | ListEdit::Remove { element, .. } => element.len(),
            ListEdit::Insert { pivot, element, .. } => pivot.len() + element.len(),
            ListEdit::Pop { .. }
            | ListEdit::PopAny { .. }
            | ListEdit::Move { .. }
            | ListEdit::MoveMany { .. }
            | ListEdit::Trim { .. } => 0,
        }
    }

    #[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
    pub(super) fn cost(&self) -> Cost {
        let cost = Cost::new(self.weight(), self.grows());
        match self {
            Self::Pop { .. } | Self::PopAny { .. } => cost.consuming(true),
            Self::Move { .. } | Self::MoveMany { .. } => cost.needing_memory(true),
            Self::Push { .. }
            | Self::Set { .. }
            | Self::Insert { .. }
            | Self::Remove { .. }
            | Self::Trim { .. } => cost,
        }
    }
}

/// A read of one list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum ListQuery {
    /// LRANGE.
    Range { start: i64, end: i64 },
    /// LLEN.
    Length,
    /// LINDEX.
    Index { index: i64 },
    /// LPOS. `rank` selects the first match to return, and counts from the tail if negative. With `count`, the reply
    /// is a list, and 0 means all matches. `compared_max` limits the elements examined, and 0 means no limit.
    Position { element: Bytes, rank: i64, count: Option<u64>, compared_max: u64 },
}
