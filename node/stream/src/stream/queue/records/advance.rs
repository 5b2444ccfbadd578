//! Keeps the records and the queue in step: follows what groups and trims do, and appends and withdraws jobs.

use super::journal::EntryEvent;
use super::part::Part;
use super::record::{Ending, JobRecord, Phase};
use super::table::{Index, Records};
use crate::base::varint::strings;
use crate::command::{Rule, Rules, Settings};
use crate::stream::queue::ranges::{ALL_IDS, IdRange};
use crate::stream::{Group, JobState, Stream};
use alloc::vec::Vec;
use bytes::Bytes;
use core::mem::take;
use weir_types::EntryId;

/// The most records of each kind of work that one command handles beyond those that it names. Sweeps do the rest.
const STEPS_MAX: usize = 4096;
/// A leader that lacks memory allows a sweep few appends, but the other work frees memory.
const SWEEP_STEPS_MIN: usize = 64;
/// A command appends no further held jobs once it has reached one of these limits.
const APPENDS_MAX: usize = 1024;
const APPENDED_BYTES_MAX: usize = 1 << 20;

const NO_IDS_LEFT: &[u8] = b"the stream has used the last possible ID";

/// The work that a command does in addition to following its own changes.
#[derive(Clone, Copy, PartialEq)]
pub(crate) enum Work {
    Changes,
    /// Before a delivery: withdraws the jobs that have expired.
    Expiries,
    /// Everything that is due. It appends up to `limit` jobs, and leaves their indexing to the leader unless `admits`.
    Sweep {
        limit: usize,
        admits: bool,
    },
}

/// The limits and the results of one command's work on records.
pub(crate) struct Pass {
    pub(super) now_ms: u64,
    settings: Settings,
    pub(super) rules: Rules,
    work: Work,
    steps: usize,
    appends_left: usize,
    appended_bytes: usize,
    /// Held jobs that may have become ready.
    pub(super) unblocked: Vec<u64>,
    /// The number of entries appended.
    pub(crate) appended: u64,
    /// The entries that were withdrawn. The caller must update the queue state for them.
    pub(crate) deleted: Vec<EntryId>,
}

impl Pass {
    pub(crate) fn new(work: Work, now_ms: u64, settings: Settings, rules: Rules) -> Pass {
        let (steps, appends_left) = match work {
            Work::Sweep { limit, .. } => (limit.max(SWEEP_STEPS_MIN), limit),
            Work::Changes | Work::Expiries => (STEPS_MAX, APPENDS_MAX),
        };
        let (unblocked, deleted) = (Vec::new(), Vec::new());
        Pass {
            now_ms,
            settings,
            rules,
            work,
            steps,
            appends_left,
            appended_bytes: 0,
            unblocked,
            appended: 0,
            deleted,
        }
    }

    fn may_append(&self) -> bool {
        self.appends_left > 0 && self.appended_bytes < APPENDED_BYTES_MAX
    }

    /// Whether the job is held and ready, and the pass has room for it.
    pub(super) fn may_release(&self, record: &JobRecord) -> bool {
        record.is_scheduled() && record.head.due_ms <= self.now_ms && self.may_append()
    }
}

impl Records {
    /// When a sweep next has work to do.
    pub(crate) fn next_sweep_ms(&self) -> Option<u64> {
        let is_behind = self.header.unchecked.is_some() || self.index(Index::Closing).len() > 0;
        let scheduled = self.first_ms(Index::Scheduled).filter(|_| self.next_release_ms().is_none());
        let timed = [scheduled, self.first_ms(Index::Expiries), self.next_retention_ms()];
        if is_behind { Some(0) } else { timed.into_iter().flatten().min() }
    }

    /// Whether a job is past its expiry and has not been withdrawn yet. No group that has records may deliver then.
    pub(crate) fn has_expired_jobs(&self, now_ms: u64) -> bool {
        self.first_due(Index::Expiries, now_ms).is_some()
    }

    /// Whether a command has changed entries, and has yet to update their records.
    pub(crate) fn has_events(&self) -> bool {
        !self.inbox.is_empty()
    }

    /// Whether more than `count` held jobs are due at `at_ms`.
    pub(crate) fn are_more_due(&self, count: usize, at_ms: u64) -> bool {
        self.index(Index::Scheduled).nth(count).is_some_and(|[_, due_ms, _]| due_ms <= at_ms)
    }

    /// Whether a claim must leave the pending row of a deleted entry alone, because its job may still be running.
    pub(crate) fn may_be_running(&self, (name, group): (&[u8], &Group), id: EntryId, is_idle: bool) -> bool {
        (!is_idle || group.lease_ms().is_some()) && self.of_entry(name, id).is_some() && group.is_running(id)
    }

