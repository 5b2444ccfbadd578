//! Expresses the records of format level 8 in the form of level 7, for a standby or a digest of that level.

use super::level7;
use super::tag::{Level, Tag, id_of};
use crate::command::{FlowRecord, FlowTable, KeyLanes, PRIORITY_DEFAULT};
use crate::containers::{pack, unpack};
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

impl FlowRecord {
    /// Splits the rows of a ranked table into their form at level 7, and the priorities that differ from the default.
    /// Returns `None` if the rows are malformed.
    #[doc(hidden)]
    pub fn split_priorities(ranked_rows: &[u8]) -> Option<(Bytes, Vec<(EntryId, u8)>)> {
        let (mut rows, mut priorities, mut bytes) = (Vec::new(), Vec::new(), Vec::new());
        for row in unpack([0; 3], ranked_rows) {
            let tag = Tag::decode(row[2])?;
            rows.push([row[0], row[1], level7::encode_tag(tag)]);
            priorities.extend((tag.level != Level::DEFAULT).then(|| (id_of(row), tag.level.priority())));
        }
        rows.is_sorted().then(|| pack(&mut bytes, [0; 3], &rows))?;
        Some((bytes.into(), priorities))
    }

    /// Rewrites the record in the form of level 7. A record with priorities or a filter has no such form, and stays
    /// as it is.
    #[doc(hidden)]
    pub fn downgrade(&mut self) {
        if let Some(record) = self.downgraded() {
            *self = record;
        }
    }

    fn downgraded(&self) -> Option<FlowRecord> {
        let no_change = FlowRecord::RemoveKeys(Vec::new());
        let is_unranked = |key: &KeyLanes| key.lanes.iter().all(|lane| lane.priority == PRIORITY_DEFAULT);
        let unranked = |rows: &Bytes| {
            let (rows, priorities) = FlowRecord::split_priorities(rows)?;
            priorities.is_empty().then_some(rows)
        };
        match self {
            FlowRecord::Scheduler(state) if !state.selection.is_active() => Some(no_change),
            FlowRecord::Lanes(keys) if keys.iter().all(is_unranked) => {
                Some(FlowRecord::Keys(keys.iter().cloned().map(level7::key_record).collect()))
            }
            FlowRecord::Rows { table, removed, added } => {
                let table = match table {
                    FlowTable::RankedQueued => FlowTable::Queued,
                    FlowTable::RankedStarted => FlowTable::Started,
                    FlowTable::Grace => return Some(no_change),
                    _ => return None,
                };
                Some(FlowRecord::Rows { table, removed: unranked(removed)?, added: unranked(added)? })
            }
            _ => None,
        }
    }
}
