//! Decodes streams with their groups and idempotence records.

use super::listpack::{Element, Elements};
use super::primitives::Reader;
use super::types::StreamForm;
use super::{DumpError, Input, Part, Visitor};
use crate::command::fragment::{AppendRecord, ConsumerInfo, Deduplication, PendingEntry, StreamInfo};
use crate::stream::{EntryStore, Idempotence};
use alloc::{borrow::Cow, collections::BTreeSet, vec::Vec};
use bytes::Bytes;
use weir_types::EntryId;

/// Flags of an entry in a listpack.
const DELETED: i64 = 1;
pub(super) const MASTER_FIELDS: i64 = 2;
/// The ranges that XCFGSET allows for IDMP-DURATION and IDMP-MAXSIZE.
const DURATION_S: core::ops::RangeInclusive<u64> = 1..=86_400;
const MAXSIZE: core::ops::RangeInclusive<u64> = 1..=10_000;

/// The idempotence settings of a stream that has never used them.
pub fn default_deduplication() -> Deduplication {
    let Idempotence { duration_s, maxsize, added, duplicates, .. } = Idempotence::default();
    Deduplication { duration_s, maxsize, added, duplicates }
}

pub(super) fn stream(
    form: StreamForm,
    from: &mut impl Input,
    to: &mut impl Visitor,
) -> Result<(), DumpError> {
    let counters = entries(form, from, to)?;
    let mut names = BTreeSet::new();
    for _ in 0..from.number()? {
        group(form, unique(&mut names, from)?, &counters, from, to)?;
    }
    if form >= StreamForm::Producers { idempotence(from, to) } else { Ok(()) }
}

/// Reads a name that is not in `names` yet.
fn unique(names: &mut BTreeSet<Bytes>, from: &mut impl Input) -> Result<Bytes, DumpError> {
    let name = Bytes::from(from.string()?);
    names.insert(name.clone()).then_some(name).ok_or(DumpError::Value)
}

/// Returns the stream's counters, as a store without blocks.
fn entries(form: StreamForm, from: &mut impl Input, to: &mut impl Visitor) -> Result<EntryStore, DumpError> {
    let mut counters = EntryStore::default();
    for _ in 0..from.number()? {
        let master = Reader::new(&from.string()?).raw_id()?;
        node(master, &from.string()?, &mut counters, to)?;
    }
    let (length, last_id) = (from.number()?, from.id()?);
    if length != counters.len || last_id < counters.last_id {
        return Err(DumpError::Value);
    }
    counters.last_id = last_id;
    counters.entries_added = length;
    if form >= StreamForm::Counters {
        // The first ID is known already.
        from.id()?;
        counters.max_deleted_id = from.id()?;
        counters.entries_added = from.number()?;
    }
    let (max_deleted_id, entries_added) = (counters.max_deleted_id, counters.entries_added);
    if entries_added < length || i64::try_from(entries_added).is_err() {
        return Err(DumpError::Value);
    }
    to.visit(Part::Counters(StreamInfo { last_id, max_deleted_id, entries_added, ..StreamInfo::default() }))?;
    Ok(counters)
}

pub(super) fn node(
    master: EntryId,
    listpack: &[u8],
    counters: &mut EntryStore,
    to: &mut impl Visitor,
) -> Result<(), DumpError> {
    let mut from = Elements::of(listpack)?;
    let (live, deleted) = (count(&mut from)?, count(&mut from)?);
    let mut names = Vec::new();
    for _ in 0..count(&mut from)? {
        names.push(from.next()?.string());
    }
    if from.next()?.int()? != 0 {
        return Err(DumpError::Value);
    }
    let (mut found_live, mut found_deleted) = (0u64, 0u64);
    while !from.is_at_end() {
        let flags = from.next()?.int()?;
        let (ms, seq) = (from.next()?.int()?, from.next()?.int()?);
        let id = EntryId::new(master.ms.wrapping_add_signed(ms), master.seq.wrapping_add_signed(seq));
        let strings = strings(&mut from, flags, &names)?;
        let shared = flags & MASTER_FIELDS != 0;
        let elements = if shared { strings.len() / 2 + 3 } else { strings.len() + 4 };
        if from.next()?.int()? != elements as i64 || strings.is_empty() {
            return Err(DumpError::Value);
        }
        if flags & DELETED != 0 {
            found_deleted += 1;
            continue;
        }
        if id <= counters.last_id {
            return Err(DumpError::Value);
        }
        if counters.len == 0 {
            counters.first_id = id;
        }
        (counters.len, counters.last_id) = (counters.len + 1, id);
        found_live += 1;
        to.visit(Part::Entry(id, &strings))?;
    }
    if (found_live, found_deleted) != (live, deleted) {
        return Err(DumpError::Value);
    }
    to.visit(Part::NodeEnd { entries: live })
}

