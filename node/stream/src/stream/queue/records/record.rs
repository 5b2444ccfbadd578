//! One job record. The order of variants, fields and parts is part of format level 9.

use super::part::{Detail, Link, Part};
use crate::base::varint::{self, strings};
use crate::command::{NOTE_BYTES_MAX, NOTES_MAX, Note};
use alloc::{collections::BTreeMap, vec::Vec};
use core::iter::from_fn;
use serde::{Deserialize, Serialize};
use smallvec::SmallVec;
use triomphe::Arc;
use weir_types::EntryId;

/// The memory of a record and its index rows, without its strings. JOBS-BYTES counts it, so it is part of the format.
pub(super) const RECORD_BYTES: u64 = 168;
/// The index row that links a job to one of its inputs.
const EDGE_BYTES: u64 = 8;

/// How a job has ended.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Ending {
    Done,
    Dead,
    Cancelled,
    Expired,
    Dropped,
}

impl Ending {
    pub(crate) fn name(self) -> &'static str {
        match self {
            Ending::Done => "done",
            Ending::Dead => "dead",
            Ending::Cancelled => "cancelled",
            Ending::Expired => "expired",
            Ending::Dropped => "dropped",
        }
    }
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Phase {
    /// The record has the job's fields, and the stream has no entry yet.
    Held {
        /// The inputs that have yet to end.
        remaining: u16,
        /// Whether an earlier job with the same name has yet to end.
        is_behind: bool,
        /// The latest due time that DEBOUNCE allows.
        latest_ms: u64,
    },
    /// The job is in the stream. Its group knows whether it is waiting, running, retrying or exhausted.
    #[default]
    Queued,
    /// The job expired during an attempt, which may still succeed. Its entry is deleted.
    Expiring,
    /// The job was cancelled during an attempt, which cannot succeed. Its entry is deleted.
    Cancelling,
    Ended {
        ending: Ending,
        /// See [`JobRecord::pins_inputs`].
        pins_inputs: bool,
        is_shrunk: bool,
        /// The dependents from this number on still count the job as unfinished. [`ALL_NOTIFIED`] if none does.
        notify_from: u64,
        /// Whether the record is still needed if the job runs again, from format level 10. A dead job then keeps its
        /// inputs and its expiry for a replay. A dropped one still has its entry, which it must be able to withdraw.
        #[serde(skip)]
        may_rerun: bool,
        /// Whether the job is dead, and its expiry has yet to delete its entry, from format level 10.
        #[serde(skip)]
        entry_expires: bool,
    },
    /// The ID of a submission that was merged into the record with this number.
    Alias(u64),
}

pub(super) const ALL_NOTIFIED: u64 = u64::MAX;

/// The fixed-size fields of a record. Times are Unix milliseconds, and 0 stands for none.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Head {
    pub(crate) phase: Phase,
    /// `0-0` until the job is appended.
    pub(crate) entry: EntryId,
    pub(crate) submitted_ms: u64,
    pub(crate) due_ms: u64,
    pub(crate) expires_ms: u64,
    pub(crate) started_ms: u64,
    pub(crate) ended_ms: u64,
    /// The time from which retention counts.
    pub(super) kept_ms: u64,
    pub(crate) attempt: u32,
    pub(crate) input_count: u16,
    /// Whether a job that depends on this one has died, and would need it for a replay.
    pub(super) has_dead_dependent: bool,
    /// Whether some job pins this one.
    pub(super) is_pinned: bool,
}

const PARTS: usize = Part::Links as usize + 1;

/// The strings of a record, by [`Part`].
pub(super) struct Parts<'a>([&'a [u8]; PARTS]);

impl<'a> Parts<'a> {
    fn of(mut text: &'a [u8]) -> Parts<'a> {
        Parts(core::array::from_fn(|_| varint::try_take_str(&mut text).unwrap_or_default()))
    }

    pub(super) fn get(&self, part: Part) -> &'a [u8] {
        self.0[part as usize]
    }

    fn pack(&self) -> Arc<[u8]> {
        let count = if self.get(Part::Links).is_empty() { PARTS - 1 } else { PARTS };
        packed(&self.0[..count]).as_slice().into()
    }
}

#[derive(Clone, PartialEq)]
pub(crate) struct JobRecord {
    pub(crate) head: Head,
    /// Each [`Part`], preceded by its length.
    pub(super) text: Arc<[u8]>,
}

impl JobRecord {
    pub(super) fn new(head: Head, values: &[(Part, &[u8])]) -> JobRecord {
        let mut parts = Parts([&[]; PARTS]);
        values.iter().for_each(|(part, value)| parts.0[*part as usize] = value);
        JobRecord { head, text: parts.pack() }
    }

