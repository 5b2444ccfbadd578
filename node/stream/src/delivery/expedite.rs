//! Lets a group's newest jobs pass the fan-outs that wait for the memory of their records. See ADR 0064.
//!
//! The leader reads the fields of those jobs. If any has an ordering key, or is ahead of the cursor, it also reads the
//! entries before them. It then logs which jobs go first.

use super::admission::{BYTES_MAX, ENTRIES_MAX, read};
use crate::command::{Command, DeferralStep, DeliveryCommand, Key, Placement, Rule};
use crate::leader::{Budget, stream_at};
use crate::machine::{Machine, Unit};
use crate::reply::{Entries, Reply};
use crate::stream::{Fields, Flow, Group, PendingRow, Records, Stream};
use crate::write::QueueChange;
use alloc::collections::{BTreeMap, VecDeque};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use core::mem::replace;
use core::ops::ControlFlow;
use weir_types::{Database, EntryId};

/// The most entries that a search remembers for all ordering keys together.
const KEYED_MAX: usize = 16_384;
/// Expedited jobs may exceed the quota by this many even without spare memory. Other jobs cannot take that room.
const BEYOND_QUOTA_MIN: u64 = 2;
/// This fraction of the usual number of jobs is expedited while the others are postponed.
const BESIDE_POSTPONED_DIVISOR: u64 = 8;

/// The search for jobs that may go first in one group.
#[derive(Debug)]
pub struct JobSearch {
    database: Database,
    key: Key,
    group: Bytes,
    epoch: u64,
    fields: Fields,
    stage: Stage,
    /// The oldest and the newest of the jobs with which the search began.
    range: Option<(EntryId, EntryId)>,
    /// Those jobs, the newest first. Of each ordering key, only the newest is here.
    jobs: Vec<(EntryId, Placement)>,
    /// The first unfinished entries of each of their keys, with their priorities.
    keys: BTreeMap<Bytes, VecDeque<(EntryId, u8)>>,
    /// The group's cursor when the search last looked. If it moves back, finished entries wait again.
    cursor: EntryId,
    has_placed_newest: bool,
}

#[derive(Debug, Clone, Copy)]
enum Stage {
    /// The waiting jobs before this entry are read next.
    Jobs {
        before: EntryId,
    },
    /// The unfinished entries from this one on are read next.
    Backlog {
        from: EntryId,
    },
    Complete,
}

impl JobSearch {
    /// Starts with the newest waiting jobs `before` an entry. Returns `None` if no job may be expedited now.
    pub fn start(
        budget: &Budget,
        machine: &Machine,
        (database, key, name): (Database, &Key, &Bytes),
        before: EntryId,
    ) -> Option<JobSearch> {
        let stream = stream_at(machine, database, key).filter(|stream| !machine.awaits_restore(stream))?;
        let group = stream.groups.get(name)?;
        let may_expedite = machine.rules.has(Rule::ExpeditedJobs)
            && !machine.is_read_only()
            && room(budget, machine, stream.records()?, group).free > 0;
        may_expedite.then(|| JobSearch {
            database,
            key: key.clone(),
            group: name.clone(),
            epoch: group.epoch(),
            fields: group.flow().map_or_else(|| Flow::default().fields(), Flow::fields),
            stage: Stage::Jobs { before },
            range: None,
            jobs: Vec::new(),
            keys: BTreeMap::new(),
            cursor: group.last_delivered_id,
            has_placed_newest: false,
        })
    }

    /// Where a search for older jobs would start, or `None` if this one has found no job.
    pub fn oldest(&self) -> Option<EntryId> {
        self.range.map(|(oldest, _)| oldest)
    }

