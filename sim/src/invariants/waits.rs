//! The periods in which a job of a keyed queue was certainly ready to start, and what was delivered ahead of it. The
//! invariants of turns and priorities share them.
//!
//! Samples miss some deliveries, so a check may use [`Wait::served`] only as a lower bound, and
//! [`Wait::deliveries_max`] as an upper bound. But no sample can miss that a job has started, because it then stays
//! pending until an acknowledgement or a dead letter, and the history has all of those.

use std::collections::{BTreeMap, BTreeSet};

use weir_checker::history::Id;

use super::keyed::{History, Key, Levels, Op, Period, Sample};

/// A period in which a job was indexed and queued, and the settings of the group did not change. If the job has a key,
/// that key was neither paused nor throttled, and had no pending job.
pub(crate) struct Wait {
    pub(crate) job: Contender,
    pub(crate) period: Period,
    /// PRIORITYRATIO, if priorities were on.
    pub(crate) ratio: Option<u64>,
    /// The deliveries that samples have shown, with their times, earliest first.
    pub(crate) served: Vec<(u64, Contender)>,
    /// The jobs that may have been delivered.
    started: Vec<Contender>,
    max_deliver: u64,
}

/// A job as the scheduler saw it during a [`Wait`].
#[derive(Debug, Clone, Copy)]
pub(crate) struct Contender {
    pub(crate) id: Id,
    /// `None` also while keys are off.
    pub(crate) key: Option<Key>,
    /// The levels whose turn can deliver it. A job can go in the turn of any more urgent job of its key.
    pub(crate) levels: Levels,
    /// The least urgent level that can lend it a turn. With a `PERKEY` above 1 that is used up, any lane of a key delivers
    /// that key's first retry (ADR 0047).
    pub(crate) lender: u8,
}

impl Wait {
    /// The most deliveries that can have used a turn of a level less urgent than `level`.
    pub(crate) fn turns_below_max(&self, level: u8) -> u64 {
        self.started.iter().filter(|job| job.lender > level).count() as u64 * self.max_deliver
    }

    /// The most deliveries that jobs with such levels can have had.
    pub(crate) fn deliveries_max(&self, has_levels: impl Fn(Levels) -> bool) -> u64 {
        self.started.iter().filter(|job| has_levels(job.levels)).count() as u64 * self.max_deliver
    }
}

/// Finds the longest wait of each job from each sample on, under the scheduler of format level 8.
///
/// Call once the queue has drained. A job that has not ended by then was never queued.
pub(crate) fn find(history: &History) -> Vec<Wait> {
    let Some(since_ms) = history.times_of(Op::SelectionOn).next() else { return Vec::new() };
    let mut samples: Vec<&Sample> = history.samples.iter().filter(|one| one.at_ms > since_ms).collect();
    samples.sort_by_key(|sample| sample.at_ms);
    let ends = history.jobs.keys().map(|id| (*id, history.ends_of(*id).collect())).collect();
    let search = Search { history, ends, deliveries: history.deliveries() };
    let mut waits = Vec::new();
    for (index, first) in samples.iter().enumerate().filter(|(_, sample)| !sample.is_indexing) {
        let unfinished = search.ends.iter().filter(|(id, ends)| {
            id.ms < first.at_ms && ends.first().is_some_and(|end_ms| *end_ms > first.at_ms)
        });
        waits.extend(unfinished.filter_map(|(id, _)| search.wait(*id, &samples[index..])));
    }
    waits
}

struct Search<'a> {
    history: &'a History,
    /// The times at which each job was acknowledged or dead-lettered.
    ends: BTreeMap<Id, BTreeSet<u64>>,
    deliveries: BTreeSet<(u64, Id)>,
}

