//! XINFO FLOW and XINFO KEYS.

use super::delivery::map;
use crate::command::Key;
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, int};
use alloc::vec;
use bytes::Bytes;

impl Machine {
    pub(super) fn show_flow(&self, key: &Key, group: &Bytes) -> Result<Reply, Refusal> {
        let (stream, group) = self.group(key, group)?;
        let stats = group.flow.as_ref().map(|flow| flow.stats()).unwrap_or_default();
        let until_ms = Some(stats.paused_until_ms).filter(|ms| (1..u64::MAX).contains(ms));
        Ok(map(vec![
            ("paused", int((stats.paused_until_ms > 0).into())),
            ("paused-until", until_ms.map_or(Reply::NilBulk, int)),
            ("throttled", int(stats.is_throttled.into())),
            ("indexing", int(group.needs_admission(&stream.entries).into())),
            ("queued", int(stats.queued)),
            ("keys", int(stats.keys)),
            ("ready-keys", int(stats.ready_keys)),
            ("paused-keys", int(stats.paused_keys)),
            ("throttled-keys", int(stats.throttled_keys)),
        ]))
    }

    pub(super) fn list_keys(
        &self,
        now_ms: u64,
        (key, group): (&Key, &Bytes),
        count: u64,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let (_, group) = self.group(key, group)?;
        let keys = group.longest_waiting(usize::try_from(count).unwrap_or(usize::MAX), now_ms);
        let rows = keys.into_iter().map_while(|key| {
            let owned = key.row.filter(|row| !row.is_released());
            let fields = vec![
                ("key", key.name.map_or(Some(Reply::NilBulk), |name| meter.bulk(name))?),
                ("backlog", int(key.backlog)),
                ("pending", int(key.pending)),
                ("id", key.oldest.map_or(Reply::NilBulk, Reply::Id)),
                ("owner", owned.map_or(Reply::NilBulk, |row| Reply::Bulk(group.name_of(row.owner)))),
                ("age", int(key.oldest.map_or(0, |id| now_ms.saturating_sub(id.ms)))),
                ("reason", Reply::Bulk(key.reason.into())),
                ("until", key.until_ms.map_or(Reply::NilBulk, int)),
            ];
            meter.add(2 * fields.len() * size_of::<Reply>()).then(|| map(fields))
        });
        Ok(Reply::Array(rows.collect()))
    }
}