    /// Returns the stream and the group, unless they have changed so that the search is void.
    fn current<'a>(&mut self, machine: &'a Machine) -> Option<(&'a Stream, &'a Records, &'a Group)> {
        let found = stream_at(machine, self.database, &self.key).and_then(|stream| {
            let group = stream.groups.get(&self.group)?;
            (group.epoch() == self.epoch && group.last_delivered_id >= self.cursor).then_some((
                stream,
                stream.records()?,
                &**group,
            ))
        });
        match found {
            Some((.., group)) => self.cursor = group.last_delivered_id,
            None => (self.stage, self.jobs) = (Stage::Complete, Vec::new()),
        }
        found
    }

    /// The entries to pass to [`JobSearch::learn`] after [`Reply::fill`], or `None` once the search is complete.
    pub fn next_read(&mut self, budget: &Budget, machine: &Machine) -> Option<Reply> {
        let (stream, records, group) = self.current(machine)?;
        let ids = match self.stage {
            Stage::Jobs { before } => {
                let waiting = records.queued_before(before).filter(|id| {
                    group.pending().get(*id).is_none() && records.of_entry(&self.group, *id).is_some()
                });
                let mut ids = within_round(stream, waiting.take(budget.newest_jobs() as usize));
                ids.reverse();
                self.range = ids.first().copied().zip(ids.last().copied());
                ids
            }
            Stage::Backlog { from } => unfinished(stream, group, from, self.range?.1),
            Stage::Complete => return None,
        };
        if ids.is_empty() {
            self.stage = Stage::Complete;
            return None;
        }
        Some(Reply::Entries(read(&stream.entries, ids.into_iter(), 0)))
    }

    /// Takes the entries of [`JobSearch::next_read`]. Returns the command that moves the cursor over them, if it has to.
    pub fn learn(&mut self, entries: &Entries) -> Option<Command> {
        let placed = entries
            .iter()
            .map(|entry| (entry.id, self.fields.place(entry.fields.into_iter().flatten()).copied()));
        let placed = Vec::from_iter(placed);
        let after = |id: EntryId| id.next().map_or(Stage::Complete, |from| Stage::Backlog { from });
        if let Stage::Jobs { .. } = self.stage {
            for (id, placed) in placed.into_iter().rev() {
                if placed
                    .key
                    .as_ref()
                    .is_none_or(|key| self.keys.insert(key.clone(), VecDeque::new()).is_none())
                {
                    self.jobs.push((id, placed));
                }
            }
            self.stage =
                if self.keys.is_empty() { after(self.cursor) } else { Stage::Backlog { from: EntryId::MIN } };
            return None;
        }
        self.stage = placed.last().map_or(Stage::Complete, |(id, _)| after(*id));
        let (per_key_max, mut skipped) = (KEYED_MAX / self.keys.len().max(1), Vec::new());
        for (id, placed) in placed {
            if let Some(firsts) = placed.key.as_ref().and_then(|key| self.keys.get_mut(key))
                && firsts.len() < per_key_max
            {
                firsts.push_back((id, placed.priority));
            }
            skipped.extend((id > self.cursor).then_some((id, Placement { key: None, ..placed })));
        }
        (!skipped.is_empty()).then(|| self.command(DeferralStep::Skip { entries: skipped }))
    }

    /// The command that expedites as many of the jobs of a complete search as may go now.
    pub fn next_command(&mut self, budget: &Budget, machine: &Machine) -> Option<Command> {
        let (_, records, group) = self.current(machine)?;
        let is_finished = |id: EntryId| id <= group.last_delivered_id && !group.tracks(id);
        for firsts in self.keys.values_mut() {
            while firsts.pop_front_if(|(id, _)| is_finished(*id)).is_some() {}
        }
        let Room { free, most } = room(budget, machine, records, group);
        let mut entries = Vec::new();
        for (position, job) in self.jobs.iter().enumerate() {
            // Half of the room is kept for the jobs that these submit.
            let left = free - entries.len() as u64;
            if left <= free / 2 {
                break;
            }
            let Some((id, placed)) = self.waiting_for(job).next() else { continue };
            // An entry without a record may be another fan-out, which would keep its place until memory is free.
            let may_go = position == 0 || left > most / 2 || records.of_entry(&self.group, id).is_some();
            if may_go && group.may_expedite(id, placed.key.as_deref()) {
                entries.push((id, placed));
            }
        }
        // The budget favors the key of the newest job, but only the index can tell it which that is.
        if let Some(newest) = self.jobs.first()
            && !replace(&mut self.has_placed_newest, true)
            && group.hides_ordered_key(newest.0, newest.1.key.as_deref())
        {
            entries.extend(self.waiting_for(newest).take(ENTRIES_MAX));
        }
        (!entries.is_empty()).then(|| self.command(DeferralStep::Expedite { entries }))
    }

    /// The first unfinished entries of the job's ordering key, or the job itself if it has none.
    fn waiting_for<'a>(
        &'a self,
        (id, placed): &'a (EntryId, Placement),
    ) -> impl Iterator<Item = (EntryId, Placement)> + 'a {
        let firsts = placed.key.as_ref().and_then(|key| self.keys.get(key));
        let own = firsts.is_none().then_some((*id, placed.priority));
        let all = firsts.into_iter().flatten().copied().chain(own);
        all.map(|(id, priority)| (id, Placement { priority, ..placed.clone() }))
    }

    fn command(&self, step: DeferralStep) -> Command {
        let (key, group, epoch) = (self.key.clone(), self.group.clone(), self.epoch);
        Command::Delivery(Box::new(DeliveryCommand::Deferral { key, group, epoch, step }))
            .in_database(self.database)
    }
}

