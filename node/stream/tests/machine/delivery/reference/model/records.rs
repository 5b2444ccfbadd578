//! What job records promise. A job's id is the number of the step that submitted it.
//!
//! Nothing is promised about the order of jobs that are released together, so the model copies the server's choice. A run is
//! too short for retention.

use super::jobs::or_nil;
use super::{Id, Model, Name, fields, list, text};
use std::collections::BTreeMap;
use std::mem::take;

#[derive(Debug, Clone)]
pub(crate) struct Submission {
    pub(crate) id: u64,
    pub(crate) group: Name,
    pub(crate) delay: Option<u64>,
    pub(crate) expire: Option<u64>,
    pub(crate) name: Option<JobName>,
    pub(crate) inputs: Vec<u64>,
}

#[derive(Debug, Clone, Copy, PartialEq)]
pub(crate) enum JobName {
    Unique(Name),
    Debounce(Name),
}

pub(crate) const DEBOUNCE_MS_MAX: u64 = 70;

/// The note that a step writes. Every second one is long enough to leave its record.
pub(crate) fn note_value(step: u64) -> String {
    if step.is_multiple_of(2) { step.to_string() } else { format!("{step:070}") }
}

#[derive(Default)]
pub(crate) struct Record {
    pub(crate) group: Name,
    value: u64,
    /// The last step that wrote its note.
    pub(super) note: u64,
    name: Option<JobName>,
    pub(super) inputs: Vec<u64>,
    submitted: u64,
    due: Option<u64>,
    expires: Option<u64>,
    pub(crate) entry: Option<Id>,
    /// `cancelled` or `expired`, if that happened during an attempt.
    withdrawn: Option<Name>,
    /// Its state and the time.
    pub(crate) ending: Option<(Name, u64)>,
    /// For a dropped job: whether it left an entry that a cancellation or its expiry still has to delete.
    is_skipped: Option<bool>,
    /// For a dead job: whether its expiry still has to delete its entry.
    entry_expires: Option<bool>,
}

#[derive(Default)]
pub(crate) struct Records {
    pub(crate) jobs: BTreeMap<u64, Record>,
    /// The job for each known id, including aliases.
    pub(crate) ids: BTreeMap<u64, u64>,
    pub(crate) totals: BTreeMap<Name, u64>,
    /// The jobs that have ended since held jobs were last released.
    just_ended: Vec<u64>,
}

impl Record {
    fn is_held(&self) -> bool {
        self.ending.is_none() && self.entry.is_none()
    }

    fn is_queued(&self) -> bool {
        self.ending.is_none() && self.entry.is_some()
    }

    pub(crate) fn is_dead(&self) -> bool {
        matches!(self.ending, Some(("dead", _)))
    }

    pub(super) fn has_expired(&self, now: u64) -> bool {
        self.expires.is_some_and(|at| at <= now)
    }
}

impl Records {
    pub(crate) fn matching(&self, matches: impl Fn(&Record) -> bool) -> Vec<u64> {
        self.jobs.iter().filter(|(_, job)| matches(job)).map(|(id, _)| *id).collect()
    }

    pub(super) fn edit(&mut self, id: u64) -> &mut Record {
        self.jobs.get_mut(&id).unwrap()
    }

    /// The unfinished or dead job of an entry.
    pub(super) fn of_entry(&self, group: Name, entry: Id) -> Option<u64> {
        self.matching(|job| {
            job.entry == Some(entry) && job.group == group && (job.is_queued() || job.is_dead())
        })
        .pop()
    }

    pub(super) fn unfinished(&self, group: Name, entry: Id) -> Option<u64> {
        self.of_entry(group, entry).filter(|id| self.jobs[id].is_queued())
    }

    /// Whether the entry was deleted by a cancellation or an expiry, which its group does not count as a loss.
    pub(super) fn is_withdrawn(&self, group: Name, entry: Id) -> bool {
        self.unfinished(group, entry).is_some_and(|id| self.jobs[&id].withdrawn.is_some())
    }

