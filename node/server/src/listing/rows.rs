//! Builds and orders the rows of a listing.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use weir_admin::{
    GroupRow, GroupWork, JobTimes, Name, RecordHealth, Removals, Split, SplitAt, StreamOrder, StreamQuery,
    StreamRow, TimeHistogram,
};
use weir_shard::metrics::{GroupTimes, JOB_BOUNDS_MS, JobHistogram};
use weir_stream::{EntryId, GroupSummary, StreamSummary};

/// Longer keys are cut, and so are the group names of a single stream.
pub(super) const NAME_BYTES_MAX: usize = 1024;
const LISTED_GROUP_NAME_BYTES_MAX: usize = 256;
const LISTED_GROUPS_MAX: usize = 5;
const DETAILED_GROUPS_MAX: usize = 1000;
/// Lags are recounted only if the number of entries times the number of groups is at most this. Counting visits blocks,
/// not entries.
const RECOUNTED_ENTRIES_MAX: u64 = 1_000_000_000;

/// Keeps the `limit` smallest items.
pub(super) struct Smallest<T> {
    heap: BinaryHeap<T>,
    limit: usize,
}

impl<T: Ord> Smallest<T> {
    pub(super) fn new(limit: usize) -> Self {
        Smallest { heap: BinaryHeap::new(), limit }
    }

    pub(super) fn offer(&mut self, item: T) {
        if self.heap.len() < self.limit {
            self.heap.push(item);
        } else if let Some(mut largest) = self.heap.peek_mut().filter(|largest| item < **largest) {
            *largest = item;
        }
    }

    pub(super) fn into_sorted(self) -> Vec<T> {
        self.heap.into_sorted_vec()
    }
}

/// A row's place in a listing. It depends only on the part of the key that is sent, so all nodes agree on it.
pub(super) type Rank<'a> = (Option<(Reverse<u64>, u8)>, &'a [u8], u8, u32);

pub(super) fn rank<'a>(order: StreamOrder, row: &StreamRow, key: &'a [u8]) -> Rank<'a> {
    let value = order.value(row).map(|value| (Reverse(value), row.db));
    (value, &key[..key.len().min(NAME_BYTES_MAX)], row.db, row.shard)
}

/// A row with only its numbers, which needs no allocation.
pub(super) fn measure(stream: StreamSummary<'_>, db: u8, shard: u32, now_ms: u64) -> StreamRow {
    let mut row = StreamRow {
        db,
        shard,
        length: stream.length(),
        entries_added: stream.entries_added(),
        memory_bytes: stream.memory_bytes(),
        disk_bytes: stream.disk_bytes(),
        lag: if stream.awaits_group() { stream.length() } else { 0 },
        ..StreamRow::default()
    };
    for group in stream.groups() {
        row.group_count += 1;
        row.consumers += group.consumers;
        row.lag = row.lag.saturating_add(group.lag);
        row.pending += group.pending;
        row.oldest_pending_ms = row.oldest_pending_ms.max(oldest_pending_ms(&group, now_ms));
    }
    row.backlog = row.lag.saturating_add(row.pending);
    row
}

