//! Combines the replies of several nodes into the reply of one server.

use super::request::Request;
use bytes::Bytes;
use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use weir_stream::Reply;

/// Merges the replies to `request`. `replies` has one entry per node that replied, and is not empty.
pub(super) fn replies(request: &Request, replies: Vec<Reply>, slowlog_max_len: usize) -> Reply {
    let sum = replies.iter().map(int).sum::<i64>();
    match request {
        Request::Channels(..) => Reply::Array(distinct(replies).into_iter().map(Reply::Bulk).collect()),
        Request::Patterns => Reply::Int(distinct(replies).len() as i64),
        Request::Subscribers(..) => subscribers(replies),
        Request::ListClients(_) => Reply::text(replies.iter().map(bytes).collect::<Vec<_>>().concat()),
        Request::KillClients(_) | Request::Unblock { .. } => Reply::Int(sum),
        Request::KillScripts => prefer(replies, |reply| *reply == Reply::Ok),
        Request::FunctionStats => {
            prefer(replies, |reply| field(reply, "running_script").is_some_and(|run| *run != Reply::NilBulk))
        }
        Request::SlowLog(count) => newest(replies, slowlog_max_len.min(*count), |entry| int_at(entry, 1)),
        Request::SlowLogLen => Reply::Int(sum.min(slowlog_max_len as i64)),
        Request::LatencyLatest => latest(replies),
        Request::LatencyHistory(_) => history(replies),
        Request::LatencyReset(_) => Reply::Int(replies.iter().map(int).max().unwrap_or(0)),
        Request::LatencyHistogram(_) => histograms(&replies),
        Request::AclLog(count) => {
            newest(replies, *count, |entry| field(entry, "timestamp-last-updated").map_or(0, int))
        }
        Request::ResetStatistics
        | Request::Pause { .. }
        | Request::Unpause
        | Request::SlowLogReset
        | Request::AclLogReset
        | Request::Save
        | Request::BackgroundSave => prefer(replies, |reply| matches!(reply, Reply::Error(_))),
        Request::PlainPort => {
            Reply::Array(replies.into_iter().filter(|url| *url != Reply::NilBulk).collect())
        }
        Request::Statistics
        | Request::StatisticsWithSlots
        | Request::FindScripts { .. }
        | Request::Monitor(_) => Reply::Array(replies),
    }
}

pub(super) fn int(reply: &Reply) -> i64 {
    if let Reply::Int(number) = reply { *number } else { 0 }
}

pub(super) fn items(reply: Reply) -> Vec<Reply> {
    if let Reply::Array(items) = reply { items } else { Vec::new() }
}

pub(super) fn bytes(reply: &Reply) -> Bytes {
    if let Reply::Bulk(bytes) = reply { bytes.clone() } else { Bytes::new() }
}

fn int_at(row: &Reply, at: usize) -> i64 {
    if let Reply::Array(items) = row { items.get(at).map_or(0, int) } else { 0 }
}

fn pairs(map: &Reply) -> &[(Reply, Reply)] {
    if let Reply::Map(pairs) = map { pairs } else { &[] }
}

fn field<'a>(map: &'a Reply, name: &str) -> Option<&'a Reply> {
    pairs(map).iter().find(|(key, _)| bytes(key) == name).map(|(_, value)| value)
}

/// The first reply that is `wanted`, or else the first of all.
fn prefer(replies: Vec<Reply>, wanted: impl Fn(&Reply) -> bool) -> Reply {
    let at = replies.iter().position(wanted).unwrap_or(0);
    replies.into_iter().nth(at).unwrap_or(Reply::NilBulk)
}

fn distinct(replies: Vec<Reply>) -> BTreeSet<Bytes> {
    replies.into_iter().flat_map(items).map(|name| bytes(&name)).collect()
}

/// Merges the replies to PUBSUB NUMSUB. Each has the same names, and each name is followed by its count.
fn subscribers(replies: Vec<Reply>) -> Reply {
    let total = replies.into_iter().map(items).reduce(|mut total, more| {
        for (total, more) in total.iter_mut().zip(&more) {
            if let Reply::Int(total) = total {
                *total += int(more);
            }
        }
        total
    });
    Reply::Array(total.unwrap_or_default())
}

fn newest(replies: Vec<Reply>, count: usize, time: impl Fn(&Reply) -> i64) -> Reply {
    let mut entries: Vec<Reply> = replies.into_iter().flat_map(items).collect();
    entries.sort_by_key(|entry| Reverse(time(entry)));
    entries.truncate(count);
    Reply::Array(entries)
}

