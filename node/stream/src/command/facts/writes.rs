//! The facts of each [`Command`]: its class, keys, format level, cost, and impact on blocked clients.
//!
//! A class is a macro that expands to a pattern, so the matches that use it stay exhaustive. Every variant except
//! `InDatabase` and `Transfer` is in exactly one class.

use super::cost::FIXED_BYTES;
use super::{Added, Context, Impact, ImpactVisitor};
use crate::command::keys::Inner;
use crate::command::records::notes_weight;
use crate::command::{
    AddId, BitEdit, Command, Condition, Cost, DeliveryCommand, ExpireWhen, Format, GroupChange, Growth,
    HYPERLOGLOG_BYTES, HyperLogLogEdit, Key, Keys, ListEdit, RecordCommand, SetEdit, SetMany, SettleAction,
    SortedSetEdit, Trim, TrimTo, sets_policy,
};
use alloc::boxed::Box;
use bytes::Bytes;

const ID_BYTES: usize = 16;

/// A trim that keeps this many entries is assumed to keep those that were just added.
const HARMLESS_MAXLEN_MIN: u64 = 100;

/// Commands that use only the keys they name, and take little time whatever those keys hold.
macro_rules! simple {
    () => {
        Command::Xadd { .. }
            | Command::Xsetid { .. }
            | Command::Set { .. }
            | Command::Rename { .. }
            | Command::Expire { .. }
            | Command::Persist { .. }
            | Command::ExpireDue { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure { .. }
            | Command::TouchConsumer { .. }
            | Command::Xcfgset { .. }
            | Command::Xidmprecord { .. }
            | Command::Copy { .. }
            | Command::Restore { .. }
            | Command::Repack { .. }
            | Command::Seal { .. }
            | Command::Retain { .. }
            | Command::ExpireRecords { .. }
            | Command::Receipts { .. }
            | Command::RetainBytes { .. }
    };
}

/// Commands that may process many elements. `leader/long_writes.rs` estimates how many.
macro_rules! bulk {
    () => {
        Command::Xtrim { .. }
            | Command::XsettleNoting { .. }
            | Command::Xgroup { .. }
            | Command::Xreadgroup { .. }
            | Command::XreadgroupWithin { .. }
            | Command::Xtake { .. }
            | Command::XtakeWithin { .. }
            | Command::XtakeWithRetries { .. }
            | Command::Xautoclaim { .. }
            | Command::Del { .. }
            | Command::SetMany { .. }
            | Command::SetManyIf { .. }
            | Command::EditString { .. }
            | Command::EditBits { .. }
            | Command::EditHyperLogLog { .. }
            | Command::EditHash { .. }
            | Command::EditSet { .. }
            | Command::EditSortedSet { .. }
            | Command::EditList { .. }
            | Command::Sort { .. }
            | Command::Delivery { .. }
    };
}

/// Commands with a list of IDs that `parts.rs` can split over several log entries.
macro_rules! divisible {
    () => {
        Command::Xdel { .. }
            | Command::Xdelex { .. }
            | Command::Xack { .. }
            | Command::Xackdel { .. }
            | Command::Xclaim { .. }
            | Command::Xnack { .. }
            | Command::Xsettle { .. }
    };
}

/// Commands that use a whole database, or a second one. `touches.rs` says which.
macro_rules! database_wide {
    () => {
        Command::Flush
            | Command::FlushAll
            | Command::Move { .. }
            | Command::CopyTo { .. }
            | Command::SwapDatabases { .. }
    };
}

/// Transactions and scripts.
macro_rules! transaction {
    () => {
        Command::Exec { .. } | Command::ExecWatched { .. } | Command::Script { .. } | Command::Checked { .. }
    };
}

/// Wrappers that add options to one command.
macro_rules! modifier {
    () => {
        Command::WithRefs { .. } | Command::WithSettings { .. }
    };
}

pub(crate) use {bulk, database_wide, divisible, modifier, simple, transaction};

impl Command {
    /// The keys that the command names; none for the commands that concern the whole shard.
    pub fn keys(&self) -> Keys<'_> {
        Keys(match self {
            Command::Xadd(add) => Inner::One(&add.key),
            Command::Xreadgroup(read) => Inner::GroupRead(read.keys.iter()),
            Command::Xclaim(claim) => Inner::One(&claim.key),
            Command::Xnack(nack) => Inner::One(&nack.key),
            Command::Xtake(take)
            | Command::XtakeWithin { take, .. }
            | Command::XtakeWithRetries { take, .. } => Inner::GroupRead(take.read.keys.iter()),
            Command::Xsettle(settle) | Command::XsettleNoting { settle, .. } => Inner::One(&settle.key),
            Command::XreadgroupWithin { read, .. } => Inner::GroupRead(read.keys.iter()),
            Command::WithRefs { command, .. }
            | Command::WithSettings { command, .. }
            | Command::InDatabase { command, .. }
            | Command::Checked { command, .. } => return command.keys(),
            Command::Delivery(command) => return command.keys(),
            Command::Repack(repack) => Inner::One(&repack.key),
            Command::Seal(seal) => Inner::Many(seal.keys.iter()),
            Command::Set(set) => Inner::One(&set.key),
            Command::Xdel { key, .. }
            | Command::Xtrim { key, .. }
            | Command::Xsetid { key, .. }
            | Command::Xgroup { key, .. }
            | Command::Xack { key, .. }
            | Command::Xautoclaim { key, .. }
            | Command::Expire { key, .. }
            | Command::Persist { key }
            | Command::Move { key, .. }
            | Command::Xcfgset { key, .. }
            | Command::Retain { key, .. }
            | Command::RetainBytes { key, .. }
            | Command::Xdelex { key, .. }
            | Command::Xackdel { key, .. }
            | Command::Xidmprecord { key, .. }
            | Command::TouchConsumer { key, .. } => Inner::One(key),
            Command::Rename { from, to, .. }
            | Command::Copy { from, to, .. }
            | Command::CopyTo { from, to, .. }
            | Command::Sort { from, to, .. } => Inner::Two(from, to),
            Command::EditString { key, .. }
            | Command::EditHash { key, .. }
            | Command::Restore { key, .. } => Inner::One(key),
            Command::EditSet { keys, .. }
            | Command::EditBits { keys, .. }
            | Command::EditHyperLogLog { keys, .. }
            | Command::EditSortedSet { keys, .. }
            | Command::EditList { keys, .. } => Inner::Many(keys.iter()),
            Command::SetMany { pairs, .. } | Command::SetManyIf(SetMany { pairs, .. }) => {
                Inner::Pairs(pairs.iter())
            }
            Command::Del { keys } | Command::ExpireDue { keys } => Inner::Many(keys.iter()),
            Command::ExecWatched { watched, ops } | Command::Script { seen: watched, ops, .. } => {
                Inner::Watched(watched.iter(), ops.iter())
            }
            Command::ExpireRecords { .. } | Command::Receipts(_) => Inner::None,
            Command::Exec(ops) => Inner::Ops(ops.iter(), Box::new(Keys(Inner::None))),
            Command::SetOwnedSlots { .. }
            | Command::Configure(_)
            | Command::Flush
            | Command::FlushAll
            | Command::SwapDatabases(..)
            | Command::Transfer(_) => Inner::None,
        })
    }

    pub(super) fn own_format(&self) -> Format {
        match self {
            Command::Delivery(command) => command.format(),
            Command::Xsettle(settle) | Command::XsettleNoting { settle, .. } if settle.action.has_terms() => {
                Format::Level10
            }
            Command::Xsettle(settle) if settle.action == SettleAction::Unstarted => Format::Level9,
            Command::Xtake(_) | Command::Xsettle(_) => Format::Level8,
            Command::Repack(_) | Command::XtakeWithin { .. } | Command::XsettleNoting { .. } => {
                Format::Level9
            }
            Command::Seal(_) | Command::XtakeWithRetries { .. } => Format::Level10,
            Command::RetainBytes { .. } => Format::ColdStreams,
            Command::WithSettings { .. } => Format::StreamSettings,
            Command::InDatabase { .. }
            | Command::Checked { .. }
            | Command::Move { .. }
            | Command::CopyTo { .. }
            | Command::SwapDatabases(..)
            | Command::FlushAll => Format::Databases,
            Command::Transfer(transfer) => transfer.format(),
            Command::Receipts(_) => Format::Receipts,
            Command::EditBits { .. } => Format::Bits,
            Command::EditHyperLogLog { .. } => Format::Corrections,
            Command::ExpireRecords { .. } => Format::RecordExpiry,
            Command::Exec(_)
            | Command::ExecWatched { .. }
            | Command::Script { .. }
            | Command::WithRefs { .. }
            | Command::Xadd(_)
            | Command::Xdel { .. }
            | Command::Xtrim { .. }
            | Command::Xsetid { .. }
            | Command::Xgroup { .. }
            | Command::Xreadgroup(_)
            | Command::Xack { .. }
            | Command::Xclaim(_)
            | Command::Xautoclaim { .. }
            | Command::Del { .. }
            | Command::Set(_)
            | Command::Rename { .. }
            | Command::Expire { .. }
            | Command::Persist { .. }
            | Command::ExpireDue { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure(_)
            | Command::Flush
            | Command::TouchConsumer { .. }
            | Command::Xcfgset { .. }
            | Command::Xidmprecord { .. }
            | Command::Xdelex { .. }
            | Command::Xackdel { .. }
            | Command::Xnack(_)
            | Command::XreadgroupWithin { .. }
            | Command::Copy { .. }
            | Command::EditString { .. }
            | Command::SetMany { .. }
            | Command::Restore { .. }
            | Command::EditHash { .. }
            | Command::EditSet { .. }
            | Command::EditSortedSet { .. }
            | Command::EditList { .. }
            | Command::Sort { .. }
            | Command::SetManyIf(_)
            | Command::Retain { .. } => Format::First,
        }
    }

    /// The cost of this command alone, without that of the commands that it wraps.
    pub(crate) fn own_cost(&self) -> Cost {
        let versioned = |key: &Key| key.len() + 16;
        let cost = match self {
            Command::InDatabase { .. } => return Cost::plain(0),
            Command::Exec(_) | Command::WithRefs { .. } | Command::WithSettings { .. } => {
                return Cost::plain(FIXED_BYTES);
            }
            Command::ExecWatched { watched, .. } | Command::Script { seen: watched, .. } => {
                return Cost::plain(
                    FIXED_BYTES + watched.iter().map(|(key, _)| versioned(key)).sum::<usize>(),
                );
            }
            Command::Checked { conditions, .. } => {
                let weight = |condition: &Condition| match condition {
                    Condition::Version(_, key, _) | Condition::State(_, key, _) => versioned(key),
                    Condition::Fingerprint(..) => 16,
                };
                return Cost::plain(conditions.iter().map(weight).sum());
            }
            Command::Xadd(add) => {
                let once = match &add.id {
                    AddId::Once(once) => once.producer.len() + once.iid.len(),
                    AddId::Auto | AddId::AutoSeq(_) | AddId::Given(_) => 0,
                };
                Cost::storing(strings(&add.fields) + once)
            }
            Command::Xidmprecord { add, .. } => Cost::storing(add.producer.len() + add.iid.len()),
            Command::Xreadgroup(read) | Command::XreadgroupWithin { read, .. } => {
                let delivers = read.delivers_new();
                let cost = Cost::plain(read.group.len() + read.consumer.len()).consuming(delivers);
                let mixes_history = delivers && read.keys.iter().any(|(_, from)| !from.is_new());
                Cost { deliveries: delivers.into(), mixes_history, ..cost }
            }
            Command::Xtake(take)
            | Command::XtakeWithin { take, .. }
            | Command::XtakeWithRetries { take, .. } => {
                let names = [&take.read.group, &take.read.consumer].into_iter().chain(&take.token);
                let tasks = self.known_tasks().map_or(0, size_of_val);
                Cost { deliveries: 1, ..Cost::plain(strings(names) + tasks).consuming(true) }
            }
            Command::Xsettle(settle) => {
                Cost::plain(settle.group.len() + strings(&settle.error) + size_of_val(&settle.receipts[..]))
            }
            Command::XsettleNoting { settle, notes } => Cost::storing(
                settle.group.len()
                    + strings(&settle.error)
                    + size_of_val(&settle.receipts[..])
                    + notes_weight(notes),
            ),
            Command::Xdel { ids, .. } | Command::Xdelex { ids, .. } => Cost::plain(ids.len() * ID_BYTES),
            Command::Xack { group, ids, .. } | Command::Xackdel { group, ids, .. } => {
                Cost::plain(group.len() + strings(ids))
            }
            Command::Xclaim(claim) => {
                Cost::plain(claim.group.len() + claim.consumer.len() + claim.ids.len() * ID_BYTES)
            }
            Command::Xautoclaim { group, consumer, .. } | Command::TouchConsumer { group, consumer, .. } => {
                Cost::plain(group.len() + consumer.len())
            }
            Command::Xnack(nack) => {
                Cost::new(nack.group.len() + nack.ids.len() * ID_BYTES, nack.force).needing_memory(false)
            }
            Command::Repack(repack) => Cost::plain(repack.weight()),
            Command::Seal(seal) => Cost::plain(seal.weight()),
            Command::Xsetid { .. } => Cost::plain(0).needing_memory(true),
            Command::Xgroup { group, change, .. } => match change {
                // A queue's first worker must be able to start on a full disk.
                GroupChange::Create { .. } => Cost::plain(group.len()).needing_memory(true),
                GroupChange::CreateConsumer { consumer } => Cost::storing(group.len() + consumer.len()),
                GroupChange::DelConsumer { consumer } => Cost::plain(group.len() + consumer.len()),
                GroupChange::SetId { .. } | GroupChange::Destroy => Cost::plain(group.len()),
            },
            Command::Set(set) => Cost::storing(set.value.len() + set.condition.weight()).consuming(set.get),
            Command::SetMany { pairs, .. } | Command::SetManyIf(SetMany { pairs, .. }) => {
                Cost::storing(strings(pairs.iter().map(|(_, value)| value)))
            }
            // The client's payload may have been compressed, so the value can be much larger than the
            // request.
            Command::Restore { value, .. } => {
                Cost::plain(value.len()).with(Growth::Value(value.len() as u64))
            }
            Command::Copy { .. } | Command::CopyTo { .. } => Cost::plain(0).with(Growth::Derived),
            Command::Sort { sort, .. } => Cost::plain(sort.weight()).with(Growth::Derived),
            Command::EditBits { edit, .. } => Cost::plain(edit.weight()).with(match edit {
                BitEdit::Set { .. } | BitEdit::Fields(_) => Growth::Value(edit.padded_len()),
                BitEdit::Combine(_) => Growth::Derived,
            }),
            Command::EditHyperLogLog { edit, .. } => match edit {
                HyperLogLogEdit::Add(elements) => Cost::storing(strings(elements)),
                HyperLogLogEdit::Merge => Cost::plain(0).with(Growth::Value(HYPERLOGLOG_BYTES as u64)),
                HyperLogLogEdit::CacheCount => Cost::plain(0),
            },
            Command::EditString { edit, .. } => edit.cost(),
            Command::EditHash { edit, .. } => edit.cost(),
            Command::EditSet { edit, .. } => edit.cost(),
            Command::EditSortedSet { edit, .. } => edit.cost(),
            Command::EditList { edit, .. } => edit.cost(),
            Command::Delivery(command) => Cost::new(command.weight(), command.grows())
                .needing_memory(command.grows() && !command.moves_jobs()),
            Command::Transfer(transfer) => transfer.cost(),
            Command::Xtrim { .. }
            | Command::Del { .. }
            | Command::Rename { .. }
            | Command::Expire { .. }
            | Command::Persist { .. }
            | Command::ExpireDue { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure(..)
            | Command::Flush
            | Command::Xcfgset { .. }
            | Command::Retain { .. }
            | Command::ExpireRecords { .. }
            | Command::Move { .. }
            | Command::SwapDatabases(..)
            | Command::FlushAll
            | Command::Receipts(..)
            | Command::RetainBytes { .. } => Cost::plain(0),
        };
        Cost { weight: FIXED_BYTES + cost.weight + strings(self.keys()), ..cost }
    }

    pub(super) fn own_impacts(&self, context: Context, anywhere: &mut ImpactVisitor<'_>) {
        let adds =
            |kind, count, certain| Impact::Adds { kind, count, certain: certain && !context.conditional };
        let mut visit = |key: &Key, impact| anywhere(Some((context.database, key)), impact);
        let mut on_all = |impact| self.keys().for_each(|key| visit(key, impact));
        match self {
            transaction!() | modifier!() | Command::InDatabase { .. } => {}
            Command::Flush | Command::FlushAll => anywhere(None, Impact::Takes),
            Command::SwapDatabases(..) => anywhere(None, Impact::Replaces),
            Command::Move { key, database } => {
                visit(key, Impact::Takes);
                anywhere(Some((*database, key)), Impact::Replaces);
            }
            Command::CopyTo { to, database, .. } => anywhere(Some((*database, to)), Impact::Replaces),
            Command::Xadd(add) => on_all(adds(Added::Entries, 1, add.id == AddId::Auto && !add.no_mkstream)),
            Command::EditList { keys, edit } => match edit {
                ListEdit::Push { elements, only_if_present, .. } => {
                    on_all(adds(Added::Elements, elements.len() as u64, !only_if_present));
                }
                ListEdit::Insert { .. } => on_all(adds(Added::Elements, 1, false)),
                ListEdit::Move { .. } | ListEdit::MoveMany { .. } => {
                    let count = if let ListEdit::MoveMany { count, .. } = edit { *count } else { 1 };
                    let impacts = [Impact::Takes, adds(Added::Elements, count, false)];
                    keys.iter().zip(impacts).for_each(|(key, impact)| visit(key, impact));
                }
                ListEdit::Pop { .. }
                | ListEdit::PopAny { .. }
                | ListEdit::Set { .. }
                | ListEdit::Remove { .. }
                | ListEdit::Trim { .. } => on_all(Impact::Takes),
            },
            Command::EditSortedSet { keys, edit } => match edit {
                // With several members the count is not certain, because a member may be named twice.
                SortedSetEdit::Add { members, only, .. } => {
                    let certain = members.len() == 1 && only.present != Some(true);
                    on_all(adds(Added::Members, members.len() as u64, certain));
                }
                SortedSetEdit::Increment { only, .. } => {
                    on_all(adds(Added::Members, 1, only.present != Some(true)));
                }
                SortedSetEdit::StoreRange(_) | SortedSetEdit::StoreCombined(_) => {
                    keys.iter().take(1).for_each(|key| visit(key, Impact::Replaces));
                }
                SortedSetEdit::Remove { .. }
                | SortedSetEdit::RemoveSpan(..)
                | SortedSetEdit::Pop { .. }
                | SortedSetEdit::PopFirst { .. } => on_all(Impact::Takes),
            },
            Command::Rename { from, to, .. } => {
                visit(from, Impact::Takes);
                visit(to, Impact::Replaces);
            }
            Command::Copy { to, .. } | Command::Sort { to, .. } => visit(to, Impact::Replaces),
            // A reader whose group was deleted must get its error, not an entry of the new group.
            Command::Xgroup { change: GroupChange::Create { .. }, .. } | Command::Restore { .. } => {
                on_all(Impact::Replaces)
            }
            // A retry that is due at once goes to a blocked worker, not to the next take of the one that has just failed.
            Command::Xsettle(settle) | Command::XsettleNoting { settle, .. }
                if matches!(
                    (settle.action.plain(), settle.delay_ms),
                    (SettleAction::Fail | SettleAction::Silent | SettleAction::Unstarted, None | Some(0))
                ) =>
            {
                on_all(adds(Added::Entries, settle.receipts.len() as u64, false))
            }
            // Readers with CLAIM wait for released entries.
            Command::Xnack(nack) => on_all(adds(Added::Released, nack.ids.len() as u64, false)),
            Command::Delivery(command) => match &**command {
                // Report the timers as added entries, so that readers blocked on the stream are served in the
                // same log entry.
                DeliveryCommand::Sweep { key, .. } | DeliveryCommand::SweepSeries { key, .. } => {
                    visit(key, adds(Added::Entries, 1, false))
                }
                DeliveryCommand::DeadLetter { target, letters, .. } => {
                    visit(target, adds(Added::Entries, letters.len() as u64, false));
                }
                DeliveryCommand::Records { command, .. } => match command {
                    RecordCommand::Submit(job) if job.when.is_none() => {
                        on_all(adds(Added::Entries, 1, false))
                    }
                    RecordCommand::Cancel(_) | RecordCommand::Configure(_) => on_all(Impact::Takes),
                    RecordCommand::Promote(_) => on_all(adds(Added::Entries, 1, false)),
                    RecordCommand::Release(jobs) => on_all(adds(Added::Entries, jobs.len() as u64, false)),
                    RecordCommand::Submit(_) | RecordCommand::Shrink(_) | RecordCommand::Save(_) => {}
                },
                DeliveryCommand::Schedule { .. }
                | DeliveryCommand::Reschedule { .. }
                | DeliveryCommand::CorrectRules
                | DeliveryCommand::SwitchRules(_)
                | DeliveryCommand::Seen { .. }
                | DeliveryCommand::ScheduleSeries { .. }
                | DeliveryCommand::ClockStepped { .. }
                | DeliveryCommand::Admit { .. }
                | DeliveryCommand::Index { .. }
                | DeliveryCommand::Deferral { .. }
                | DeliveryCommand::Replay { .. }
                | DeliveryCommand::SetQuota { .. }
                | DeliveryCommand::Resume { .. }
                | DeliveryCommand::Cancel { .. } => {}
                sets_policy!() | DeliveryCommand::Pause { .. } | DeliveryCommand::RetainUnacked { .. } => {
                    on_all(Impact::Takes)
                }
            },
            Command::EditSet { edit, .. } if !matches!(edit, SetEdit::Store { .. }) => {}
            Command::Xtrim { trim: Trim { to: TrimTo::MaxLen(HARMLESS_MAXLEN_MIN..), .. }, .. }
            | Command::Expire { when: ExpireWhen::In(1..), .. }
            | Command::ExpireDue { .. }
            | Command::Persist { .. }
            | Command::EditHash { .. }
            | Command::Xack { .. }
            | Command::Xackdel { .. }
            | Command::Xsettle(_)
            | Command::XsettleNoting { .. }
            | Command::Xidmprecord { .. }
            | Command::SetOwnedSlots { .. }
            | Command::Configure(_)
            | Command::Transfer(_)
            | Command::ExpireRecords { .. }
            | Command::Receipts(_)
            | Command::Repack(_)
            | Command::Seal(_)
            | Command::TouchConsumer { .. } => {}
            Command::Xdel { .. }
            | Command::Xtrim { .. }
            | Command::Xsetid { .. }
            | Command::Xgroup { .. }
            | Command::Xreadgroup(..)
            | Command::Xtake(_)
            | Command::XtakeWithin { .. }
            | Command::XtakeWithRetries { .. }
            | Command::Xclaim(..)
            | Command::Xautoclaim { .. }
            | Command::Del { .. }
            | Command::Set(..)
            | Command::Expire { .. }
            | Command::Xcfgset { .. }
            | Command::Xdelex { .. }
            | Command::XreadgroupWithin { .. }
            | Command::EditString { .. }
            | Command::SetMany { .. }
            | Command::EditSet { .. }
            | Command::SetManyIf(..)
            | Command::Retain { .. }
            | Command::EditBits { .. }
            | Command::EditHyperLogLog { .. }
            | Command::RetainBytes { .. } => on_all(Impact::Takes),
        }
    }
}

fn strings<'a>(all: impl IntoIterator<Item = &'a Bytes>) -> usize {
    all.into_iter().map(|string| string.len() + 8).sum()
}
