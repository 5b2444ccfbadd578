//! The observations of a keyed queue, which the invariants of keys, priorities, filters, rates, pauses and recurring
//! timers share.
//!
//! Times are exact cluster times. A delivery or dead letter has no known order with a command of the same millisecond,
//! so the checks accept either order.

use std::collections::{BTreeMap, BTreeSet};

use weir_checker::history::Id;

/// A value of the key field.
pub(crate) type Key = u8;

/// At most `count` deliveries in any `window_ms`. The default is no limit.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Rate {
    pub(crate) count: usize,
    pub(crate) window_ms: u64,
}

/// The options of `XGROUP POLICY`.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Limits {
    pub(crate) max_deliver: u64,
    pub(crate) rate: Rate,
    /// These three apply while keys are on.
    pub(crate) per_key: usize,
    pub(crate) pause_on_dead: bool,
    pub(crate) key_rate: Rate,
    /// These two are the *selection*, and apply while that is on. Without a ratio there are no priorities.
    pub(crate) priority_ratio: Option<u64>,
    pub(crate) has_filter: bool,
}

/// The level of a job without a valid priority.
const DEFAULT_LEVEL: u8 = 3;

/// A range of priority levels, from the most urgent to the least urgent.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Levels {
    pub(crate) first: u8,
    pub(crate) last: u8,
}

impl Levels {
    pub(crate) fn exact(self) -> Option<u8> {
        (self.first == self.last).then_some(self.first)
    }
}

/// A value of the field that the filter tests.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) enum Kind {
    /// It matches an exact pattern.
    #[default]
    Mail,
    /// It matches a prefix.
    Sms,
    /// It only begins with the exact pattern.
    Mailbox,
    Missing,
    /// The filter of the stream's other group rejects it too.
    Unwanted,
}

/// A recurring timer.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Series {
    Every(u64),
    /// `CRON "* * * * *"`
    Cron,
}

/// A write. `None` as a key means a job without the field, or a pause of the whole group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Op {
    Add(Job),
    Ack(Id),
    Fail(Id),
    GiveUp(Id),
    Replay(Id),
    KeysOn,
    KeysOff,
    /// It needs format level 8, even if it sets neither priorities nor a filter.
    SelectionOn,
    SelectionOff,
    Pause {
        key: Option<Key>,
        for_ms: Option<u64>,
    },
    Resume(Option<Key>),
    Schedule {
        series: Series,
        replace: bool,
    },
    Cancel(Series),
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub(crate) struct Job {
    pub(crate) key: Option<Key>,
    /// The value of the priority field, which may be invalid.
    pub(crate) priority: Option<u8>,
    pub(crate) kind: Kind,
    /// The timer that appended it.
    pub(crate) series: Option<Series>,
}

/// A row of XPENDING.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Row {
    pub(crate) id: Id,
    pub(crate) attempt: u64,
    /// `None` unless it is in flight.
    pub(crate) delivered_ms: Option<u64>,
}

/// The reply of XINFO FLOW.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Flow {
    /// The group is paused, throttled or indexing.
    pub(crate) is_blocked: bool,
    pub(crate) queued: u64,
    pub(crate) paused_keys: u64,
    pub(crate) throttled_keys: u64,
}

/// The state of the group at the start of a transaction.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    pub(crate) at_ms: u64,
    /// The simulated times of the request and its reply.
    pub(crate) sent_us: u64,
    pub(crate) received_us: u64,
    pub(crate) pending: Vec<Row>,
    /// Whether the fields of some entries have yet to be read.
    pub(crate) is_indexing: bool,
    /// The keys that XINFO KEYS reports as ready, which are neither paused nor throttled.
    pub(crate) ready_keys: Vec<Key>,
    /// Present if the transaction then read with `>` and received nothing.
    pub(crate) empty_read: Option<Flow>,
}

/// The cluster times strictly between two others.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Period {
    pub(crate) after_ms: u64,
    pub(crate) before_ms: u64,
}

impl Period {
    pub(crate) fn contains(self, ms: u64) -> bool {
        self.after_ms < ms && ms < self.before_ms
    }
}

