//! Recognizes the group reads and pops that would find nothing, and so need no log entry. See ADR 0004.

use crate::command::{Command, Key, ListEdit, Rule, SortedSetEdit, TaskName, Xreadgroup, Xtake};
use crate::machine::Machine;
use weir_types::Database;

impl Machine {
    /// Whether applying `command` at `now_ms` would reply nil, and change nothing but its consumer's seen time.
    pub fn is_empty_poll(&self, now_ms: u64, command: &Command) -> bool {
        let database = command.database();
        let is_absent =
            |key: &Key| self.keyspace.database(database).is_none_or(|keys| keys.get(key).is_none());
        let finds_nothing = match command.group_read() {
            Some((read, claim)) => {
                let take = command.job_take();
                let suspects = take.and_then(|(_, suspects)| suspects);
                self.rules.has(Rule::UnloggedEmptyPolls)
                    && !read.woken
                    && take.is_none_or(|(take, _)| self.is_new_take(database, take, command.known_tasks()))
                    && (suspects.is_none() || self.rules.has(Rule::Suspects))
                    && read.keys.iter().all(|(key, from)| {
                        from.is_new() && self.is_idle_group(now_ms, (database, key), read, claim, suspects)
                    })
            }
            None => is_pop(command.inner()) && command.awaited_keys().all(is_absent),
        };
        finds_nothing
            && !self.is_read_only()
            && !command.keys().any(|key| self.is_due_in(database, key, now_ms))
            && self.foreign_slot(|visit| command.visit(Database::ZERO, visit)).is_none()
    }

    /// Whether `take` is valid, does not repeat a token under which jobs are still held, and finds no job set aside.
    fn is_new_take(&self, database: Database, take: &Xtake, known: Option<&[TaskName]>) -> bool {
        let group_at =
            |key: &Key| self.keyspace.database(database)?.get(key)?.stream()?.groups.get(&take.read.group);
        take.read.keys.iter().filter_map(|(key, _)| group_at(key)).all(|group| {
            self.rules.has(Rule::JobReceipts)
                && group.lease_ms().is_some()
                && !group.has_jobs_aside(known)
                && group.held_under(&take.read.consumer, take.token.as_deref()).is_empty()
        })
    }

    fn is_idle_group(
        &self,
        now_ms: u64,
        (database, key): (Database, &Key),
        read: &Xreadgroup,
        claim: Option<u64>,
        suspects: Option<u64>,
    ) -> bool {
        let Some(stream) = self.keyspace.database(database).and_then(|keys| keys.get(key)?.stream()) else {
            return false;
        };
        let Some(group) = stream.groups.get(&read.group) else { return false };
        let Some(consumer) = group.consumers().get(&read.consumer) else { return false };
        let ttl_ms = group.policy().map_or(0, |policy| policy.consumer_ttl_ms);
        group.deliverable_to(None, &stream.entries, now_ms, claim, suspects, 1) == 0
            && group.next_timeout_ms().is_none_or(|at_ms| at_ms > now_ms)
            && group.flow().and_then(|flow| flow.next_sweep_ms()).is_none_or(|at_ms| at_ms > now_ms)
            && (ttl_ms == 0 || now_ms.saturating_sub(consumer.seen_ms) < self.rules.unlogged_polls_ms(ttl_ms))
            && stream.records().is_none_or(|records| !records.has_expired_jobs(now_ms))
            && !stream.has_record_changes()
            && !stream.needs_conversion()
            && !self.awaits_restore(stream)
    }
}

/// Whether the command pops from a list or sorted set, and has a blocking form.
fn is_pop(command: &Command) -> bool {
    matches!(
        command,
        Command::EditList {
            edit: ListEdit::PopAny { .. } | ListEdit::Move { .. } | ListEdit::MoveMany { .. },
            ..
        } | Command::EditSortedSet { edit: SortedSetEdit::PopFirst { .. }, .. }
    )
}
