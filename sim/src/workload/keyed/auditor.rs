//! Reads what is new in the queue, its journal and its dead letters, and runs the checks.

use std::collections::{BTreeMap, BTreeSet};

use weir_checker::history::Id;
use weir_resp::Value;

use super::{AUDIT, Queue, WORK, protocol};
use crate::{
    invariants::{
        Breach, evidence, filters_hold,
        keyed::{Flow, Job, Kind, Op, Sample, Series},
        keyed_jobs_end, keys_keep_order, keys_take_turns, pauses_hold, priorities_hold, rates_hold,
        ready_jobs_are_delivered, series_fire_once,
        waits::{self, Wait},
    },
    workload::{
        Worker, named,
        values::{entries, field, id, parse},
    },
};

/// The queue as one transaction read it.
#[derive(Default)]
pub(super) struct Audit {
    pub(super) sample: Sample,
    pub(super) flow: Flow,
    /// The due time of each series.
    pub(super) timers: BTreeMap<Series, u64>,
    /// The jobs, writes and dead letters since the previous audit.
    jobs: Vec<(Id, Job)>,
    ops: Vec<(u64, Op)>,
    pub(super) letters: Vec<(u64, Id)>,
    /// The last IDs of the queue, the journal and the dead-letter stream.
    cursors: [Option<Id>; 3],
}

impl Audit {
    /// Sends `ops` once, in the same transaction as the next audit. Only the audit is repeated if that fails.
    pub(super) async fn next(&self, me: &mut Worker, queue: &Queue, mut ops: &[Op]) -> Result<Self, Breach> {
        let (sample, replies) = loop {
            if let Some(done) = queue.transact(me, std::mem::take(&mut ops), &self.commands(&queue.key)).await
            {
                break done;
            }
        };
        let next = self.parse_next(queue, sample, &replies).ok_or_else(|| malformed(&replies))?;
        for series in queue.series {
            let due = (self.timers.get(&series).copied(), next.timers.get(&series).copied());
            let fired = next.jobs.iter().filter(|(_, job)| job.series == Some(series));
            let fired_ms: Vec<u64> = fired.map(|(id, _)| id.ms).collect();
            named(
                series_fire_once::NAME,
                series_fire_once::check(series, due, &fired_ms, &next.ops, me.stage.crowd.fills_nodes()),
            )?;
        }
        let mut history = queue.history.borrow_mut();
        history.jobs.extend(next.jobs.iter().copied());
        history.ops.extend(&next.ops);
        history.letters.extend(&next.letters);
        Ok(next)
    }

    fn commands(&self, key: &str) -> Vec<String> {
        let [jobs, journal, letters] = self.cursors.map(|id| id.unwrap_or(Id::ZERO));
        let mut lines = vec![
            format!("XRANGE {key} ({jobs} +"),
            format!("XRANGE {key}:journal ({journal} +"),
            format!("XRANGE {key}:dead ({letters} +"),
            format!("XSCHEDULE LIST {key}"),
            format!("XINFO FLOW {key} {WORK}"),
            format!("XTRIM {key}:journal MINID {journal}"),
        ];
        if !self.jobs.is_empty() {
            let recorded: Vec<String> = self.jobs.iter().map(|(id, _)| id.to_string()).collect();
            lines.push(format!("XREADGROUP GROUP {AUDIT} auditor STREAMS {key} >"));
            lines.push(format!("XACK {key} {AUDIT} {}", recorded.join(" ")));
        }
        lines
    }

    fn parse_next(&self, queue: &Queue, sample: Sample, replies: &[Value]) -> Option<Self> {
        let [jobs, journal, letters, timers, flow] = replies.first_chunk()?;
        let (jobs, requests) = (protocol::jobs(queue, jobs)?, queue.requests.borrow());
        let journal = entries(journal, |fields| requests.get(parse::<usize>(field(fields, "request")?)?))?;
        let letters = entries(letters, |fields| id(field(fields, "dead-id")?))?;
        let last =
            [jobs.last().map(|one| one.0), journal.last().map(|one| one.0), letters.last().map(|one| one.0)];
        Some(Self {
            sample,
            flow: protocol::flow(flow)?,
            timers: protocol::timers(queue, timers)?,
            jobs,
            ops: journal.iter().flat_map(|(id, ops)| ops.iter().map(|op| (id.ms, *op))).collect(),
            letters: letters.iter().map(|(letter, job)| (letter.ms, *job)).collect(),
            cursors: std::array::from_fn(|stream| last[stream].or(self.cursors[stream])),
        })
    }

