//! XINFO FLOW and XINFO KEYS.

use super::delivery::map;
use crate::command::Key;
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, int};
use crate::stream::{Group, KeyOrder, KeyReport, shortened};
use alloc::{vec, vec::Vec};
use bytes::Bytes;

impl Machine {
    pub(super) fn show_flow(&self, key: &Key, group: &Bytes) -> Result<Reply, Refusal> {
        let (stream, group) = self.group(key, group)?;
        let stats = group.flow().map(|flow| flow.stats()).unwrap_or_default();
        let until_ms = Some(stats.paused_until_ms).filter(|ms| (1..u64::MAX).contains(ms));
        let mut fields = vec![
            ("paused", int((stats.paused_until_ms > 0).into())),
            ("paused-until", until_ms.map_or(Reply::NilBulk, int)),
            ("throttled", int(stats.is_throttled.into())),
            ("indexing", int(group.needs_admission(&stream.entries).into())),
            ("queued", int(stats.queued)),
            ("keys", int(stats.keys)),
            ("ready-keys", int(stats.ready_keys)),
            ("paused-keys", int(stats.paused_keys)),
            ("throttled-keys", int(stats.throttled_keys)),
        ];
        if let Some(stats) = group.flow().and_then(|flow| flow.selection_stats()) {
            fields.push(("queued-by-priority", Reply::Array(stats.queued.map(int).into())));
            fields.push(("filtered", int(stats.filtered)));
        }
        let deferred = group.flow().map_or(0, |flow| flow.deferred());
        fields.extend((deferred > 0).then(|| ("deferred", int(deferred))));
        Ok(map(fields))
    }

    pub(super) fn list_keys(
        &self,
        now_ms: u64,
        (key, group): (&Key, &Bytes),
        order: KeyOrder,
        count: u64,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let (_, group) = self.group(key, group)?;
        let keys = group.list_keys(order, usize::try_from(count).unwrap_or(usize::MAX), now_ms);
        Ok(key_rows(group, keys, now_ms, meter))
    }

    /// Replies as [`Machine::list_keys`] does, with the row of the ordering key `value` or with none.
    pub(super) fn show_key(
        &self,
        now_ms: u64,
        (key, group): (&Key, &Bytes),
        value: &[u8],
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let (_, group) = self.group(key, group)?;
        Ok(key_rows(group, Vec::from_iter(group.look_up_key(&shortened(value), now_ms)), now_ms, meter))
    }
}

fn key_rows(group: &Group, keys: Vec<KeyReport<'_>>, now_ms: u64, meter: &ReplyMeter) -> Reply {
    let has_priorities = group.flow().is_some_and(|flow| flow.selection().priority_field.is_some());
    let rows = keys.into_iter().map_while(|key| {
        let owned = key.row.filter(|row| !row.is_released());
        let mut fields = vec![
            ("key", key.name.map_or(Some(Reply::NilBulk), |name| meter.bulk(name))?),
            ("backlog", int(key.backlog)),
            ("pending", int(key.pending)),
            ("id", key.oldest.map_or(Reply::NilBulk, Reply::Id)),
            ("owner", owned.map_or(Reply::NilBulk, |row| Reply::Bulk(group.owner_of(row)))),
            ("age", int(key.oldest.map_or(0, |id| now_ms.saturating_sub(id.ms)))),
            ("reason", Reply::Bulk(key.reason.into())),
            ("until", key.until_ms.map_or(Reply::NilBulk, int)),
        ];
        fields.extend(
            has_priorities
                .then(|| ("priority", key.priority.map_or(Reply::NilBulk, |level| int(level.into())))),
        );
        meter.add(2 * fields.len() * size_of::<Reply>()).then(|| map(fields))
    });
    Reply::Array(rows.collect())
}