impl Search<'_> {
    /// The wait of an unfinished job that begins with the first of `samples`.
    fn wait(&self, id: Id, samples: &[&Sample]) -> Option<Wait> {
        let (history, first) = (self.history, samples.first()?);
        let is_keyed = history.has_keys(first.at_ms, first.at_ms)?;
        let key_of = |id| history.key_of(id).filter(|_| is_keyed);
        let key = key_of(id);
        if key.is_some_and(|key| !first.ready_keys.contains(&key)) {
            return None;
        }
        let ends_wait = |started: Id| started == id || key.is_some() && key_of(started) == key;
        let ends = self.ends.iter().filter(|(id, _)| ends_wait(**id));
        let ends = ends.filter_map(|(_, ends)| ends.range(first.at_ms..).next().copied());
        let until_ms = ends.fold(self.next_change_ms(key, first.at_ms), u64::min);
        let is_waiting = |sample: &&&Sample| {
            let has_left_index = history.may_lose_index
                && sample.is_indexing
                && key.is_some_and(|key| !sample.ready_keys.contains(&key));
            sample.at_ms < until_ms && !has_left_index && !sample.pending.iter().any(|row| ends_wait(row.id))
        };
        let last = samples.iter().take_while(is_waiting).last().filter(|last| last.at_ms > first.at_ms)?;
        let period = Period { after_ms: first.at_ms, before_ms: last.at_ms };

        let contenders = self.contenders(period, is_keyed);
        // The end of the index may be dropped and indexed again between two samples, which lets earlier entries go first.
        let is_excused = |other: Id| history.may_lose_index && other < id;
        let served = self.deliveries.iter().filter(|(ms, other)| period.contains(*ms) && !is_excused(*other));
        let has_started = |job: &&Contender| {
            last.pending.iter().any(|row| row.id == job.id)
                || self.ends[&job.id].range(first.at_ms..=last.at_ms).next().is_some()
        };
        let has_selection = history.has_selection(first.at_ms, last.at_ms)?;
        Some(Wait {
            job: *contenders.get(&id)?,
            period,
            ratio: history.limits.priority_ratio.filter(|_| has_selection),
            served: served.filter_map(|(ms, id)| Some((*ms, *contenders.get(id)?))).collect(),
            started: contenders.values().filter(has_started).copied().collect(),
            max_deliver: history.limits.max_deliver,
        })
    }

    /// The time of the next write that changes the settings, pauses `key`, or gives a job new attempts.
    fn next_change_ms(&self, key: Option<Key>, from_ms: u64) -> u64 {
        let is_change = |op: Op| match op {
            Op::KeysOn | Op::KeysOff | Op::SelectionOn | Op::SelectionOff | Op::Replay(_) => true,
            Op::Pause { key: paused, .. } => paused.is_some() && paused == key,
            _ => false,
        };
        let next = self.history.ops.iter().find(|(ms, op)| *ms >= from_ms && is_change(*op));
        next.map_or(u64::MAX, |(ms, _)| *ms)
    }

    /// The jobs that may have been queued or pending during `period`.
    fn contenders(&self, period: Period, is_keyed: bool) -> BTreeMap<Id, Contender> {
        let live = self.ends.iter().filter(|(id, ends)| {
            id.ms <= period.before_ms && ends.last().is_some_and(|end_ms| *end_ms >= period.after_ms)
        });
        let with_own_levels = |id: Id| Contender {
            id,
            key: self.history.key_of(id).filter(|_| is_keyed),
            levels: self.history.levels(id, period.before_ms),
            lender: 0,
        };
        let jobs: Vec<Contender> = live.map(|(id, _)| with_own_levels(*id)).collect();
        let inherit = |job: &Contender| {
            let same_key = jobs.iter().filter(|other| job.key.is_some() && other.key == job.key);
            let first = same_key.clone().map(|other| other.levels.first).fold(job.levels.first, u8::min);
            let lenders = same_key.filter(|_| self.history.limits.per_key > 1).map(|other| other.levels.last);
            let lender = lenders.fold(job.levels.last, u8::max);
            (job.id, Contender { levels: Levels { first, ..job.levels }, lender, ..*job })
        };
        jobs.iter().map(inherit).collect()
    }
}

/// Builders for the tests of the invariants.
#[cfg(test)]
pub(super) mod examples {
    pub(crate) use super::super::keyed::examples::id;
    use super::{
        super::keyed::{self, Job},
        *,
    };

    /// Job 10 is ready from 100 to 200 ms. Meanwhile the jobs of `served` start, 10 ms apart, and are acknowledged.
    ///
    /// Each job is its ID, key and priority. Keys and the selection are on from the start, and MAXDELIVER is 1.
    pub(crate) fn history(waiting: (Option<Key>, u8), served: &[(u64, Option<Key>, u8)]) -> History {
        let mut history = keyed::examples::history(&[], &[(100, &[]), (200, &[])]);
        history.samples[0].ready_keys.extend(waiting.0);
        history.ops = vec![(1, Op::KeysOn), (1, Op::SelectionOn)];
        let job = |key, priority| Job { key, priority: Some(priority), ..Job::default() };
        history.jobs = [(id(10), job(waiting.0, waiting.1))].into();
        for (at_ms, &(number, key, priority)) in (110..).step_by(10).zip(served) {
            history.jobs.insert(id(number), job(key, priority));
            history.samples.extend(keyed::examples::history(&[], &[(at_ms, &[number])]).samples);
            history.ops.push((at_ms + 1, Op::Ack(id(number))));
        }
        history.ops.push((300, Op::Ack(id(10))));
        history.limits.max_deliver = 1;
        history
    }
}
