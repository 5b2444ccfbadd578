//! Collects the parts of one value into fragments of bounded weight.

use super::{Event, KeyInfo, Note, Options};
use bytes::Bytes;
use std::borrow::Cow;
use std::cell::Cell;
use std::collections::BTreeSet;
use std::mem::take;
use weir_stream::dump::types::Kind;
use weir_stream::dump::{FIELD_DEADLINE_MS_MAX, Part, Visitor, default_deduplication};
use weir_stream::transfer::{Change, EntryBlock, Fragment, HashField, Header, Initial};
use weir_stream::{DumpError, EntryId};

/// A longer node is split. Redis' default is 100 entries.
const BLOCK_ENTRIES_MAX: usize = 10_000;

pub(super) type Emit<'a> = dyn FnMut(Event) -> Result<(), DumpError> + 'a;

pub(super) struct Fragmenter<'a> {
    info: KeyInfo,
    options: &'a Options,
    emit: &'a mut Emit<'a>,
    /// The size of an element that is too large. Once it is set, the rest of the value is ignored.
    oversized: &'a Cell<Option<u64>>,
    pub(super) notes: BTreeSet<Note>,
    /// Whether the key has had a fragment.
    started: bool,
    changes: Vec<Change>,
    weight: usize,
    node: Node,
    /// The current group or producer.
    owner: Bytes,
    producers: BTreeSet<Bytes>,
    /// Of the current producer.
    iids: BTreeSet<Bytes>,
}

impl<'a> Fragmenter<'a> {
    pub(super) fn new(
        info: KeyInfo,
        options: &'a Options,
        oversized: &'a Cell<Option<u64>>,
        emit: &'a mut Emit<'a>,
    ) -> Fragmenter<'a> {
        Fragmenter {
            info,
            options,
            emit,
            oversized,
            notes: BTreeSet::new(),
            started: false,
            changes: Vec::new(),
            weight: 0,
            node: Node::default(),
            owner: Bytes::new(),
            producers: BTreeSet::new(),
            iids: BTreeSet::new(),
        }
    }

    /// Emits the rest, or withdraws a key that is too large. An empty collection, which Redis drops too, emits nothing.
    pub(super) fn finish(mut self) -> Result<(), DumpError> {
        let key = self.info.key.clone();
        if self.oversized.get().is_some() {
            let withdrawal = Event::Fragment(Fragment { key, changes: vec![Change::Delete] });
            return if self.started { (self.emit)(withdrawal) } else { Ok(()) };
        }
        self.flush()?;
        self.notes.iter().try_for_each(|&note| (self.emit)(Event::Note { key: key.clone(), note }))
    }

    fn flush(&mut self) -> Result<(), DumpError> {
        if self.changes.is_empty() {
            return Ok(());
        }
        if !std::mem::replace(&mut self.started, true) {
            (self.emit)(Event::Key(self.info.clone()))?;
        }
        self.weight = 0;
        (self.emit)(Event::Fragment(Fragment {
            key: self.info.key.clone(),
            changes: take(&mut self.changes),
        }))
    }

    fn create(&self, initial: Initial) -> Change {
        Change::Create(Header { deadline_ms: self.info.deadline_ms, ..Header::default() }, initial)
    }

    /// Adds a change, as part of the one before it if both are of the same kind.
    fn push(&mut self, change: Change) -> Result<(), DumpError> {
        let weight = change.weight();
        let bytes = weight + self.info.key.len();
        if bytes > self.options.element_bytes_max {
            self.oversized.set(Some(bytes as u64));
            return Ok(());
        }
        if self.weight + weight > self.options.fragment_weight_max {
            self.flush()?;
        }
        self.weight += weight;
        if !self.started && self.changes.is_empty() {
            let initial = match self.info.kind {
                Kind::String => None,
                Kind::List => Some(Initial::List),
                Kind::Set => Some(Initial::Set),
                Kind::SortedSet => Some(Initial::SortedSet),
                Kind::Hash => Some(Initial::Hash),
                Kind::Stream => Some(Initial::Stream),
            };
            self.changes.extend(initial.map(|initial| self.create(initial)));
        }
        match (self.changes.last_mut(), change) {
            (Some(Change::Elements(all)), Change::Elements(new))
            | (Some(Change::Members(all)), Change::Members(new)) => all.extend(new),
            (Some(Change::Scores(all)), Change::Scores(new)) => all.extend(new),
            (Some(Change::Fields(all)), Change::Fields(new)) => all.extend(new),
            // `Change::Group` separates the changes of two groups.
            (Some(Change::Consumers { consumers: all, .. }), Change::Consumers { consumers, .. }) => {
                all.extend(consumers);
            }
            (Some(Change::Pending { entries: all, .. }), Change::Pending { entries, .. }) => {
                all.extend(entries)
            }
            (
                Some(Change::Remember { producer: of, records: all }),
                Change::Remember { producer, records },
            ) if *of == producer => {
                all.extend(records);
            }
            (_, change) => self.changes.push(change),
        }
        Ok(())
    }

    fn add_entry(&mut self, id: EntryId, strings: &[Cow<'_, [u8]>]) -> Result<(), DumpError> {
        let bytes: usize = strings.iter().map(|string| string.len()).sum();
        if self.node.bytes.len() + bytes > self.options.fragment_weight_max
            || self.node.entries.len() == BLOCK_ENTRIES_MAX
        {
            self.end_block()?;
        }
        self.node.push(id, strings);
        Ok(())
    }

    fn end_block(&mut self) -> Result<(), DumpError> {
        self.node.pack().map_or(Ok(()), |block| self.push(Change::Block(block)))
    }
}

