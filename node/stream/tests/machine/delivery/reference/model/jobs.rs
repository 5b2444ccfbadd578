//! What receipts, tokens, guards, error texts and replays to one group promise.

use super::flow::PARKED;
use super::{Ahead, Entry, FATAL, Group, Id, Model, Name, Row, TOKEN_LIFETIME_MS, fields, flag, list, text};
use std::collections::{BTreeMap, BTreeSet};
use weir_stream::delivery::RetryOptions;

/// An ID and a fence.
pub(crate) type Receipt = (Id, u64);

#[derive(Debug, Clone)]
pub(crate) enum JobStep {
    Take {
        consumer: Name,
        count: u64,
        token: Option<Name>,
        suspects: Option<u64>,
        ahead: Option<Ahead>,
        retries: RetryOptions,
        /// TASKS, separated by spaces.
        tasks: Option<Name>,
    },
    Settle(Settle),
    /// XSETTLE with a note for each receipt: the number of the step plus the receipt's position.
    Note(Settle),
    /// XSETTLE GUARD and XADD in a transaction, which may end with a command that fails.
    Commit {
        guard: Settle,
        fails: bool,
    },
    /// XGROUP REPLAY with the fields of this value.
    Replay(Id, u64),
}

#[derive(Debug, Clone)]
pub(crate) struct Settle {
    pub(crate) action: Name,
    pub(crate) delay: Option<u64>,
    pub(crate) error: Option<Name>,
    /// TOGETHER, for `fail` and `silent`.
    pub(crate) batch: Option<u32>,
    /// ATTEMPTS and TASK.
    pub(crate) attempts: Option<u32>,
    pub(crate) task: Option<Name>,
    pub(crate) receipts: Vec<Receipt>,
}

#[derive(Default)]
pub(crate) struct Jobs {
    /// All receipts so far, in order.
    pub(crate) issued: Vec<Receipt>,
    /// The consumer of each live receipt.
    pub(crate) live: BTreeMap<Receipt, Name>,
    /// The action that ended each attempt, and its time.
    settled: BTreeMap<Receipt, (Name, u64)>,
    /// Each consumer's last token, with its jobs.
    tokens: BTreeMap<Name, (Name, Vec<Receipt>)>,
    pub(super) errors: BTreeMap<Id, Name>,
    pub(super) payloads: BTreeMap<Id, Entry>,
    /// The pending entries whose jobs were cancelled during an attempt.
    pub(super) cancelled: Vec<Id>,
    /// The attempts whose jobs were suspects.
    suspects: Vec<Receipt>,
    /// How many more suspects the current take may deliver, and those that it has delivered.
    pub(super) suspects_left: Option<u64>,
    pub(super) started_suspects: Vec<Id>,
    /// Whether the current take has RETRIES ALTERNATE.
    pub(super) alternates: bool,
    /// Its TASKS.
    tasks: Option<Name>,
    /// Its TOGETHER.
    together: u64,
    /// How many suspects a job may run with, if that was lowered.
    limits: BTreeMap<Id, u64>,
    joint: BTreeMap<Receipt, Joint>,
    /// The jobs whose whole batch was postponed.
    postponed: BTreeSet<Id>,
    /// The jobs whose limit the successes of others do not raise.
    fixed: BTreeSet<Id>,
    /// How many jobs with a plain limit have succeeded since one last failed.
    successes: u64,
    /// The jobs' own limits.
    pub(super) attempts: BTreeMap<Id, u32>,
}

/// An attempt that is a joint retry.
struct Joint {
    next_limit: u64,
    has_expired: bool,
}

impl Jobs {
    /// Whether the delivery with this number is among the first `percent` in the order of preference for new jobs.
    pub(super) fn prefers_new(&self, delivery: u64, percent: u64) -> bool {
        self.alternates && delivery.wrapping_mul(0x9e37_79b9_7f4a_7c15) < u64::MAX / 100 * percent
    }

