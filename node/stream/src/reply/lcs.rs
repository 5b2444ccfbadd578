//! LCS: the longest common subsequence of two strings.

use super::{Refusal, Reply, int};
use crate::command::CommonPart;
use crate::values::StringValue;
use alloc::{string::ToString, vec, vec::Vec};
use bytes::Bytes;

/// Two strings to compare. That takes quadratic time, so it is done when the reply is sent.
#[derive(Debug, Clone, PartialEq)]
pub struct Lcs {
    pub(crate) first: StringValue,
    pub(crate) second: StringValue,
    pub(crate) want: CommonPart,
}

/// The most memory that Redis would allow for the comparison, at four bytes per pair of positions.
const MEMORY_MAX: u64 = 512 << 20;

/// Where a piece of the subsequence begins in both strings, and its length.
type Piece = (usize, usize, usize);

impl Lcs {
    /// Upper bound on the length of the subsequence.
    pub(crate) fn len_max(&self) -> usize {
        self.first.len().min(self.second.len())
    }

    /// The reply.
    pub fn reply(&self) -> Reply {
        let cells = (self.first.len() as u64 + 1).saturating_mul(self.second.len() as u64 + 1);
        if cells.saturating_mul(4) > MEMORY_MAX {
            let text = "ERR Insufficient memory, transient memory for LCS exceeds proto-max-bulk-len";
            return Reply::Error(Refusal::Text(text.to_string()));
        }
        let pieces = self.pieces();
        let length = pieces.iter().map(|(.., length)| *length as u64).sum();
        match self.want {
            CommonPart::Length => int(length),
            CommonPart::Text => {
                let first = self.first.to_bytes();
                let text = pieces.iter().rev().flat_map(|(at, _, length)| &first[*at..at + length]);
                Reply::Bulk(text.copied().collect())
            }
            CommonPart::Places { min_len, with_len } => {
                let range = |at: usize, length: usize| {
                    Reply::Array(vec![int(at as u64), int((at + length - 1) as u64)])
                };
                let shown = |(first, second, length): Piece| {
                    let mut place = vec![range(first, length), range(second, length)];
                    place.extend(with_len.then(|| int(length as u64)));
                    Reply::Array(place)
                };
                let long = pieces.into_iter().filter(|(.., length)| *length as u64 >= min_len);
                let name = |name: &'static str| Reply::Bulk(Bytes::from_static(name.as_bytes()));
                let matches = Reply::Array(long.map(shown).collect());
                Reply::Map(vec![(name("matches"), matches), (name("len"), int(length))])
            }
        }
    }

    /// The pieces of the subsequence, last first. If several subsequences are equally long, this picks the same one
    /// as Redis.
    fn pieces(&self) -> Vec<Piece> {
        if self.len_max() == 0 {
            return Vec::new();
        }
        let (left, right) = (self.first.to_bytes(), self.second.to_bytes());
        let width = self.second.len();
        // One bit per pair of positions: whether the best path continues in the first string or in the second.
        let mut turns = vec![0u64; (self.first.len() * width).div_ceil(64)];
        // `MEMORY_MAX` keeps the shorter string below 12,000 bytes.
        let mut above = vec![0u16; width + 1];
        let mut row = above.clone();
        for (i, a) in left.iter().enumerate() {
            for (j, b) in right.iter().enumerate() {
                row[j + 1] = if a == b { above[j] + 1 } else { above[j + 1].max(row[j]) };
                let cell = i * width + j;
                turns[cell / 64] |= u64::from(above[j + 1] > row[j]) << (cell % 64);
            }
            core::mem::swap(&mut above, &mut row);
        }
        let mut pieces: Vec<Piece> = Vec::new();
        let (mut i, mut j) = (self.first.len(), width);
        while i > 0 && j > 0 {
            let cell = (i - 1) * width + j - 1;
            if left[i - 1] == right[j - 1] {
                match pieces.last_mut() {
                    Some((first, second, length)) if (*first, *second) == (i, j) => {
                        (*first, *second, *length) = (i - 1, j - 1, *length + 1);
                    }
                    _ => pieces.push((i - 1, j - 1, 1)),
                }
                (i, j) = (i - 1, j - 1);
            } else if turns[cell / 64] >> (cell % 64) & 1 == 1 {
                i -= 1;
            } else {
                j -= 1;
            }
        }
        pieces
    }
}
