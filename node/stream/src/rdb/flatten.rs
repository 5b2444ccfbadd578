//! Expresses the unfinished jobs of a stream in Redis' terms, for DUMP and for RDB files.
//!
//! A group in Redis has only a cursor and a pending list, and only the stream has entries. Therefore:
//!
//! - The cursor moves to the last entry that the group has delivered or filtered out. The undelivered entries before
//!   it have been *overtaken*, and become pending.
//! - A replayed entry that only a group holds returns to the stream, under its ID.

use super::nodes::put_block;
use super::primitives::Reader;
use super::{BackLengths, DumpError, Input, Part, Visitor, streams};
use crate::command::{DeferredRecord, FlowRecord, FlowTable};
use crate::containers::{Block, IdList, unpack};
use crate::stream::{EntryStore, Group};
use alloc::collections::{BTreeMap, BTreeSet};
use alloc::vec::Vec;
use bytes::Bytes;
use weir_types::EntryId;

/// Owns the pending entries that have no consumer. They are idle since 1970, so any claim takes them.
pub const RELEASED_OWNER: &[u8] = b"weir-released";

/// The limits of a node with replayed entries, which are Redis' defaults.
const NODE_ENTRIES_MAX: u32 = 100;
const NODE_BYTES_MAX: u32 = 4096;

/// Writes the nodes of one stream. It takes the state of all groups first, and then the entries in order.
#[derive(Clone)]
pub struct Flattener {
    style: BackLengths,
    backlogs: BTreeMap<Bytes, Backlog>,
    /// The replayed entries that have not been written yet.
    replayed: BTreeMap<EntryId, Vec<Bytes>>,
    /// The number of nodes written.
    pub nodes: u64,
    /// The number of entries written.
    pub entries: u64,
    /// The first entry written.
    pub first_id: Option<EntryId>,
    /// Whether the bytes depend on the [`BackLengths`].
    pub is_ambiguous: bool,
}

#[derive(Clone, Default)]
struct Backlog {
    /// The last entry that the group has indexed.
    admitted: EntryId,
    /// The queued and the deferred entries.
    undelivered: BTreeSet<EntryId>,
    /// The last written entry up to `admitted` that is not in `undelivered`.
    cursor: EntryId,
}

impl Flattener {
    /// Starts a stream.
    pub fn new(style: BackLengths) -> Flattener {
        let (backlogs, replayed) = (BTreeMap::new(), BTreeMap::new());
        Flattener { style, backlogs, replayed, nodes: 0, entries: 0, first_id: None, is_ambiguous: false }
    }

    /// Takes a record of a group's flow control.
    pub fn add_flow(&mut self, group: &Bytes, record: &FlowRecord) {
        let backlog = self.backlogs.entry(group.clone()).or_default();
        match record {
            FlowRecord::State { cursor, .. } => backlog.admitted = *cursor,
            FlowRecord::Rows { table: FlowTable::Queued | FlowTable::RankedQueued, added, .. } => {
                backlog.undelivered.extend(unpack([0; 3], added).map(|[ms, seq, _]| EntryId::new(ms, seq)));
            }
            FlowRecord::Deferred(DeferredRecord::Ids { first, steps, present: true }) => {
                backlog.undelivered.extend(IdList::decode(*first, steps));
            }
            _ => {}
        }
    }

    /// Takes an entry that a group holds. If the stream still has that ID, its own fields are written.
    pub fn add_replayed(&mut self, id: EntryId, fields: Vec<Bytes>) {
        // No stream can have the ID 0-0.
        if id != EntryId::MIN {
            self.replayed.insert(id, fields);
        }
    }

    pub(super) fn add_group(&mut self, name: &Bytes, group: &Group) {
        if group.queued() > 0 {
            let undelivered = group.queued_from(EntryId::MIN).collect();
            let backlog = Backlog { admitted: group.last_delivered_id, undelivered, cursor: EntryId::MIN };
            self.backlogs.insert(name.clone(), backlog);
        }
        for entry in group.payloads().blocks().flat_map(|block| block.iter()) {
            self.add_replayed(entry.id, entry.strings().map(Bytes::copy_from_slice).collect());
        }
    }

    /// Appends the next entries of the stream, given as the output of [`put_node`](super::put_node).
    ///
    /// # Errors
    /// The nodes are malformed.
    pub fn put_nodes(&mut self, out: &mut Vec<u8>, nodes: &[u8]) -> Result<(), DumpError> {
        let mut from = Reader::new(nodes);
        while !from.is_empty() {
            let master = Reader::new(&from.string()?).raw_id()?;
            let mut builder = BlockBuilder(None);
            streams::node(master, &from.string()?, &mut EntryStore::default(), &mut builder)?;
            if let Some(block) = builder.0 {
                self.put_block(out, &block);
            }
        }
        Ok(())
    }

    pub(super) fn put_block(&mut self, out: &mut Vec<u8>, block: &Block) {
        if self.replayed.first_key_value().is_none_or(|(id, _)| *id > block.last) {
            return self.write(out, block);
        }
        for entry in block.iter().filter(|entry| !entry.deleted) {
            self.replayed.insert(entry.id, entry.strings().map(Bytes::copy_from_slice).collect());
        }
        self.put_replayed(out, block.last);
    }

    /// Appends the replayed entries that follow the stream's last entry.
    pub fn finish(&mut self, out: &mut Vec<u8>) {
        self.put_replayed(out, EntryId::MAX);
    }

    /// After [`Flattener::finish`], returns the lowest cursor that an indexed group may have, and its overtaken entries.
    pub fn overtaken(&self, group: &[u8]) -> Option<(EntryId, BTreeSet<EntryId>)> {
        let backlog = self.backlogs.get(group)?;
        Some((backlog.cursor, backlog.undelivered.range(..backlog.cursor).copied().collect()))
    }

    fn put_replayed(&mut self, out: &mut Vec<u8>, last: EntryId) {
        let mut open = BlockBuilder(None);
        while self.replayed.first_key_value().is_some_and(|(id, _)| *id <= last)
            && let Some((id, fields)) = self.replayed.pop_first()
        {
            if let Some(full) =
                open.0.take_if(|block| block.is_full_for(&fields, NODE_ENTRIES_MAX, NODE_BYTES_MAX))
            {
                self.write(out, &full);
            }
            open.push(id, &fields);
        }
        if let Some(block) = open.0 {
            self.write(out, &block);
        }
    }

    fn write(&mut self, out: &mut Vec<u8>, block: &Block) {
        self.is_ambiguous |= put_block(out, block, self.style);
        self.nodes += 1;
        self.entries += u64::from(block.live);
        self.first_id = self.first_id.or_else(|| block.first_live());
        for Backlog { admitted, undelivered, cursor } in self.backlogs.values_mut() {
            if !undelivered.is_empty() {
                let live = block.iter().filter(|entry| !entry.deleted).map(|entry| entry.id);
                let passed = live.take_while(|id| *id <= *admitted).filter(|id| !undelivered.contains(id));
                *cursor = passed.max().unwrap_or(*cursor);
            }
        }
    }
}

struct BlockBuilder(Option<Block>);

impl BlockBuilder {
    fn push(&mut self, id: EntryId, fields: &[impl AsRef<[u8]>]) {
        match &mut self.0 {
            Some(block) => block.append(id, fields),
            None => self.0 = Some(Block::new(id, fields, 0)),
        }
    }
}

impl Visitor for BlockBuilder {
    fn visit(&mut self, part: Part<'_>) -> Result<(), DumpError> {
        if let Part::Entry(id, fields) = part {
            self.push(id, fields);
        }
        Ok(())
    }
}