    /// Returns `None` unless `text` consists of all parts, and they fit `head`.
    pub(super) fn checked(head: Head, text: &[u8]) -> Option<JobRecord> {
        let parts = Parts::of(text);
        let links = Link::checked(parts.get(Part::Links))?;
        let (fields, notes) =
            (count_strings(parts.get(Part::Fields))?, count_strings(parts.get(Part::Notes))?);
        let has_fields = fields > 0 || links.iter().any(|link| link.part == Part::Fields);
        let record = JobRecord { head, text: text.into() };
        (count_strings(text)? == PARTS - usize::from(links.is_empty())
            && fields.is_multiple_of(2)
            && notes.is_multiple_of(2)
            && record.is_held() == has_fields)
            .then_some(record)
    }

    pub(crate) fn part(&self, part: Part) -> &[u8] {
        strings(&self.text).nth(part as usize).unwrap_or_default()
    }

    pub(super) fn parts(&self) -> Parts<'_> {
        Parts::of(&self.text)
    }

    pub(super) fn links(&self) -> impl Iterator<Item = Link<'_>> {
        Link::all(self.part(Part::Links))
    }

    /// Replaces whole parts, including those of their values that are in the detail store.
    pub(super) fn set_parts(&mut self, values: &[(Part, &[u8])]) {
        self.rewrite(values, |link| values.iter().all(|(part, _)| *part != link.part));
    }

    /// Sets notes that [`JobRecord::has_room_for`] has accepted.
    pub(super) fn set_notes(&mut self, notes: &[Note]) {
        if let Some(all) = merged_notes(self.part(Part::Notes), notes) {
            self.rewrite(&[(Part::Notes, &all)], |link| !notes.iter().any(|(name, _)| link.is_note(name)));
        }
    }

    /// Replaces the strings of some parts, and removes the links that `keeps` rejects.
    pub(super) fn rewrite(&mut self, values: &[(Part, &[u8])], keeps: impl Fn(&Link<'_>) -> bool) {
        let (old, mut links) = (self.parts(), Vec::new());
        Link::all(old.get(Part::Links)).filter(keeps).for_each(|link| link.put(&mut links));
        let mut new = Parts(old.0);
        new.0[Part::Links as usize] = &links;
        values.iter().for_each(|(part, value)| new.0[*part as usize] = value);
        if new.0 != old.0 {
            self.text = new.pack();
        }
    }

    /// The value of [`Part::Fields`] or [`Part::Error`].
    pub(crate) fn detail(&self, part: Part) -> Detail<'_> {
        let parts = self.parts();
        let link = Link::all(parts.get(Part::Links)).find(|link| link.part == part);
        link.map_or_else(|| Detail::Inline(parts.get(part)), Detail::Stored)
    }

    /// The notes, ordered by name.
    pub(crate) fn notes(&self) -> Vec<(&[u8], Detail<'_>)> {
        let mut notes = Vec::from_iter(self.unordered_notes());
        notes.sort_by_key(|(name, _)| *name);
        notes
    }

    fn unordered_notes(&self) -> impl Iterator<Item = (&[u8], Detail<'_>)> {
        let parts = self.parts();
        let inline = pairs(parts.get(Part::Notes)).map(|(name, value)| (name, Detail::Inline(value)));
        let stored = Link::all(parts.get(Part::Links)).filter(|link| link.part == Part::Notes);
        inline.chain(stored.map(|link| (link.label, Detail::Stored(link))))
    }

    /// Whether the notes stay within their limits if `new` is set. A single note, as in a batch, copies nothing.
    pub(crate) fn has_room_for(&self, new: &[Note]) -> bool {
        let old = self.unordered_notes().map(|(name, value)| (name, value.bytes()));
        let add = |(count, sum): (usize, usize), (name, bytes): (&[u8], usize)| {
            (count + 1, sum + name.len() + bytes)
        };
        let (count, bytes) = match new {
            [(name, value)] => {
                old.filter(|(kept, _)| **kept != name[..]).fold((1, name.len() + value.len()), add)
            }
            _ => {
                let mut all = BTreeMap::new();
                all.extend(old.chain(new.iter().map(|(name, value)| (&name[..], value.len()))));
                all.into_iter().fold((0, 0), add)
            }
        };
        count <= NOTES_MAX && bytes <= NOTE_BYTES_MAX
    }

    /// The numbers of the inputs, in the order of AFTER.
    pub(crate) fn inputs(&self) -> impl Iterator<Item = u64> + '_ {
        let mut rest = self.part(Part::Inputs);
        from_fn(move || varint::try_take_u64(&mut rest))
    }

    pub(super) fn distinct_inputs(&self) -> Vec<u64> {
        let mut inputs = Vec::from_iter(self.inputs());
        inputs.sort_unstable();
        inputs.dedup();
        inputs
    }

    pub(crate) fn is_held(&self) -> bool {
        matches!(self.head.phase, Phase::Held { .. })
    }

    /// Whether the job is held, and waits for nothing but its due time.
    pub(crate) fn is_scheduled(&self) -> bool {
        matches!(self.head.phase, Phase::Held { remaining: 0, is_behind: false, .. })
    }

    /// Whether the job was appended, and has not ended.
    pub(crate) fn is_queued(&self) -> bool {
        matches!(self.head.phase, Phase::Queued | Phase::Expiring | Phase::Cancelling)
    }

    pub(crate) fn is_dead(&self) -> bool {
        matches!(self.head.phase, Phase::Ended { ending: Ending::Dead, .. })
    }

    /// See `may_rerun` in [`Phase::Ended`].
    pub(super) fn may_rerun(&self) -> bool {
        matches!(self.head.phase, Phase::Ended { may_rerun: true, .. })
    }

    pub(super) fn set_may_rerun(&mut self, value: bool) {
        if let Phase::Ended { may_rerun, .. } = &mut self.head.phase {
            *may_rerun = value;
        }
    }

    /// See `entry_expires` in [`Phase::Ended`].
    pub(super) fn entry_expires(&self) -> bool {
        matches!(self.head.phase, Phase::Ended { entry_expires: true, .. })
    }

    pub(super) fn set_entry_expires(&mut self, value: bool) {
        if let Phase::Ended { entry_expires, .. } = &mut self.head.phase {
            *entry_expires = value;
        }
    }

    /// Whether its group has passed over the job's entry, and could still be moved back to it.
    pub(crate) fn is_skipped(&self) -> bool {
        self.may_rerun() && !self.is_dead()
    }

    /// Whether the job is dead, and pins its inputs until its record is removed.
    pub(super) fn awaits_replay(&self) -> bool {
        self.may_rerun() && self.is_dead()
    }

    pub(crate) fn keeps_inputs_for_replay(&self) -> bool {
        self.awaits_replay() && self.pins_inputs()
    }

    pub(crate) fn has_expired(&self, now_ms: u64) -> bool {
        (1..=now_ms).contains(&self.head.expires_ms)
    }

    /// Whether the job keeps the records of its inputs from being evicted. That ends shortly after the job does, unless
    /// it [awaits a replay](JobRecord::awaits_replay).
    pub(super) fn pins_inputs(&self) -> bool {
        self.head.input_count > 0 && !matches!(self.head.phase, Phase::Ended { pins_inputs: false, .. })
    }

    pub(super) fn bytes(&self) -> u64 {
        let edges = if self.pins_inputs() { self.head.input_count.into() } else { 0 };
        RECORD_BYTES + self.text.len() as u64 + EDGE_BYTES * edges
    }

    /// The parts that shrinking removes. A dead job needs its inputs for a replay.
    pub(super) fn details(&self) -> &'static [Part] {
        if self.is_dead() { &[Part::Error, Part::Notes] } else { &[Part::Inputs, Part::Error, Part::Notes] }
    }
}