impl Visitor for Fragmenter<'_> {
    fn visit(&mut self, part: Part<'_>) -> Result<(), DumpError> {
        if self.oversized.get().is_some() {
            return Ok(());
        }
        let copy = Bytes::copy_from_slice;
        let change = match part {
            Part::String(string) => {
                self.notes.extend(is_hyperloglog(&string).then_some(Note::HyperLogLog));
                self.create(Initial::String(string))
            }
            Part::Element(element) => Change::Elements(vec![copy(element)]),
            Part::Member(member) => Change::Members(vec![copy(member)]),
            Part::Score(member, score) => Change::Scores(vec![(copy(member), score)]),
            Part::Field { name, value, deadline_ms } => {
                self.notes
                    .extend((deadline_ms > Some(FIELD_DEADLINE_MS_MAX)).then_some(Note::DeadlineLowered));
                let deadline_ms = deadline_ms.min(Some(FIELD_DEADLINE_MS_MAX));
                Change::Fields(vec![HashField { name: copy(name), value: copy(value), deadline_ms }])
            }
            Part::Entry(id, strings) => return self.add_entry(id, strings),
            // Blocks keep the length of their nodes, so that approximate trims cut where they would have.
            Part::NodeEnd { .. } => return self.end_block(),
            Part::Counters(info) => Change::Stream(info),
            Part::Group { name, last_delivered_id, entries_read, consumers } => {
                self.owner = name.clone();
                Change::Group { name, last_delivered_id, entries_read, next_number: consumers }
            }
            Part::Consumer(consumer) => {
                Change::Consumers { group: self.owner.clone(), consumers: vec![consumer] }
            }
            Part::Pending(entry) => Change::Pending { group: self.owner.clone(), entries: vec![entry] },
            Part::GroupEnd => return Ok(()),
            Part::Producer(name) => {
                self.iids.clear();
                self.owner = name.clone();
                return self.producers.insert(name).then_some(()).ok_or(DumpError::Value);
            }
            // A record that comes twice counts once, as in Redis.
            Part::Record(record) if !self.iids.insert(record.iid.clone()) => return Ok(()),
            Part::Record(record) => Change::Remember { producer: self.owner.clone(), records: vec![record] },
            Part::Deduplication(settings)
                if self.producers.is_empty() && settings == default_deduplication() =>
            {
                return Ok(());
            }
            Part::Deduplication(settings) => Change::Deduplication(Some(settings)),
        };
        self.push(change)
    }
}

/// The magic, a dense or sparse encoding, three zero bytes and a cached count.
fn is_hyperloglog(string: &[u8]) -> bool {
    string.len() > 16 && matches!(string, [b'H', b'Y', b'L', b'L', 0 | 1, 0, 0, 0, ..])
}

/// The entries of the next block, in one buffer.
#[derive(Default)]
struct Node {
    /// Each ID with its number of strings.
    entries: Vec<(EntryId, usize)>,
    lengths: Vec<usize>,
    bytes: Vec<u8>,
}

impl Node {
    fn push(&mut self, id: EntryId, strings: &[Cow<'_, [u8]>]) {
        self.entries.push((id, strings.len()));
        for string in strings {
            self.lengths.push(string.len());
            self.bytes.extend_from_slice(string);
        }
    }

    /// Empties the buffer. `None` if it had no entries.
    fn pack(&mut self) -> Option<EntryBlock> {
        let mut rest = &self.bytes[..];
        let mut strings = self.lengths.drain(..).filter_map(move |len| rest.split_off(..len));
        let entries: Vec<(EntryId, Vec<&[u8]>)> =
            self.entries.drain(..).map(|(id, count)| (id, strings.by_ref().take(count).collect())).collect();
        let block = EntryBlock::pack(&entries);
        drop(strings);
        self.bytes.clear();
        block
    }
}
