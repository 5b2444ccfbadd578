//! How entries join and leave the stream.

use super::{Entry, Id, Model, Row};

impl Model {
    pub(super) fn append(&mut self, value: u64) -> Id {
        self.last_id = (self.now, 0).max((self.last_id.0, self.last_id.1 + 1));
        self.entries.insert(self.last_id, Entry { value, finished: false });
        self.index();
        self.last_id
    }

    pub(super) fn delete(&mut self, id: Id) -> bool {
        self.entries.remove(&id).inspect(|_| self.last_deleted = self.last_deleted.max(id)).is_some()
    }

    pub(super) fn trim(&mut self, length: u64) -> usize {
        let surplus = self.entries.len().saturating_sub(length as usize);
        for (id, _) in (0..surplus).filter_map(|_| self.entries.pop_first()) {
            for group in self.groups.values_mut().filter(|group| self.is_level9 && group.policy.is_some()) {
                let (is_queued, is_ahead) = (group.flow.queued.contains(&id), id > group.cursor);
                group.lost.0 += u64::from(is_queued || is_ahead && group.flow.selection.filter.is_none());
                group.lost.1 += u64::from(is_queued || is_ahead);
            }
        }
        surplus
    }

    fn index(&mut self) {
        self.groups.values_mut().for_each(|group| group.index(&self.entries, self.now));
    }

    /// A stream without groups needs all its entries.
    pub(super) fn is_needed(&self, id: Id) -> bool {
        self.groups.is_empty() || self.groups.values().any(|group| group.needs(id))
    }

    /// Applies the retention, drops the rows that wait for an entry that is gone, and updates the job records.
    pub(super) fn settle(&mut self) {
        self.settle_runs();
        if self.retain_length > 0 {
            self.trim(self.retain_length);
        }
        let age = self.retain_ms;
        if age > 0 && self.entries.keys().any(|id| id.0 + age + age / 16 <= self.now) {
            self.trim(self.entries.keys().filter(|id| id.0 + age >= self.now).count() as u64);
        }
        for (name, group) in self.groups.iter_mut().filter(|(_, group)| group.policy.is_some()) {
            let is_gone = |id: &Id, row: &mut Row| {
                row.owner.is_none() && group.jobs.entry(&self.entries, *id).is_none()
            };
            let gone = group.pending.extract_if(.., is_gone);
            group.dropped += gone.filter(|(id, _)| !self.records.is_withdrawn(name, *id)).count() as u64;
        }
        self.groups.values_mut().for_each(|group| group.jobs.keep_only(&group.pending));
        // An entry that all groups need again is unfinished, even if their filters then reject it.
        for (id, entry) in &mut self.entries {
            entry.finished &= self.retain_unacked || !self.groups.values().all(|group| group.needs(*id));
        }
        self.index();
        for id in Vec::from_iter(self.entries.keys().copied()) {
            if self.retain_unacked && self.entries[&id].finished && !self.is_needed(id) {
                self.entries.remove(&id);
            }
        }
        self.follow_entries();
        if self.release_jobs(false) {
            self.settle();
        }
    }
}
