//! Compares the indexes of a pending list with its rows.

use super::{CHUNK_MAX, Chunk, PendingList, Place};
use crate::base::{Validity, require, same, same_rows};

impl PendingList {
    pub(crate) fn validate(&self) -> Validity {
        let mut rebuilt = PendingList::default();
        let mut previous = None;
        for (key, chunk) in self.chunks.iter() {
            require!((1..=CHUNK_MAX).contains(&chunk.rows.len()), "the chunk at {key} is empty or too long");
            require!(previous < Some(*key), "the chunk at {key} overlaps the one before it");
            for (id, _) in chunk.rows.iter() {
                require!(*key <= id && previous < Some(id), "the row of {id} is out of order");
                previous = Some(id);
            }
            let recounted = Chunk::new(chunk.rows.clone());
            let summary = |chunk: &Chunk| (chunk.oldest_ms, chunk.oldest, chunk.released);
            same("the summary of a chunk", summary(chunk), summary(&recounted))?;
            rebuilt.attach(*key, recounted);
        }
        same("the length of the pending list", self.len, rebuilt.len)?;
        same("the number of exhausted rows", self.exhausted, rebuilt.exhausted)?;
        same_rows("the index by owner", self.by_owner.iter(), rebuilt.by_owner.iter())?;
        same_rows("the index by age", self.by_age.iter(), rebuilt.by_age.iter())?;
        same_rows(
            "the index by place",
            self.released_from(Place::FIRST),
            rebuilt.released_from(Place::FIRST),
        )?;
        // The rebuilt index would hide two rows with one place.
        let released = self.iter().filter(|(_, row)| row.is_released()).count();
        same("the number of released rows", self.released.len(), released)
    }
}