    /// Whether the first job that is due waits for the leader, and all others wait behind it.
    fn awaits_release(&self, now_ms: u64) -> bool {
        self.next_release_ms().is_some_and(|due_ms| due_ms <= now_ms)
    }

    fn first_due(&self, index: Index, now_ms: u64) -> Option<u64> {
        self.index(index).first().filter(|[_, at_ms, _]| *at_ms <= now_ms).map(|[.., number]| number)
    }

    fn queued_within(&self, (first, last): IdRange) -> Option<(EntryId, u64)> {
        let [ms, seq, number] = self.index(Index::Queued).ceiling([first.ms, first.seq, 0])?;
        Some((EntryId::new(ms, seq), number)).filter(|(entry, _)| *entry <= last)
    }

    fn check_later(&mut self, range: IdRange) {
        let (first, last) = self.header.unchecked.unwrap_or(range);
        self.header.unchecked = Some((first.min(range.0), last.max(range.1)));
    }
}

impl Stream {
    fn record(&self, number: u64) -> Option<&JobRecord> {
        self.records()?.get(number)
    }

    /// Queues a group's events for [`Stream::advance_records`].
    pub(crate) fn post_events(&mut self, group: &[u8], events: Vec<(EntryId, EntryEvent)>) {
        let Some(records) = self.records() else { return };
        let known =
            events.into_iter().filter_map(|(id, event)| Some((records.of_entry(group, id)?.0, event)));
        self.post(known.collect());
    }

    /// Tells the records that these entries may have been deleted. A trim of the front needs no call.
    pub(crate) fn post_deletions(&mut self, ids: &[EntryId]) {
        let Some(records) = self.records() else { return };
        let known =
            ids.iter().filter_map(|id| Some((records.number_at(Index::Queued, *id)?, EntryEvent::Changed)));
        self.post(known.collect());
    }

    fn post(&mut self, mut events: Vec<(u64, EntryEvent)>) {
        if !events.is_empty() {
            self.records_mut().inbox.append(&mut events);
        }
    }

    /// Tells the records that a group was created or destroyed, or that its cursor has jumped.
    pub(crate) fn post_jump(&mut self, group: &[u8]) {
        if self.records().is_some_and(|records| records.follows(group)) {
            self.records_mut().check_later(ALL_IDS);
        }
    }

    /// The range that has left the front of the stream since it was last checked, if it has unfinished jobs.
    pub(super) fn newly_trimmed(&self) -> Option<IdRange> {
        let (records, entries) = (self.records()?, &self.entries);
        let last = if entries.len == 0 { entries.last_id } else { entries.first_id.prev()? };
        records.queued_within((records.header.trimmed_below, last)).map(|(first, _)| (first, last))
    }

    /// Whether [`Stream::advance_records`] has changes to follow.
    pub(crate) fn has_record_changes(&self) -> bool {
        self.records().is_some_and(|records| records.has_events() || records.header.unchecked.is_some())
            || self.newly_trimmed().is_some()
    }

    /// Brings the records up to date. It handles all events, and a bounded part of everything else. A further call
    /// with the same `pass` does no more work that depends on the time.
    pub(crate) fn advance_records(&mut self, pass: &mut Pass) {
        let (now_ms, limit) = (pass.now_ms, pass.steps);
        let events = take(&mut self.records_mut().inbox);
        events.iter().for_each(|(number, event)| self.follow(*number, event.clone(), pass));
        // This comes last, because a later event may say that the entry was acknowledged.
        for (number, event) in events {
            if matches!(event, EntryEvent::Released(_) | EntryEvent::Changed) {
                self.drop_if_lost(number, pass);
            }
        }
        self.check_dropped(limit, pass);
        let is_sweep = limit > 0 && matches!(pass.work, Work::Sweep { .. });
        for _ in 0..if pass.work == Work::Changes { 0 } else { limit } {
            let Some(number) = self.records_mut().first_due(Index::Expiries, now_ms) else { break };
            self.withdraw(number, Ending::Expired, pass);
        }
        // A job can end as soon as it is released, and then releases others.
        loop {
            self.records_mut().close(&mut pass.steps, &mut pass.unblocked);
            if is_sweep && pass.may_append() && !self.records_mut().awaits_release(now_ms) {
                pass.unblocked.extend(self.records_mut().first_due(Index::Scheduled, now_ms));
            }
            if pass.unblocked.is_empty() {
                break;
            }
            for number in take(&mut pass.unblocked) {
                self.append_if_ready(number, pass);
            }
        }
        let records = self.records_mut();
        records.keep_bytes(now_ms, limit);
        if is_sweep {
            records.keep_duration(now_ms, limit);
        }
        if pass.rules.has(Rule::DetailsOnDisk) {
            records.limit_inline_details();
        }
        if pass.work != Work::Changes {
            pass.steps = 0;
        }
    }