/// Adds the names and the groups to a row from [`measure`].
pub(super) fn complete(
    row: StreamRow,
    stream: StreamSummary<'_>,
    query: &StreamQuery,
    now_ms: u64,
) -> StreamRow {
    let detailed = query.key.is_some();
    let split_id = query.split.map(|split| match split {
        SplitAt::Id(ms, sequence) => EntryId::new(ms, sequence),
        SplitAt::Newest(0) => stream.last_id().next().unwrap_or(EntryId::MAX),
        SplitAt::Newest(count) => stream.nth_newest(count).unwrap_or(EntryId::MIN),
    });
    let (groups_max, name_bytes_max) = match detailed {
        true => (DETAILED_GROUPS_MAX, NAME_BYTES_MAX),
        false => (LISTED_GROUPS_MAX, LISTED_GROUP_NAME_BYTES_MAX),
    };
    let mut all: Vec<_> = stream.groups().collect();
    // A preview needs true counts, but a client can set the counter that the lag is derived from.
    if split_id.is_some() && stream.length().saturating_mul(all.len() as u64) <= RECOUNTED_ENTRIES_MAX {
        for group in &mut all {
            let next = group.last_delivered_id.next();
            group.lag = next.map_or(0, |next| stream.length() - stream.entries_before(next));
            // With keys, some entries after the position may have been delivered.
            let flow = stream.group_view(group.name).and_then(|view| view.flow_stats());
            group.lag_exact = flow.is_none_or(|flow| flow.queued == 0);
        }
    }
    let details = detailed.then(|| stream.details(now_ms, all.len()).groups);
    let mut largest = Smallest::new(groups_max);
    for (at, group) in all.iter().enumerate() {
        largest.offer((Reverse(group.lag.saturating_add(group.pending)), at));
    }
    let group_row = |(_, at): (_, usize)| {
        let group = &all[at];
        let (name, name_bytes) = cut(group.name, name_bytes_max);
        GroupRow {
            name,
            name_bytes,
            consumers: group.consumers,
            lag: group.lag,
            lag_exact: group.lag_exact,
            pending: group.pending,
            oldest_pending_ms: oldest_pending_ms(group, now_ms),
            pending_older: details.as_ref().map(|details| details[at].pending_older),
            pending_before: split_id.map(|id| stream.pending_before(group.name, id)),
            last_delivered_id: group.last_delivered_id.to_string(),
        }
    };
    let groups = largest.into_sorted().into_iter().map(group_row).collect();
    let (key, key_bytes) = cut(stream.key(), NAME_BYTES_MAX);
    let split = split_id.map(|id| Split { id: id.to_string(), entries_before: stream.entries_before(id) });
    let records = record_health(stream, now_ms);
    StreamRow { key, key_bytes, last_id: stream.last_id().to_string(), groups, split, records, ..row }
}

/// The jobs of the row's groups that have a policy. They are examined only if the query names the key; the history
/// needs just the counters.
pub(super) fn work(
    row: &StreamRow,
    stream: StreamSummary<'_>,
    query: &StreamQuery,
    times_of: impl Fn(&[u8]) -> GroupTimes,
    now_ms: u64,
) -> Vec<GroupWork> {
    let detailed = query.key.is_some();
    let work = |listed: &GroupRow| {
        let group = stream.group_view(&listed.name.0).filter(|_| listed.name_bytes.is_none())?;
        let stats = group.policy_stats()?;
        Some(GroupWork {
            db: row.db,
            key: row.key.clone(),
            group: listed.name.clone(),
            ready: if detailed { group.ready(listed.lag, now_ms) } else { 0 },
            failing: if detailed { group.failing() } else { 0 },
            redelivered: stats.redelivered,
            waits_for_memory: listed.lag > 0 && group.waits_for_memory(),
            last_loss_ms: group.last_loss_ms(),
            times: (detailed && group.has_issued_receipts()).then(|| job_times(&times_of(group.name()))),
            removals: Removals {
                dead_lettered: stats.dead_lettered,
                dropped: stats.dropped,
                lost: group.lost(),
                filtered: group.selection_stats().map_or(0, |stats| stats.filtered),
            },
        })
    };
    row.groups.iter().filter_map(work).collect()
}

fn job_times(times: &GroupTimes) -> JobTimes {
    let [waiting, running] = [times.waiting, times.running]
        .map(|JobHistogram { counts, sum_ms }| TimeHistogram { counts: counts.to_vec(), sum_ms });
    JobTimes { bounds_ms: JOB_BOUNDS_MS.to_vec(), waiting, running }
}

fn record_health(stream: StreamSummary<'_>, now_ms: u64) -> Option<RecordHealth> {
    let stats = stream.record_stats()?;
    let [_, _, _, expired, dropped] = stats.totals;
    Some(RecordHealth {
        expired,
        last_expired_ms: stats.last_expired_ms,
        dropped,
        last_dropped_ms: stats.last_dropped_ms,
        overdue_ms: stats.next_due_ms.map_or(0, |at| now_ms.saturating_sub(at)),
    })
}

fn oldest_pending_ms(group: &GroupSummary<'_>, now_ms: u64) -> Option<u64> {
    group.oldest_delivery_ms.map(|delivered_ms| now_ms.saturating_sub(delivered_ms))
}

/// The start of a name, and its full length if that is more.
fn cut(name: &[u8], bytes_max: usize) -> (Name, Option<u64>) {
    (Name::from(&name[..name.len().min(bytes_max)]), (name.len() > bytes_max).then_some(name.len() as u64))
}