    pub(super) fn has_entry_above(&self, entry: Id) -> bool {
        self.jobs.values().any(|job| {
            job.entry > Some(entry) && (job.is_queued() || job.is_dead() || job.is_skipped == Some(true))
        })
    }

    fn named(&self, name: Option<JobName>, matches: impl Fn(&Record) -> bool) -> Option<u64> {
        name.and_then(|_| self.matching(|job| job.name == name && matches(job)).pop())
    }

    fn remaining(&self, job: &Record) -> usize {
        self.jobs
            .iter()
            .filter(|(id, input)| job.is_held() && input.ending.is_none() && job.inputs.contains(id))
            .count()
    }

    fn is_scheduled(&self, job: &Record) -> bool {
        job.is_held() && self.remaining(job) == 0 && self.named(job.name, Record::is_queued).is_none()
    }

    fn is_ready(&self, job: &Record, now: u64) -> bool {
        job.due <= Some(now) && self.is_scheduled(job)
    }

    fn end(&mut self, id: u64, state: Name, now: u64) {
        let state = match (self.jobs[&id].withdrawn, state) {
            (None, _) | (Some("expired"), "done") => state,
            (Some(withdrawn), _) => withdrawn,
        };
        assert_eq!(self.edit(id).ending.replace((state, now)), None);
        *self.totals.entry(state).or_default() += 1;
        self.just_ended.push(id);
    }

    pub(super) fn end_entry(&mut self, group: Name, entry: Id, state: Name, now: u64) {
        if let Some(id) = self.unfinished(group, entry) {
            self.end(id, state, now);
        }
    }

    /// Treats the jobs that have just ended as one batch, which the server finishes in ID order.
    pub(super) fn sort_endings(&mut self) {
        self.just_ended.sort_by_key(|id| self.jobs[id].entry);
    }

    pub(super) fn reopen(&mut self, group: Name, entry: Id) {
        let Some(id) = self.of_entry(group, entry).filter(|id| self.jobs[id].is_dead()) else { return };
        if self.named(self.jobs[&id].name, |job| job.ending.is_none()).is_some() {
            self.edit(id).name = None;
        }
        self.edit(id).ending = None;
    }

    /// The ready jobs that have waited for a name, followed by those that have waited for inputs.
    fn take_unblocked(&mut self, now: u64) -> Vec<u64> {
        let ended = take(&mut self.just_ended);
        let last_input = |job: &Record| job.inputs.iter().copied().filter(|id| ended.contains(id)).max();
        let mut dependents = self.matching(|job| last_input(job).is_some());
        dependents.sort_by_key(|id| last_input(&self.jobs[id]));
        let successors = ended.iter().filter_map(|id| self.named(self.jobs[id].name, Record::is_held));
        successors.chain(dependents).filter(|id| self.is_ready(&self.jobs[id], now)).collect()
    }
}

impl Model {
    pub(super) fn submit(&mut self, new: &Submission) -> String {
        let (records, now) = (&mut self.records, self.now);
        if let Some(known) = records.ids.get(&new.id) {
            return format!("[{known} repeat]");
        }
        let Some(inputs) =
            new.inputs.iter().map(|id| records.ids.get(id).copied()).collect::<Option<Vec<_>>>()
        else {
            return "!NOJOB".into();
        };
        let debounces = matches!(new.name, Some(JobName::Debounce(_)));
        let may_run_again =
            |job: &Record| job.withdrawn.is_none_or(|how| how == "expired" && !self.is_level10);
        let takes_merges =
            |job: &Record| job.is_held() || !debounces && job.is_queued() && may_run_again(job);
        let id = records.named(new.name, takes_merges).unwrap_or(new.id);
        records.ids.insert(new.id, id);
        let first = Record { group: new.group, name: new.name, inputs, submitted: now, ..Record::default() };
        let job = records.jobs.entry(id).or_insert(first);
        if id == new.id || debounces {
            let latest = if debounces { job.submitted + DEBOUNCE_MS_MAX } else { u64::MAX };
            (job.value, job.note) = (self.steps, self.steps);
            (job.due, job.expires) =
                (new.delay.map(|ms| latest.min(now + ms)), new.expire.map(|ms| now + ms));
        }
        self.release_if_ready(id);
        format!("[{id} {}]", if id == new.id { "added" } else { "merged" })
    }

