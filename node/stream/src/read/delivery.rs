//! Reads of policies and timers: XINFO POLICY, XSCHEDULE LEN and XSCHEDULE LIST.

use crate::command::{Cadence, DeliveryQuery, Key, Limits, Rate, Rule, Rules, Selection};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, int};
use crate::stream::{KeyOrder, Stream, Timers};
use alloc::{string::ToString, vec, vec::Vec};
use bytes::Bytes;

impl Machine {
    pub(crate) fn query_delivery(
        &self,
        now_ms: u64,
        query: &DeliveryQuery,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        match query {
            DeliveryQuery::Policy { key, group, with_stats } => self.show_policy(key, group, *with_stats),
            DeliveryQuery::Timers { key, from_ms, count } => {
                self.list_timers(key, *from_ms, *count, false, meter)
            }
            DeliveryQuery::Series { key, from_ms, count } => {
                self.list_timers(key, *from_ms, *count, true, meter)
            }
            DeliveryQuery::SeriesByToken { key, after, count } => self.list_series(key, after, *count, meter),
            DeliveryQuery::Flow { key, group } => self.show_flow(key, group),
            DeliveryQuery::Keys { key, group, count } => {
                self.list_keys(now_ms, (key, group), KeyOrder::Oldest, *count, meter)
            }
            DeliveryQuery::BlockedKeys { key, group, count } => {
                self.list_keys(now_ms, (key, group), KeyOrder::BlockedFirst, *count, meter)
            }
            DeliveryQuery::OneKey { key, group, value } => self.show_key(now_ms, (key, group), value, meter),
            DeliveryQuery::Entry { key, group, id } => self.show_entry(now_ms, (key, group), *id),
            DeliveryQuery::Records { key, query } => self.query_records(key, query, meter),
            DeliveryQuery::TimerCount { key } => self.count_timers(key),
            DeliveryQuery::Skipped { key } => self.show_skipped(key),
        }
    }

    fn show_policy(&self, key: &Key, group: &Bytes, with_stats: bool) -> Result<Reply, Refusal> {
        let (stream, group) = self.group(key, group)?;
        let (Some(policy), Some(stats)) = (group.policy(), group.policy_stats()) else {
            return Ok(Reply::NilArray);
        };
        let steps = if policy.backoff_ms.is_empty() { &[0] } else { &policy.backoff_ms[..] };
        let mut fields = vec![
            ("ackwait", int(policy.ack_wait_ms)),
            ("backoff", Reply::Array(steps.iter().copied().map(int).collect())),
            ("maxdeliver", int(policy.max_deliver)),
            ("deadletter", policy.dead_letter.clone().map_or(Reply::NilBulk, Reply::Bulk)),
            ("maxpending", int(policy.max_pending)),
            ("consumerttl", int(policy.consumer_ttl_ms)),
        ];
        if with_stats {
            fields.extend([
                ("waiting", int(stats.waiting)),
                ("exhausted", int(stats.exhausted)),
                ("redelivered", int(stats.redelivered)),
                ("dead-lettered", int(stats.dead_lettered)),
                ("dropped", int(stats.dropped)),
            ]);
        }
        if with_stats && self.rules.has(Rule::PolicyReportsSkipped) {
            fields.push(("skipped", int(stream.count_skipped())));
        }
        let limits = group
            .flow()
            .into_iter()
            .map(|flow| &flow.state.limits)
            .find(|limits| **limits != Limits::default());
        fields.extend(limits.into_iter().flat_map(show_limits));
        let selection =
            group.flow().into_iter().map(|flow| flow.selection()).find(|selection| selection.is_active());
        fields.extend(selection.into_iter().flat_map(show_selection));
        let (jitter, replayed) = (group.jitter_percent(), group.payloads().len());
        fields.extend((jitter > 0).then(|| ("jitter", int(jitter.into()))));
        fields.extend(group.options().fields().into_iter().map(|(name, value)| (name, int(value))));
        fields.extend((with_stats && replayed > 0).then(|| ("replayed", int(replayed))));
        Ok(map(fields))
    }

    fn show_skipped(&self, key: &Key) -> Result<Reply, Refusal> {
        let stream = self.keyspace.stream(key)?.ok_or_else(Refusal::no_such_key)?;
        Ok(Reply::Map(vec![(Reply::Bulk("skipped".into()), int(stream.count_skipped()))]))
    }

    fn count_timers(&self, key: &Key) -> Result<Reply, Refusal> {
        Ok(int(self.timers_at(key)?.map_or(0, Timers::waiting)))
    }

