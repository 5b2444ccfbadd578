//! XDEL: marks entries as deleted. They stay in the pending lists, unless they are waiting for a retry or are
//! exhausted under a group's policy.

use super::queue_change::QueueChange;
use crate::command::Key;
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xdel(&mut self, unit: &mut Unit, key: &Key, ids: &[EntryId]) -> Result<Reply, Refusal> {
        if self.keyspace.stream(key)?.is_none() {
            return Ok(Reply::Int(0));
        }
        let deleted = self.change_queue(unit, key, |stream, unit| {
            let deleted = ids.iter().filter(|id| stream.entries.delete(**id)).count() as u64;
            if deleted == 0 {
                return (0, QueueChange::NOTHING);
            }
            unit.event(EventClass::Stream, "xdel", key);
            (deleted, QueueChange::NOTHING.with_deleted(ids))
        });
        Ok(int(deleted.unwrap_or(0)))
    }
}
