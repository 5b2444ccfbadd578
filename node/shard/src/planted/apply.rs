//! Bugs in apply. Most of them replace a command with one that has the wrong effect, so that the state machine
//! itself needs no hooks.

use super::inspect::{groups_of, has_counter, released, timer_tokens};
use super::{guard, records};
use bytes::Bytes;
use std::borrow::Cow;
use weir_cluster::clock::StampClock;
use weir_env::planted::{Bug, planted};
use weir_stream::delivery::{
    DeferralStep, DeliveryCommand, DeliveryQuery, PolicyOption, Repeat, SettleAction,
};
use weir_stream::transfer::{Following, LoadStep, Transfer};
use weir_stream::{
    Batch, ClaimTime, Command, Condition, Database, EntryId, ExpireWhen, GroupChange, GroupReadId, Key,
    Machine, NackMode, Op, Query, Refs, Reply, Set, SetCondition, SetEdit, SetQuery, SortedSetEdit, Span,
    Stamp, Trim, TrimTo, Xclaim, Xnack, Xreadgroup,
};

/// Gives apply the timestamp and the commands of a batch, unchanged unless a bug is planted.
pub(crate) struct ApplyBugs {
    pub(crate) proposed_here: bool,
}

impl ApplyBugs {
    pub(crate) fn stamp(&self, clock: &StampClock, batch: &Batch) -> Stamp {
        if planted(Bug::ClockInApply) { Stamp { now_ms: clock.now_ms() } } else { batch.stamp }
    }

    #[inline]
    pub(crate) fn command<'a>(
        &self,
        machine: &mut Machine,
        stamp: Stamp,
        batch: &'a Batch,
        place: usize,
    ) -> Cow<'a, Command> {
        let reversed = planted(Bug::UnorderedApply) && !self.proposed_here;
        let command = &batch.commands[if reversed { batch.commands.len() - 1 - place } else { place }];
        if cfg!(debug_assertions) {
            faulty(machine, stamp, command, self.proposed_here)
        } else {
            Cow::Borrowed(command)
        }
    }
}

/// The bugs that also change the commands within a transaction.
const TRANSACTION_BUGS: [Bug; 9] = [
    Bug::SeriesOverlap,
    Bug::SkipMemberRange,
    Bug::ExtraPerKey,
    Bug::ExtraKeyRate,
    Bug::ShortPause,
    Bug::IgnoreOnDead,
    Bug::RetriesGoFirst,
    Bug::IgnorePriority,
    Bug::FilterByPrefix,
];

