//! What XPENDING and XINFO POLICY, FLOW and KEYS show of one group.

use super::flow::{Key, PARKED};
use super::{Group, Id, Model, Name, list, text};

/// The reasons that XINFO KEYS BLOCKED lists first, in its order.
const BLOCKED: [Name; 4] = ["dead-letter", "exhausted", "paused", "backoff"];

impl Group {
    /// The counters of XINFO FLOW.
    pub(crate) fn flow_counters(&self) -> [(Name, u64); 7] {
        let (flow, keys) = (&self.flow, || self.flow.keys.keys());
        [
            ("paused", (flow.paused_until > 0).into()),
            ("throttled", (1..=flow.deliveries.len()).contains(&flow.limits.rate.0).into()),
            ("queued", flow.queued.len() as u64),
            ("keys", flow.keys.len() as u64),
            ("ready-keys", keys().filter(|key| self.is_ready_below(key, 0)).count() as u64),
            ("paused-keys", keys().filter(|key| flow.is_paused(key)).count() as u64),
            ("throttled-keys", keys().filter(|key| flow.is_throttled(key)).count() as u64),
        ]
    }

    /// The values of `queued-by-priority` and `filtered`, if XINFO FLOW has them.
    pub(crate) fn show_selection(&self) -> String {
        let flow = &self.flow;
        if !flow.selection.is_active() {
            return String::new();
        }
        let queued = |level| flow.queued.iter().filter(|id| flow.level_of[id] == level).count().to_string();
        format!("{} {}", list((1..=5).map(queued)), flow.filtered)
    }

    /// The rows of XINFO KEYS.
    pub(crate) fn show_keys(&self, blocked_first: bool, now: u64) -> String {
        let listed =
            self.flow.keys.keys().filter(|key| self.oldest(key).is_some() || self.flow.is_paused(key));
        let mut keys = Vec::from_iter(listed);
        keys.sort_by_cached_key(|key| {
            (self.oldest(key).is_none(), self.oldest(key), self.flow.keys[*key].born)
        });
        if blocked_first {
            let severity = |reason: Name| BLOCKED.iter().take_while(|one| **one != reason).count();
            keys.sort_by_cached_key(|key| severity(self.reason(key, now)));
        }
        list(keys.into_iter().map(|key| self.show_row(key, now)))
    }

    /// The reply to XINFO KEYS KEY.
    pub(crate) fn show_key(&self, name: Name, now: u64) -> String {
        let keys = self.flow.keys.keys().filter(|key| key.as_deref() == Some(name));
        list(keys.map(|key| self.show_row(key, now)))
    }

    /// The fields `key`, `backlog`, `pending`, `id`, `reason` and `priority`.
    fn show_row(&self, key: &Key, now: u64) -> String {
        let (flow, nil) = (&self.flow, || "nil".to_owned());
        let mut values = vec![
            key.clone().unwrap_or_else(nil),
            flow.of(key, &flow.queued).len().to_string(),
            flow.of(key, self.pending.keys()).len().to_string(),
            self.oldest(key).map_or_else(nil, text),
            self.reason(key, now).to_owned(),
        ];
        if flow.selection.priority_field.is_some() {
            let level = flow.of(key, flow.key_of.keys()).iter().map(|id| flow.level_of[id]).min();
            values.push(level.map_or_else(nil, |level| level.to_string()));
        }
        values.join(" ")
    }

    /// The dead letter that blocks the key, or else its oldest unfinished entry. If that one waits for PERKEY, the
    /// first released entry that is not parked takes its place.
    fn oldest(&self, key: &Key) -> Option<Id> {
        let flow = &self.flow;
        let oldest = flow.of(key, flow.dead.iter().chain(flow.key_of.keys())).first().copied()?;
        let (in_flight, others) = self.pending_of(key);
        let is_full = key.is_some() && in_flight.len() + others.len() >= flow.limits.per_key;
        let released = others.into_iter().find(|id| self.pending[id].at != PARKED);
        Some(released.filter(|_| is_full && flow.queued.contains(&oldest)).unwrap_or(oldest))
    }

    fn reason(&self, key: &Key, now: u64) -> Name {
        let (flow, oldest) = (&self.flow, self.oldest(key));
        match oldest.and_then(|id| self.pending.get(&id)).filter(|row| row.at != PARKED) {
            _ if !flow.of(key, &flow.dead).is_empty() => "dead-letter",
            _ if flow.is_paused(key) => "paused",
            Some(row) if row.owner.is_some() => "in-flight",
            Some(row) if row.exhausted => "exhausted",
            Some(row) if row.at > now => "backoff",
            _ if flow.is_throttled(key) => "rate",
            None if oldest.is_some() && !self.is_ready_below(key, 0) => "perkey",
            _ => "ready",
        }
    }
}

impl Model {
    pub(crate) fn show_pending(&self, group: Name) -> String {
        list(self.groups[group].pending.iter().map(|(id, row)| match row.owner {
            Some(owner) => format!("[{} {owner} {} {}]", text(*id), self.now - row.at, row.deliveries),
            None => format!("[{}  -1 {}]", text(*id), row.deliveries),
        }))
    }

    /// The counters of XINFO POLICY.
    pub(crate) fn counters(&self, group: Name) -> [(Name, u64); 7] {
        let none = Group::default();
        let group = self.groups.get(group).filter(|group| group.policy.is_some()).unwrap_or(&none);
        let count =
            |exhausted| group.rows(|row| row.owner.is_none() && row.exhausted == exhausted).len() as u64;
        let skipped = self.entries.keys().filter(|id| self.retain_unacked && !self.is_needed(**id)).count();
        [
            ("waiting", count(false)),
            ("exhausted", count(true)),
            ("redelivered", group.redelivered),
            ("dead-lettered", group.dead_lettered),
            ("dropped", group.dropped),
            ("skipped", skipped as u64),
            ("replayed", group.jobs.payloads.len() as u64),
        ]
    }
}
