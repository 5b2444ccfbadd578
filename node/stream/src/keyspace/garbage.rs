//! Frees large removed values incrementally, so that freeing them does not delay apply.

use super::{Keyspace, SlotData};
use crate::cold::Piece;
use crate::containers::{CowMap, Debris, Order, Run, Runs, SlotDebris};
use crate::stream::{
    Blocks, Consumer, FlowDebris, Group, Jobs, PendingDebris, Producer, ProducerDebris, Producers,
    RecordDebris, Stream, TimerDebris,
};
use crate::values::{Item, Typed, Value};
use alloc::{boxed::Box, sync::Arc, vec::Vec};
use bytes::Bytes;
use core::fmt;
use weir_types::EntryId;

/// A large value that was removed from the state. Free it with [`Garbage::drop_slice`], outside apply. Dropping it at
/// once is also correct, but slow.
pub struct Garbage {
    heaps: Vec<Heap>,
}

enum Heap {
    Slots(SlotDebris<SlotData>),
    Keys(Debris<Item, ()>),
    Deadlines(Debris<(u64, Bytes), ()>),
    Blocks(Debris<EntryId, Piece>),
    Groups(Debris<Bytes, Arc<Group>>),
    Consumers(Debris<Bytes, Consumer>),
    Names(Debris<u32, Bytes>),
    Pending(PendingDebris),
    Producers(Debris<Bytes, Arc<Producer>>),
    Records(ProducerDebris),
    Runs(Debris<Box<[u8]>, Run>),
    ListRuns(Debris<i64, Run>),
    Timers(TimerDebris),
    JobRecords(Box<RecordDebris>),
    Flow(FlowDebris),
    Jobs { _freed_at_once: Box<Jobs> },
}

/// A value of fewer bytes than this is freed immediately.
const SMALL_BYTES: u64 = 256 * 1024;

impl Garbage {
    /// Frees about `budget` items, such as blocks, pending entries or keys. Returns whether any remain.
    pub fn drop_slice(&mut self, budget: usize) -> bool {
        let mut budget = budget.max(1);
        while budget > 0 {
            let Some(mut heap) = self.heaps.pop() else { return false };
            let mut found = Vec::new();
            if heap.drop_slice(&mut budget, &mut found) {
                self.heaps.push(heap);
            }
            self.heaps.append(&mut found);
        }
        !self.heaps.is_empty()
    }

    /// Wraps a removed value if it is large, and frees it immediately otherwise.
    pub(crate) fn of_item(item: Item) -> Option<Garbage> {
        match item.into_large()? {
            Value::Stream(stream) if stream.memory_bytes() > SMALL_BYTES => {
                let mut heaps = Vec::new();
                shed_stream(stream, &mut heaps);
                Some(Garbage { heaps })
            }
            Value::String(_) | Value::Stream(_) => None,
            other if other.collection().is_some_and(|one| one.memory_bytes() > SMALL_BYTES) => {
                let mut heaps = Vec::new();
                shed_collection(other, &mut heaps);
                Some(Garbage { heaps })
            }
            _ => None,
        }
    }

    /// Wraps trimmed blocks if there are many, and frees them immediately otherwise.
    pub(crate) fn of_blocks(blocks: Blocks) -> Option<Garbage> {
        let many = blocks.len() as u64 * 4096 > SMALL_BYTES;
        many.then(|| Garbage { heaps: alloc::vec![Heap::Blocks(blocks.into_debris())] })
    }

    /// Wraps a destroyed group if it is large, and frees it immediately otherwise.
    pub(crate) fn of_group(group: Arc<Group>) -> Option<Garbage> {
        if (group.pending().len() + group.consumers().len() as u64) * 32 + group.queue_bytes() <= SMALL_BYTES
        {
            return None;
        }
        let mut heaps = Vec::new();
        shed_group(group, &mut heaps);
        Some(Garbage { heaps })
    }

    /// Wraps the replaced tables of a group's index if they are large, and frees them immediately otherwise.
    pub(crate) fn of_flow(debris: Option<FlowDebris>) -> Option<Garbage> {
        debris
            .filter(|debris| debris.bytes > SMALL_BYTES)
            .map(|debris| Garbage { heaps: alloc::vec![Heap::Flow(debris)] })
    }

    /// Wraps removed deduplication records if there are many, and frees them immediately otherwise.
    pub(crate) fn of_producers(producers: Producers) -> Option<Garbage> {
        let records: usize = producers.iter().map(|(_, producer)| producer.len()).sum();
        let many = records as u64 * 128 > SMALL_BYTES;
        many.then(|| Garbage { heaps: alloc::vec![Heap::Producers(producers.into_debris())] })
    }

    /// Wraps a whole keyspace.
    pub(crate) fn of_keyspace(keyspace: Keyspace) -> Garbage {
        Garbage { heaps: alloc::vec![Heap::Slots(keyspace.into_slots().into_debris())] }
    }