/// The command to apply instead of `command`.
fn faulty<'a>(
    machine: &mut Machine,
    stamp: Stamp,
    command: &'a Command,
    proposed_here: bool,
) -> Cow<'a, Command> {
    if records::BUGS.into_iter().any(planted) {
        let mut altered = command.clone();
        records::alter(machine, stamp, &mut altered);
        return Cow::Owned(altered);
    }
    match command {
        Command::Exec(ops) if planted(Bug::HalfExec) && !proposed_here && ops.len() > 1 => {
            Cow::Owned(Command::Exec(ops[..ops.len() - 1].to_vec()))
        }
        Command::Exec(ops) if guard::BUGS.into_iter().any(planted) && ops.iter().any(Op::is_guard) => {
            Cow::Owned(Command::Exec(guard::faulty(machine, stamp, ops)))
        }
        Command::Exec(ops) if TRANSACTION_BUGS.into_iter().any(planted) => {
            let make_faulty = |op: &Op| match op {
                Op::Command(inner) => Op::Command(faulty(machine, stamp, inner, proposed_here).into_owned()),
                _ => op.clone(),
            };
            Cow::Owned(Command::Exec(ops.iter().map(make_faulty).collect()))
        }
        Command::Xdelex { key, refs: Refs::Delete, ids } if planted(Bug::ForgetAGroup) => {
            let acked: Vec<Bytes> = ids.iter().map(|id| Bytes::from(id.to_string())).collect();
            for group in groups_of(machine, key).into_iter().take(1) {
                machine.apply(stamp, &Command::Xack { key: key.clone(), group, ids: acked.clone() }, false);
            }
            Cow::Owned(Command::Xdelex { key: key.clone(), refs: Refs::Keep, ids: ids.clone() })
        }
        Command::EditSet { keys, edit: SetEdit::Pop { count } }
            if planted(Bug::DrawForItself) && !proposed_here =>
        {
            let all = Query::Sets { keys: keys.clone(), query: SetQuery::Members };
            let Reply::Set(members) = machine.query_as_logged(stamp.now_ms, &all) else {
                return Cow::Borrowed(command);
            };
            let bytes = members.into_iter().filter_map(|member| match member {
                Reply::Bulk(member) => Some(member),
                _ => None,
            });
            let members = bytes.take(count.unwrap_or(1) as usize).collect();
            Cow::Owned(Command::EditSet { keys: keys.clone(), edit: SetEdit::Take { members } })
        }
        Command::Set(Set { condition: SetCondition::IfEqual(_), .. }) if planted(Bug::KeepTheEnded) => {
            let mut command = command.clone();
            if let Command::Set(set) = &mut command {
                set.condition = SetCondition::Always;
            }
            Cow::Owned(command)
        }
        Command::Checked { conditions, command } if planted(Bug::IgnoreUnnamedKeys) => {
            let named = conditions.iter().filter(|one| !matches!(one, Condition::Fingerprint(..)));
            Cow::Owned(Command::Checked { conditions: named.cloned().collect(), command: command.clone() })
        }
        Command::InDatabase { command, .. } if planted(Bug::ForgetDatabase) && !proposed_here => {
            Cow::Borrowed(command)
        }
        Command::Transfer(Transfer::Load { id, step, .. }) if planted(Bug::RepeatLoadStep) => {
            let sequence = machine.loads().find(|load| load.id == *id).map_or(0, |load| load.next);
            Cow::Owned(Command::Transfer(Transfer::Load { id: *id, sequence, step: step.clone() }))
        }
        Command::Transfer(Transfer::Load { id, sequence, step: LoadStep::Follow(following) })
            if planted(Bug::PauseAllDatabases) =>
        {
            let step =
                LoadStep::Follow(Following { databases: Database::all().collect(), ..following.clone() });
            Cow::Owned(Command::Transfer(Transfer::Load { id: *id, sequence: *sequence, step }))
        }
        Command::Xack { key, ids, .. }
            if planted(Bug::DropOnFirstAck) && has_counter(machine, key, "retain-unacked") =>
        {
            let ids = ids.iter().filter_map(|id| EntryId::parse(id, 0).ok()).collect();
            machine.apply(stamp, &Command::Xdel { key: key.clone(), ids }, false);
            Cow::Borrowed(command)
        }
        Command::Xclaim(claim) if planted(Bug::StaleHeartbeat) && claim.justid => {
            Cow::Owned(Command::Xclaim(Xclaim { delivery_time: ClaimTime::At(1), ..claim.clone() }))
        }
        Command::Xgroup {
            key, change: GroupChange::SetId { .. } | GroupChange::DelConsumer { .. }, ..
        } if planted(Bug::DropSkipped) && has_counter(machine, key, "retain-unacked") => {
            let trim = Trim { to: TrimTo::MaxLen(0), approximate: false, limit: None };
            machine.apply(stamp, &Command::Xtrim { key: key.clone(), trim }, false);
            Cow::Borrowed(command)
        }
        Command::Xdel { key, .. } | Command::Xtrim { key, .. } if planted(Bug::KeepDeletedRetries) => {
            strand_retries(machine, stamp, key);
            Cow::Borrowed(command)
        }
        Command::Xnack(nack) if planted(Bug::SilentBackoff) && nack.mode == NackMode::Silent => {
            Cow::Owned(Command::Xnack(Xnack { mode: NackMode::Fail, ..nack.clone() }))
        }
        Command::EditHyperLogLog { keys, edit } if planted(Bug::MergeNothing) => {
            Cow::Owned(Command::EditHyperLogLog { keys: keys[..1].to_vec(), edit: edit.clone() })
        }
        Command::EditSortedSet { keys, edit: SortedSetEdit::RemoveSpan(Span::Members(..)) }
            if planted(Bug::SkipMemberRange) =>
        {
            let edit = SortedSetEdit::Remove { members: Vec::new() };
            Cow::Owned(Command::EditSortedSet { keys: keys.clone(), edit })
        }
        Command::Xtrim { key, trim } if planted(Bug::TrimWholeBlocks) && trim.approximate => {
            Cow::Owned(Command::Xtrim { key: key.clone(), trim: Trim { limit: Some(0), ..*trim } })
        }
        Command::Xreadgroup(read) if planted(Bug::RetriesGoFirst) => {
            take_retry(machine, stamp, read).map_or(Cow::Borrowed(command), Cow::Owned)
        }
        Command::XtakeWithin { .. } | Command::XtakeWithRetries { .. } if planted(Bug::UnlimitedSuspects) => {
            let mut command = command.clone();
            if let Command::XtakeWithin { suspects, .. } | Command::XtakeWithRetries { suspects, .. } =
                &mut command
            {
                *suspects = u64::MAX;
            }
            Cow::Owned(command)
        }
        Command::XtakeWithin { .. } | Command::XtakeWithRetries { .. }
            if planted(Bug::AheadTakesAnything) =>
        {
            let mut command = command.clone();
            if let Command::XtakeWithin { take, ahead: Some(ahead), .. }
            | Command::XtakeWithRetries { take, ahead: Some(ahead), .. } = &mut command
            {
                ahead.slots = take.read.count.unwrap_or(ahead.slots);
            }
            Cow::Owned(command)
        }
        Command::Xsettle(settle)
            if planted(Bug::ReturnSpendsAttempt) && settle.action == SettleAction::Unstarted =>
        {
            let mut settle = settle.clone();
            settle.action = SettleAction::Fail;
            Cow::Owned(Command::Xsettle(settle))
        }
        Command::Script { at_ms, seen, ops } if planted(Bug::NoRefund) => {
            let mut ops = ops.clone();
            for op in &mut ops {
                if let Op::Command(Command::Xsettle(settle) | Command::XsettleNoting { settle, .. }) = op
                    && settle.action == SettleAction::Unstarted
                {
                    settle.action = SettleAction::Silent;
                }
            }
            Cow::Owned(Command::Script { at_ms: *at_ms, seen: seen.clone(), ops })
        }
        Command::Script { at_ms, seen, ops }
            if [Bug::NoAlternation, Bug::NoJointRetries, Bug::IgnoreTasks, Bug::IgnoreOwnAttempts]
                .into_iter()
                .any(planted) =>
        {
            let mut ops = ops.clone();
            for op in &mut ops {
                if let Op::Command(Command::XtakeWithRetries { retries, tasks, .. }) = op {
                    tasks.take_if(|_| planted(Bug::IgnoreTasks));
                    retries.alternates &= !planted(Bug::NoAlternation);
                    if planted(Bug::NoJointRetries) {
                        retries.together = 0;
                    }
                } else if let Op::Command(Command::Xsettle(settle)) = op {
                    let (action, mut terms) = settle.action.split();
                    terms.batch.take_if(|_| planted(Bug::NoJointRetries));
                    terms.attempts.take_if(|_| planted(Bug::IgnoreOwnAttempts));
                    settle.action = action.with(terms).unwrap_or(action);
                }
            }
            Cow::Owned(Command::Script { at_ms: *at_ms, seen: seen.clone(), ops })
        }
        Command::Repack(_) | Command::Seal(_) if planted(entry_dropping_bug(command)) => {
            if let Some(deletion) = repacked_entry_deletion(machine, stamp, command) {
                machine.apply(stamp, &deletion, false);
            }
            Cow::Borrowed(command)
        }
        Command::Delivery(delivery) => {
            faulty_delivery(machine, stamp, delivery).map_or(Cow::Borrowed(command), Cow::Owned)
        }
        _ => Cow::Borrowed(command),
    }
}