/// Merges the replies to LATENCY LATEST. A row has an event's name, the time and latency of its last spike, and its
/// highest latency.
fn latest(replies: Vec<Reply>) -> Reply {
    let mut events = BTreeMap::<Bytes, ((i64, i64), i64)>::new();
    for row in replies.into_iter().flat_map(items).map(items) {
        if let [name, at, ms, highest] = &row[..] {
            let known = events.entry(bytes(name)).or_default();
            *known = (known.0.max((int(at), int(ms))), known.1.max(int(highest)));
        }
    }
    let row = |(name, ((at, ms), highest))| {
        Reply::Array(vec![Reply::Bulk(name), Reply::Int(at), Reply::Int(ms), Reply::Int(highest)])
    };
    Reply::Array(events.into_iter().map(row).collect())
}

/// Merges the replies to LATENCY HISTORY, keeping the highest latency of each second.
fn history(replies: Vec<Reply>) -> Reply {
    let mut samples = BTreeMap::<i64, i64>::new();
    for sample in replies.into_iter().flat_map(items) {
        let highest = samples.entry(int_at(&sample, 0)).or_default();
        *highest = int_at(&sample, 1).max(*highest);
    }
    Reply::Array(
        samples.into_iter().map(|(at, ms)| Reply::Array(vec![Reply::Int(at), Reply::Int(ms)])).collect(),
    )
}

/// Merges the replies to LATENCY HISTOGRAM. The buckets are cumulative, and a node leaves out those that add nothing.
fn histograms(replies: &[Reply]) -> Reply {
    let mut commands = BTreeMap::<Bytes, BTreeMap<i64, i64>>::new();
    for (name, histogram) in replies.iter().flat_map(pairs) {
        let (buckets, mut below) = (commands.entry(bytes(name)).or_default(), 0);
        for (bound, count) in field(histogram, "histogram_usec").into_iter().flat_map(pairs) {
            *buckets.entry(int(bound)).or_default() += int(count) - below;
            below = int(count);
        }
    }
    let command = |(name, buckets): (Bytes, BTreeMap<i64, i64>)| {
        let mut calls = 0;
        let cumulative = buckets.into_iter().map(|(bound, count)| {
            calls += count;
            (Reply::Int(bound), Reply::Int(calls))
        });
        let buckets = Reply::Map(cumulative.collect());
        let fields = [("calls", Reply::Int(calls)), ("histogram_usec", buckets)];
        (Reply::Bulk(name), Reply::Map(fields.map(|(key, value)| (Reply::Bulk(key.into()), value)).into()))
    };
    Reply::Map(commands.into_iter().map(command).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn name(text: &'static str) -> Reply {
        Reply::Bulk(text.into())
    }

    fn rows<const N: usize>(event: Option<&'static str>, rows: &[[i64; N]]) -> Reply {
        let row =
            |row: &[i64; N]| Reply::Array(event.map(name).into_iter().chain(row.map(Reply::Int)).collect());
        Reply::Array(rows.iter().map(row).collect())
    }

    #[test]
    fn latency_reports_keep_the_last_spike_and_the_highest() {
        let event = Some("command");
        assert_eq!(
            latest(vec![rows(event, &[[9, 1, 2]]), rows(event, &[[8, 5, 7]])]),
            rows(event, &[[9, 1, 7]])
        );
        let merged = history(vec![rows(None, &[[1, 4], [3, 2]]), rows(None, &[[2, 1], [3, 6]])]);
        assert_eq!(merged, rows(None, &[[1, 4], [2, 1], [3, 6]]));
    }

    #[test]
    fn histograms_with_different_buckets_add_up() {
        let histogram = |calls, buckets: &[(i64, i64)]| {
            let buckets = buckets.iter().map(|(bound, count)| (Reply::Int(*bound), Reply::Int(*count)));
            let fields = vec![
                (name("calls"), Reply::Int(calls)),
                (name("histogram_usec"), Reply::Map(buckets.collect())),
            ];
            Reply::Map(vec![(name("get"), Reply::Map(fields))])
        };
        let merged = histograms(&[histogram(3, &[(50, 1), (500, 3)]), histogram(4, &[(100, 4)])]);
        assert_eq!(merged, histogram(7, &[(50, 1), (100, 5), (500, 7)]));
    }

    #[test]
    fn the_slow_log_is_ordered_by_time_and_has_one_limit() {
        let logs = || vec![rows(None, &[[1, 30], [0, 10]]), rows(None, &[[0, 20]])];
        assert_eq!(replies(&Request::SlowLog(9), logs(), 2), rows(None, &[[1, 30], [0, 20]]));
        assert_eq!(replies(&Request::SlowLog(1), logs(), 2), rows(None, &[[1, 30]]));
    }
}
