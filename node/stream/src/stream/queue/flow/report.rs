//! Statistics of a group's flow control, and the reason why each ordering key is waiting.

use super::{Flow, STAGES, Stage};
use crate::containers::TupleSet;
use crate::stream::queue::retry::due_ms;
use crate::stream::{Group, Nack};
use alloc::vec::Vec;
use weir_types::EntryId;

/// The state of a group's keys, rate and pause.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct FlowStats {
    /// See [`crate::delivery::FlowState::paused_until_ms`].
    pub paused_until_ms: u64,
    /// Whether RATE is used up.
    pub is_throttled: bool,
    /// Entries in the queues of their keys.
    pub queued: u64,
    /// Keys in memory.
    pub keys: u64,
    /// Keys that can deliver an entry now.
    pub ready_keys: u64,
    /// Keys that a command or a dead letter has paused.
    pub paused_keys: u64,
    /// Keys that have used up KEYRATE.
    pub throttled_keys: u64,
}

/// A row of XINFO KEYS.
pub(crate) struct KeyReport<'a> {
    pub(crate) name: Option<&'a [u8]>,
    pub(crate) backlog: u64,
    pub(crate) pending: u64,
    /// The key's oldest unfinished entry. `row` is its pending row, if it has one.
    pub(crate) oldest: Option<EntryId>,
    pub(crate) row: Option<Nack>,
    pub(crate) reason: &'static str,
    /// When the pause or back-off ends.
    pub(crate) until_ms: Option<u64>,
}

impl Flow {
    pub(crate) fn stats(&self) -> FlowStats {
        FlowStats {
            paused_until_ms: self.state.paused_until_ms,
            is_throttled: self.rate_left() == 0,
            queued: self.queued.len(),
            keys: self.keys.len() as u64,
            ready_keys: self.ready.len(),
            paused_keys: self.paused,
            throttled_keys: self.throttled,
        }
    }

    /// The number of keys that XGROUP PAUSE has paused.
    pub(crate) fn pauses(&self) -> u64 {
        self.pauses.len()
    }

    fn oldest(&self, number: u64) -> Option<EntryId> {
        let gate = self.gate(number)?;
        gate.first(Stage::Dead).or_else(|| STAGES.into_iter().filter_map(|stage| gate.first(stage)).min())
    }
}

impl Group {
    /// Reports up to `count` keys: first those with the oldest unfinished entries, then paused keys without entries.
    /// It visits all keys.
    pub(crate) fn longest_waiting(&self, count: usize, now_ms: u64) -> Vec<KeyReport<'_>> {
        let (Some(flow), mut order) = (self.flow.as_deref(), TupleSet::default()) else { return Vec::new() };
        for (number, key) in flow.keys.iter() {
            let oldest = flow.oldest(*number).or_else(|| key.is_paused().then_some(EntryId::MAX));
            oldest.map(|id| order.insert([id.ms, id.seq, *number]));
        }
        order.iter_from([0; 3]).take(count).filter_map(|row| self.report(flow, row[2], now_ms)).collect()
    }

    fn report<'a>(&self, flow: &'a Flow, number: u64, now_ms: u64) -> Option<KeyReport<'a>> {
        let (key, oldest) = (flow.keys.get(&number)?, flow.oldest(number));
        let row = oldest.and_then(|id| self.pending.get(id));
        let retry_ms = row.and_then(|row| due_ms(row.delivered_ms));
        let (reason, until_ms) = match oldest.and_then(|id| flow.tag_of(id)).map(|tag| tag.stage) {
            Some(Stage::Dead) => ("dead-letter", None),
            _ if key.is_paused() => ("paused", Some(key.paused_until_ms).filter(|ms| *ms < u64::MAX)),
            Some(Stage::Released) => match retry_ms {
                None => ("exhausted", None),
                Some(ms) if ms > now_ms => ("backoff", retry_ms),
                Some(_) => (if key.is_throttled { "rate" } else { "ready" }, None),
            },
            Some(Stage::InFlight) => ("in-flight", None),
            _ if key.is_throttled => ("rate", None),
            _ if key.next.is_some() => ("ready", None),
            _ => ("perkey", None),
        };
        let (backlog, pending) = (key.count(Stage::Queued), key.pending());
        Some(KeyReport { name: key.name.as_deref(), backlog, pending, oldest, row, reason, until_ms })
    }
}
