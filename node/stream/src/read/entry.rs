//! XINFO ENTRY: the state of one entry in one group.

use super::delivery::map;
use crate::command::Key;
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, bulk, int};
use crate::stream::{JobState, Part};
use alloc::vec;
use bytes::Bytes;
use weir_types::EntryId;

impl Machine {
    pub(super) fn show_entry(
        &self,
        now_ms: u64,
        (key, name): (&Key, &Bytes),
        id: EntryId,
    ) -> Result<Reply, Refusal> {
        let (stream, group) = self.group(key, name)?;
        let row = group.pending().get(id);
        let state = group.state_of(&stream.entries, id);
        let (owner, until_ms) = match state {
            JobState::Running { consumer, since_ms } => {
                (group.name_of(consumer).cloned(), group.lease_ms().map(|ms| since_ms.saturating_add(ms)))
            }
            _ => (None, state.backoff_until_ms(now_ms)),
        };
        let (ordering_key, priority) = group.index().map(|flow| flow.lane_of(id)).unwrap_or_default();
        let text = |text: Option<Bytes>| text.map_or(Reply::NilBulk, Reply::Bulk);
        let mut fields = vec![
            ("state", Reply::Bulk(state.name(self.rules).into())),
            ("owner", text(owner)),
            ("attempt", int(row.map_or(0, |row| row.deliveries))),
            ("until", until_ms.map_or(Reply::NilBulk, int)),
            ("key", text(ordering_key.map(Bytes::copy_from_slice))),
            ("priority", priority.map_or(Reply::NilBulk, |priority| int(priority.into()))),
            ("error", text(group.error_of(id).cloned())),
        ];
        fields.extend(group.attempt_start_ms(id).map(|ms| ("started", int(ms))));
        let record = stream.records().and_then(|records| records.of_entry(name, id));
        let record = record.or_else(|| stream.orphan_at(name, id, self.rules).filter(|_| row.is_none()));
        fields.extend(record.map(|(_, record)| ("job", bulk(record.part(Part::Id)))));
        Ok(map(fields))
    }
}
