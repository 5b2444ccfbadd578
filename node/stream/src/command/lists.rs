//! What can be asked of lists.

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

/// A change of lists. Its keys stand beside it, in the order of the command's arguments. Positions of variants are
/// permanent.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum ListEdit {
    /// LPUSH, RPUSH, LPUSHX, RPUSHX. Answers the new length.
    Push { end: End, elements: Vec<Bytes>, only_if_present: bool },
    /// LPOP, RPOP. Answers the element, or with a count a list of them.
    Pop { end: End, count: Option<u64> },
    /// BLPOP, BRPOP; with a count LMPOP, BLMPOP. Answers the first key that holds a list, and what was taken from there.
    PopAny { end: End, count: Option<u64> },
    /// LMOVE, BLMOVE, RPOPLPUSH, BRPOPLPUSH. Answers the element.
    Move { from: End, to: End },
    /// LMOVEM, BLMOVEM. Answers the elements as they lie at their new place. `exactly`: all of `count` or none;
    /// `one_by_one`: where both ends are the same, the order turns.
    MoveMany { from: End, to: End, count: u64, exactly: bool, one_by_one: bool },
    /// LSET. A negative position counts from the tail.
    Set { index: i64, element: Bytes },
    /// LINSERT BEFORE or AFTER. Answers the new length, or -1 without the pivot.
    Insert { before: bool, pivot: Bytes, element: Bytes },
    /// LREM: the first that equal `element`, with a negative count the last, with 0 all. Answers how many.
    Remove { count: i64, element: Bytes },
    /// LTRIM.
    Trim { start: i64, end: i64 },
}

impl ListEdit {
    /// Whether it may add data: refused on a full disk.
    pub fn grows(&self) -> bool {
        match self {
            ListEdit::Push { .. } | ListEdit::Set { .. } | ListEdit::Insert { .. } => true,
            ListEdit::Pop { .. } | ListEdit::PopAny { .. } => false,
            // What lies elsewhere afterwards takes no more room.
            ListEdit::Move { .. } | ListEdit::MoveMany { .. } => false,
            ListEdit::Remove { .. } | ListEdit::Trim { .. } => false,
        }
    }

    /// Bytes of its arguments, roughly.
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

/// A look at one list.
#[derive(Debug, Clone, PartialEq, Serialize, Deserialize)]
#[expect(missing_docs, reason = "a variant's line says what its fields are")]
pub enum ListQuery {
    /// LRANGE.
    Range { start: i64, end: i64 },
    /// LLEN.
    Length,
    /// LINDEX.
    Index { index: i64 },
    /// LPOS. `rank`: the first match that counts, negative from the tail; `count`: the answer is a list, of all for 0;
    /// `compared_max`: elements looked at, 0 for all.
    Position { element: Bytes, rank: i64, count: Option<u64>, compared_max: u64 },
}