    pub(super) fn cancel_jobs(&mut self, ids: &[u64]) -> String {
        let jobs = Vec::from_iter(ids.iter().map(|id| self.records.ids.get(id).copied()));
        let entries = Vec::from_iter(jobs.iter().filter_map(|id| self.withdraw((*id)?, "cancelled")));
        let reply = list(jobs.iter().map(|id| or_nil(id.map(|id| self.job_state(id)))));
        self.release_jobs(false);
        entries.into_iter().for_each(|entry| _ = self.delete(entry));
        reply
    }

    pub(super) fn promote_job(&mut self, id: u64) -> String {
        let (records, now) = (&mut self.records, self.now);
        let is_waiting =
            |id: &u64| records.is_scheduled(&records.jobs[id]) && !records.jobs[id].has_expired(now);
        let Some(id) = records.ids.get(&id).copied().filter(is_waiting) else { return "0".into() };
        let job = records.edit(id);
        job.due = job.due.map(|due| due.min(now));
        self.release_if_ready(id);
        "1".into()
    }

    /// The job of an entry, if it would pass to the group `name` on taking it. No step creates the default group.
    pub(super) fn orphan_at(&self, name: Name, entry: Id) -> Option<u64> {
        self.groups.iter().find(|(_, group)| group.lease().is_some()).filter(|(heir, _)| **heir == name)?;
        self.records.unfinished("workers", entry).filter(|_| self.is_level10 && self.retain_unacked)
    }

    /// Expires jobs, and releases those that are due.
    pub(super) fn sweep_jobs(&mut self) {
        let mut expired = self.records.matching(|job| job.has_expired(self.now) && job.withdrawn.is_none());
        expired.sort_by_key(|id| self.records.jobs[id].expires);
        let entries = Vec::from_iter(expired.into_iter().filter_map(|id| self.withdraw(id, "expired")));
        if self.release_jobs(true) || !entries.is_empty() {
            entries.into_iter().for_each(|entry| _ = self.delete(entry));
            self.settle();
        }
    }

    /// Cancels or expires an unfinished job, and returns the entry to delete.
    fn withdraw(&mut self, id: u64, state: Name) -> Option<Id> {
        if self.records.jobs[&id].is_skipped == Some(true) {
            self.records.edit(id).is_skipped = Some(false);
            return self.records.jobs[&id].entry;
        }
        if state == "expired" && self.records.jobs[&id].entry_expires == Some(true) {
            self.records.edit(id).entry_expires = Some(false);
            return self.records.jobs[&id].entry;
        }
        let job = self.records.jobs.get_mut(&id).filter(|job| job.ending.is_none())?;
        let entry = job.entry;
        if let Some((group, entry)) = self.groups.get_mut(job.group).zip(entry) {
            group.jobs.payloads.remove(&entry);
            if group.pending.get(&entry).is_some_and(|row| row.owner.is_some()) {
                job.withdrawn = Some(state);
                group.jobs.cancelled.extend((state == "cancelled").then_some(entry));
                return Some(entry);
            }
            group.pending.remove(&entry);
        }
        self.records.end(id, state, self.now);
        entry
    }

    /// Reopens the dead jobs that are pending again, and drops those that can no longer run.
    pub(super) fn follow_entries(&mut self) {
        let mut ids = self.records.matching(|job| job.is_queued() || job.is_dead());
        ids.sort_by_key(|id| self.records.jobs[id].entry);
        for id in ids {
            let (name, entry) = (self.records.jobs[&id].group, self.records.jobs[&id].entry.unwrap());
            if !self.can_run(name, entry) {
                self.records.end_entry(name, entry, "dropped", self.now);
            } else if self.groups.get(name).is_some_and(|group| group.pending.contains_key(&entry)) {
                self.records.reopen(name, entry);
            }
        }
        self.find_withdrawable();
    }

