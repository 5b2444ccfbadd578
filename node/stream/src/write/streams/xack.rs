//! XACK: removes entries from a group's pending entries list (PEL).

use super::queue_change::QueueChange;
use crate::command::Key;
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xack(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        name: &Bytes,
        ids: &[Bytes],
    ) -> Result<Reply, Refusal> {
        let Some(mut ids) = self.acknowledged_ids(key, name, ids)? else { return Ok(Reply::Int(0)) };
        let count = self.change_group(unit, key, name, |_, group, _| {
            group.finish_all(&mut ids);
            (ids.len() as u64, QueueChange::finished(ids))
        });
        Ok(int(count.unwrap_or(0)))
    }

    /// Parses the IDs of XACK or XACKDEL. One invalid ID fails the whole command. If the key or the group does not exist,
    /// the IDs are not parsed, and the result is `None`.
    pub(crate) fn acknowledged_ids(
        &self,
        key: &Key,
        name: &Bytes,
        ids: &[Bytes],
    ) -> Result<Option<Vec<EntryId>>, Refusal> {
        if !self.keyspace.stream(key)?.is_some_and(|stream| stream.groups.contains_key(name)) {
            return Ok(None);
        }
        let ids: Result<Vec<EntryId>, _> = ids.iter().map(|id| EntryId::parse(id, 0)).collect();
        ids.map(Some).map_err(|_| Refusal::bad_id())
    }
}