    pub(super) fn skips(&self, row: &Row) -> bool {
        row.is_suspect() && self.suspects_left == Some(0)
    }

    fn limit(&self, id: Id) -> u64 {
        self.limits.get(&id).copied().unwrap_or(10_000)
    }

    /// Whether the job has a limit, and is neither postponed nor in a joint retry.
    fn has_plain_limit(&self, id: Id) -> bool {
        self.limit(id) < 10_000 && !self.postponed.contains(&id) && !self.is_joint(id)
    }

    fn is_joint(&self, id: Id) -> bool {
        self.live.keys().any(|receipt| receipt.0 == id && self.joint.contains_key(receipt))
    }

    fn may_widen(&self, id: Id) -> bool {
        self.has_plain_limit(id) && !self.fixed.contains(&id)
    }

    /// How many suspects the current take may have if `id` is one of them.
    pub(super) fn company_max(&self, id: Id) -> u64 {
        if self.together > 1 { self.limit(id) } else { u64::MAX }
    }

    fn live_joint(&mut self, id: Id) -> Option<&mut Joint> {
        self.joint.get_mut(self.live.keys().find(|receipt| receipt.0 == id)?)
    }

    /// Lowers the job's limit if its attempt was a joint retry, and returns whether it was.
    pub(super) fn expire_joint(&mut self, id: Id) -> bool {
        let Some(joint) = self.live_joint(id) else { return false };
        joint.has_expired = true;
        let limit = joint.next_limit;
        self.limits.insert(id, limit);
        true
    }

    /// 1 if the pending row no longer counts this attempt.
    fn uncounted(&self, receipt: Receipt) -> u64 {
        self.joint.get(&receipt).is_some_and(|joint| joint.has_expired).into()
    }

    pub(super) fn start_suspect(&mut self, id: Id) {
        self.started_suspects.push(id);
        let room = self.company_max(id).saturating_sub(self.started_suspects.len() as u64);
        self.suspects_left = self.suspects_left.map(|left| left.saturating_sub(1).min(room));
    }

    pub(super) fn silent_reason(&self, receipt: Receipt) -> Name {
        if self.suspects.contains(&receipt) { "ack-timeout" } else { "nack" }
    }

    pub(super) fn dead_error(&self, id: Id, has_expired: bool) -> Option<String> {
        let reported = self.errors.get(&id);
        if !has_expired || self.issued.is_empty() {
            return reported.map(|error| error.to_string());
        }
        let rest = reported.map(|error| format!("\nLast reported error: {error}")).unwrap_or_default();
        Some(format!("LeaseExpired: the worker crashed or stalled or lost its connection{rest}"))
    }

    pub(super) fn make_stale(&mut self, id: Id) {
        self.live.retain(|receipt, _| receipt.0 != id);
    }

    /// Forgets the entries that are no longer pending.
    pub(super) fn keep_only(&mut self, pending: &BTreeMap<Id, Row>) {
        self.live.retain(|(id, _), _| pending.contains_key(id));
        self.errors.retain(|id, _| pending.contains_key(id));
        self.postponed.retain(|id| pending.contains_key(id));
        self.fixed.retain(|id| pending.contains_key(id));
        self.limits.retain(|id, _| pending.contains_key(id));
        self.attempts.retain(|id, _| pending.contains_key(id));
        self.cancelled.retain(|id| pending.contains_key(id));
        self.payloads.retain(|id, _| pending.contains_key(id));
    }

    /// The entry as the group sees it.
    pub(super) fn entry<'a>(&'a self, entries: &'a BTreeMap<Id, Entry>, id: Id) -> Option<&'a Entry> {
        self.payloads.get(&id).or_else(|| entries.get(&id))
    }

    fn issue(&mut self, id: Id, consumer: Name, now: u64) -> Receipt {
        let receipt = (id, self.issued.last().map_or(0, |last| last.1 + 1).max(now * 1024));
        self.issued.push(receipt);
        self.suspects.extend(self.started_suspects.contains(&id).then_some(receipt));
        let size = self.together.min(self.limit(id));
        if size > 1 && self.started_suspects.contains(&id) {
            self.postponed.remove(&id);
            self.fixed.remove(&id);
            self.joint.insert(receipt, Joint { next_limit: size.div_ceil(8), has_expired: false });
        }
        self.live.insert(receipt, consumer);
        receipt
    }