/// Everything that the clients have observed. The first three fields are complete up to the last audit.
#[derive(Debug, Default)]
pub(crate) struct History {
    pub(crate) jobs: BTreeMap<Id, Job>,
    /// The writes that took effect, in order, with their times.
    pub(crate) ops: Vec<(u64, Op)>,
    /// The time and job of each dead letter.
    pub(crate) letters: Vec<(u64, Id)>,
    pub(crate) samples: Vec<Sample>,
    pub(crate) limits: Limits,
    /// Whether the nodes have so little memory that a leader may take entries out of the index again (ADR 0051).
    pub(crate) may_lose_index: bool,
}

impl History {
    pub(crate) fn key_of(&self, id: Id) -> Option<Key> {
        self.jobs.get(&id)?.key
    }

    /// The time and job of each delivery that a sample has shown, earliest first.
    pub(crate) fn deliveries(&self) -> BTreeSet<(u64, Id)> {
        let rows = self.samples.iter().flat_map(|sample| &sample.pending);
        rows.filter_map(|row| Some((row.delivered_ms?, row.id))).collect()
    }

    pub(crate) fn times_of(&self, wanted: Op) -> impl Iterator<Item = u64> {
        self.ops.iter().filter(move |(_, op)| *op == wanted).map(|(ms, _)| *ms)
    }

    pub(crate) fn letters_of(&self, job: Id) -> impl Iterator<Item = u64> {
        self.letters.iter().filter(move |(_, id)| *id == job).map(|(ms, _)| *ms)
    }

    /// The times at which a job was acknowledged or dead-lettered.
    pub(crate) fn ends_of(&self, id: Id) -> impl Iterator<Item = u64> {
        self.times_of(Op::Ack(id)).chain(self.letters_of(id))
    }

    /// The period around `ms` in which keys were on.
    pub(crate) fn keyed_period(&self, ms: u64) -> Option<Period> {
        let off_ms = self.times_of(Op::KeysOff).filter(|off_ms| *off_ms < ms).last().unwrap_or(0);
        let period = Period {
            after_ms: self.times_of(Op::KeysOn).find(|on_ms| *on_ms > off_ms)?,
            before_ms: self.times_of(Op::KeysOff).find(|off_ms| *off_ms >= ms).unwrap_or(u64::MAX),
        };
        period.contains(ms).then_some(period)
    }

    /// Whether keys were on from `from_ms` to `to_ms`. `None` if that changed.
    pub(crate) fn has_keys(&self, from_ms: u64, to_ms: u64) -> Option<bool> {
        self.is_on([Op::KeysOn, Op::KeysOff], from_ms, to_ms)
    }

    /// Whether the selection was on from `from_ms` to `to_ms`. `None` if that changed.
    pub(crate) fn has_selection(&self, from_ms: u64, to_ms: u64) -> Option<bool> {
        self.is_on([Op::SelectionOn, Op::SelectionOff], from_ms, to_ms)
    }

    fn is_on(&self, [on, off]: [Op; 2], from_ms: u64, to_ms: u64) -> Option<bool> {
        let mut is_on = false;
        for (ms, op) in self.ops.iter().filter(|(ms, op)| *ms <= to_ms && (*op == on || *op == off)) {
            if *ms >= from_ms && is_on != (*op == on) {
                return None;
            }
            is_on = *op == on;
        }
        Some(is_on)
    }

    /// The levels that a job may have had until `to_ms`. It gets its level whenever it is indexed.
    pub(crate) fn levels(&self, id: Id, to_ms: u64) -> Levels {
        let priority = self.jobs.get(&id).and_then(|job| job.priority);
        let level = priority.filter(|level| (1..=5).contains(level) && self.limits.priority_ratio.is_some());
        let level = level.unwrap_or(DEFAULT_LEVEL);
        match self.has_selection(id.ms, to_ms) {
            Some(true) => Levels { first: level, last: level },
            Some(false) => Levels { first: DEFAULT_LEVEL, last: DEFAULT_LEVEL },
            None => Levels { first: level.min(DEFAULT_LEVEL), last: level.max(DEFAULT_LEVEL) },
        }
    }

