//! XACK: take rows out of the PEL.

use crate::command::{Key, Rule};
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

impl Machine {
    /// Without key or group the answer is 0 before the ids are looked at; with them one bad id fails all.
    pub(crate) fn xack(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        group: &Bytes,
        ids: &[Bytes],
    ) -> Result<Reply, Refusal> {
        let Some(stream) = self.keyspace.stream(key)?.filter(|stream| stream.groups.contains_key(group))
        else {
            return Ok(Reply::Int(0));
        };
        let settles = stream.delivery.is_some();
        let ids: Result<Vec<EntryId>, _> = ids.iter().map(|id| EntryId::parse(id, 0)).collect();
        let mut ids = ids.map_err(|_| Refusal::bad_id())?;
        // The original rules also examine the IDs that were not pending.
        let keeps_all = !self.rules.has(Rule::AckFinishesOnlyPending);
        let acked = self.change_group(key, group, |_, group| {
            let before = group.pending.len();
            ids.retain(|id| group.remove_pending(*id).is_some() || keeps_all);
            before - group.pending.len()
        });
        if settles {
            self.settle_groups(unit, key, &ids);
        }
        Ok(int(acked.unwrap_or(0)))
    }
}