    fn is_repeat(&self, receipt: Receipt, action: Name, now: u64) -> bool {
        let kind = |action: Name| if action == "unstarted" { "silent" } else { action };
        self.settled
            .get(&receipt)
            .is_some_and(|&(was, at)| kind(was) == kind(action) && now < at + TOKEN_LIFETIME_MS)
    }
}

impl Group {
    /// ACKWAIT, or a shorter CONSUMERTTL.
    pub(super) fn lease(&self) -> Option<u64> {
        let policy = self.policy.as_ref().filter(|policy| policy.ack_wait > 0)?;
        [policy.ack_wait, policy.consumer_ttl].into_iter().filter(|ms| *ms > 0).min()
    }

    fn renew(&mut self, receipt @ (id, _): Receipt, now: u64) -> bool {
        let Some(&consumer) = self.jobs.live.get(&receipt).filter(|_| !self.jobs.cancelled.contains(&id))
        else {
            return false;
        };
        let Row { owner, deliveries, exhausted, .. } = self.pending[&id];
        if owner.is_none() && (exhausted || !self.may_start(id) || !self.may_retry(id)) {
            return false;
        }
        let deliveries = deliveries + if owner.is_none() { self.jobs.uncounted(receipt) } else { 0 };
        self.pending.insert(id, Row { owner: Some(consumer), deliveries, at: now, ..Row::default() });
        self.seen.insert(consumer, now);
        true
    }

    /// FAIL, FATAL, SILENT or UNSTARTED.
    fn give_back(&mut self, receipt @ (id, _): Receipt, settle: &Settle, now: u64) {
        let Settle { action, delay, batch, attempts, task, .. } = *settle;
        let delay = delay.or_else(|| task.map(|_| 600_000));
        let (row, has_policy) = (self.pending[&id].clone(), self.policy.is_some());
        match attempts {
            _ if row.owner.is_none() => {}
            Some(attempts) => _ = self.jobs.attempts.insert(id, attempts),
            None if action == "fail" => _ = self.jobs.attempts.remove(&id),
            None => {}
        }
        // A lease that has expired, or was renewed at a later time, gets no refund.
        if action == "unstarted" && row.owner.is_some() && row.at == receipt.1 / 1024 {
            self.flow.refund(id, row.at);
        }
        if self.cut_run_at(id) {
            return;
        }
        let uncounted = if row.owner.is_none() { self.jobs.uncounted(receipt) } else { 0 };
        let row = Row { deliveries: row.deliveries + uncounted, ..row };
        let keeps_turn = self.flow.is_level10 && self.flow.is_indexed();
        // The timeout has already counted as this attempt's failure.
        if action == "fail" && (row.exhausted || row.owner.is_none() && delay.is_none()) {
            return;
        }
        let limit = self.jobs.limit(id);
        let has_plain_limit = self.jobs.has_plain_limit(id) && !self.jobs.joint.contains_key(&receipt);
        let was_widened = has_plain_limit
            && !self.jobs.fixed.contains(&id)
            && batch.is_some_and(|jobs| limit < jobs.into());
        let is_postponed_alone = action == "silent" && batch.is_none() && delay > Some(0);
        let was_postponed = (action == "fail" || is_postponed_alone) && self.jobs.postponed.remove(&id);
        if was_postponed && is_postponed_alone {
            self.jobs.limits.insert(id, 1);
            self.jobs.fixed.insert(id);
        }
        if action == "fail" && (batch.is_some() || has_plain_limit) {
            self.jobs.successes = 0;
        }
        match batch.map(u64::from) {
            Some(jobs) if action == "silent" => {
                self.jobs.limits.extend(was_widened.then_some((id, jobs)));
                self.jobs.postponed.insert(id);
                self.jobs.fixed.remove(&id);
            }
            Some(jobs) if was_widened => {
                self.jobs.limits.insert(id, limit.max(jobs.div_ceil(8)));
                self.jobs.fixed.insert(id);
            }
            Some(_) if limit == 10_000 => _ = self.jobs.limits.insert(id, 9999),
            Some(jobs) if limit == 9999 => _ = self.jobs.limits.insert(id, jobs),
            Some(jobs) => _ = self.jobs.limits.insert(id, limit.min(jobs).div_ceil(8)),
            None if action == "fail" && has_plain_limit => _ = self.jobs.limits.insert(id, 1),
            None if action == "fail" => _ = self.jobs.limits.remove(&id),
            None => {}
        }
        let row = match (action, delay) {
            ("fail", _) if was_widened || batch.is_some() && (2..10_000).contains(&limit) => {
                let backoff = self.policy.as_ref().filter(|_| delay.is_none()).map_or(0, |policy| {
                    policy.backoff[policy.backoff.len().min(row.deliveries.max(2) as usize - 1) - 1]
                });
                let row = self.release(id, row.deliveries - 1, "nack", now);
                row.at += if backoff > 0 && !row.exhausted { backoff + 1 } else { 0 };
                row
            }
            ("fail", None) if has_policy => self.fail(id, "nack", now),
            ("fail", _) => self.release(id, row.deliveries, "nack", now),
            ("unstarted", None) if keeps_turn => {
                self.release(id, row.deliveries - 1, self.jobs.silent_reason(receipt), 0)
            }
            ("silent" | "unstarted", _) => {
                self.release(id, row.deliveries - 1, self.jobs.silent_reason(receipt), now)
            }
            _ if has_policy => self.release(id, row.deliveries, "fatal", now),
            _ => self.release(id, FATAL, "nack", now),
        };
        if let Some(delay @ 1..) = delay.filter(|_| has_policy && !row.exhausted) {
            row.at += delay + 1;
        }
        row.aside = task.filter(|_| has_policy && !row.exhausted);
    }

