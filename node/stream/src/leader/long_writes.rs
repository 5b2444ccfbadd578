//! Estimates which commands take long to apply, so that the server can first move other tasks off the thread.

use crate::command::fragment::Change;
use crate::command::{
    BitEdit, Command, DeliveryCommand, GroupChange, HyperLogLogEdit, JobRelation, ListEdit, Op,
    RecordCommand, SetEdit, SortedSetEdit, StandbyStep, StringEdit, Transfer, database_wide, divisible,
    sets_policy, simple,
};
use crate::machine::Machine;
use crate::read::STEP_BYTES;
use crate::values::hyperloglog;
use alloc::borrow::Cow;

/// Changing more elements than this takes several milliseconds.
const MANY: u64 = 8192;
/// Trims drop whole blocks of about this many elements.
const BLOCK: u64 = 64;
/// The work of taking or settling one job.
const JOB_STEPS: u64 = 8;
/// The weight of a short member or field.
const MEMBER_BYTES: u64 = 16;

impl Machine {
    /// Whether applying may take milliseconds because of the values it touches. A cheap estimate that affects
    /// scheduling only.
    pub fn is_long_write(&self, command: &Command) -> bool {
        self.write_steps(command, false) > MANY || self.index_steps(command) > MANY
    }

    /// Like [`Machine::is_long_write`], for a clone of the state. Its strings are shared, so a small change copies
    /// single pages and reallocates nothing.
    #[doc(hidden)]
    pub fn is_long_write_on_clone(&self, command: &Command) -> bool {
        self.write_steps(command, true) > MANY || self.index_steps(command) > MANY
    }

    /// The steps of a change that copies only some pages of a shared string. `None` for any other command.
    fn patch_steps(&self, command: &Command) -> Option<u64> {
        let (count, bytes) = match command {
            Command::EditString {
                edit: StringEdit::Append(value) | StringEdit::SetRange { value, .. },
                ..
            } => (1, value.len()),
            Command::EditBits { edit: BitEdit::Set { .. }, .. } => (1, 1),
            // Each of a field's up to nine bytes is a change of its own.
            Command::EditBits { edit: BitEdit::Fields(fields), .. } => (9 * fields.len(), 9 * fields.len()),
            _ => return None,
        };
        let string = self.keyspace.get(command.keys().next()?)?.string()?;
        string.has_room_for(count, bytes).then_some(count as u64 + bytes as u64 / STEP_BYTES)
    }