fn entry_dropping_bug(command: &Command) -> Bug {
    if matches!(command, Command::Seal(_)) { Bug::SealDropsEntry } else { Bug::RepackDropsEntry }
}

/// An XDEL of the first stream's first entry, unless `repack` replaces no blocks.
fn repacked_entry_deletion(machine: &Machine, stamp: Stamp, repack: &Command) -> Option<Command> {
    let block_bytes = |machine: &Machine| machine.stats().sealed_bytes + machine.stats().cold_bytes;
    let (key, mut after) = (repack.keys().next()?, machine.clone());
    after.apply(stamp, repack, false);
    let stream = machine.stream_summary(key).filter(|_| block_bytes(&after) != block_bytes(machine))?;
    Some(Command::Xdel { key: key.clone(), ids: vec![stream.nth_newest(stream.length())?] })
}

/// Assigns the retries of a stream to a consumer that never reads, so that they stay pending when their
/// entries are deleted.
fn strand_retries(machine: &mut Machine, stamp: Stamp, key: &Key) {
    for group in groups_of(machine, key) {
        let ids = released_ids(machine, key, &group);
        let claim =
            Xclaim { retry_count: Some(1), justid: true, ..claim(key, &group, &"nobody".into(), ids) };
        machine.apply(stamp, &Command::Xclaim(claim), false);
    }
}