    /// Ends the delays of up to `count` jobs that are set aside for the tasks of the current take.
    fn end_delays(&mut self, count: usize, now: u64) {
        let is_known =
            |task: Name| self.jobs.tasks.is_none_or(|tasks| tasks.split(' ').any(|one| one == task));
        let found = self.pending.iter().filter(|(_, row)| row.aside.is_some_and(is_known));
        let found = Vec::from_iter(found.map(|(id, row)| (*id, row.clone())));
        let room = self.room(self.pending.values().filter(|row| row.owner.is_some()).count());
        for (id, row) in found.into_iter().take(count.min(room)) {
            self.release(id, row.deliveries, row.reason, row.at.min(now));
        }
    }

    /// Whether this is a DONE that succeeds for all its receipts, and one consumer holds them.
    fn is_batch(&self, settle: &Settle) -> bool {
        let holder = self.jobs.live.get(&settle.receipts[0]);
        let accepted = self.jobs.live.iter().filter(|(receipt, consumer)| {
            Some(*consumer) == holder
                && settle.receipts.contains(receipt)
                && !self.jobs.cancelled.contains(&receipt.0)
        });
        settle.action == "done" && accepted.count() == settle.receipts.len() && !self.is_early_guard(settle)
    }

    /// The error of a guard that does not pass.
    fn guard_error(&mut self, guard: &Settle, now: u64) -> Option<Name> {
        let before = (self.pending.clone(), self.seen.clone());
        let passes = guard.receipts.iter().all(|receipt| match guard.action {
            "renew" => self.renew(*receipt, now),
            _ => self.jobs.live.contains_key(receipt) && !self.jobs.cancelled.contains(&receipt.0),
        });
        (self.pending, self.seen) = before;
        if passes {
            return self.is_early_guard(guard).then_some("!EARLY");
        }
        let is_repeat = guard.receipts.iter().all(|receipt| self.jobs.is_repeat(*receipt, guard.action, now));
        Some(if is_repeat { "!SETTLED" } else { "!STALE" })
    }
}