    fn list_timers(
        &self,
        key: &Key,
        from_ms: u64,
        count: u64,
        with_repeat: bool,
        meter: &ReplyMeter,
    ) -> Result<Reply, Refusal> {
        let stream = self.keyspace.stream(key)?;
        let Some((stream, timers)) = stream.zip(stream.and_then(Stream::timers)) else {
            return Ok(Reply::Array(Vec::new()));
        };
        Ok(self.show_timers(stream, timers.waiting_from(from_ms), count, with_repeat, meter))
    }

    fn list_series(&self, key: &Key, after: &[u8], count: u64, meter: &ReplyMeter) -> Result<Reply, Refusal> {
        let stream = self.keyspace.stream(key)?;
        let Some((stream, timers)) = stream.zip(stream.and_then(Stream::timers)) else {
            return Ok(Reply::Array(Vec::new()));
        };
        Ok(self.show_timers(stream, timers.waiting_series(after), count, true, meter))
    }

    fn show_timers<'a>(
        &self,
        stream: &Stream,
        timers: impl Iterator<Item = (&'a [u8], u64, impl Iterator<Item = &'a [u8]>)>,
        count: u64,
        with_repeat: bool,
        meter: &ReplyMeter,
    ) -> Reply {
        let rows =
            timers.take(usize::try_from(count).unwrap_or(usize::MAX)).map_while(|(token, due_ms, fields)| {
                let fields = Reply::Array(meter.bulks(fields));
                let mut row = vec![meter.bulk(token).unwrap_or(Reply::None), int(due_ms), fields];
                row.extend(with_repeat.then(|| show_repeat(stream, token, self.rules, meter)));
                meter.add(row.len() * size_of::<Reply>()).then_some(Reply::Array(row))
            });
        Reply::Array(rows.collect())
    }

    pub(crate) fn timers_at(&self, key: &Key) -> Result<Option<&Timers>, Refusal> {
        Ok(self.keyspace.stream(key)?.and_then(Stream::timers))
    }
}

pub(super) fn map(fields: Vec<(&'static str, Reply)>) -> Reply {
    Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Bulk(name.into()), value)).collect())
}

fn show_limits(limits: &Limits) -> [(&'static str, Reply); 5] {
    let rate = |rate: Rate| Reply::Array(vec![int(rate.count), int(rate.window_ms)]);
    [
        ("keyfield", limits.key_field.clone().map_or(Reply::NilBulk, Reply::Bulk)),
        ("perkey", int(limits.per_key)),
        ("ondead", Reply::Bulk(if limits.pause_on_dead { "pause" } else { "release" }.into())),
        ("rate", rate(limits.rate)),
        ("keyrate", rate(limits.key_rate)),
    ]
}

fn show_selection(selection: &Selection) -> [(&'static str, Reply); 4] {
    let filter = selection.filter.as_ref();
    let patterns = filter.into_iter().flat_map(|filter| &filter.patterns).cloned().map(Reply::Bulk);
    [
        ("priorityfield", selection.priority_field.clone().map_or(Reply::NilBulk, Reply::Bulk)),
        ("priorityratio", int(selection.priority_ratio)),
        ("filterfield", filter.map_or(Reply::NilBulk, |filter| Reply::Bulk(filter.field.clone()))),
        ("filter", Reply::Array(patterns.collect())),
    ]
}

fn show_repeat(stream: &Stream, token: &[u8], rules: Rules, meter: &ReplyMeter) -> Reply {
    let Some(repeat) = stream.timers().and_then(|timers| timers.repeat(token)) else {
        return Reply::NilArray;
    };
    let text = |text: &str| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()));
    let mut fields = match repeat.cadence() {
        Cadence::Every(ms) => vec![("every", int(ms))],
        Cadence::Cron(cron) => vec![("cron", text(&cron.expression)), ("tz", text(&cron.zone))],
    };
    fields.extend(repeat.skips().then(|| ("overlap", text("skip"))));
    if let Some(series) = repeat.tracked().filter(|series| series.skipped > 0)
        && let Some(hold) = stream.series_hold(token)
    {
        fields.extend([
            ("skipped", int(series.skipped)),
            ("entry", text(&hold.id.to_string())),
            ("state", text(hold.state.name(rules))),
            ("group", hold.group.and_then(|name| meter.bulk(name)).unwrap_or(Reply::NilBulk)),
        ]);
    }
    map(fields)
}
