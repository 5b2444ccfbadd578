//! XSETTLE: ends or renews the attempts that receipts name.

use super::queue_change::QueueChange;
use crate::command::{IDMP_DURATION_S_DEFAULT, Note, Rule, SettleAction, Xsettle};
use crate::machine::{JobPhase, Machine, Unit};
use crate::reply::{Refusal, Reply};
use crate::stream::{Phase, Stream, Verdict};
use alloc::{collections::BTreeMap, vec::Vec};
use weir_types::EntryId;

/// The most expired receipts that one command forgets, beyond as many as it names. Sweeps forget the rest.
const EXPIRED_MAX: usize = 1024;

/// The notes to set in the record `number`, once the receipt at `position` is accepted.
pub(crate) struct NewNotes<'a> {
    position: usize,
    number: u64,
    notes: &'a [Note],
}

impl Machine {
    pub(crate) fn xsettle(
        &mut self,
        unit: &mut Unit,
        settle: &Xsettle,
        notes: &[Note],
    ) -> Result<Reply, Refusal> {
        let (stream, _) = self.group(&settle.key, &settle.group)?;
        let cancelled = cancelled_entries(stream, settle);
        let window_s = stream.idempotence.as_ref().map_or(IDMP_DURATION_S_DEFAULT, |one| one.duration_s);
        let now_ms = unit.now_ms;
        let until_ms = now_ms.saturating_add(u64::from(window_s) * 1000);
        if settle.guard {
            match self.check_guard(settle, now_ms)? {
                Verdict::Ok => {}
                Verdict::Repeat => return Err(Refusal::settled()),
                Verdict::Stale => return Err(Refusal::stale()),
                Verdict::Early => return Err(Refusal::early()),
            }
        }
        let noted = self.check_notes(settle, notes)?;
        let rules = self.rules;
        let verdicts = self.change_queue(unit, &settle.key, |stream, unit| {
            let verdicts = stream.change_group(&settle.group, |entries, group| {
                group.expire_receipts(now_ms, EXPIRED_MAX + settle.receipts.len());
                group.settle(entries, settle, &cancelled, (now_ms, until_ms), rules)
            });
            let verdicts = verdicts.unwrap_or_default();
            // A change copies the whole record, so a receipt that is renewed many times stores only its last note.
            let accepted = noted.iter().filter(|new| verdicts[new.position] == Verdict::Ok);
            let mut latest = BTreeMap::new();
            latest.extend(accepted.map(|new| (new.number, new.notes)));
            for (number, notes) in latest {
                stream.records_mut().set_notes(number, notes);
            }
            // A job that has ended gives way first, so the records first follow any other action.
            if !noted.is_empty() && settle.action == SettleAction::Renew && rules.has(Rule::DetailsOnDisk) {
                stream.records_mut().limit_inline_details();
            }
            let changed = report(unit, settle, &verdicts);
            (verdicts, changed)
        });
        let verdicts = verdicts.unwrap_or_default();
        Ok(unit
            .reply(|| Reply::Array(verdicts.iter().map(|verdict| Reply::Simple(verdict.name())).collect())))
    }

    /// The changes that `notes` would make to the records of the attempts that can still store any.
    pub(crate) fn check_notes<'a>(
        &self,
        settle: &Xsettle,
        notes: &'a [Note],
    ) -> Result<Vec<NewNotes<'a>>, Refusal> {
        let mut changes = Vec::new();
        if notes.is_empty() {
            return Ok(changes);
        }
        self.rules.require(Rule::JobRecords)?;
        let (stream, group) = self.group(&settle.key, &settle.group)?;
        let per_receipt = notes.chunks(if settle.receipts.len() == 1 { notes.len() } else { 1 });
        for (position, (receipt, notes)) in settle.receipts.iter().zip(per_receipt).enumerate() {
            if !group.is_live(*receipt) {
                continue;
            }
            let found = stream.records().and_then(|records| records.of_entry(&settle.group, receipt.id));
            let (number, record) =
                found.filter(|(_, record)| record.is_queued()).ok_or_else(Refusal::no_record)?;
            if record.head.phase != Phase::Cancelling {
                if !record.has_room_for(notes) {
                    return Err(Refusal::too_many_notes());
                }
                changes.push(NewNotes { position, number, notes });
            }
        }
        Ok(changes)
    }

    /// The verdict on all receipts of a guard in the selected database.
    pub(crate) fn check_guard(&self, settle: &Xsettle, now_ms: u64) -> Result<Verdict, Refusal> {
        self.rules.require_action(settle.action)?;
        let (stream, group) = self.group(&settle.key, &settle.group)?;
        Ok(match group.check_guard(settle, now_ms) {
            // A guard that fails changes nothing, so the expired receipts are removed from a copy.
            Verdict::Repeat => {
                let mut copy = group.clone();
                copy.expire_receipts(now_ms, EXPIRED_MAX);
                copy.check_guard(settle, now_ms)
            }
            Verdict::Ok | Verdict::Early if !cancelled_entries(stream, settle).is_empty() => Verdict::Stale,
            verdict => verdict,
        })
    }
}

/// Reports the times of the attempts that have ended, wakes readers for the retries, and returns what has changed.
fn report(unit: &mut Unit, settle: &Xsettle, verdicts: &[Verdict]) -> QueueChange<'static> {
    let accepted = || {
        let pairs = settle.receipts.iter().zip(verdicts);
        pairs.filter(|(_, verdict)| **verdict == Verdict::Ok).map(|(receipt, _)| receipt)
    };
    if matches!(settle.action.plain(), SettleAction::Done | SettleAction::Fail | SettleAction::Fatal) {
        let starts_ms = accepted().map(|receipt| receipt.taken_ms());
        unit.time_jobs(&settle.key, &settle.group, JobPhase::Running, starts_ms);
    }
    match settle.action {
        SettleAction::Done => QueueChange::finished(accepted().map(|receipt| receipt.id).collect()),
        SettleAction::Renew => QueueChange::ATTEMPTS,
        _ => {
            unit.wake(&settle.key);
            QueueChange::ATTEMPTS
        }
    }
}

/// The entries among the receipts whose jobs were cancelled during an attempt, in ID order.
fn cancelled_entries(stream: &Stream, settle: &Xsettle) -> Vec<EntryId> {
    let Some(records) = stream.records() else { return Vec::new() };
    let ids = settle.receipts.iter().map(|receipt| receipt.id);
    let mut ids = Vec::from_iter(ids.filter(|id| records.is_cancelling(&settle.group, *id)));
    ids.sort_unstable();
    ids
}