impl Model {
    pub(super) fn job_command(&mut self, name: Name, step: &JobStep) -> String {
        match *step {
            JobStep::Take { consumer, count, token, suspects, ahead, retries, tasks } => {
                let has_options = ahead.is_some() || tasks.is_some() || retries != RetryOptions::default();
                let suspects = suspects.or_else(|| has_options.then_some(u64::MAX));
                let jobs = &mut self.groups.get_mut(name).unwrap().jobs;
                (jobs.alternates, jobs.together) = (retries.alternates, retries.together.into());
                jobs.tasks = tasks;
                let reply = self.take(name, consumer, count as usize, token, suspects, ahead);
                let jobs = &mut self.groups.get_mut(name).unwrap().jobs;
                (jobs.alternates, jobs.together) = (false, 0);
                reply
            }
            JobStep::Settle(ref settle) => self.settle_receipts(name, settle),
            JobStep::Note(ref settle) => self.settle_with_note(name, settle),
            JobStep::Commit { ref guard, fails } => {
                let error = self.groups.get_mut(name).unwrap().guard_error(guard, self.now);
                if let Some(error) = error.or_else(|| fails.then_some("!EXECABORT")) {
                    return error.into();
                }
                let verdicts = self.settle_receipts(name, guard);
                self.settle();
                format!("[{verdicts} {}]", text(self.append(self.steps)))
            }
            JobStep::Replay(id, value) => self.replay(name, id, Entry { value, finished: false }),
        }
    }

    fn take(
        &mut self,
        name: Name,
        consumer: Name,
        count: usize,
        token: Option<Name>,
        suspects: Option<u64>,
        ahead: Option<Ahead>,
    ) -> String {
        let (group, entries, now) = (self.groups.get_mut(name).unwrap(), &self.entries, self.now);
        let Some(lease) = group.lease() else {
            return "!ERR".into();
        };
        let repeated = group.jobs.tokens.get(consumer).filter(|last| Some(last.0) == token);
        let mut held = repeated.map(|last| last.1.clone()).unwrap_or_default();
        held.sort();
        let mut receipts = Vec::<Receipt>::new();
        for receipt @ (id, _) in held {
            let is_in_order =
                group.predecessor(id).is_none_or(|before| receipts.iter().any(|one| one.0 == before));
            if is_in_order && group.jobs.entry(entries, id).is_some() && group.renew(receipt, now) {
                receipts.push(receipt);
            }
        }
        if ahead.is_some() {
            receipts.sort_by_key(|(_, fence)| *fence);
        }
        if receipts.is_empty() {
            group.end_delays(count + ahead.map_or(0, |ahead| ahead.extra as usize), now);
            (group.jobs.suspects_left, group.jobs.started_suspects) = (suspects, Vec::new());
            let stream = Vec::from_iter(entries.keys().copied());
            let mut ids = match ahead {
                Some(ahead) => group.read_ahead(&stream, consumer, count, ahead, now),
                None => group.read(&stream, consumer, count, false, now),
            };
            group.jobs.suspects_left = None;
            if ids.is_empty() {
                return "nil-array".into();
            }
            if ahead.is_none() {
                ids.sort();
            }
            receipts = ids.into_iter().map(|id| group.jobs.issue(id, consumer, now)).collect();
            group.jobs.tokens.extend(token.map(|token| (consumer, (token, receipts.clone()))));
            for (id, _) in &receipts {
                if let Some(job) = self.orphan_at(name, *id) {
                    self.records.edit(job).group = name;
                }
            }
        }
        let (group, entries) = (&self.groups[name], &self.entries);
        list(receipts.into_iter().map(|(id, fence)| {
            let is_suspect = flag(group.jobs.suspects.contains(&(id, fence)));
            let mut mark = suspects.map(|_| format!(" suspect={is_suspect}")).unwrap_or_default();
            if let Some(job) = self.records.unfinished(name, id) {
                let inputs = self.records.jobs[&job].inputs.len();
                mark += &format!(" job={job}");
                mark.extend((inputs > 0).then(|| format!(" after={inputs}")));
            }
            mark.extend(group.predecessor(id).map(|before| format!(" follows={}", text(before))));
            let (mut limit, is_postponed) = (group.jobs.limit(id), group.jobs.postponed.contains(&id));
            if is_postponed {
                let parts = 2 << (now.wrapping_mul(0x9e37_79b9_7f4a_7c15).leading_zeros() / 2);
                limit = limit.min((group.jobs.postponed.len() as u64).div_ceil(parts));
            }
            if group.jobs.may_widen(id) {
                let jobs = &group.jobs;
                let is_limited = |id: &&Id| {
                    jobs.limit(**id) < 10_000 || jobs.postponed.contains(id) || jobs.is_joint(**id)
                };
                limit =
                    limit.max(jobs.successes.min(group.pending.keys().filter(is_limited).count() as u64 / 2));
            }
            let is_limited = match group.jobs.suspects.contains(&(id, fence)) {
                true => limit > 1 && group.jobs.joint.contains_key(&(id, fence)),
                false => limit < 10_000 || is_postponed,
            };
            if is_limited && (group.jobs.alternates || group.jobs.together > 0) {
                mark += &format!(" together={limit}");
            }
            let (attempt, error) =
                (group.pending[&id].deliveries, group.jobs.errors.get(&id).unwrap_or(&"nil"));
            let (fields, id) = (fields(group.jobs.entry(entries, id).unwrap().value), text(id));
            let head = format!("id={id} receipt={id}:{fence} attempt={attempt} lease={lease}");
            format!("{{{head} error={error} fields=[{fields}]{mark}}}")
        }))
    }