    /// Whether the server has queued or pending jobs.
    pub(super) fn has_work(&self) -> bool {
        self.flow.queued > 0 || !self.sample.pending.is_empty()
    }

    /// Checks the history up to this audit, which is the last.
    pub(super) async fn check_end(&self, me: &mut Worker, queue: &Queue) -> Result<(), Breach> {
        let kept = kept_entries(me, queue).await?;
        queue.history.borrow_mut().samples.retain(|sample| sample.at_ms < self.sample.at_ms);
        count_events(me, queue);
        let (history, has_had_quotas) = (&*queue.history.borrow(), me.stage.reports.borrow().has_had_quotas);
        named(pauses_hold::NAME, pauses_hold::check(history))?;
        named(keys_keep_order::NAME, keys_keep_order::check(history))?;
        named(rates_hold::NAME, rates_hold::check(history, me.stage.crowd.true_time_rates))?;
        named(ready_jobs_are_delivered::NAME, ready_jobs_are_delivered::check(history, has_had_quotas))?;
        named(filters_hold::NAME, filters_hold::check(history, &kept))?;
        if !self.timers.is_empty() {
            return Err(evidence!("{:?} still wait long after their time", self.timers)
                .against(series_fire_once::NAME));
        }
        if self.has_work() {
            return Err(evidence!("jobs are left: {:?}, {:?}", self.flow, self.sample.pending)
                .against(keyed_jobs_end::NAME));
        }
        named(keyed_jobs_end::NAME, keyed_jobs_end::check(history))?;
        let waits = waits::find(history);
        count_waits(me, &waits);
        named(keys_take_turns::NAME, keys_take_turns::check(history, &waits))?;
        named(priorities_hold::NAME, priorities_hold::check(&waits))
    }
}

/// The entries that are left in the stream.
async fn kept_entries(me: &mut Worker, queue: &Queue) -> Result<BTreeSet<Id>, Breach> {
    loop {
        if let Some((_, replies)) = queue.transact(me, &[], &[format!("XRANGE {} - +", queue.key)]).await {
            let jobs = protocol::jobs(queue, &replies[0]).ok_or_else(|| malformed(&replies))?;
            return Ok(jobs.into_iter().map(|(id, _)| id).collect());
        }
    }
}

fn malformed(replies: &[Value]) -> Breach {
    evidence!("an audit got a malformed reply: {replies:?}").against("errors_are_expected")
}

/// Reports how often the checks of turns and priorities had a delivery to examine.
fn count_waits(me: &Worker, waits: &[Wait]) {
    let contested = || waits.iter().filter(|wait| !wait.served.is_empty());
    let counts = [
        ("waits for a turn", contested().filter(|wait| wait.job.key.is_some()).count()),
        ("waits under priorities", contested().filter(|wait| wait.ratio.is_some()).count()),
    ];
    for (name, count) in counts {
        me.stage.recorder.count_events(name, count as u64);
    }
}

/// Reports what the run has exercised.
fn count_events(me: &Worker, queue: &Queue) {
    let history = queue.history.borrow();
    let keyed = history.deliveries().into_iter().filter(|(ms, _)| history.keyed_period(*ms).is_some());
    let fired =
        queue.series.map(|series| history.jobs.values().filter(|job| job.series == Some(series)).count());
    let filtered = history.jobs.keys().filter(|id| history.ends_of(**id).next().is_none());
    let counts = [
        ("filtered jobs", filtered.count()),
        ("unwanted jobs", history.jobs.values().filter(|job| job.kind == Kind::Unwanted).count()),
        ("keyed deliveries", keyed.count()),
        ("returns to ID order", history.times_of(Op::KeysOff).count()),
        ("pauses", history.ops.iter().filter(|(_, op)| matches!(op, Op::Pause { .. })).count()),
        (
            "keys paused by ONDEAD",
            history.letters.iter().filter_map(|(ms, id)| history.dead_pause(*ms, *id)).count(),
        ),
        ("ordered replays", history.jobs.keys().flat_map(|id| history.ordered_replays(*id)).count()),
        ("EVERY occurrences", fired[0]),
        ("CRON occurrences", fired[1]),
    ];
    for (name, count) in counts {
        me.stage.recorder.count_events(name, count as u64);
    }
}
