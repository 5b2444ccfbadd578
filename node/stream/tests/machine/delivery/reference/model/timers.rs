//! Scheduled entries and series.

use super::{Entry, FATAL, Group, Id, Model, Name, TOKEN_LIFETIME_MS, fields, list};

impl Model {
    pub(super) fn cancel(&mut self, token: Name) -> bool {
        self.fired.remove(token);
        self.series.remove(token);
        self.tracked.remove(token);
        self.timers.extract_if(.., |one| one.2 == token).count() > 0
    }

    pub(super) fn schedule(&mut self, due: u64, value: u64, token: Name) {
        self.timers.push((due, value, token));
        self.timers.sort_by_key(|one| one.0);
    }

    /// Whether the entry `id` is unfinished, for a series whose next entry has `value`.
    fn holds_series(&self, id: Id, value: u64) -> bool {
        let (next, exists) = (Entry { value, finished: false }, self.entries.contains_key(&id));
        let is_unfinished = |group: &Group| match group.pending.get(&id) {
            Some(row) if row.owner.is_some() => true,
            Some(row) if group.policy.is_some() => !row.exhausted,
            Some(row) => row.deliveries != FATAL && group.jobs.entry(&self.entries, id).is_some(),
            None => exists && id > group.cursor || group.flow.queued.contains(&id),
        };
        self.groups.values().any(is_unfinished)
            || exists && !self.groups.values().any(|group| group.flow.selection.accepts(&next))
    }

    pub(super) fn fire_timers(&mut self) {
        while self.timers.first().is_some_and(|one| one.0 < self.now) {
            let (due, value, token) = self.timers.remove(0);
            if !matches!(self.tracked.get(token), Some(&(true, Some(id))) if self.holds_series(id, value)) {
                let id = self.append(value);
                self.tracked.entry(token).and_modify(|one| one.1 = Some(id));
            }
            match self.series.get(token) {
                Some(&(every, _)) => self.schedule(
                    (due..).step_by(every as usize).find(|at| *at >= self.now).unwrap(),
                    value,
                    token,
                ),
                None => _ = self.fired.insert(token, self.now),
            }
        }
        self.fired.retain(|_, at| *at + TOKEN_LIFETIME_MS >= self.now);
    }

    pub(crate) fn show_timers(&self) -> String {
        list(self.timers.iter().map(|(due, value, token)| format!("[{token} {due} [{}]]", fields(*value))))
    }
}
