//! What workers have reported about the tasks of pending jobs. Apply cannot read that from the entries. See ADR 0063.
//!
//! A job may have its own limit on attempts. A job whose task a worker lacks is *set aside*: its retry has a long delay,
//! which the first take that may know the task ends.

use crate::base::{Validity, require, same_rows};
use crate::command::{JobRow, SettleAction, TaskName};
use crate::containers::{CowMap, Start, TupleSet};
use crate::stream::{Group, Schedule, pending::PendingList};
use alloc::{boxed::Box, collections::BTreeSet, vec::Vec};
use core::iter::from_fn;
use weir_types::EntryId;

const ROW_BYTES: u64 = 40;

/// Allocated only while it has rows, so that other groups do not pay for it.
#[derive(Clone, Default)]
pub(crate) struct Tasks(Option<Box<Tables>>);

#[derive(Clone, Default)]
struct Tables {
    attempts: CowMap<EntryId, u32>,
    aside: CowMap<EntryId, TaskName>,
    /// The rows of `aside` as (task, ID).
    by_task: TupleSet,
}

impl Tasks {
    pub(super) fn memory_bytes(&self) -> u64 {
        self.0.as_ref().map_or(0, |tables| (tables.attempts.len() + tables.aside.len()) as u64 * ROW_BYTES)
    }

    fn update(&mut self, change: impl FnOnce(&mut Tables)) {
        let tables = self.0.get_or_insert_default();
        change(tables);
        if tables.attempts.is_empty() && tables.aside.is_empty() {
            self.0 = None;
        }
    }

    fn attempts(&self, id: EntryId) -> Option<u32> {
        self.0.as_ref()?.attempts.get(&id).copied()
    }

    pub(super) fn set_attempts(&mut self, id: EntryId, attempts: Option<u32>) {
        if self.attempts(id) != attempts {
            self.update(|tables| _ = tables.attempts.set(id, attempts));
        }
    }

    #[inline]
    pub(crate) fn set_aside(&mut self, id: EntryId, task: Option<TaskName>) {
        if self.0.as_ref().and_then(|tables| tables.aside.get(&id)) == task.as_ref() {
            return;
        }
        self.update(|tables| {
            tables.aside.set(id, task).map(|old| tables.by_task.remove([old.0, id.ms, id.seq]));
            task.map(|new| tables.by_task.insert([new.0, id.ms, id.seq]));
        });
    }

    #[inline]
    pub(super) fn forget(&mut self, id: EntryId) {
        if self.0.is_some() {
            self.set_attempts(id, None);
            self.set_aside(id, None);
        }
    }

    /// The jobs that are set aside for any of `known`, in ID order. `None` stands for all tasks.
    fn awaiting<'a>(&'a self, known: Option<&'a [TaskName]>) -> impl Iterator<Item = EntryId> + 'a {
        self.0.iter().flat_map(move |tables| {
            let all = known.is_none().then(|| tables.aside.iter().map(|(id, _)| *id));
            let first_from = |task: TaskName, from: EntryId| {
                let [found, ms, seq] = tables.by_task.ceiling([task.0, from.ms, from.seq])?;
                (found == task.0).then_some((EntryId::new(ms, seq), task))
            };
            let mut firsts = BTreeSet::new();
            firsts.extend(known.into_iter().flatten().filter_map(|task| first_from(*task, EntryId::MIN)));
            let named = from_fn(move || {
                let (id, task) = firsts.pop_first()?;
                firsts.extend(id.next().and_then(|from| first_from(task, from)));
                Some(id)
            });
            all.into_iter().flatten().chain(named)
        })
    }

