//! The observations of a job queue, which the invariants of group policies, timers and `RETAIN-UNACKED` share.
//!
//! Times are cluster times, as in entry IDs, so the checks hold whatever the wall clocks do.

use std::collections::{BTreeMap, BTreeSet};

use weir_checker::history::Id;

/// The options of `XGROUP POLICY`. 0 turns one off.
#[derive(Debug, Clone, Default)]
pub(crate) struct Policy {
    pub(crate) ack_wait_ms: u64,
    /// Never decreasing, so that a delivery whose reply was lost only makes the next wait longer.
    pub(crate) backoff_ms: Vec<u64>,
    pub(crate) deliveries_max: u64,
    pub(crate) pending_max: u64,
    pub(crate) consumer_ttl_ms: u64,
}

impl Policy {
    /// The least time for which a consumer keeps an entry that it does not release.
    pub(crate) fn hold_ms(&self) -> u64 {
        [self.ack_wait_ms, self.consumer_ttl_ms].into_iter().filter(|ms| *ms > 0).min().unwrap_or(0)
    }
}

/// Bounds on the cluster time at which a command took effect.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Span {
    pub(crate) earliest_ms: u64,
    pub(crate) latest_ms: u64,
}

impl Span {
    pub(crate) fn at(ms: u64) -> Self {
        Self { earliest_ms: ms, latest_ms: ms }
    }

    /// Whether this is certainly earlier than `other`.
    pub(crate) fn precedes(self, other: Self) -> bool {
        self.latest_ms < other.earliest_ms
    }
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Action {
    Delivery,
    /// XACK replied 1.
    Ack,
    /// XACK replied 0.
    LateAck,
    /// XACK with an unknown outcome.
    UnknownAck,
    /// An XNACK that may have taken effect.
    Nack {
        fatal: bool,
    },
    /// An `XNACK SILENT` that may have taken effect. It takes back an attempt.
    Return,
    /// An `XCLAIM JUSTID` that returned the job.
    Heartbeat,
}

/// What a consumer did with a job.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Event {
    pub(crate) id: Id,
    pub(crate) action: Action,
    pub(crate) span: Span,
}

/// A timer whose `XSCHEDULE ADD` was acknowledged.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Timer {
    pub(crate) due_ms_min: u64,
    pub(crate) firing: Firing,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Firing {
    Expected,
    Cancelled,
    /// The outcome of a CANCEL is unknown.
    Possible,
}

/// An entry of the dead-letter stream.
#[derive(Debug, Clone)]
pub(crate) struct Letter {
    pub(crate) appended_ms: u64,
    pub(crate) source: Id,
    pub(crate) token: u64,
    pub(crate) deliveries: u64,
    pub(crate) reason: String,
}

#[derive(Debug, Clone)]
pub(crate) struct Group {
    pub(crate) cursor: Id,
    pub(crate) pending: BTreeSet<Id>,
}

impl Default for Group {
    fn default() -> Self {
        Self { cursor: Id::ZERO, pending: BTreeSet::new() }
    }
}

impl Group {
    pub(crate) fn holds(&self, id: Id) -> bool {
        id > self.cursor || self.pending.contains(&id)
    }
}

/// The queue as one transaction read it.
#[derive(Debug, Clone, Default)]
pub(crate) struct State {
    /// The token of each entry.
    pub(crate) entries: BTreeMap<Id, u64>,
    pub(crate) entries_added: u64,
    /// The group with the policy.
    pub(crate) work: Group,
    /// A group without a policy, which holds each entry until it has been recorded.
    pub(crate) audit: Group,
    pub(crate) consumers: BTreeSet<String>,
    pub(crate) retries_waiting: u64,
    pub(crate) redelivered: u64,
    pub(crate) dead_lettered: u64,
    pub(crate) timers: u64,
    pub(crate) letters: Vec<Letter>,
}

impl State {
    pub(crate) fn has_undelivered(&self) -> bool {
        self.entries.keys().any(|id| *id > self.work.cursor)
    }
}

/// Everything that the clients of a queue have observed.
#[derive(Debug, Default)]
pub(crate) struct History {
    /// The token of each entry that a [`State`] has shown.
    pub(crate) entries: BTreeMap<Id, u64>,
    /// The same for each acknowledged XADD.
    pub(crate) added: BTreeMap<Id, u64>,
    pub(crate) events: Vec<Event>,
    /// By token.
    pub(crate) timers: BTreeMap<u64, Timer>,
}

impl History {
    /// The times of the events of one job whose action is `wanted`.
    pub(crate) fn spans(&self, id: Id, wanted: impl Fn(Action) -> bool) -> Vec<Span> {
        let events = self.events.iter().filter(|event| event.id == id && wanted(event.action));
        events.map(|event| event.span).collect()
    }

    pub(crate) fn deliveries(&self, id: Id) -> Vec<Span> {
        self.spans(id, |action| action == Action::Delivery)
    }

    /// The most attempts of a job that were taken back.
    pub(crate) fn returns(&self, id: Id) -> usize {
        self.spans(id, |action| action == Action::Return).len()
    }
}

/// Builders for the tests of the invariants. Job `n` has the ID `n-0` and the token `n`.
#[cfg(test)]
pub(super) mod examples {
    use super::*;

    pub(crate) fn id(ms: u64) -> Id {
        Id { ms, seq: 0 }
    }

    /// Each event is a job, an action and its time.
    pub(crate) fn history(jobs: &[u64], events: &[(u64, Action, u64)]) -> History {
        let event =
            |&(job, action, ms): &(u64, Action, u64)| Event { id: id(job), action, span: Span::at(ms) };
        History {
            entries: jobs.iter().map(|job| (id(*job), *job)).collect(),
            events: events.iter().map(event).collect(),
            ..History::default()
        }
    }

    pub(crate) fn group(cursor: u64, pending: &[u64]) -> Group {
        Group { cursor: id(cursor), pending: pending.iter().map(|job| id(*job)).collect() }
    }

    /// A state with `copies` dead letters for job 1, appended at 100 ms.
    pub(crate) fn dead(copies: usize, deliveries: u64, reason: &str) -> State {
        let letter =
            Letter { appended_ms: 100, source: id(1), token: 1, deliveries, reason: reason.to_owned() };
        State { letters: vec![letter; copies], dead_lettered: copies as u64, ..State::default() }
    }
}
