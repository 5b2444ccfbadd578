//! Builds the value of a payload, for RESTORE.

use super::primitives::{Reader, UNPACKED_MAX};
use super::types::{HASH_TEMPLATE_LISTPACK_REF, HASH_TEMPLATE_REF, Kind};
use super::{DumpError, Part, Visitor, active_times, decode, open_payload};
use crate::command::Settings;
use crate::command::fragment::{AppendRecord, ConsumerInfo};
use crate::stream::{Group, Idempotence, Record, Stream};
use crate::values::{END_MS_MAX, Hash, List, SetValue, SortedSet, Typed, Value};
use alloc::sync::Arc;
use bytes::Bytes;

/// Builds the value in a DUMP payload.
pub(crate) fn decode_value(payload: &[u8]) -> Result<Value, DumpError> {
    let (dialect, body) = open_payload(payload)?;
    let (&number, rest) = body.split_first().ok_or(DumpError::Value)?;
    let kind = match (number, Kind::of(number)) {
        // Only a file has the templates that these refer to.
        (HASH_TEMPLATE_LISTPACK_REF | HASH_TEMPLATE_REF, _) => return Err(DumpError::Type(number)),
        (_, Some(kind)) => kind,
        (1..=7 | 9..=32, None) => return Err(DumpError::Type(number)),
        _ => return Err(DumpError::Value),
    };
    let mut builder = match kind {
        Kind::String => Builder::String(Bytes::new()),
        Kind::List => Builder::List(List::default()),
        Kind::Set => Builder::Set(SetValue::default()),
        Kind::SortedSet => Builder::SortedSet(SortedSet::default()),
        Kind::Hash => Builder::Hash(Hash::default()),
        Kind::Stream => Builder::Stream(Default::default()),
    };
    let mut reader = Reader::new(rest);
    decode(number, &dialect, &mut reader, &mut builder)?;
    match builder {
        Builder::String(string) => Ok(Value::String(string.into())),
        Builder::List(list) => filled(list),
        Builder::Set(set) => filled(set),
        Builder::SortedSet(set) => filled(set),
        Builder::Hash(hash) => filled(hash),
        Builder::Stream(builder) => {
            let mut stream = builder.finish();
            active_times::restore(&mut stream, &mut reader)?;
            Ok(Value::Stream(Arc::new(stream)))
        }
    }
}

/// There are no empty collections.
fn filled<T: Typed>(value: T) -> Result<Value, DumpError> {
    if value.len() == 0 { Err(DumpError::Value) } else { Ok(value.into_value()) }
}

fn require(condition: bool) -> Result<(), DumpError> {
    condition.then_some(()).ok_or(DumpError::Value)
}

enum Builder {
    String(Bytes),
    List(List),
    Set(SetValue),
    SortedSet(SortedSet),
    Hash(Hash),
    Stream(alloc::boxed::Box<StreamBuilder>),
}

impl Visitor for Builder {
    /// A member or field that comes twice is an error.
    fn visit(&mut self, part: Part<'_>) -> Result<(), DumpError> {
        match (self, part) {
            (Builder::String(string), Part::String(bytes)) => *string = bytes,
            (Builder::List(list), Part::Element(element)) => list.elements.push_back(element),
            (Builder::Set(set), Part::Member(member)) => require(set.insert(member))?,
            (Builder::SortedSet(set), Part::Score(member, score)) => require(set.insert(member, score))?,
            (Builder::Hash(hash), Part::Field { name, value, deadline_ms }) => {
                require(deadline_ms <= Some(END_MS_MAX) && hash.insert(name, value, deadline_ms))?;
            }
            (Builder::Stream(stream), part) => stream.add(part)?,
            _ => return Err(DumpError::Value),
        }
        Ok(())
    }
}

#[derive(Default)]
struct StreamBuilder {
    stream: Stream,
    /// The group in progress.
    group: Option<(Bytes, Group)>,
    /// The producer in progress.
    producer: Bytes,
    idempotence: Idempotence,
}

impl StreamBuilder {
    fn add(&mut self, part: Part<'_>) -> Result<(), DumpError> {
        let entries = &mut self.stream.entries;
        match (part, &mut self.group) {
            (Part::Entry(id, strings), _) => {
                entries.append(
                    id,
                    strings,
                    &Settings { stream_node_max_entries: 0, stream_node_max_bytes: 0 },
                );
                // Entries that share long field names in the payload can become far larger here, if the block's first
                // entry has other names.
                require(entries.block_bytes <= UNPACKED_MAX as u64)?;
            }
            (Part::NodeEnd { entries: live }, _) => {
                require(live > 0)?;
                // Blocks keep the length of their nodes, so that approximate trims cut where they would have.
                entries.seal();
            }
            (Part::Counters(info), _) => {
                entries.last_id = info.last_id;
                entries.max_deleted_id = info.max_deleted_id;
                entries.entries_added = info.entries_added;
            }
            (Part::Group { name, last_delivered_id, entries_read, .. }, group) => {
                *group = Some((name, Group::new(last_delivered_id, entries_read)));
            }
            (Part::Consumer(ConsumerInfo { name, seen_ms, active_ms, .. }), Some((_, group))) => {
                // A new group numbers its consumers from 0, as the decoder does.
                group.see(&name, seen_ms);
                group.set_active(&name, active_ms);
            }
            (Part::Pending(entry), Some((_, group))) => group.restore_row(&entry),
            (Part::GroupEnd, group) => {
                let (name, group) = group.take().ok_or(DumpError::Value)?;
                self.stream.add_group(name, group);
            }
            (Part::Deduplication(new), _) => {
                let known = &mut self.idempotence;
                (known.duration_s, known.maxsize) = (new.duration_s, new.maxsize);
                (known.added, known.duplicates) = (new.added, new.duplicates);
            }
            (Part::Producer(name), _) => self.producer = name,
            (Part::Record(AppendRecord { iid, id, at_ms }), _) => {
                // A record that comes twice counts once, as in Redis.
                self.idempotence.insert(&self.producer, Record { iid, id, at_ms });
            }
            _ => return Err(DumpError::Value),
        }
        Ok(())
    }

    fn finish(self) -> Stream {
        let idempotence = (!self.idempotence.is_untouched()).then(|| Arc::new(self.idempotence));
        Stream { idempotence, ..self.stream }
    }
}
