//! Deliberate bugs that need more than a condition ([`weir_env::planted`]). In a release build, `planted` is constantly
//! false, so these functions change nothing.

use crate::request::{Answer, Waiting};
use crate::state::Core;
use bytes::Bytes;
use std::borrow::Cow;
use weir_env::planted::{Bug, planted};
use weir_raft::{Fate, Nonce};
use weir_stream::delivery::{DeliveryCommand, DeliveryQuery};
use weir_stream::transfer::{Following, LoadStep, Transfer};
use weir_stream::{
    Batch, ClaimTime, Command, Condition, Database, EntryId, ExpireWhen, GroupChange, GroupStart, Key,
    Machine, NackMode, Op, PendingRange, Query, Refs, Reply, Set, SetCondition, SetEdit, SetQuery,
    SortedSetEdit, Span, Stamp, Trim, TrimTo, Xclaim, Xnack,
};

/// Answers the clients of a batch with what it would come to, before anybody has it.
pub(crate) fn answer_early(core: &Core, batch: &Batch, waiting: &mut [Waiting]) {
    if planted(Bug::ReplyBeforeCommit) {
        answer_foreseen(core, batch, waiting);
    }
}

/// Answers the clients of a proposal that is not done as if it were.
pub(crate) fn answer_done(core: &Core, nonce: Nonce, fate: Fate) {
    if !planted(Bug::DoneThoughOverwritten) || fate != Fate::NotDone {
        return;
    }
    let proposal = core.in_flight.lock().take(nonce);
    if let Some(mut proposal) = proposal {
        answer_foreseen(core, &proposal.batch, &mut proposal.waiting);
    }
}

fn answer_foreseen(core: &Core, batch: &Batch, waiting: &mut [Waiting]) {
    let mut foreseen = core.lock().machine.clone();
    for (command, client) in batch.commands.iter().zip(waiting) {
        let reply = foreseen.apply(batch.stamp, command, true).reply;
        if !matches!(reply, Reply::NilArray)
            && let Some(sender) = client.sender.take()
        {
            sender.send(Answer::Reply { reply, index: 0 });
        }
    }
}

/// Whether a read takes the key for gone by the node's own clock.
pub(crate) fn is_hidden(core: &Core, machine: &Machine, query: &Query) -> bool {
    if !cfg!(debug_assertions) {
        return false;
    }
    let wall_ms = core.clock.wall_ms();
    planted(Bug::ExpiryByClock) && matches!(machine.query(wall_ms, query), weir_stream::Answer::Due(_))
}

/// Gives apply the timestamp and the commands of a batch, unchanged unless a bug is planted.
pub(crate) struct ApplyBugs {
    pub(crate) proposed_here: bool,
}

impl ApplyBugs {
    pub(crate) fn stamp(&self, core: &Core, batch: &Batch) -> Stamp {
        if planted(Bug::ClockInApply) { Stamp { now_ms: core.clock.now_ms() } } else { batch.stamp }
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
            spoiled(machine, stamp, command, self.proposed_here)
        } else {
            Cow::Borrowed(command)
        }
    }
}

/// The bugs that also change the commands within a transaction.
const TRANSACTION_BUGS: [Bug; 5] =
    [Bug::SkipMemberRange, Bug::ExtraPerKey, Bug::ExtraKeyRate, Bug::ShortPause, Bug::IgnoreOnDead];

/// The command to apply instead of `command`.
fn spoiled<'a>(
    machine: &mut Machine,
    stamp: Stamp,
    command: &'a Command,
    proposed_here: bool,
) -> Cow<'a, Command> {
    match command {
        Command::Exec(ops) if planted(Bug::HalfExec) && !proposed_here && ops.len() > 1 => {
            Cow::Owned(Command::Exec(ops[..ops.len() - 1].to_vec()))
        }
        Command::Exec(ops) if TRANSACTION_BUGS.into_iter().any(planted) => {
            let spoil = |op: &Op| match op {
                Op::Command(inner) => Op::Command(spoiled(machine, stamp, inner, proposed_here).into_owned()),
                _ => op.clone(),
            };
            Cow::Owned(Command::Exec(ops.iter().map(spoil).collect()))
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
        Command::Delivery(delivery) => {
            spoiled_delivery(machine, stamp, delivery).map_or(Cow::Borrowed(command), Cow::Owned)
        }
        _ => Cow::Borrowed(command),
    }
}

