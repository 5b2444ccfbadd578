//! Statistics of a group's flow control, and the reason why each ordering key is waiting.

use super::Flow;
use super::gate::Gate;
use super::tag::{STAGES, Stage, Tag};
use crate::command::PRIORITIES;
use crate::stream::{Group, JobState, PendingRow};
use alloc::{collections::BinaryHeap, vec::Vec};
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

/// The state of a group's priorities and filter.
#[doc(hidden)]
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct SelectionStats {
    /// The entries that are queued at each priority level, the most urgent first.
    pub queued: [u64; PRIORITIES],
    /// The number of entries that the filter has rejected.
    pub filtered: u64,
}

/// The order in which XINFO KEYS lists keys.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum KeyOrder {
    /// By the age of their oldest unfinished entry.
    Oldest,
    /// First by [`severity`], and then by age.
    BlockedFirst,
}

/// Orders the reasons for which a key waits. Those that need an operator come first.
fn severity(reason: &str) -> usize {
    const BLOCKED: [&str; 4] = ["dead-letter", "exhausted", "paused", "backoff"];
    BLOCKED.iter().position(|blocked| *blocked == reason).unwrap_or(BLOCKED.len())
}

/// A row of XINFO KEYS.
pub(crate) struct KeyReport<'a> {
    pub(crate) name: Option<&'a [u8]>,
    pub(crate) backlog: u64,
    pub(crate) pending: u64,
    /// The key's oldest unfinished entry. `row` is its pending row, if it has one.
    pub(crate) oldest: Option<EntryId>,
    pub(crate) row: Option<PendingRow>,
    pub(crate) reason: &'static str,
    /// When the pause or back-off ends.
    pub(crate) until_ms: Option<u64>,
    /// The most urgent priority among the key's unfinished entries.
    pub(crate) priority: Option<u8>,
}

/// What a named ordering key holds, and what pauses it.
#[derive(Clone, Copy, PartialEq)]
pub(crate) struct KeyLoad {
    number: u64,
    pub(crate) pending: u64,
    /// The dead letters that pause the key.
    pub(crate) dead: u64,
    /// Whether XGROUP PAUSE has paused it.
    pub(crate) has_pause: bool,
}

impl Flow {
    /// The load of the key that these fields name, if that is in memory.
    pub(crate) fn load_of_key(&self, fields: &[impl AsRef<[u8]>]) -> Option<KeyLoad> {
        let name = self.place(fields.iter().map(AsRef::as_ref)).key?;
        self.key_load(self.find_key(Some(&name[..]))?)
    }

    /// The load of an indexed entry's key.
    pub(crate) fn load_of_entry(&self, id: EntryId) -> Option<KeyLoad> {
        self.key_load(self.tag_of(id)?.key)
    }

    fn key_load(&self, number: u64) -> Option<KeyLoad> {
        let key = self.keys.get(number).filter(|key| key.name.is_some())?;
        let (counts, has_pause) = (key.counts(), key.paused_until_ms > 0);
        Some(KeyLoad { number, pending: counts.pending(), dead: counts.of(Stage::Dead), has_pause })
    }

    /// Whether the dead letter of this entry pauses its key.
    pub(crate) fn awaits_replay(&self, id: EntryId) -> bool {
        self.tag_of(id).is_some_and(|tag| tag.stage == Stage::Dead)
    }

    /// The number of pending entries whose keys are paused.
    pub(crate) fn paused_pending(&self) -> u64 {
        self.summary.totals.paused_pending
    }

    /// Whether any pending entry waits only for the replay of its key's dead letters.
    pub(crate) fn awaits_letters(&self) -> bool {
        self.summary.totals.awaiting_letters > 0
    }

    pub(crate) fn stats(&self) -> FlowStats {
        FlowStats {
            paused_until_ms: self.state.paused_until_ms,
            is_throttled: self.rate_left() == 0,
            queued: self.queued.len(),
            keys: self.keys.len() as u64,
            ready_keys: self.summary.totals.ready,
            paused_keys: self.summary.totals.paused,
            throttled_keys: self.summary.totals.throttled,
        }
    }

    /// `None` if the group has neither priorities nor a filter.
    pub(crate) fn selection_stats(&self) -> Option<SelectionStats> {
        let scheduler = self.scheduler.as_ref().filter(|scheduler| scheduler.selection.is_active())?;
        Some(SelectionStats { queued: self.queued_by_level, filtered: scheduler.filtered })
    }