    fn follow(&mut self, number: u64, event: EntryEvent, pass: &mut Pass) {
        let Some(record) = self.record(number) else { return };
        let phase = record.head.phase;
        if record.is_dead() && self.is_needed(record) {
            self.records_mut().reopen(number);
        } else if !record.is_queued() {
            return;
        }
        match event {
            EntryEvent::Owned(attempt) => self.set_attempt(number, attempt, Some(pass.now_ms)),
            EntryEvent::Released(attempt) => self.set_attempt(number, attempt, None),
            EntryEvent::Finished(ending, error) => self.end(number, ending, error, pass),
            EntryEvent::Vanished(error) => {
                if phase != Phase::Queued {
                    self.uncount_drop(number);
                }
                self.end(number, Ending::Dropped, error, pass);
            }
            EntryEvent::Changed => {}
        }
    }

    /// A renewal keeps the number of attempts, and so the time of the start. Neither is indexed.
    fn set_attempt(&mut self, number: u64, attempt: u64, started_ms: Option<u64>) {
        if let (Some(record), Ok(attempt)) = (self.records_mut().rows.get_mut(number), u32::try_from(attempt))
            && record.head.attempt != attempt
        {
            record.head.attempt = attempt;
            record.head.started_ms = started_ms.unwrap_or(record.head.started_ms);
        }
    }

    /// A cancelled or expired job is no loss, although its group has found its entry gone.
    fn uncount_drop(&mut self, number: u64) {
        let Some(record) = self.record(number).cloned() else { return };
        self.edit_group(record.part(Part::Group), |_, group| {
            group.policy.iter_mut().for_each(|state| state.dropped = state.dropped.saturating_sub(1));
        });
    }

    pub(super) fn end(&mut self, number: u64, ending: Ending, error: Option<Bytes>, pass: &mut Pass) {
        let head = || self.record(number).map(|record| &record.head);
        let may_rerun = pass.rules.has(Rule::RecordsOutlastReruns)
            && match ending {
                Ending::Dead => head().is_some_and(|head| head.input_count > 0 || head.expires_ms > 0),
                Ending::Dropped => head().is_some_and(|head| self.entries.has(head.entry)),
                Ending::Done | Ending::Cancelled | Ending::Expired => false,
            };
        let error = error.as_deref().unwrap_or_default();
        let successor = self.records_mut().end(number, (ending, may_rerun), error, pass.now_ms);
        pass.unblocked.extend(successor);
    }

    /// Whether the job is running or can still run. A group that does not exist may yet be created.
    pub(super) fn is_needed(&self, record: &JobRecord) -> bool {
        let (entries, id) = (&self.entries, record.head.entry);
        let Some(group) = self.groups.get(record.part(Part::Group)) else { return entries.has(id) };
        match group.state_of(entries, id) {
            JobState::Waiting => entries.has(id),
            JobState::Running { .. } => true,
            JobState::Retrying(_) | JobState::Exhausted | JobState::GivenUp => group.has_entry(entries, id),
            JobState::Dead | JobState::Finished | JobState::Gone => false,
        }
    }

    fn drop_if_lost(&mut self, number: u64, pass: &mut Pass) {
        if self.record(number).is_some_and(|record| record.is_queued() && !self.is_needed(record)) {
            self.end(number, Ending::Dropped, None, pass);
        }
    }

    /// Examines up to `limit` of the jobs that a trim or a jump of their group may have dropped.
    fn check_dropped(&mut self, limit: usize, pass: &mut Pass) {
        if let Some(range) = self.newly_trimmed() {
            let records = self.records_mut();
            records.header.trimmed_below = range.1.next().unwrap_or(EntryId::MAX);
            records.check_later(range);
        }
        for _ in 0..limit {
            let records = self.records_mut();
            let Some(range) = records.header.unchecked.take() else { return };
            let Some((entry, number)) = records.queued_within(range) else { return };
            records.header.unchecked = entry.next().map(|next| (next, range.1));
            self.drop_if_lost(number, pass);
        }
    }

    /// Ends a job whose fate is already decided, although no sweep has reached it yet.
    pub(crate) fn refresh(&mut self, number: u64, pass: &mut Pass) {
        self.drop_if_lost(number, pass);
        if self.record(number).is_some_and(|record| record.has_expired(pass.now_ms)) {
            self.withdraw(number, Ending::Expired, pass);
        }
    }

    /// XCANCEL for one job. A dead one no longer keeps its inputs for a replay.
    pub(crate) fn cancel_job(&mut self, number: u64, pass: &mut Pass) {
        self.refresh(number, pass);
        if self.record(number).is_some_and(JobRecord::keeps_inputs_for_replay) {
            self.records_mut().update(number, |record| record.set_may_rerun(false));
        }
        self.withdraw(number, Ending::Cancelled, pass);
    }