/// Claims a due retry for the consumer of `read`, whichever key's turn it is. Returns a read of that entry alone.
fn take_retry(machine: &mut Machine, stamp: Stamp, read: &Xreadgroup) -> Option<Command> {
    let [(key, GroupReadId::New)] = &read.keys[..] else { return None };
    let taken = released_ids(machine, key, &read.group).into_iter().find(|id| {
        let claim = Xclaim { min_idle_ms: 1, ..claim(key, &read.group, &read.consumer, vec![*id]) };
        machine.apply(stamp, &Command::Xclaim(claim), false);
        !released_ids(machine, key, &read.group).contains(id)
    })?;
    let keys = vec![(key.clone(), GroupReadId::After(taken.prev()?))];
    Some(Command::Xreadgroup(Xreadgroup { count: Some(1), keys, ..read.clone() }))
}

fn released_ids(machine: &Machine, key: &Key, group: &Bytes) -> Vec<EntryId> {
    released(machine, key, group).iter().filter_map(|id| EntryId::parse(id, 0).ok()).collect()
}

/// An XCLAIM without options.
fn claim(key: &Key, group: &Bytes, consumer: &Bytes, ids: Vec<EntryId>) -> Xclaim {
    Xclaim {
        key: key.clone(),
        ids,
        group: group.clone(),
        consumer: consumer.clone(),
        min_idle_ms: 0,
        delivery_time: ClaimTime::Now,
        retry_count: None,
        force: false,
        justid: false,
        last_id: None,
    }
}

pub(super) fn delivery(command: DeliveryCommand) -> Command {
    Command::Delivery(Box::new(command))
}

/// The command that a bug applies instead of `command`, if any.
fn faulty_delivery(machine: &mut Machine, stamp: Stamp, command: &DeliveryCommand) -> Option<Command> {
    match command {
        DeliveryCommand::DeadLetter { key, group, letters, .. } if planted(Bug::LoseDeadLetter) => {
            let ids = letters.iter().map(|letter| Bytes::from(letter.id.to_string())).collect();
            Some(Command::Xack { key: key.clone(), group: group.clone(), ids })
        }
        DeliveryCommand::SetPolicy { .. }
        | DeliveryCommand::SetLimits { .. }
        | DeliveryCommand::SetSelection { .. }
        | DeliveryCommand::SetOptions { .. }
        | DeliveryCommand::ScheduleSeries { .. }
        | DeliveryCommand::Pause { .. }
        | DeliveryCommand::Admit { .. }
        | DeliveryCommand::Index { .. }
        | DeliveryCommand::Deferral { .. }
        | DeliveryCommand::ClockStepped { .. } => faulty_arguments(stamp, command.clone()),
        DeliveryCommand::SweepSeries { .. } if planted(Bug::RepeatOccurrence) => {
            faulty_arguments(stamp, command.clone())
        }
        DeliveryCommand::Sweep { key, .. } | DeliveryCommand::SweepSeries { key, .. }
            if planted(Bug::SeriesBurst) =>
        {
            let query =
                Query::Delivery(DeliveryQuery::Series { key: key.clone(), from_ms: 0, count: u64::MAX });
            let Reply::Array(rows) = machine.query_as_logged(stamp.now_ms, &query) else { return None };
            rows.iter().for_each(|row| _ = schedule_missed(machine, stamp, key, row));
            None
        }
        DeliveryCommand::Schedule { key, token, when, fields } if planted(Bug::ForgetFiredToken) => {
            let known = machine.clone().apply(stamp, &delivery(command.clone()), true).reply == Reply::Int(0);
            let fired = known && !timer_tokens(machine, key).contains(token);
            let (key, token) = (key.clone(), [&token[..], b"'"].concat().into());
            fired.then(|| {
                delivery(DeliveryCommand::Schedule { key, token, when: *when, fields: fields.clone() })
            })
        }
        DeliveryCommand::Reschedule { key, token, when, fields } if planted(Bug::IgnoreReplace) => {
            let (key, token, fields) = (key.clone(), token.clone(), fields.clone());
            Some(delivery(DeliveryCommand::Schedule { key, token, when: *when, fields }))
        }
        DeliveryCommand::DeadLetter { key, .. } if planted(Bug::DeadLetterWithoutWake) => {
            // Its effects are discarded, and a command that changes nothing takes its place.
            machine.apply(stamp, &delivery(command.clone()), false);
            Some(delivery(DeliveryCommand::Cancel { key: key.clone(), token: Bytes::new() }))
        }
        _ => None,
    }
}

