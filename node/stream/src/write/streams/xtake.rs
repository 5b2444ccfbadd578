//! XTAKE: delivers what XREADGROUP with `>` would, and issues a receipt for each entry.

use super::ahead::AheadTake;
use super::queue_change::QueueChange;
use super::scheduler::{Delivered, ReadOptions, Scheduler};
use crate::command::{Ahead, GroupReadId, Key, ReadLimits, RetryOptions, Rule, Rules, TaskName, Xtake};
use crate::machine::{JobPhase, Machine, Unit};
use crate::read::Budget;
use crate::reply::{Entries, JobHead, Refusal, Reply};
use crate::stream::{EntryStore, Group, Part, Work};
use alloc::{collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// An ID that is older than this, or in the future, is taken to be a number that the producer chose, and not a time.
const WAIT_MS_MAX: u64 = 365 * 86_400_000;

const NO_ACKWAIT: &str = "ERR XTAKE needs a group with ACKWAIT, which is the length of a lease: set it with \
                          XGROUP POLICY key group ACKWAIT 30s";

/// SUSPECTS, AHEAD and RUN, RETRIES and TOGETHER, and TASKS.
#[derive(Clone, Copy, Default)]
pub(crate) struct TakeOptions<'a> {
    pub(crate) suspects: Option<u64>,
    pub(crate) ahead: Option<Ahead>,
    pub(crate) retries: RetryOptions,
    pub(crate) tasks: Option<&'a [TaskName]>,
}

impl Machine {
    pub(crate) fn xtake(
        &mut self,
        unit: &mut Unit,
        take: &Xtake,
        options: TakeOptions<'_>,
    ) -> Result<Reply, Refusal> {
        let read = &take.read;
        let [(key, _)] = &read.keys[..] else { return Ok(Reply::NilArray) };
        let (stream, group) = self.group(key, &read.group)?;
        let lease_ms = group.lease_ms().ok_or_else(|| Refusal::Text(NO_ACKWAIT.into()))?;
        let (has_records, has_jobs_aside) = (stream.records().is_some(), group.has_jobs_aside(options.tasks));
        let has_orphans = has_records && stream.has_orphans(self.rules);
        if has_records && !self.expire_jobs(unit, key, &read.group) {
            return Ok(Reply::NilArray);
        }
        let list = self.take_again(unit, key, take).or_else(|| {
            if has_jobs_aside {
                self.end_delays(unit, key, take, options.tasks);
            }
            let (list, ids) = self.take_new(unit, key, take, options)?;
            if has_orphans {
                let rules = self.rules;
                self.change_records(unit, key, Work::Changes, |stream, _| {
                    ids.iter().for_each(|id| stream.adopt(&read.group, *id, rules));
                });
            }
            Some(list)
        });
        if has_records {
            // The records follow the renewals of a repeated take, and the reply shows them.
            self.update_queue(unit, key, QueueChange::ATTEMPTS);
        }
        let Some(list) = list.filter(|list| !list.is_empty()) else { return Ok(Reply::NilArray) };
        let (stream, group) = self.group(key, &read.group)?;
        let has_retry_options = options.retries != RetryOptions::default();
        Ok(list.into_jobs(|id| {
            let (receipt, attempt) = (group.receipt_of(id)?, group.pending().get(id)?.deliveries);
            let is_suspect = options.suspects.map(|_| group.was_taken_as_suspect(id));
            let record = stream.records().and_then(|records| records.of_entry(&read.group, id));
            let record = record
                .filter(|(_, record)| record.is_queued())
                .map(|(_, record)| (Bytes::copy_from_slice(record.part(Part::Id)), record.head.input_count));
            Some(JobHead {
                receipt,
                attempt,
                lease_ms,
                error: group.error_of(id).cloned(),
                is_suspect,
                together: has_retry_options.then(|| group.delivered_limit(id, unit.now_ms)).flatten(),
                record,
                follows: group.predecessor_of(id),
                sorts_by_fence: options.ahead.is_some(),
            })
        }))
    }