    /// Whether the group accepts a job while the selection is on.
    pub(crate) fn passes_filter(&self, id: Id) -> bool {
        !self.limits.has_filter
            || self.jobs.get(&id).is_none_or(|job| matches!(job.kind, Kind::Mail | Kind::Sms))
    }

    fn may_be_filtered(&self, id: Id) -> bool {
        !self.passes_filter(id)
            && self.has_selection(id.ms, u64::MAX) != Some(false)
            && self.ends_of(id).next().is_none()
    }

    /// The period for which a dead letter paused its key, and the command that ended it.
    pub(crate) fn dead_pause(&self, letter_ms: u64, id: Id) -> Option<(Period, Option<Op>)> {
        self.keyed_period(letter_ms).filter(|_| self.limits.pause_on_dead)?;
        let ends = [Op::Replay(id), Op::Resume(Some(self.key_of(id)?)), Op::KeysOff];
        let end = self.ops.iter().find(|(ms, op)| *ms >= letter_ms && ends.contains(op));
        let period = Period { after_ms: letter_ms, before_ms: end.map_or(u64::MAX, |(ms, _)| *ms) };
        Some((period, end.map(|(_, op)| *op)))
    }

    /// The times at which a job was replayed while it held its key. Other replays may find the entry gone.
    pub(crate) fn ordered_replays(&self, id: Id) -> impl Iterator<Item = u64> {
        let pauses = self.letters_of(id).filter_map(move |ms| self.dead_pause(ms, id));
        pauses.filter(move |(_, end)| *end == Some(Op::Replay(id))).map(|(period, _)| period.before_ms)
    }

    /// Whether a job was certainly wanted and unfinished all the time from `from_ms` to `to_ms`.
    pub(crate) fn is_unfinished(&self, id: Id, from_ms: u64, to_ms: u64) -> bool {
        let since_ms = self.ordered_replays(id).filter(|ms| *ms < from_ms).last().unwrap_or(id.ms);
        since_ms < from_ms
            && !self.ends_of(id).any(|ms| (since_ms..=to_ms).contains(&ms))
            && !self.may_be_filtered(id)
    }

    pub(crate) fn unfinished(&self, at_ms: u64) -> impl Iterator<Item = Id> {
        self.jobs.keys().copied().filter(move |id| self.is_unfinished(*id, at_ms, at_ms))
    }
}

/// Builders for the tests of the invariants.
#[cfg(test)]
pub(super) mod examples {
    pub(crate) use super::super::queue::examples::id;
    use super::*;

    /// Jobs 1 to 3 have key 0, and job 4 has key 1. Keys are on from 10 ms, with PERKEY 1 and ONDEAD PAUSE.
    ///
    /// Each of `starts` is a time and the jobs that were delivered then, which are the only pending ones.
    pub(crate) fn history(ops: &[(u64, Op)], starts: &[(u64, &[u64])]) -> History {
        let jobs =
            [(1, 0), (2, 0), (3, 0), (4, 1)].map(|(ms, key)| (ms, Job { key: Some(key), ..Job::default() }));
        let sample = |&(at_ms, jobs): &(u64, &[u64])| Sample {
            at_ms,
            sent_us: at_ms * 1000,
            received_us: at_ms * 1000,
            pending: jobs
                .iter()
                .map(|job| Row { id: id(*job), attempt: 1, delivered_ms: Some(at_ms) })
                .collect(),
            ..Sample::default()
        };
        History {
            jobs: jobs.map(|(ms, job)| (id(ms), job)).into(),
            ops: [&jobs.map(|(ms, job)| (ms, Op::Add(job)))[..], &[(10, Op::KeysOn)], ops].concat(),
            letters: Vec::new(),
            samples: starts.iter().map(sample).collect(),
            limits: Limits { per_key: 1, pause_on_dead: true, ..Limits::default() },
            may_lose_index: false,
        }
    }
}