    /// Combines the garbage of `self` and `other`.
    pub(crate) fn and(mut self, mut other: Garbage) -> Garbage {
        self.heaps.append(&mut other.heaps);
        self
    }
}

impl Heap {
    fn drop_slice(&mut self, budget: &mut usize, found: &mut Vec<Heap>) -> bool {
        match self {
            Heap::Slots(slots) => slots.drop_slice(budget, |slot| {
                push_map(slot.keys, Heap::Keys, found);
                push_map(slot.deadlines, Heap::Deadlines, found);
                slot.agendas
                    .into_iter()
                    .flat_map(|all| *all)
                    .for_each(|keys| push_map(keys, Heap::Deadlines, found));
            }),
            Heap::Keys(keys) => keys.drop_slice(budget, |(item, ())| match item.into_large() {
                Some(Value::Stream(stream)) => shed_stream(stream, found),
                Some(other) => shed_collection(other, found),
                None => {}
            }),
            Heap::Deadlines(deadlines) => deadlines.drop_slice(budget, drop),
            Heap::Blocks(blocks) => blocks.drop_slice(budget, drop),
            Heap::Groups(groups) => groups.drop_slice(budget, |(_, group)| shed_group(group, found)),
            Heap::Consumers(consumers) => consumers.drop_slice(budget, drop),
            Heap::Names(names) => names.drop_slice(budget, drop),
            Heap::Pending(pending) => pending.drop_slice(budget),
            Heap::Producers(producers) => producers.drop_slice(budget, |(_, producer)| {
                if let Some(producer) = Arc::into_inner(producer) {
                    found.push(Heap::Records(producer.into_debris()));
                }
            }),
            Heap::Records(records) => records.drop_slice(budget),
            Heap::Runs(runs) => runs.drop_slice(budget, drop),
            Heap::ListRuns(runs) => runs.drop_slice(budget, drop),
            Heap::Flow(flow) => flow.drop_slice(budget),
            Heap::Jobs { .. } => false,
            Heap::Timers(timers) => timers.drop_slice(budget),
            Heap::JobRecords(records) => records.drop_slice(budget),
        }
    }
}

fn shed_stream(stream: Arc<Stream>, heaps: &mut Vec<Heap>) {
    // If a snapshot still shares the stream, it is freed when the snapshot is dropped.
    if let Some(mut stream) = Arc::into_inner(stream) {
        if let Some((records, details)) = stream.take_records() {
            heaps.push(Heap::JobRecords(Box::new(records)));
            push_map(details, Heap::Blocks, heaps);
        }
        push_map(stream.entries.sealed, Heap::Blocks, heaps);
        push_map(stream.groups, Heap::Groups, heaps);
        let timers = stream.delivery.and_then(Arc::into_inner).map(|delivery| delivery.timers);
        heaps.extend(timers.map(|timers| Heap::Timers(timers.into_debris())));
        if let Some(idempotence) = stream.idempotence.and_then(Arc::into_inner) {
            push_map(idempotence.producers, Heap::Producers, heaps);
        }
    }
}

fn shed_collection(value: Value, heaps: &mut Vec<Heap>) {
    fn shed<T: Typed>(value: Arc<T>, heaps: &mut Vec<Heap>) {
        if let Some(value) = Arc::into_inner(value) {
            value.into_runs(&mut |runs| match runs {
                Runs::OfMap(runs) => push_map(runs, Heap::Runs, heaps),
                Runs::OfList(runs) => push_map(runs, Heap::ListRuns, heaps),
            });
        }
    }
    match value {
        Value::String(_) | Value::Stream(_) => {}
        Value::Hash(hash) => shed(hash, heaps),
        Value::Set(set) => shed(set, heaps),
        Value::SortedSet(set) => shed(set, heaps),
        Value::List(list) => shed(list, heaps),
    }
}

fn shed_group(group: Arc<Group>, heaps: &mut Vec<Heap>) {
    if let Some(tables) = Arc::into_inner(group).map(Group::into_debris) {
        push_map(tables.consumers, Heap::Consumers, heaps);
        push_map(tables.names, Heap::Names, heaps);
        heaps.extend(tables.flow.map(Heap::Flow));
        heaps.extend(tables.jobs.map(|jobs| Heap::Jobs { _freed_at_once: jobs }));
        heaps.extend(tables.pending.map(Heap::Pending));
    }
}

fn push_map<K: Order, V: Clone>(map: CowMap<K, V>, heap: fn(Debris<K, V>) -> Heap, heaps: &mut Vec<Heap>) {
    if !map.is_empty() {
        heaps.push(heap(map.into_debris()));
    }
}

impl fmt::Debug for Garbage {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Garbage").field("heaps", &self.heaps.len()).finish()
    }
}