    fn write_steps(&self, command: &Command, on_clone: bool) -> u64 {
        if on_clone && let Some(steps) = self.patch_steps(command) {
            return steps;
        }
        let whole = || command.keys().map(|key| self.value_steps(key)).fold(0, u64::saturating_add);
        let at_most = |count: u64| if count > MANY { count.min(whole()) } else { count };
        match command {
            Command::Exec(ops) | Command::ExecWatched { ops, .. } | Command::Script { ops, .. } => {
                // The elements usually have the same database, and share one view of it.
                let mut view = Cow::Borrowed(self);
                let steps = |op: &Op| match op {
                    Op::Command(Command::InDatabase { database, command }) => {
                        if view.keyspace.selected() != *database {
                            view = self.in_database(*database);
                        }
                        view.write_steps(command, on_clone)
                    }
                    Op::Command(command) => self.write_steps(command, on_clone),
                    Op::Query(query) => self.steps(query),
                    Op::Answer(_) => 1,
                };
                ops.iter().map(steps).fold(0, u64::saturating_add)
            }
            Command::Xreadgroup(read) | Command::XreadgroupWithin { read, .. } => {
                at_most(read.count.unwrap_or(u64::MAX))
            }
            Command::Xtake(take)
            | Command::XtakeWithin { take, .. }
            | Command::XtakeWithRetries { take, .. } => {
                at_most(take.read.count.unwrap_or(1).saturating_mul(JOB_STEPS))
            }
            Command::Xsettle(settle) if settle.guard => settle.receipts.len() as u64 * JOB_STEPS,
            Command::XsettleNoting { settle, notes } => {
                (settle.receipts.len() + notes.len()) as u64 * JOB_STEPS
            }
            Command::Xautoclaim { count, .. }
            | Command::EditSet { edit: SetEdit::Pop { count: Some(count) }, .. } => at_most(*count),
            Command::Sort { .. }
            | Command::EditSet { edit: SetEdit::Store { .. }, .. }
            | Command::Xgroup {
                change: GroupChange::DelConsumer { .. } | GroupChange::Destroy | GroupChange::SetId { .. },
                ..
            }
            | Command::EditString { edit: StringEdit::Append(_), .. } => whole(),
            Command::EditString { edit: StringEdit::SetRange { offset, .. }, .. } => {
                whole().max(offset / STEP_BYTES)
            }
            Command::EditString { key, edit: StringEdit::GetDelete | StringEdit::GetExpire(_) } => {
                self.string_steps(key)
            }
            Command::Set(set) if set.get => self.string_steps(&set.key),
            // The string may be reallocated, or merged with its changed pages.
            Command::EditBits { edit, .. } => {
                whole().max(edit.padded_len() / STEP_BYTES).max(edit.weight() as u64 / MEMBER_BYTES)
            }
            Command::EditHyperLogLog { edit: HyperLogLogEdit::Add(elements), .. } => {
                8 * elements.len() as u64
            }
            Command::EditHyperLogLog { keys, .. } => keys.len() as u64 * hyperloglog::STEPS,
            Command::InDatabase { database, command } => {
                self.in_database(*database).write_steps(command, on_clone)
            }
            Command::Checked { conditions, command } => {
                self.write_steps(command, on_clone).saturating_add(conditions.len() as u64)
            }
            Command::Delivery(command) => match &**command {
                sets_policy!() | DeliveryCommand::RetainUnacked { .. } => whole(),
                DeliveryCommand::CorrectRules | DeliveryCommand::SwitchRules(_) => {
                    self.stats().keys + self.stats().pending
                }
                DeliveryCommand::Records { command, .. } => match command {
                    RecordCommand::Submit(job) => match &job.relation {
                        Some(JobRelation::After(inputs)) => inputs.len() as u64 * JOB_STEPS,
                        _ => JOB_STEPS,
                    },
                    RecordCommand::Cancel(ids) => ids.len() as u64 * JOB_STEPS,
                    RecordCommand::Promote(_) => JOB_STEPS,
                    RecordCommand::Configure(_) => whole(),
                    RecordCommand::Shrink(_) | RecordCommand::Save(_) | RecordCommand::Release(_) => 1,
                },
                DeliveryCommand::ClockStepped { .. } => self.stats().streams,
                DeliveryCommand::Schedule { .. }
                | DeliveryCommand::ScheduleSeries { .. }
                | DeliveryCommand::SweepSeries { .. }
                | DeliveryCommand::Admit { .. }
                | DeliveryCommand::Index { .. }
                | DeliveryCommand::Deferral { .. }
                | DeliveryCommand::Replay { .. }
                | DeliveryCommand::SetQuota { .. }
                | DeliveryCommand::Pause { .. }
                | DeliveryCommand::Resume { .. }
                | DeliveryCommand::Reschedule { .. }
                | DeliveryCommand::Cancel { .. }
                | DeliveryCommand::Sweep { .. }
                | DeliveryCommand::Seen { .. }
                | DeliveryCommand::DeadLetter { .. } => 1,
            },
            Command::Xtrim { .. } => whole() / BLOCK,
            Command::WithSettings { command, .. } => self.write_steps(command, on_clone),
            Command::WithRefs { command, .. } => self.write_steps(command, on_clone).saturating_mul(BLOCK),
            Command::EditList { edit, .. } => match edit {
                ListEdit::Pop { count, .. } | ListEdit::PopAny { count, .. } => at_most(count.unwrap_or(1)),
                ListEdit::MoveMany { count, .. } => at_most(*count),
                ListEdit::Insert { .. } | ListEdit::Remove { .. } => whole(),
                ListEdit::Trim { .. } => whole() / BLOCK,
                ListEdit::Push { elements, .. } => elements.len() as u64,
                ListEdit::Move { .. } | ListEdit::Set { .. } => 1,
            },
            Command::EditSortedSet { edit, .. } => match edit {
                SortedSetEdit::Pop { count, .. } | SortedSetEdit::PopFirst { count, .. } => {
                    at_most(count.unwrap_or(1))
                }
                // Most ranges are a small part of their set.
                SortedSetEdit::RemoveSpan(_) => whole() / BLOCK,
                SortedSetEdit::StoreRange(_) | SortedSetEdit::StoreCombined(_) => whole(),
                SortedSetEdit::Add { members, .. } => members.len() as u64,
                SortedSetEdit::Remove { members } => members.len() as u64,
                SortedSetEdit::Increment { .. } => 1,
            },
            Command::EditSet { edit, .. } => edit.weight() as u64 / MEMBER_BYTES,
            Command::EditHash { edit, .. } => edit.weight() as u64 / MEMBER_BYTES,
            Command::Del { .. } | Command::SetMany { .. } | Command::SetManyIf(_) => {
                command.keys().count() as u64
            }
            Command::Transfer(Transfer::Load { .. }) => MANY + 1,
            // The last step of a round publishes all sections that earlier steps have staged.
            Command::Transfer(Transfer::Standby(StandbyStep::Stage { end: Some(_), .. }))
                if self
                    .transfers
                    .standby
                    .as_ref()
                    .is_some_and(|standby| standby.staging.len() as u64 > MANY) =>
            {
                MANY + 1
            }
            Command::Transfer(Transfer::Standby(
                StandbyStep::Apply { fragments, .. } | StandbyStep::Stage { fragments, .. },
            )) => {
                let copied =
                    fragments.iter().flat_map(|fragment| &fragment.changes).map(|change| match change {
                        Change::Pages { len, .. } => len / STEP_BYTES,
                        _ => 0,
                    });
                let sent = fragments.iter().map(|fragment| fragment.weight() as u64 / (4 * MEMBER_BYTES));
                sent.chain(copied).fold(0, u64::saturating_add)
            }
            simple!()
            | divisible!()
            | database_wide!()
            | Command::Xgroup { .. }
            | Command::EditString { .. }
            | Command::Transfer(_) => 1,
        }
    }
}
