//! XDELEX and XACKDEL: delete entries with the options KEEPREF, DELREF or ACKED. The reply has one code per ID.

use super::queue_change::QueueChange;
use crate::command::{Key, Refs, Rule};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply};
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xdelex(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        refs: Refs,
        ids: &[EntryId],
    ) -> Result<Reply, Refusal> {
        self.keyspace.stream(key)?;
        let codes = self.change_queue(unit, key, |stream, _| {
            let codes = Vec::from_iter(ids.iter().map(|id| stream.delete_with_refs(*id, refs)));
            (codes, QueueChange::GROUPS.with_deleted(ids))
        });
        Ok(reply_per_id(unit, key, ids.len(), codes))
    }

    /// If the key or group does not exist, the reply is -1 for each ID.
    pub(crate) fn xackdel(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        group: &Bytes,
        refs: Refs,
        ids: &[Bytes],
    ) -> Result<Reply, Refusal> {
        let Some(ids) = self.acknowledged_ids(key, group, ids)? else {
            return Ok(reply_per_id(unit, key, ids.len(), None));
        };
        let finishes_kept = self.rules.has(Rule::AckDelFinishesKept);
        let codes = self.change_queue(unit, key, |stream, _| {
            let mut codes = Vec::with_capacity(ids.len());
            let mut kept = Vec::new();
            for &id in &ids {
                let was_pending = stream.change_group(group, |_, group| group.finish(id)) == Some(true);
                // An acknowledged entry reports 1 instead of -1 even if it had already been deleted.
                let code = if was_pending { stream.delete_with_refs(id, refs).abs() } else { -1 };
                // Code 2 means that the entry is kept, because another group needs it.
                if code == 2 && finishes_kept {
                    kept.push(id);
                }
                codes.push(code);
            }
            (codes, QueueChange::finished(kept).with_deleted(&ids))
        });
        Ok(reply_per_id(unit, key, ids.len(), codes))
    }
}

/// Builds the reply from the code of each ID, and emits the `xdel` event if any code is 1. Without `codes`, every ID
/// gets -1.
fn reply_per_id(unit: &mut Unit, key: &Key, ids: usize, codes: Option<Vec<i64>>) -> Reply {
    let codes = codes.unwrap_or_else(|| alloc::vec![-1; ids]);
    if codes.contains(&1) {
        unit.event(EventClass::Stream, "xdel", key);
    }
    Reply::Array(codes.into_iter().map(Reply::Int).collect())
}
