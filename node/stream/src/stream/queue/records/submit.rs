//! Creates the record of a submission, or merges the submission into another job.

use super::advance::Pass;
use super::part::Part;
use super::record::{Head, JobRecord, Phase, packed};
use super::table::Records;
use crate::base::varint;
use crate::command::{ExpireWhen, JobRelation, Rule, Rules, Xsubmit};
use crate::stream::Stream;
use alloc::vec::Vec;

/// The latest time that a reply can hold.
const TIME_MS_MAX: u64 = i64::MAX as u64;

/// See [`Part::Name`].
fn stored_name(name: &[u8], is_unique: bool) -> Vec<u8> {
    [if is_unique { b"u" } else { b"d" }, name].concat()
}

impl Xsubmit {
    fn name(&self) -> Vec<u8> {
        match &self.relation {
            Some(JobRelation::Unique(name)) => stored_name(name, true),
            Some(JobRelation::Debounce(name, _)) => stored_name(name, false),
            Some(JobRelation::After(_)) | None => Vec::new(),
        }
    }

    /// The latest due time that DEBOUNCE allows.
    fn latest_ms(&self, now_ms: u64) -> u64 {
        match self.relation {
            Some(JobRelation::Debounce(_, max_ms)) => now_ms.saturating_add(max_ms).min(TIME_MS_MAX),
            _ => TIME_MS_MAX,
        }
    }

    /// The head of a record, with only its times set.
    fn times(&self, now_ms: u64) -> Head {
        let due_ms = match self.when {
            None => 0,
            Some(ExpireWhen::In(delay_ms)) => now_ms.saturating_add_signed(delay_ms).max(1),
            Some(ExpireWhen::At(at_ms)) => at_ms.max(1).unsigned_abs(),
        };
        let expires_ms = self.expire_ms.map_or(0, |ms| now_ms.saturating_add(ms).min(TIME_MS_MAX));
        Head { submitted_ms: now_ms, due_ms, expires_ms, ..Head::default() }
    }
}

impl Records {
    /// The newest unfinished job with this name of UNIQUE or DEBOUNCE.
    pub(crate) fn newest_named(&self, name: &[u8], is_unique: bool) -> Option<&JobRecord> {
        let name = stored_name(name, is_unique);
        self.get(self.named(&name, true).or_else(|| self.named(&name, false))?)
    }

    /// The job into which a submission with this name merges.
    fn merge_target(&self, submit: &Xsubmit, name: &[u8], rules: Rules) -> Option<u64> {
        let is_unique = matches!(submit.relation, Some(JobRelation::Unique(_)));
        // A job that was withdrawn during an attempt gets no other.
        let may_finish = |number: &u64| match self.get(*number).map(|record| record.head.phase) {
            None | Some(Phase::Cancelling) => false,
            Some(Phase::Expiring) => !rules.has(Rule::UniqueSkipsExpired),
            Some(_) => true,
        };
        self.named(name, true)
            .or_else(|| self.named(name, false).filter(|number| is_unique && may_finish(number)))
    }

    fn merge(&mut self, target: u64, submit: &Xsubmit, notes: &[u8], now_ms: u64) {
        if let Some(JobRelation::Debounce(..)) = submit.relation {
            let Head { due_ms, expires_ms, .. } = submit.times(now_ms);
            self.update(target, |record| {
                let Phase::Held { latest_ms, .. } = record.head.phase else { return };
                (record.head.due_ms, record.head.expires_ms) = (due_ms.min(latest_ms), expires_ms);
                record.set_parts(&[(Part::Fields, &packed(&submit.fields)), (Part::Notes, notes)]);
            });
        }
        let head = Head { phase: Phase::Alias(target), kept_ms: now_ms, ..Head::default() };
        self.push(JobRecord::new(head, &[(Part::Id, &submit.id)]));
    }

    fn count_unfinished(&self, inputs: &[u64]) -> u16 {
        let will_notify = |number: &&u64| self.get(**number).is_some_and(JobRecord::will_notify);
        let mut unfinished = Vec::from_iter(inputs.iter().filter(will_notify));
        unfinished.sort_unstable();
        unfinished.dedup();
        unfinished.len() as u16
    }
}

impl Stream {
    /// XPROMOTE for a scheduled job. If it stays held for the leader, a submission with DEBOUNCE cannot postpone it again.
    pub(crate) fn promote_job(&mut self, number: u64, pass: &mut Pass) {
        self.records_mut().update(number, |record| {
            let Phase::Held { latest_ms, .. } = &mut record.head.phase else { return };
            *latest_ms = pass.now_ms.min(*latest_ms);
            record.head.due_ms = pass.now_ms.min(record.head.due_ms);
        });
        pass.unblocked.push(number);
    }

    /// Adds a job whose ID is unknown. `inputs` are the numbers of its inputs, and `notes` is its [`Part::Notes`].
    /// Returns the number of the job into which it was merged, if any.
    pub(crate) fn submit(
        &mut self,
        submit: &Xsubmit,
        inputs: &[u64],
        notes: &[u8],
        pass: &mut Pass,
    ) -> Option<u64> {
        let (now_ms, name) = (pass.now_ms, submit.name());
        let records = self.records_mut();
        // An alias can outlast its job.
        records.number_of(&submit.id).inspect(|alias| records.remove(*alias));
        for number in [true, false].map(|is_held| records.named(&name, is_held)).into_iter().flatten() {
            self.refresh(number, pass);
        }
        let next_entry = self.next_entry_id(now_ms);
        let records = self.records_mut();
        if let Some(target) = records.merge_target(submit, &name, pass.rules) {
            records.merge(target, submit, notes, now_ms);
            pass.unblocked.push(target);
            return Some(target);
        }

        let (remaining, is_behind) =
            (records.count_unfinished(inputs), records.named(&name, false).is_some());
        let (mut head, latest_ms) = (submit.times(now_ms), submit.latest_ms(now_ms));
        (head.due_ms, head.input_count) = (head.due_ms.min(latest_ms), inputs.len() as u16);
        let entry = next_entry.filter(|_| remaining == 0 && !is_behind && head.due_ms <= now_ms);
        let (mut fields, mut numbers) = (Vec::new(), Vec::new());
        match entry {
            Some(entry) => head.entry = entry,
            None => {
                (head.phase, fields) =
                    (Phase::Held { remaining, is_behind, latest_ms }, packed(&submit.fields))
            }
        }
        inputs.iter().for_each(|input| varint::put_u64(&mut numbers, *input));
        let parts: [(Part, &[u8]); 6] = [
            (Part::Id, &submit.id),
            (Part::Group, &submit.group),
            (Part::Name, &name),
            (Part::Fields, &fields),
            (Part::Inputs, &numbers),
            (Part::Notes, notes),
        ];
        let number = records.push(JobRecord::new(head, &parts));
        if !inputs.is_empty() {
            records.pin_inputs(number);
        }
        if let Some(entry) = entry {
            self.append_job((number, entry), &submit.group, &submit.fields, pass);
        }
        None
    }
}