    /// Renews and returns the jobs that the consumer still holds under a repeated token, or `None` if there are none.
    fn take_again(&mut self, unit: &mut Unit, key: &Key, take: &Xtake) -> Option<Entries> {
        let (token, read) = (take.token.as_deref()?, &take.read);
        let mut held = self.group(key, &read.group).ok()?.1.held_under(&read.consumer, Some(token));
        if held.is_empty() {
            return None;
        }
        self.change_group(unit, key, &read.group, |entries, group, unit| {
            // A follower could not be settled without the receipt of its predecessor.
            let mut kept = BTreeSet::new();
            held.retain(|receipt| {
                group.predecessor_of(receipt.id).is_none_or(|id| kept.contains(&id))
                    && group.has_entry(entries, receipt.id)
                    && group.renew(*receipt, unit.now_ms)
                    && kept.insert(receipt.id)
            });
            let mut list = Entries::new();
            if unit.want_reply {
                for entry in held.iter().filter_map(|receipt| group.entry(entries, receipt.id)) {
                    list.push_found(&entry);
                }
            }
            ((!held.is_empty()).then_some(list), QueueChange::NOTHING)
        })?
    }

    /// Makes as many jobs due as the take asks for, among those that are set aside for its tasks.
    fn end_delays(&mut self, unit: &mut Unit, key: &Key, take: &Xtake, known: Option<&[TaskName]>) {
        self.change_group(unit, key, &take.read.group, |_, group, unit| {
            group.end_delays(known, take.read.count.unwrap_or(1), unit.now_ms);
            unit.wake(key);
            ((), QueueChange::ATTEMPTS)
        });
    }

    fn take_new(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        take: &Xtake,
        options: TakeOptions<'_>,
    ) -> Option<(Entries, Vec<EntryId>)> {
        let TakeOptions { suspects, ahead, retries, .. } = options;
        let options = ReadOptions {
            suspects,
            retries,
            marks_suspects: self.rules.has(Rule::Suspects),
            ..ReadOptions::default()
        };
        let read = &take.read;
        self.catch_up(unit, key, &read.group);
        if read.woken && self.has_nothing(unit.now_ms, key, read, GroupReadId::New, options) {
            return None;
        }
        self.notify_new_consumer(unit, key, &read.group, &read.consumer);
        let rules = self.rules;
        self.change_group(unit, key, &read.group, |entries, group, unit| {
            (deliver_jobs(entries, group, unit, take, options, ahead, rules), QueueChange::GROUPS)
        })?
    }
}

fn deliver_jobs(
    entries: &EntryStore,
    group: &mut Group,
    unit: &mut Unit,
    take: &Xtake,
    options: ReadOptions,
    ahead: Option<Ahead>,
    rules: Rules,
) -> Option<(Entries, Vec<EntryId>)> {
    let mut budget = Budget::new(ReadLimits { max_count: None, max_size: take.max_size });
    let mut taken = Delivered::default();
    let list = if let Some(ahead) = ahead {
        AheadTake { entries, group, read: &take.read, rules, budget: &mut budget, taken: &mut taken }
            .deliver(unit, ahead, options)?
    } else {
        let scheduler = Scheduler { entries, unit, rules, read: &take.read, options };
        let mut list = scheduler.deliver(group, &mut budget, Some(&mut taken))?;
        taken.ids.sort_unstable();
        list.sort_by_id();
        list
    };
    let Delivered { ids, mut retries } = taken;
    let consumer = group.number_of(&take.read.consumer)?;
    group.issue_receipts(&ids, consumer, take.token.as_deref(), unit.now_ms);
    retries.sort_unstable();
    let times_ms = unit.now_ms.saturating_sub(WAIT_MS_MAX)..=unit.now_ms;
    let new = ids.iter().filter(|id| times_ms.contains(&id.ms) && retries.binary_search(id).is_err());
    unit.time_jobs(&take.read.keys.first()?.0, &take.read.group, JobPhase::Waiting, new.map(|id| id.ms));
    Some((list, ids))
}
