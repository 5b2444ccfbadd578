//! Finds the dead-letter streams of a listed stream.

use super::filter::Filter;
use super::rows::NAME_BYTES_MAX;
use bytes::Bytes;
use weir_admin::DeadLetterStream;
use weir_admin::dlq::default_key;
use weir_stream::delivery::DeliveryQuery;
use weir_stream::{Machine, Query, Reply, StreamSummary};

/// The most groups whose policies are read per stream, and the most streams that a row names.
const GROUPS_MAX: usize = 100;
const TARGETS_MAX: usize = 5;

/// Returns the dead-letter streams that the stream's policies name, and the Rust worker's default one. Leaves out those
/// that are empty or that the user may not read.
pub(super) fn of(
    stream: StreamSummary<'_>,
    machine: &Machine,
    now_ms: u64,
    filter: &mut Filter<'_>,
) -> Vec<DeadLetterStream> {
    let with_policy = stream.group_views().take(GROUPS_MAX).filter(|group| group.policy_stats().is_some());
    let named = with_policy.filter_map(|group| in_policy(machine, now_ms, stream.key(), group.name()));
    let mut found: Vec<DeadLetterStream> = Vec::new();
    if stream.key().len() > NAME_BYTES_MAX {
        return found;
    }
    for key in named.chain([default_key(stream.key()).into()]) {
        let length = machine.stream_summary(&key).map_or(0, |target| target.length());
        let fits = found.len() < TARGETS_MAX && key.len() <= NAME_BYTES_MAX;
        if length > 0 && fits && found.iter().all(|known| known.key.0 != key) && filter.may_read(&key) {
            found.push(DeadLetterStream { key: key[..].into(), length });
        }
    }
    found
}

fn in_policy(machine: &Machine, now_ms: u64, key: &[u8], group: &[u8]) -> Option<Bytes> {
    let (key, group) = (Bytes::copy_from_slice(key), Bytes::copy_from_slice(group));
    let query = Query::Delivery(DeliveryQuery::Policy { key, group, with_stats: false });
    let Reply::Map(fields) = machine.query_as_logged(now_ms, &query) else { return None };
    fields.into_iter().find_map(|field| match field {
        (Reply::Bulk(name), Reply::Bulk(target)) if name == "deadletter" => Some(target),
        _ => None,
    })
}