/// The command with the argument that a bug changes, if any.
fn faulty_arguments(stamp: Stamp, mut command: DeliveryCommand) -> Option<Command> {
    use DeliveryCommand::{
        Admit, ClockStepped, Deferral, Index, Pause, ScheduleSeries, SetLimits, SetOptions, SetPolicy,
        SetSelection, SweepSeries,
    };
    match &mut command {
        SetPolicy { change, .. } | SetLimits { change, .. } | SetSelection { change, .. }
            if planted(Bug::ExtraAttempt) =>
        {
            *change.max_deliver.as_mut()? += 1
        }
        SetPolicy { change, .. } | SetLimits { change, .. } | SetSelection { change, .. }
            if planted(Bug::ConstantBackoff) =>
        {
            change.backoff_ms.as_mut()?.truncate(1)
        }
        SetLimits { change, .. } if planted(Bug::KeysShareLimit) => change.max_pending = Some(2),
        SetLimits { limits, .. } | SetSelection { limits, .. } if planted(Bug::ExtraPerKey) => {
            *limits.per_key.as_mut()? += 1
        }
        SetLimits { limits, .. } | SetSelection { limits, .. } if planted(Bug::ShortRateWindow) => {
            limits.rate.as_mut()?.window_ms /= 2
        }
        SetLimits { limits, .. } | SetSelection { limits, .. } if planted(Bug::ExtraKeyRate) => {
            limits.key_rate.as_mut().filter(|rate| rate.count > 0)?.count += 1
        }
        SetLimits { limits, .. } | SetSelection { limits, .. } if planted(Bug::IgnoreOnDead) => {
            limits.pause_on_dead = None
        }
        SetSelection { selection, .. } if planted(Bug::IgnorePriority) => {
            *selection.priority_field.as_mut().filter(|field| !field.is_empty())? =
                Bytes::from("no such field")
        }
        SetSelection { selection, .. } if planted(Bug::FilterByPrefix) => {
            let exact = selection.filter.as_mut()?.patterns.iter_mut().filter(|one| !one.ends_with(b"*"));
            exact.for_each(|pattern| *pattern = [&pattern[..], b"*"].concat().into())
        }
        SetOptions { options, .. } if planted(Bug::RollbackNarrows) => {
            options.push(PolicyOption::WidenOnly(false))
        }
        ScheduleSeries { repeat: Repeat::Tracked(series), .. } if planted(Bug::SeriesOverlap) => {
            series.skips = false
        }
        Pause { for_ms: Some(ms), .. } if planted(Bug::ShortPause) => *ms /= 2,
        Admit { keys, .. } if planted(Bug::IndexWithoutKeys) => {
            keys.iter_mut().for_each(|(_, name)| *name = None)
        }
        Index { entries, .. } if planted(Bug::IndexWithoutKeys) => {
            entries.iter_mut().for_each(|(_, placed)| placed.key = None)
        }
        Deferral { step: DeferralStep::Recall { entries, .. }, .. } if planted(Bug::RecallWithoutKeys) => {
            entries.iter_mut().for_each(|(_, placed)| placed.key = None)
        }
        Deferral { step: DeferralStep::HashUsage, epoch, .. } if planted(Bug::KeepSpentKeys) => *epoch += 1,
        ClockStepped { from_ms, to_ms } if planted(Bug::StepRefillsRate) => *from_ms = *to_ms,
        SweepSeries { occurrences: Some(occurrences), .. } if planted(Bug::RepeatOccurrence) => {
            occurrences.iter_mut().find(|one| one.due_ms.is_multiple_of(60_000))?.next_ms = Some(stamp.now_ms)
        }
        _ => return None,
    }
    Some(delivery(command))
}

/// Adds a timer for each occurrence that an EVERY series would skip. `row` is from `XSCHEDULE LIST WITHREPEAT`.
fn schedule_missed(machine: &mut Machine, stamp: Stamp, key: &Key, row: &Reply) -> Option<()> {
    let Reply::Array(row) = row else { return None };
    let [_, Reply::Int(due_ms), Reply::Array(fields), Reply::Map(rule)] = &row[..] else { return None };
    let [(_, Reply::Int(every_ms))] = rule[..] else { return None };
    let bytes = |field: &Reply| if let Reply::Bulk(bytes) = field { Some(bytes.clone()) } else { None };
    for at_ms in (due_ms + every_ms..stamp.now_ms as i64).step_by(every_ms as usize) {
        let (token, fields) = (at_ms.to_string().into(), fields.iter().filter_map(bytes).collect());
        let timer =
            DeliveryCommand::Schedule { key: key.clone(), token, when: ExpireWhen::At(at_ms), fields };
        machine.apply(stamp, &delivery(timer), false);
    }
    Some(())
}