/// How many jobs may be expedited now, and how many at most.
#[derive(Default)]
struct Room {
    free: u64,
    most: u64,
}

/// There is none while the group can start its jobs in their order.
fn room(budget: &Budget, machine: &Machine, records: &Records, group: &Group) -> Room {
    let Some(quota) = group.quota().filter(|_| group.waits_for_memory() && group.can_expedite()) else {
        return Room::default();
    };
    let most = (budget.newest_jobs() / 2).min(quota.indexed_max / 4).max(2);
    let newest = records.queued_before(EntryId::MAX).take(budget.newest_jobs() as usize);
    // A job that has failed, or waits for another worker, must not hold up the others.
    let has_failed =
        |id: EntryId, row: PendingRow| row.is_released() && row.deliveries > 0 || group.is_aside(id);
    let (mut unfinished, mut active) = (0, 0);
    for row in newest.filter_map(|id| group.pending().get(id).filter(|row| !has_failed(id, *row))) {
        unfinished += 1;
        active += u64::from(row.place().and_then(|place| place.due_ms()) <= Some(machine.last_stamp_ms()));
    }
    // Postponed jobs may be refused fan-outs, which must not use up the reserve. While there is plenty, a few others pass them.
    let spare = budget.spare_jobs(machine);
    let beside_postponed = if spare > most { most.div_ceil(BESIDE_POSTPONED_DIVISOR) } else { 0 };
    let free = most.saturating_sub(unfinished).max(beside_postponed.saturating_sub(active));
    let within_quota =
        quota.pending_max.saturating_add(BEYOND_QUOTA_MIN).saturating_sub(group.pending_under_quota());
    let affordable = within_quota.max(spare).min(group.room_under_max_pending());
    Room { free: free.min(affordable), most }
}

/// The first of `ids`, as far as one round reads them whole.
fn within_round(stream: &Stream, ids: impl Iterator<Item = EntryId>) -> Vec<EntryId> {
    let (mut kept, mut bytes) = (Vec::new(), 0);
    for id in ids {
        bytes += stream.entries.entry(id).map_or(0, |entry| entry.reply_bytes());
        if bytes >= BYTES_MAX && !kept.is_empty() {
            break;
        }
        kept.push(id);
    }
    kept
}

/// The first entries from `from` through `last` that the group has not finished.
fn unfinished(stream: &Stream, group: &Group, from: EntryId, last: EntryId) -> Vec<EntryId> {
    let cursor = group.last_delivered_id;
    let mut ids = Vec::from_iter(group.queued_from(from).take(ENTRIES_MAX));
    // A follower of a run can return to the queue, so pending entries count too.
    ids.extend(group.started_from(from).take_while(|id| *id <= cursor).take(ENTRIES_MAX));
    ids.sort_unstable();
    if let Some(start) = cursor.next() {
        stream.entries.walk(start.max(from), EntryId::MAX, |entry| {
            ids.push(entry.id());
            if ids.len() < ENTRIES_MAX { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
        });
    }
    ids.truncate(ids.partition_point(|id| *id <= last).min(ENTRIES_MAX));
    ids
}

impl Machine {
    pub(super) fn apply_expediting(
        &mut self,
        unit: &mut Unit,
        (key, name): (&Key, &Bytes),
        epoch: u64,
        step: &DeferralStep,
    ) -> Reply {
        let rules = self.rules;
        self.change_group(unit, key, name, |store, group, unit| {
            match step {
                _ if !rules.has(Rule::ExpeditedJobs) || group.epoch() != epoch || !group.can_expedite() => {}
                DeferralStep::Skip { entries } => group.skip(store, entries, rules),
                _ => step.entries().iter().for_each(|(id, placed)| group.expedite(*id, placed, unit.now_ms)),
            }
            unit.wake(key);
            ((), QueueChange::GROUPS)
        });
        Reply::Ok
    }
}