/// Gives the retries of a stream to a consumer that never reads, so that they stay pending when their entries go.
fn strand_retries(machine: &mut Machine, stamp: Stamp, key: &Key) {
    for group in groups_of(machine, key) {
        let claim = Xclaim {
            key: key.clone(),
            ids: released(machine, key, &group).iter().filter_map(|id| EntryId::parse(id, 0).ok()).collect(),
            group,
            consumer: Bytes::from("nobody"),
            min_idle_ms: 0,
            delivery_time: ClaimTime::Now,
            retry_count: Some(1),
            force: false,
            justid: true,
            last_id: None,
        };
        machine.apply(stamp, &Command::Xclaim(claim), false);
    }
}

fn delivery(command: DeliveryCommand) -> Command {
    Command::Delivery(Box::new(command))
}

/// The command that a bug applies instead of `command`, if any.
fn spoiled_delivery(machine: &mut Machine, stamp: Stamp, command: &DeliveryCommand) -> Option<Command> {
    match command {
        DeliveryCommand::DeadLetter { key, group, letters, .. } if planted(Bug::LoseDeadLetter) => {
            let ids = letters.iter().map(|letter| Bytes::from(letter.id.to_string())).collect();
            Some(Command::Xack { key: key.clone(), group: group.clone(), ids })
        }
        DeliveryCommand::SetPolicy { .. }
        | DeliveryCommand::SetLimits { .. }
        | DeliveryCommand::Pause { .. }
        | DeliveryCommand::Admit { .. }
        | DeliveryCommand::ClockStepped { .. } => spoiled_arguments(stamp, command.clone()),
        DeliveryCommand::SweepSeries { .. } if planted(Bug::RepeatOccurrence) => {
            spoiled_arguments(stamp, command.clone())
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
fn spoiled_arguments(stamp: Stamp, mut command: DeliveryCommand) -> Option<Command> {
    use DeliveryCommand::{Admit, ClockStepped, Pause, SetLimits, SetPolicy, SweepSeries};
    match &mut command {
        SetPolicy { change, .. } | SetLimits { change, .. } if planted(Bug::ExtraAttempt) => {
            *change.max_deliver.as_mut()? += 1
        }
        SetPolicy { change, .. } | SetLimits { change, .. } if planted(Bug::ConstantBackoff) => {
            change.backoff_ms.as_mut()?.truncate(1)
        }
        SetLimits { change, .. } if planted(Bug::KeysShareLimit) => change.max_pending = Some(2),
        SetLimits { limits, .. } if planted(Bug::ExtraPerKey) => *limits.per_key.as_mut()? += 1,
        SetLimits { limits, .. } if planted(Bug::ShortRateWindow) => limits.rate.as_mut()?.window_ms /= 2,
        SetLimits { limits, .. } if planted(Bug::ExtraKeyRate) => {
            limits.key_rate.as_mut().filter(|rate| rate.count > 0)?.count += 1
        }
        SetLimits { limits, .. } if planted(Bug::IgnoreOnDead) => limits.pause_on_dead = None,
        Pause { for_ms: Some(ms), .. } if planted(Bug::ShortPause) => *ms /= 2,
        Admit { keys, .. } if planted(Bug::IndexWithoutKeys) => {
            keys.iter_mut().for_each(|(_, name)| *name = None)
        }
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

/// The tokens of a stream's waiting timers.
fn timer_tokens(machine: &Machine, key: &Key) -> Vec<Bytes> {
    let query = Query::Delivery(DeliveryQuery::Timers { key: key.clone(), from_ms: 0, count: u64::MAX });
    let Reply::Array(rows) = machine.query_as_logged(machine.last_stamp_ms(), &query) else {
        return Vec::new();
    };
    let token = |row: Reply| match row {
        Reply::Array(row) => match &row[..] {
            [Reply::Bulk(token), ..] => Some(token.clone()),
            _ => None,
        },
        _ => None,
    };
    rows.into_iter().filter_map(token).collect()
}

/// The first write of a script, and the others, as if nobody had seen anything.
pub(crate) fn halves(command: &Command) -> Option<(Command, Command)> {
    match command {
        Command::Script { at_ms, seen, ops } if planted(Bug::SplitScript) && ops.len() > 1 => {
            let half = |seen, ops: &[Op]| Command::Script { at_ms: *at_ms, seen, ops: ops.to_vec() };
            Some((half(seen.clone(), &ops[..1]), half(Vec::new(), &ops[1..])))
        }
        _ => None,
    }
}

fn groups_of(machine: &Machine, key: &Key) -> Vec<Key> {
    let streams = machine.stream_stats(0, None, usize::MAX);
    let of_key = streams.into_iter().filter(|(name, _)| name == key);
    of_key.flat_map(|(_, stats)| stats.groups.into_iter().map(|group| group.name)).collect()
}

/// Ids that were given back in a group.
fn released(machine: &Machine, key: &Key, group: &Key) -> Vec<Bytes> {
    let all = PendingRange {
        min_idle_ms: 0,
        start: EntryId::MIN,
        end: EntryId::MAX,
        count: u64::MAX,
        consumer: None,
    };
    let query = Query::Xpending { key: key.clone(), group: group.clone(), range: Some(all) };
    let Reply::Array(rows) = machine.query_as_logged(machine.last_stamp_ms(), &query) else {
        return Vec::new();
    };
    let id = |row: Reply| match row {
        Reply::Array(row) => match &row[..] {
            [Reply::Id(id), Reply::Bulk(owner), ..] if owner.is_empty() => Some(Bytes::from(id.to_string())),
            _ => None,
        },
        _ => None,
    };
    rows.into_iter().filter_map(id).collect()
}

/// Whether XINFO STREAM has the field `counter`, with a value other than 0.
fn has_counter(machine: &Machine, key: &Key, counter: &str) -> bool {
    let query = Query::XinfoStream { key: key.clone(), full: None };
    let Reply::Map(fields) = machine.query_as_logged(machine.last_stamp_ms(), &query) else { return false };
    let wanted = |name: &Reply| matches!(name, Reply::Bulk(name) if name.as_ref() == counter.as_bytes());
    fields.iter().any(|(name, count)| wanted(name) && *count != Reply::Int(0))
}

/// Takes out of a restored machine what a snapshot that forgot it would not have brought.
pub(crate) fn forget(machine: &mut Machine) {
    if !cfg!(debug_assertions) {
        return;
    }
    let stamp = Stamp { now_ms: machine.last_stamp_ms() };
    for (key, stats) in machine.stream_stats(0, None, usize::MAX) {
        if planted(Bug::SnapshotWithoutDedup) && has_counter(machine, &key, "iids-tracked") {
            // Another setting and back: what was remembered goes.
            for seconds in [101, 100] {
                let command = Command::Xcfgset { key: key.clone(), duration_s: Some(seconds), maxsize: None };
                machine.apply(stamp, &command, false);
            }
        }
        if planted(Bug::SnapshotWithoutTimers) {
            for token in timer_tokens(machine, &key) {
                machine.apply(stamp, &delivery(DeliveryCommand::Cancel { key: key.clone(), token }), false);
            }
        }
        for group in stats.groups.iter().filter(|_| planted(Bug::SnapshotWithoutReleased)) {
            let ids = released(machine, &key, &group.name);
            machine.apply(stamp, &Command::Xack { key: key.clone(), group: group.name.clone(), ids }, false);
        }
        for group in stats.groups.into_iter().filter(|_| planted(Bug::SnapshotWithoutPending)) {
            let at = GroupStart::Id(group.last_delivered_id);
            let again = GroupChange::Create { at, mkstream: false, entries_read: None };
            for change in [GroupChange::Destroy, again] {
                let command = Command::Xgroup { key: key.clone(), group: group.name.clone(), change };
                machine.apply(stamp, &command, false);
            }
        }
    }
}