    fn settle_with_note(&mut self, name: Name, settle: &Settle) -> String {
        let live = &self.groups[name].jobs.live;
        if settle
            .receipts
            .iter()
            .any(|one| live.contains_key(one) && self.records.unfinished(name, one.0).is_none())
        {
            return "!NOJOB".into();
        }
        let (mut verdicts, is_batch) = (Vec::new(), self.groups[name].is_batch(settle));
        for (note, receipt) in (self.steps..).zip(&settle.receipts) {
            let is_cancelled = self.groups[name].jobs.cancelled.contains(&receipt.0);
            let record = self.records.unfinished(name, receipt.0);
            let verdict = self.settle_receipt(name, settle, *receipt);
            if let Some(id) = record.filter(|_| verdict == "ok" && !is_cancelled) {
                self.records.edit(id).note = note;
            }
            verdicts.push(verdict.to_owned());
        }
        if is_batch {
            self.records.sort_endings();
        }
        list(verdicts.into_iter())
    }

    fn settle_receipts(&mut self, name: Name, settle: &Settle) -> String {
        let is_batch = self.groups[name].is_batch(settle);
        let jobs = &mut self.groups.get_mut(name).unwrap().jobs;
        let succeeds = |receipt: &&Receipt| {
            settle.action == "done" && jobs.live.contains_key(receipt) && jobs.has_plain_limit(receipt.0)
        };
        jobs.successes += settle.receipts.iter().filter(succeeds).count() as u64;
        let verdicts =
            list(settle.receipts.iter().map(|receipt| self.settle_receipt(name, settle, *receipt).into()));
        if is_batch {
            self.records.sort_endings();
        }
        verdicts
    }