    /// The ordering key and the priority of an entry, as far as the group has them and has indexed the entry.
    pub(crate) fn lane_of(&self, id: EntryId) -> (Option<&[u8]>, Option<u8>) {
        let Some((tag, key)) = self.tag_of(id).and_then(|tag| Some((tag, self.keys.get(tag.key)?))) else {
            return (None, None);
        };
        (key.name.get(), self.selection().priority_field.is_some().then(|| tag.level.priority()))
    }

    /// The number of keys that XGROUP PAUSE has paused.
    pub(crate) fn pauses(&self) -> u64 {
        self.summary.pauses.len()
    }

    /// Whether XGROUP PAUSE has paused the key `name`.
    pub(crate) fn has_pause(&self, name: &[u8]) -> bool {
        self.find_key(Some(name))
            .and_then(|number| self.keys.get(number))
            .is_some_and(|key| key.paused_until_ms > 0)
    }
}

impl Gate<'_> {
    /// The entry that holds the key, or else its oldest one.
    fn oldest(&self) -> Option<(EntryId, Tag)> {
        if let Some(dead) = self.first(Stage::Dead) {
            return Some(dead);
        }
        let oldest = STAGES.into_iter().filter_map(|stage| self.first(stage)).min_by_key(|(id, _)| *id)?;
        // Later entries can use up PERKEY, because they were more urgent or the oldest one was replayed.
        let is_held = oldest.1.stage == Stage::Queued && self.room() == 0;
        Some(is_held.then(|| self.first(Stage::Released)).flatten().unwrap_or(oldest))
    }
}

impl Group {
    /// Reports up to `count` of the keys that have unfinished entries or a pause. Paused keys without entries count as
    /// the youngest. It visits all keys.
    pub(crate) fn list_keys(&self, order: KeyOrder, count: usize, now_ms: u64) -> Vec<KeyReport<'_>> {
        let (Some(flow), mut best) = (self.flow.as_deref(), BinaryHeap::new()) else { return Vec::new() };
        for (number, key) in flow.keys.iter() {
            let report = self.report(&flow.gate_of(number, key), now_ms);
            let Some(oldest) = report.oldest.or_else(|| key.is_paused().then_some(EntryId::MAX)) else {
                continue;
            };
            let severity = if order == KeyOrder::BlockedFirst { severity(report.reason) } else { 0 };
            best.push((severity, oldest, number));
            if best.len() > count {
                best.pop();
            }
        }
        let gates = best.into_sorted_vec().into_iter().filter_map(|(.., number)| flow.gate(number));
        gates.map(|gate| self.report(&gate, now_ms)).collect()
    }

    /// Reports the key `name`, if it has unfinished entries, a pause, or deliveries within the window of KEYRATE.
    pub(crate) fn look_up_key(&self, name: &[u8], now_ms: u64) -> Option<KeyReport<'_>> {
        let flow = self.flow.as_deref()?;
        Some(self.report(&flow.gate(flow.find_key(Some(name))?)?, now_ms))
    }

    fn report<'a>(&self, gate: &Gate<'a>, now_ms: u64) -> KeyReport<'a> {
        let (key, oldest) = (gate.key, gate.oldest());
        let row =
            oldest.filter(|(_, tag)| tag.stage != Stage::Queued).and_then(|(id, _)| self.pending().get(id));
        let state = row.map(|row| self.state_of_row(row));
        let backoff_until_ms = state.and_then(|state| state.backoff_until_ms(now_ms));
        let (reason, until_ms) = match oldest.map(|(_, tag)| tag.stage) {
            Some(Stage::Dead) => ("dead-letter", None),
            _ if gate.is_paused() => ("paused", Some(key.paused_until_ms).filter(|ms| *ms < u64::MAX)),
            Some(Stage::Released) if state == Some(JobState::Exhausted) => ("exhausted", None),
            Some(Stage::Released) if backoff_until_ms.is_some() => ("backoff", backoff_until_ms),
            Some(Stage::Released) => (if gate.is_throttled() { "rate" } else { "ready" }, None),
            Some(Stage::InFlight) => ("in-flight", None),
            _ if gate.is_throttled() => ("rate", None),
            Some(_) if key.lanes.iter().all(|lane| lane.next.is_none()) => ("perkey", None),
            _ => ("ready", None),
        };
        let occupied = key.lanes.iter().find(|lane| lane.counts.iter().any(|count| *count > 0));
        KeyReport {
            name: key.name.get(),
            backlog: gate.counts.of(Stage::Queued)
                + self.flow.as_ref().map_or(0, |flow| flow.deferred_of(key.name.get())),
            pending: gate.counts.pending(),
            oldest: oldest.map(|(id, _)| id),
            row,
            reason,
            until_ms,
            priority: occupied.map(|lane| lane.level.priority()),
        }
    }
}
