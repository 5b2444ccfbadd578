//! Trims with ACKED before [`Rule::AckedTrimPassesHeld`](crate::command::Rule::AckedTrimPassesHeld).

use crate::cold::PieceRef;
use crate::command::{Trim, TrimTo};
use crate::stream::Stream;
use alloc::vec::Vec;
use weir_types::EntryId;

/// The maximum number of entries that one trim examines.
const LOOKS_MAX: usize = 16_384;

impl Stream {
    /// Like [`Stream::take_trimmable`], but always starts at the front, and stops at the first entry that a group has not
    /// delivered.
    pub(crate) fn trimmable_at_front(&self, trim: &Trim, most: u64) -> Vec<EntryId> {
        let mut free = Vec::new();
        let Some(reached) = self.groups.iter().map(|(_, group)| group.position(&self.entries)).min() else {
            return free;
        };
        let mut looks = LOOKS_MAX;
        let mut left = self.entries.len;
        for block in self.entries.pieces().flat_map(PieceRef::blocks) {
            let whole = match trim.to {
                TrimTo::MaxLen(max) => left.saturating_sub(block.live()) >= max,
                TrimTo::MinId(min) => block.last() < min,
            };
            if trim.approximate && !whole {
                break;
            }
            left = left.saturating_sub(block.live());
            for id in block.entries().map(|entry| entry.id()) {
                let wanted = match trim.to {
                    TrimTo::MaxLen(_) => true,
                    TrimTo::MinId(min) => id < min,
                };
                if !wanted || id > reached || looks == 0 || free.len() as u64 >= most {
                    return free;
                }
                looks -= 1;
                if !self.is_held(id) {
                    free.push(id);
                }
            }
        }
        free
    }
}
