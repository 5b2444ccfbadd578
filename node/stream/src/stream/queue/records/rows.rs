//! Converts records to and from the rows of snapshots and fragments.
//!
//! Row 0 is the header in postcard's encoding. Any other row is a record's head in that encoding, followed by its parts.
//! A record that needs format level 10 starts with two more bytes: [`RecordRow::LEVEL_10`], and its flags.

use super::part::Part;
use super::record::JobRecord;
use super::table::{Header, Records};
use crate::command::RecordRow;
use crate::stream::Stream;
use alloc::vec::Vec;
use bytes::Bytes;
use serde::Serialize;

const HEADER: u64 = 0;
/// The flags of a row of level 10.
const MAY_RERUN: u8 = 1;
const ENTRY_EXPIRES: u8 = 2;

fn encode(prefix: &[u8], head: &impl Serialize, text: &[u8]) -> Bytes {
    let mut out = Vec::with_capacity(64 + text.len());
    out.extend_from_slice(prefix);
    postcard::to_extend(head, &mut out).expect("numbers can be encoded");
    out.extend_from_slice(text);
    out.into()
}

fn encode_record(record: &JobRecord) -> Bytes {
    let flags = u8::from(record.may_rerun()) * MAY_RERUN + u8::from(record.entry_expires()) * ENTRY_EXPIRES;
    let prefix = [RecordRow::LEVEL_10, flags];
    let is_level_10 = flags != 0 || record.links().next().is_some();
    encode(if is_level_10 { &prefix } else { &[] }, &record.head, &record.text)
}

fn decode_record(value: &[u8]) -> Option<JobRecord> {
    let (flags, rest) = match value {
        [RecordRow::LEVEL_10, flags, rest @ ..] if flags & !(MAY_RERUN | ENTRY_EXPIRES) == 0 => {
            (*flags, rest)
        }
        _ => (0, value),
    };
    let (head, text) = postcard::take_from_bytes(rest).ok()?;
    let mut record = JobRecord::checked(head, text)?;
    record.set_may_rerun(flags & MAY_RERUN != 0);
    record.set_entry_expires(flags & ENTRY_EXPIRES != 0);
    Some(record)
}

fn header_row(header: Option<Header>) -> RecordRow {
    RecordRow { number: HEADER, value: header.map(|header| encode(&[], &header, &[])) }
}

fn record_row(number: u64, record: Option<&JobRecord>) -> RecordRow {
    RecordRow { number, value: record.map(encode_record) }
}

/// The rows that turn `old` into `new`.
pub(crate) fn record_changes<'a>(
    old: Option<&'a Records>,
    new: Option<&'a Records>,
) -> impl Iterator<Item = RecordRow> + Send + 'a {
    let [old_header, header] = [old, new].map(|records| records.map(|records| records.header));
    let removed = old.filter(|_| new.is_none()).into_iter().flat_map(|old| old.rows.iter());
    let changed = new.into_iter().flat_map(move |new| new.rows.diff(old.map(|old| &old.rows)));
    let rows = changed.filter(|(_, (old, new))| old != new).map(|(number, (_, new))| record_row(number, new));
    let header = (old_header != header).then(|| header_row(header));
    header.into_iter().chain(rows).chain(removed.map(|(number, _)| record_row(number, None)))
}

impl Records {
    /// The rows from the number `from` on.
    pub(crate) fn rows_from(&self, from: u64) -> impl Iterator<Item = RecordRow> + '_ {
        let records = self.rows.iter_from(from).map(|(number, record)| record_row(number, Some(record)));
        (from == HEADER).then(|| header_row(Some(self.header))).into_iter().chain(records)
    }

    fn set_row(&mut self, row: &RecordRow) -> Option<()> {
        match (row.number, &row.value) {
            (HEADER, None) => self.header = Header::default(),
            (HEADER, Some(value)) => self.header = postcard::from_bytes(value).ok()?,
            (number, None) => self.remove_row(number),
            (number, Some(value)) => {
                let new = decode_record(value)?;
                let is_same_job = |old: &JobRecord| {
                    [Part::Id, Part::Group, Part::Inputs]
                        .into_iter()
                        .all(|part| old.part(part) == new.part(part))
                };
                if self.get(number).is_some_and(is_same_job) {
                    self.replace_row(number, new);
                } else {
                    self.remove_row(number);
                    self.insert(number, new);
                }
            }
        }
        Some(())
    }
}

impl Stream {
    /// Sets or removes a row. Returns `false` if it is malformed.
    pub(crate) fn set_record_row(&mut self, row: &RecordRow) -> bool {
        let records = self.records_mut();
        let is_valid = records.set_row(row).is_some();
        if records.len() == 0 && records.header == Header::default() {
            self.delivery_mut().records = None;
        }
        is_valid
    }
}
