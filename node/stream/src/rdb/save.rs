//! Encodes values as DUMP payloads.

use super::flatten::{Flattener, RELEASED_OWNER};
use super::types::{
    HASH, HASH_ENDING, LIST, SET, SORTED_SET, STREAM_2, STREAM_4, STREAM_5, STRING, StreamForm,
};
use super::{BackLengths, active_times, put_footer, put_id, put_number, put_raw_id, put_string, put_time_ms};
use crate::cold::{Load, PieceRef, Scanner, Unreadable};
use crate::stream::{Attempt, Group, Idempotence, Stream};
use crate::values::{Collection, Value};
use alloc::vec::Vec;
use weir_types::EntryId;

/// The value that stands for an unknown `entries-read`.
const NOT_KNOWN: u64 = u64::MAX;

pub(super) fn payload(value: &Value, load: Load<'_>) -> Result<Vec<u8>, Unreadable> {
    let mut out = Vec::new();
    let version = match value {
        Value::String(value) => {
            out.push(STRING);
            put_string(&mut out, &value.view().whole());
            10
        }
        Value::Stream(stream) => {
            let (form, kind, version) = form_of(stream);
            out.push(kind);
            put_stream(&mut out, stream, form, load)?;
            version
        }
        Value::Hash(hash) => {
            let first_end = hash.next_end_ms();
            match first_end {
                None => put_head(&mut out, HASH, hash.len()),
                Some(_) => {
                    out.push(HASH_ENDING);
                    put_time_ms(&mut out, first_end);
                    put_number(&mut out, hash.len());
                }
            }
            for (name, field) in hash.iter() {
                if let Some(first) = first_end {
                    put_number(&mut out, field.end_ms.map_or(0, |end_ms| end_ms - first + 1));
                }
                put_string(&mut out, name);
                put_string(&mut out, field.value);
            }
            if first_end.is_some() { 12 } else { 10 }
        }
        Value::Set(set) => {
            put_head(&mut out, SET, set.members.len());
            set.members.iter().for_each(|(member, _)| put_string(&mut out, member));
            10
        }
        Value::SortedSet(set) => {
            put_head(&mut out, SORTED_SET, set.len());
            set.iter().for_each(|(member, score)| {
                put_string(&mut out, member);
                out.extend_from_slice(&score.to_le_bytes());
            });
            10
        }
        Value::List(list) => {
            put_head(&mut out, LIST, list.elements.len());
            list.elements.iter_from(0).for_each(|element| put_string(&mut out, element));
            10
        }
    };
    put_footer(&mut out, version);
    Ok(out)
}

fn put_head(out: &mut Vec<u8>, kind: u8, members: u64) {
    out.push(kind);
    put_number(out, members);
}

/// The oldest form that holds all of the stream, its type and the version of the format that has it.
fn form_of(stream: &Stream) -> (StreamForm, u8, u16) {
    let released = stream.groups.iter().any(|(_, group)| group.pending().released() > 0);
    let remembers = stream.idempotence.as_ref().is_some_and(|known| !known.is_untouched());
    match (released, remembers) {
        (true, _) => (StreamForm::Released, STREAM_5, 14),
        (false, true) => (StreamForm::Producers, STREAM_4, 13),
        (false, false) => (StreamForm::Counters, STREAM_2, 10),
    }
}

fn put_stream(
    out: &mut Vec<u8>,
    stream: &Stream,
    form: StreamForm,
    load: Load<'_>,
) -> Result<(), Unreadable> {
    let (entries, mut scanner) = (&stream.entries, Scanner::default());
    let mut flattener = Flattener::new(BackLengths::Padded);
    for (name, group) in stream.groups.iter() {
        flattener.add_group(name, group);
    }
    let count_start = out.len();
    put_number(out, entries.blocks());
    let count_end = out.len();
    for block in entries.pieces().flat_map(PieceRef::blocks) {
        let block = block.load(&mut |extent| scanner.read_with(extent, load)).ok_or(Unreadable)?;
        flattener.put_block(out, &block);
    }
    flattener.finish(out);
    if flattener.nodes != entries.blocks() {
        let mut count = Vec::new();
        put_number(&mut count, flattener.nodes);
        out.splice(count_start..count_end, count);
    }
    put_number(out, flattener.entries);
    put_id(out, entries.last_id);
    put_id(out, flattener.first_id.unwrap_or(entries.first_id));
    put_id(out, entries.max_deleted_id);
    put_number(out, entries.entries_added.max(flattener.entries));
    put_number(out, stream.groups.len() as u64);
    let mut groups = Vec::new();
    for (name, group) in stream.groups.iter() {
        put_string(out, name);
        let group = flat_group(name, group, stream, &flattener);
        put_id(out, group.last_delivered_id);
        // Redis rejects an `entries-read` above the number of entries ever added.
        put_number(out, group.entries_read.map_or(NOT_KNOWN, |read| read.min(entries.entries_added)));
        put_group(out, &group, form);
        groups.push(group);
    }
    if form < StreamForm::Activity {
        active_times::put(out, &groups);
    }
    if form >= StreamForm::Producers {
        let default = Idempotence::default();
        put_idempotence(out, stream.idempotence.as_deref().unwrap_or(&default));
    }
    Ok(())
}

/// The group with the cursor and the pending list that Redis needs to deliver exactly its unfinished entries.
fn flat_group(name: &[u8], group: &Group, stream: &Stream, flattener: &Flattener) -> Group {
    let mut flat = group.portable(&stream.entries);
    if let Some((cursor, overtaken)) = flattener.overtaken(name) {
        flat.last_delivered_id = flat.last_delivered_id.max(cursor);
        for id in overtaken.into_iter().filter(|id| group.pending().get(*id).is_none()) {
            // An owner keeps the payload loadable in servers without XNACK.
            let consumer = flat.see(RELEASED_OWNER, 0);
            flat.deliver(id, Attempt { consumer, at_ms: 0, deliveries: 0 });
        }
    }
    flat
}

fn put_group(out: &mut Vec<u8>, group: &Group, form: StreamForm) {
    put_number(out, group.pending().len());
    for (id, row) in group.pending().iter() {
        put_raw_id(out, id);
        put_time_ms(out, Some(row.delivered_ms().unwrap_or(0)));
        put_number(out, row.deliveries);
    }
    put_number(out, group.consumers().len() as u64);
    for (name, consumer) in group.consumers().iter() {
        put_string(out, name);
        put_time_ms(out, Some(consumer.seen_ms));
        if form >= StreamForm::Activity {
            put_time_ms(out, consumer.active_ms);
        }
        put_number(out, consumer.pending);
        let rows = group.pending().iter_owned_from(consumer.number, EntryId::MIN);
        rows.for_each(|(id, _)| put_raw_id(out, id));
    }
    if form >= StreamForm::Released {
        put_number(out, group.pending().released());
        group.pending().oldest_first(None).for_each(|(id, _)| put_raw_id(out, id));
    }
}

fn put_idempotence(out: &mut Vec<u8>, known: &Idempotence) {
    put_number(out, known.duration_s.into());
    put_number(out, known.maxsize.into());
    put_number(out, known.producers.len() as u64);
    for (name, producer) in known.producers.iter() {
        put_string(out, name);
        put_number(out, producer.len() as u64);
        for record in producer.rows_from(0) {
            put_string(out, &record.iid());
            put_id(out, record.id);
        }
    }
    put_number(out, known.added);
    put_number(out, known.duplicates);
}