    fn settle_receipt(&mut self, name: Name, settle: &Settle, receipt @ (id, _): Receipt) -> Name {
        let (group, now) = (self.groups.get_mut(name).unwrap(), self.now);
        if settle.action == "renew" {
            return if group.renew(receipt, now) { "ok" } else { "stale" };
        }
        let is_withdrawn = settle.action == "done" && group.jobs.cancelled.contains(&id);
        let must_wait = settle.delay.is_some()
            || settle.task.is_some()
            || matches!(settle.action, "done" | "fail" | "fatal");
        if must_wait
            && !is_withdrawn
            && group.jobs.live.contains_key(&receipt)
            && group.predecessor(id).is_some()
        {
            return "early";
        }
        let Some(consumer) = group.jobs.live.remove(&receipt) else {
            return if group.jobs.is_repeat(receipt, settle.action, now) { "repeat" } else { "stale" };
        };
        if is_withdrawn {
            self.ack(name, id);
            return "stale";
        }
        group.seen.insert(consumer, now);
        group.jobs.settled.insert(receipt, (settle.action, now));
        group.jobs.errors.extend(settle.error.map(|error| (id, error)));
        group.jobs.errors.retain(|_, error| !error.is_empty());
        match settle.action {
            "done" => _ = self.ack(name, id),
            _ => {
                group.give_back(receipt, settle, now);
                group.return_followers("nack");
            }
        }
        "ok"
    }

    fn replay(&mut self, name: Name, id: Id, payload: Entry) -> String {
        let is_finished = matches!(self.state(name, id), "dead" | "finished" | "gone");
        let group = self.groups.get_mut(name).unwrap();
        if group.policy.is_none() || id > self.last_id {
            return "!ERR".into();
        }
        if self.records.of_entry(name, id).is_some_and(|job| self.records.jobs[&job].has_expired(self.now)) {
            return flag(false);
        }
        if is_finished {
            group.flow.dead.remove(&id);
            if group.flow.is_indexed() {
                group.flow.place(id, Some(&payload), self.now);
            }
            group.jobs.payloads.insert(id, payload);
            group.release(id, 0, "nack", self.now);
        }
        flag(is_finished)
    }

    pub(super) fn state(&self, name: Name, id: Id) -> Name {
        let group = &self.groups[name];
        match group.pending.get(&id) {
            Some(Row { owner: Some(_), .. }) => "running",
            Some(Row { exhausted: true, .. }) => "exhausted",
            Some(Row { deliveries: FATAL, .. }) if self.is_level10 && group.policy.is_none() => "exhausted",
            Some(_) => "retrying",
            None if group.flow.dead.contains(&id) => "dead",
            None if !self.entries.contains_key(&id) => "gone",
            None if group.needs(id) => "waiting",
            None => "finished",
        }
    }

    /// The reply to XINFO ENTRY.
    pub(crate) fn show_entry(&self, name: Name, id: Id) -> String {
        let (group, state) = (&self.groups[name], self.state(name, id));
        let (row, flow) = (group.pending.get(&id).cloned().unwrap_or_default(), &group.flow);
        let until = match state {
            "running" => group.lease().map(|lease| row.at + lease),
            "retrying" => Some(row.at).filter(|at| (self.now + 1..PARKED).contains(at)),
            _ => None,
        };
        let key = flow.key_of.get(&id);
        let priority = key.and(flow.selection.priority_field).map(|_| flow.level_of[&id]);
        let taken =
            group.jobs.live.keys().find(|receipt| receipt.0 == id).map_or(row.at, |receipt| receipt.1 / 1024);
        let started = row.owner.map(|_| format!(" started={}", taken.min(row.at))).unwrap_or_default();
        let orphan = self.orphan_at(name, id).filter(|_| !group.pending.contains_key(&id));
        let job =
            self.records.of_entry(name, id).or(orphan).map(|job| format!(" job={job}")).unwrap_or_default();
        format!(
            "{{state={state} owner={} attempt={} until={} key={} priority={} error={}{started}{job}}}",
            or_nil(row.owner),
            row.deliveries,
            or_nil(until),
            or_nil(key.cloned().flatten()),
            or_nil(priority),
            or_nil(group.jobs.errors.get(&id)),
        )
    }
}

pub(super) fn or_nil(value: Option<impl ToString>) -> String {
    value.map_or_else(|| "nil".into(), |value| value.to_string())
}
