//! The observations of a keyed queue, which the invariants of keys, rates, pauses and recurring timers share.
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

/// The options of `XGROUP POLICY`. All but `rate` apply only while keys are on.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct Limits {
    pub(crate) per_key: usize,
    pub(crate) pause_on_dead: bool,
    pub(crate) rate: Rate,
    pub(crate) key_rate: Rate,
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
    Add(Option<Key>),
    Ack(Id),
    Fail(Id),
    GiveUp(Id),
    Replay(Id),
    KeysOn,
    KeysOff,
    Pause { key: Option<Key>, for_ms: Option<u64> },
    Resume(Option<Key>),
    Schedule { series: Series, replace: bool },
    Cancel(Series),
}

#[derive(Debug, Clone, Copy)]
pub(crate) struct Job {
    pub(crate) key: Option<Key>,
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

/// The pending list at the start of a transaction.
#[derive(Debug, Clone, Default)]
pub(crate) struct Sample {
    pub(crate) at_ms: u64,
    /// The simulated times of the request and its reply.
    pub(crate) sent_us: u64,
    pub(crate) received_us: u64,
    pub(crate) pending: Vec<Row>,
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

    /// Whether a job was certainly unfinished all the time from `from_ms` to `to_ms`.
    pub(crate) fn is_unfinished(&self, id: Id, from_ms: u64, to_ms: u64) -> bool {
        let since_ms = self.ordered_replays(id).filter(|ms| *ms < from_ms).last().unwrap_or(id.ms);
        since_ms < from_ms && !self.ends_of(id).any(|ms| (since_ms..=to_ms).contains(&ms))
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
        let jobs = [(1, 0), (2, 0), (3, 0), (4, 1)];
        let sample = |&(at_ms, jobs): &(u64, &[u64])| Sample {
            at_ms,
            sent_us: at_ms * 1000,
            received_us: at_ms * 1000,
            pending: jobs
                .iter()
                .map(|job| Row { id: id(*job), attempt: 1, delivered_ms: Some(at_ms) })
                .collect(),
            empty_read: None,
        };
        History {
            jobs: jobs.map(|(job, key)| (id(job), Job { key: Some(key), series: None })).into(),
            ops: [&jobs.map(|(ms, key)| (ms, Op::Add(Some(key))))[..], &[(10, Op::KeysOn)], ops].concat(),
            letters: Vec::new(),
            samples: starts.iter().map(sample).collect(),
            limits: Limits { per_key: 1, pause_on_dead: true, ..Limits::default() },
        }
    }
}
