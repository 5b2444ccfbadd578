//! Queries that the planted bugs use to find the parts of the state that they damage.

use bytes::Bytes;
use weir_stream::delivery::DeliveryQuery;
use weir_stream::{EntryId, Key, Machine, PendingRange, Query, Reply};

/// The tokens of a stream's waiting timers.
pub(super) fn timer_tokens(machine: &Machine, key: &Key) -> Vec<Bytes> {
    let query = Query::Delivery(DeliveryQuery::Timers { key: key.clone(), from_ms: 0, count: u64::MAX });
    let Reply::Array(rows) = machine.query_as_logged(machine.last_stamp_ms(), &query) else {
        return Vec::new();
    };
    let token = |row: Reply| match row {
        Reply::Array(row) => match &row[..] {
            [Reply::Bulk(token), ..] => Some(token.clone()),
            _ => None,
        },
        _ => None,
    };
    rows.into_iter().filter_map(token).collect()
}

pub(super) fn groups_of(machine: &Machine, key: &Key) -> Vec<Key> {
    let streams = machine.stream_stats(0, None, usize::MAX);
    let of_key = streams.into_iter().filter(|(name, _)| name == key);
    of_key.flat_map(|(_, stats)| stats.groups.into_iter().map(|group| group.name)).collect()
}

/// Returns the IDs of a group's pending entries that were released and have no owner.
pub(super) fn released(machine: &Machine, key: &Key, group: &Key) -> Vec<Bytes> {
    let all = PendingRange {
        min_idle_ms: 0,
        start: EntryId::MIN,
        end: EntryId::MAX,
        count: u64::MAX,
        consumer: None,
    };
    let query = Query::Xpending { key: key.clone(), group: group.clone(), range: Some(all) };
    let Reply::Array(rows) = machine.query_as_logged(machine.last_stamp_ms(), &query) else {
        return Vec::new();
    };
    let id = |row: Reply| match row {
        Reply::Array(row) => match &row[..] {
            [Reply::Id(id), Reply::Bulk(owner), ..] if owner.is_empty() => Some(Bytes::from(id.to_string())),
            _ => None,
        },
        _ => None,
    };
    rows.into_iter().filter_map(id).collect()
}

/// Whether XINFO STREAM has the field `counter`, with a value other than 0.
pub(super) fn has_counter(machine: &Machine, key: &Key, counter: &str) -> bool {
    let query = Query::XinfoStream { key: key.clone(), full: None };
    let Reply::Map(fields) = machine.query_as_logged(machine.last_stamp_ms(), &query) else { return false };
    let wanted = |name: &Reply| matches!(name, Reply::Bulk(name) if name.as_ref() == counter.as_bytes());
    fields.iter().any(|(name, count)| wanted(name) && *count != Reply::Int(0))
}