/// Reads the field names and values of one entry, alternating.
fn strings<'a>(
    from: &mut Elements<'a>,
    flags: i64,
    names: &[Cow<'a, [u8]>],
) -> Result<Vec<Cow<'a, [u8]>>, DumpError> {
    let mut strings = Vec::new();
    if flags & MASTER_FIELDS != 0 {
        for name in names {
            strings.push(name.clone());
            strings.push(from.next()?.string());
        }
    } else {
        for _ in 0..count(from)? {
            strings.push(from.next()?.string());
            strings.push(from.next()?.string());
        }
    }
    Ok(strings)
}

fn count(from: &mut Elements<'_>) -> Result<u64, DumpError> {
    let element: Element<'_> = from.next()?;
    u64::try_from(element.int()?).map_err(|_| DumpError::Value)
}

/// The rows of a pending list in order of ID. The format names their owners later, so all must be kept until then.
struct Rows {
    /// The ID, the time of delivery and the number of deliveries.
    rows: Vec<(EntryId, u64, u64)>,
    taken: Vec<bool>,
}

impl Rows {
    fn read(from: &mut impl Input) -> Result<Rows, DumpError> {
        let mut rows = Vec::new();
        for _ in 0..from.number()? {
            rows.push((from.raw_id()?, from.time_ms()?.unwrap_or(0), from.number()?));
        }
        rows.sort_unstable();
        if !rows.is_sorted_by(|a, b| a.0 < b.0) {
            return Err(DumpError::Value);
        }
        Ok(Rows { taken: alloc::vec![false; rows.len()], rows })
    }

    /// Each row can be taken once.
    fn take(&mut self, id: EntryId, owner: Option<u32>) -> Result<PendingEntry, DumpError> {
        let at = self.rows.binary_search_by_key(&id, |row| row.0).map_err(|_| DumpError::Value)?;
        if core::mem::replace(&mut self.taken[at], true) {
            return Err(DumpError::Value);
        }
        let (id, delivered_ms, deliveries) = self.rows[at];
        Ok(PendingEntry { id, owner, delivered_ms, deliveries })
    }
}

fn group(
    form: StreamForm,
    name: Bytes,
    counters: &EntryStore,
    from: &mut impl Input,
    to: &mut impl Visitor,
) -> Result<(), DumpError> {
    let last_delivered_id = from.id()?;
    let entries_read = match form {
        StreamForm::First => counters.entries_added_up_to(last_delivered_id),
        _ => match from.number()? {
            u64::MAX => None,
            // Redis can store a count above `entries-added`, if XSETID has lowered that.
            read => Some(read.min(counters.entries_added)),
        },
    };
    let mut rows = Rows::read(from)?;
    let consumers = u32::try_from(from.number()?).map_err(|_| DumpError::Value)?;
    to.visit(Part::Group { name, last_delivered_id, entries_read, consumers })?;
    let mut names = BTreeSet::new();
    for number in 0..consumers {
        let name = unique(&mut names, from)?;
        let seen_ms = from.time_ms()?.unwrap_or(0);
        let active_ms = if form >= StreamForm::Activity { from.time_ms()? } else { Some(seen_ms) };
        to.visit(Part::Consumer(ConsumerInfo { name, number, seen_ms, active_ms }))?;
        for _ in 0..from.number()? {
            to.visit(Part::Pending(rows.take(from.raw_id()?, Some(number))?))?;
        }
    }
    if form >= StreamForm::Released {
        for place in 1..=from.number()? {
            to.visit(Part::Pending(PendingEntry {
                delivered_ms: place,
                ..rows.take(from.raw_id()?, None)?
            }))?;
        }
    }
    if rows.taken.contains(&false) { Err(DumpError::Value) } else { to.visit(Part::GroupEnd) }
}

/// Reads the deduplication records. Redis stores no time for them, so each gets the time of its entry's ID.
fn idempotence(from: &mut impl Input, to: &mut impl Visitor) -> Result<(), DumpError> {
    let (duration_s, maxsize) = (from.number()?, from.number()?);
    if !DURATION_S.contains(&duration_s) || !MAXSIZE.contains(&maxsize) {
        return Err(DumpError::Value);
    }
    for _ in 0..from.number()? {
        to.visit(Part::Producer(from.string()?.into()))?;
        let mut latest_ms = 0;
        for _ in 0..from.number()? {
            let (iid, id) = (from.string()?.into(), from.id()?);
            latest_ms = id.ms.max(latest_ms);
            to.visit(Part::Record(AppendRecord { iid, id, at_ms: latest_ms }))?;
        }
    }
    let (duration_s, maxsize) = (duration_s as u32, maxsize as u32);
    to.visit(Part::Deduplication(Deduplication {
        duration_s,
        maxsize,
        added: from.number()?,
        duplicates: from.number()?,
    }))
}
