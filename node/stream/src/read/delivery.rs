//! Reads of policies and timers: XINFO POLICY, XSCHEDULE LEN and XSCHEDULE LIST.

use crate::command::{DeliveryQuery, Key};
use crate::machine::Machine;
use crate::reply::{Refusal, Reply, ReplyMeter, int};
use crate::stream::{Stream, Timers};
use alloc::{vec, vec::Vec};
use bytes::Bytes;

impl Machine {
    pub(crate) fn query_delivery(&self, query: &DeliveryQuery, meter: &ReplyMeter) -> Result<Reply, Refusal> {
        match query {
            DeliveryQuery::Policy { key, group, with_stats } => self.show_policy(key, group, *with_stats),
            DeliveryQuery::Timers { key, from_ms, count } => self.list_timers(key, *from_ms, *count, meter),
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
        if with_stats && self.rules.is_corrected() {
            fields.push(("skipped", int(stream.count_skipped())));
        }
        Ok(Reply::Map(fields.into_iter().map(|(name, value)| (Reply::Bulk(name.into()), value)).collect()))
    }

    fn show_skipped(&self, key: &Key) -> Result<Reply, Refusal> {
        let stream = self.keyspace.stream(key)?.ok_or_else(Refusal::no_such_key)?;
        Ok(Reply::Map(vec![(Reply::Bulk("skipped".into()), int(stream.count_skipped()))]))
    }

    fn count_timers(&self, key: &Key) -> Result<Reply, Refusal> {
        Ok(int(self.timers_at(key)?.map_or(0, Timers::waiting)))
    }

    fn list_timers(&self, key: &Key, from_ms: u64, count: u64, meter: &ReplyMeter) -> Result<Reply, Refusal> {
        let Some(timers) = self.timers_at(key)? else { return Ok(Reply::Array(Vec::new())) };
        let due = timers.waiting_from(from_ms);
        let rows =
            due.take(usize::try_from(count).unwrap_or(usize::MAX)).map_while(|(token, due_ms, fields)| {
                let fields = Reply::Array(meter.bulks(fields));
                let row = Reply::Array(vec![meter.bulk(token).unwrap_or(Reply::None), int(due_ms), fields]);
                meter.add(3 * size_of::<Reply>()).then_some(row)
            });
        Ok(Reply::Array(rows.collect()))
    }

    pub(crate) fn timers_at(&self, key: &Key) -> Result<Option<&Timers>, Refusal> {
        Ok(self.keyspace.stream(key)?.and_then(Stream::timers))
    }
}