    /// Cancels or expires a job, and deletes its entry. A running job keeps its pending row, and ends when that goes.
    fn withdraw(&mut self, number: u64, ending: Ending, pass: &mut Pass) {
        let Some(record) = self.record(number).cloned() else { return };
        match record.head.phase {
            Phase::Held { .. } => return self.end(number, ending, None, pass),
            Phase::Queued | Phase::Expiring => {}
            Phase::Ended { .. }
                if record.is_skipped() || record.entry_expires() && ending == Ending::Expired =>
            {
                return self.withdraw_ended(number, record.head.entry, pass);
            }
            Phase::Cancelling | Phase::Ended { .. } | Phase::Alias(_) => return,
        }
        let id = record.head.entry;
        self.entries.delete(id);
        pass.deleted.push(id);
        let found = self.edit_group(record.part(Part::Group), |_, group| {
            let error = group.error_of(id).cloned();
            let is_running = group.is_running(id);
            if is_running {
                group.drop_payload(id);
            } else {
                group.withdraw(id);
            }
            (is_running, error)
        });
        match found.unwrap_or_default() {
            (true, _) => {
                let phase = if ending == Ending::Cancelled { Phase::Cancelling } else { Phase::Expiring };
                self.records_mut().update(number, |record| record.head.phase = phase);
            }
            (false, error) => self.end(number, ending, error, pass),
        }
    }

    /// Deletes the entry of a dropped or dead job, so that moving its group back, or a forced claim, cannot run it.
    fn withdraw_ended(&mut self, number: u64, entry: EntryId, pass: &mut Pass) {
        self.records_mut().update(number, |record| match record.is_dead() {
            // Its record stays, to refuse a replay of its dead letter.
            true => record.set_entry_expires(false),
            false => record.set_may_rerun(false),
        });
        if self.entries.delete(entry) {
            pass.deleted.push(entry);
        }
    }

    /// Appends a held job if it is ready. Beyond the limits of `pass`, it stays scheduled for the next sweep. If its
    /// fields or those of the first due job are in the detail store, it stays scheduled for the leader.
    fn append_if_ready(&mut self, number: u64, pass: &mut Pass) {
        let Some(records) = self.records().filter(|records| !records.awaits_release(pass.now_ms)) else {
            return;
        };
        let is_ready = |record: &&JobRecord| pass.may_release(record) && !record.has_stored_fields();
        if let Some(record) = records.get(number).filter(is_ready).cloned() {
            self.append_held(number, record.part(Part::Fields), pass);
        }
    }

    /// Appends a held job that is ready. `fields` is its [`Part::Fields`].
    pub(super) fn append_held(&mut self, number: u64, fields: &[u8], pass: &mut Pass) {
        let Some(record) = self.record(number).cloned() else { return };
        pass.appends_left -= 1;
        if record.has_expired(pass.now_ms) {
            return self.end(number, Ending::Expired, None, pass);
        }
        let Some(entry) = self.next_entry_id(pass.now_ms) else {
            return self.end(number, Ending::Dropped, Some(NO_IDS_LEFT.into()), pass);
        };
        self.records_mut().update(number, |record| {
            (record.head.phase, record.head.entry) = (Phase::Queued, entry);
            record.set_parts(&[(Part::Fields, &[])]);
        });
        pass.appended_bytes += fields.len();
        self.append_job((number, entry), record.part(Part::Group), &Vec::from_iter(strings(fields)), pass);
    }

    pub(super) fn next_entry_id(&self, now_ms: u64) -> Option<EntryId> {
        self.entries.last_id.next().map(|next| next.max(EntryId::new(now_ms, 0)))
    }

    /// Appends the entry of a record that is already [`Phase::Queued`].
    pub(super) fn append_job(
        &mut self,
        (number, entry): (u64, EntryId),
        group: &[u8],
        fields: &[impl AsRef<[u8]>],
        pass: &mut Pass,
    ) {
        let may_skip =
            self.groups.get(group).is_some_and(|one| one.has_filter() || one.last_delivered_id >= entry);
        // XSETID can move the stream's last ID back.
        let trimmed_below = &mut self.records_mut().header.trimmed_below;
        *trimmed_below = entry.min(*trimmed_below);
        match pass.work {
            Work::Sweep { admits: false, .. } => self.entries.append(entry, fields, &pass.settings),
            _ => self.append(entry, fields, &pass.settings, pass.now_ms),
        }
        pass.appended += 1;
        if may_skip && self.groups.get(group).is_some_and(|one| !one.will_deliver(&self.entries, entry)) {
            self.end(number, Ending::Dropped, None, pass);
        }
    }
}