    fn find_withdrawable(&mut self) {
        for job in self.records.jobs.values_mut().filter(|job| matches!(job.ending, Some(("dropped", _)))) {
            let has_entry = job.entry.is_some_and(|entry| self.entries.contains_key(&entry));
            job.is_skipped.get_or_insert(self.is_level10 && has_entry);
        }
        for job in self.records.jobs.values_mut() {
            job.entry_expires = job.is_dead().then(|| job.entry_expires.unwrap_or(self.is_level10));
        }
    }

    fn can_run(&self, name: Name, entry: Id) -> bool {
        let Some(group) = self.groups.get(name) else { return self.entries.contains_key(&entry) };
        match self.state(name, entry) {
            "running" | "waiting" => true,
            "retrying" | "exhausted" => group.jobs.entry(&self.entries, entry).is_some(),
            _ => false,
        }
    }

    /// Releases the jobs that endings have unblocked, and in a sweep all that are due. Returns whether there were any.
    pub(super) fn release_jobs(&mut self, is_sweep: bool) -> bool {
        let mut ids = self.records.take_unblocked(self.now);
        let due = self.records.matching(|job| is_sweep && self.records.is_ready(job, self.now));
        ids.extend(due.into_iter().min_by_key(|id| self.records.jobs[id].due));
        if ids.is_empty() {
            return false;
        }
        ids.into_iter().for_each(|id| self.release_if_ready(id));
        self.release_jobs(is_sweep);
        true
    }

    fn release_if_ready(&mut self, id: u64) {
        let job = &self.records.jobs[&id];
        let (group, value) = (job.group, job.value);
        if !self.records.is_ready(job, self.now) {
            return;
        }
        if job.has_expired(self.now) {
            return self.records.end(id, "expired", self.now);
        }
        let entry = self.append(value);
        self.records.edit(id).entry = Some(entry);
        if !self.can_run(group, entry) {
            self.records.end(id, "dropped", self.now);
            self.find_withdrawable();
        }
    }

    pub(crate) fn job_state(&self, id: u64) -> Name {
        let job = &self.records.jobs[&id];
        match (job.ending, job.entry) {
            (Some((state, _)), _) => state,
            (None, None) if self.records.is_scheduled(job) => "scheduled",
            (None, None) => "blocked",
            _ if job.withdrawn == Some("cancelled") => "cancelling",
            (None, Some(entry)) if self.groups.contains_key(job.group) => self.state(job.group, entry),
            _ => "waiting",
        }
    }

    /// The names and values of the fields of XJOB that the model knows, in their order.
    pub(crate) fn show_job(&self, id: u64) -> Vec<(Name, String)> {
        let job = &self.records.jobs[&id];
        let mut shown = vec![
            ("id", id.to_string()),
            ("group", job.group.into()),
            ("state", self.job_state(id).into()),
            ("entry", or_nil(job.entry.map(text))),
        ];
        if let Some((group, entry)) = self.groups.get(job.group).zip(job.entry).filter(|_| job.is_queued()) {
            let attempt = group.pending.get(&entry).and_then(|row| u32::try_from(row.deliveries).ok());
            shown.extend(attempt.map(|attempt| ("attempt", attempt.to_string())));
            shown.push(("error", or_nil(group.jobs.errors.get(&entry))));
        }
        shown.extend([
            ("remaining", self.records.remaining(job).to_string()),
            ("submitted", job.submitted.to_string()),
            ("due", or_nil(job.due)),
            ("ended", or_nil(job.ending.map(|(_, at)| at))),
            ("expires", or_nil(job.expires)),
            ("notes", format!("{{step={}}}", note_value(job.note))),
            ("inputs", list(job.inputs.iter().map(u64::to_string))),
        ]);
        shown.extend(job.is_held().then(|| ("fields", format!("[{}]", fields(job.value)))));
        shown
    }

    /// The jobs in the lists SCHEDULED and BLOCKED of XINFO JOBS.
    pub(crate) fn held_jobs(&self) -> [Vec<u64>; 2] {
        let records = &self.records;
        let mut scheduled = records.matching(|job| records.is_scheduled(job));
        scheduled.sort_by_key(|id| records.jobs[id].due);
        [scheduled, records.matching(|job| job.is_held() && !records.is_scheduled(job))]
    }
}