    pub(super) fn attempts_from(&self, from: EntryId) -> impl Iterator<Item = JobRow> + '_ {
        let rows = self.0.iter().flat_map(move |tables| tables.attempts.iter_from(Start::At(&from)));
        rows.map(|(id, attempts)| JobRow::Attempts(*id, Some(*attempts)))
    }

    pub(super) fn aside_from(&self, from: EntryId) -> impl Iterator<Item = JobRow> + '_ {
        let rows = self.0.iter().flat_map(move |tables| tables.aside.iter_from(Start::At(&from)));
        rows.map(|(id, task)| JobRow::Aside(*id, Some(*task)))
    }

    /// The rows that turn `old` into this state.
    pub(super) fn changes<'a>(&'a self, old: Option<&'a Tasks>) -> impl Iterator<Item = JobRow> + Send + 'a {
        let (new, old) = (self.0.as_deref(), old.and_then(|old| old.0.as_deref()));
        let edits = new.into_iter().flat_map(move |new| {
            let attempts = new.attempts.edits(old.map(|old| &old.attempts));
            let aside = new.aside.edits(old.map(|old| &old.aside));
            (attempts.map(|(id, attempts)| JobRow::Attempts(id, attempts.copied())))
                .chain(aside.map(|(id, task)| JobRow::Aside(id, task.copied())))
        });
        let removals = old.filter(|_| new.is_none()).into_iter().flat_map(|old| {
            (old.attempts.iter().map(|(id, _)| JobRow::Attempts(*id, None)))
                .chain(old.aside.iter().map(|(id, _)| JobRow::Aside(*id, None)))
        });
        edits.chain(removals)
    }

    pub(super) fn validate(&self, pending: &PendingList) -> Validity {
        let Some(tables) = self.0.as_deref() else { return Ok(()) };
        for (id, _) in tables.attempts.iter() {
            require!(pending.get(*id).is_some(), "{id} has a limit on attempts, but is not pending");
        }
        for (id, _) in tables.aside.iter() {
            let schedule = pending.get(*id).and_then(|row| Some(row.place()?.schedule()));
            require!(
                matches!(schedule, Some(Schedule::Due { .. })),
                "{id} is set aside, but is {schedule:?}"
            );
        }
        let mut rows = Vec::from_iter(tables.aside.iter().map(|(id, task)| [task.0, id.ms, id.seq]));
        rows.sort_unstable();
        same_rows("the jobs that are set aside", tables.by_task.iter(), rows.into_iter())
    }
}

impl Group {
    /// Whether a job with this many counted attempts may have no further one.
    pub(crate) fn is_spent(&self, id: EntryId, deliveries: u64) -> bool {
        let own = || self.jobs.as_ref()?.tasks.attempts(id);
        self.policy().is_some_and(|policy| {
            policy.is_spent(deliveries) || own().is_some_and(|own| deliveries >= own.into())
        })
    }

    /// Stores the ATTEMPTS of an XSETTLE. FAIL without it removes the limit, because the task may no longer have one. The
    /// result of an expired lease changes nothing, because its retry is already scheduled.
    pub(super) fn learn_attempts(&mut self, id: EntryId, action: SettleAction) {
        let (action, terms) = action.split();
        if (terms.attempts.is_some() || action == SettleAction::Fail) && self.is_running(id) {
            self.jobs.get_or_insert_default().tasks.set_attempts(id, terms.attempts);
        }
    }

    /// Sets a job aside that has just been released, unless it has no attempts left.
    pub(crate) fn set_aside(&mut self, id: EntryId, task: TaskName) {
        if self.pending().get(id).and_then(|row| row.place()?.due_ms()).is_some() {
            self.jobs.get_or_insert_default().tasks.set_aside(id, Some(task));
        }
    }

    pub(crate) fn is_aside(&self, id: EntryId) -> bool {
        self.jobs
            .as_ref()
            .and_then(|jobs| jobs.tasks.0.as_ref())
            .is_some_and(|tables| tables.aside.contains_key(&id))
    }

    /// Whether [`Group::end_delays`] would find a job.
    #[inline]
    pub(crate) fn has_jobs_aside(&self, known: Option<&[TaskName]>) -> bool {
        let Some(tasks @ Tasks(Some(_))) = self.jobs.as_ref().map(|jobs| &jobs.tasks) else { return false };
        tasks.awaiting(known).next().is_some() && self.room_for_retries() > 0
    }

    /// Makes up to `count` of the jobs due that are set aside for any of the `known` tasks. `None` stands for all tasks.
    pub(crate) fn end_delays(&mut self, known: Option<&[TaskName]>, count: u64, now_ms: u64) {
        let found = self.jobs.iter().flat_map(|jobs| jobs.tasks.awaiting(known));
        for id in Vec::from_iter(found.take(count.min(self.room_for_retries()) as usize)) {
            let due_ms = self.pending().get(id).and_then(|row| row.place()?.due_ms());
            self.reschedule(
                id,
                Schedule::Due { at_ms: due_ms.map_or(now_ms, |at_ms| at_ms.min(now_ms)) },
                now_ms,
            );
        }
    }
}
