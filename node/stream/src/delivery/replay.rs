//! XGROUP REPLAY: gives a finished entry to one group again, whether or not the stream still has it.

use crate::command::Key;
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::write::QueueChange;
use bytes::Bytes;
use weir_types::EntryId;

const NO_POLICY: &str = "ERR XGROUP REPLAY needs a group with a policy: set one with XGROUP POLICY";
const UNUSED_ID: &str = "ERR the stream has not reached this ID: append the entry with XADD instead";

impl Machine {
    pub(super) fn replay(
        &mut self,
        unit: &mut Unit,
        (key, name): (&Key, &Bytes),
        id: EntryId,
        fields: &[Bytes],
    ) -> Result<Reply, Refusal> {
        let (stream, group) = self.group(key, name)?;
        if group.policy().is_none() {
            return Err(Refusal::Text(NO_POLICY.into()));
        }
        if id > stream.entries.last_id {
            return Err(Refusal::Text(UNUSED_ID.into()));
        }
        let record = stream.records().and_then(|records| records.of_entry(name, id));
        if record.is_some_and(|(_, record)| record.has_expired(unit.now_ms)) {
            return Ok(Reply::Int(0));
        }
        let ids = [id];
        let replayed = self.change_group(unit, key, name, |entries, group, unit| {
            (group.replay(entries, id, fields, unit.now_ms), QueueChange::ATTEMPTS.with_returned(Some(&ids)))
        });
        unit.wake(key);
        Ok(Reply::Int(replayed.unwrap_or(false).into()))
    }
}