pub(super) fn pairs(packed: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let mut all = strings(packed);
    from_fn(move || all.next().zip(all.next()))
}

fn count_strings(mut packed: &[u8]) -> Option<usize> {
    let mut count = 0;
    while !packed.is_empty() {
        varint::try_take_str(&mut packed)?;
        count += 1;
    }
    Some(count)
}

pub(super) fn packed(strings: &[impl AsRef<[u8]>]) -> Vec<u8> {
    let mut out = Vec::with_capacity(strings.iter().map(|one| varint::str_len(one.as_ref())).sum());
    strings.iter().for_each(|one| varint::put_str(&mut out, one.as_ref()));
    out
}

/// The [`Part::Notes`] that results from setting `new` in `old`, or `None` if it would exceed the limits.
pub(crate) fn merged_notes(old: &[u8], new: &[Note]) -> Option<Vec<u8>> {
    if let ([], [(name, value)]) = (old, new) {
        return (name.len() + value.len() <= NOTE_BYTES_MAX).then(|| packed(&[name, value]));
    }
    let mut notes = BTreeMap::new();
    notes.extend(pairs(old).chain(new.iter().map(|(name, value)| (&name[..], &value[..]))));
    let all = SmallVec::<&[u8], 8>::from_iter(notes.into_iter().flat_map(|(name, value)| [name, value]));
    let bytes: usize = all.iter().map(|one| one.len()).sum();
    (all.len() <= 2 * NOTES_MAX && bytes <= NOTE_BYTES_MAX).then(|| packed(&all))
}
