//! Statistics of single groups and consumers, for callers that choose which of them to report.

use super::stats::{CHUNKS_OPENED, distance_ms};
use super::{AGES_MS, StreamSummary};
use crate::cold::BlockRef;
use crate::command::Key;
use crate::stream::{Consumer, EntryStore, FlowStats, Group, PolicyStats, SelectionStats};
use weir_types::EntryId;

/// A borrowed consumer group. Its methods are O(1) unless they say otherwise.
#[derive(Clone, Copy)]
pub struct GroupView<'a> {
    name: &'a Key,
    pub(super) group: &'a Group,
    pub(super) entries: &'a EntryStore,
}

/// One consumer of a group.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ConsumerView<'a> {
    /// Its name.
    pub name: &'a [u8],
    /// The number of entries that are pending for it.
    pub pending: u64,
    /// When it last asked for entries, in Unix milliseconds.
    pub seen_ms: u64,
    /// When it last received entries, in Unix milliseconds.
    pub active_ms: Option<u64>,
}

impl<'a> StreamSummary<'a> {
    /// The estimated memory of its pending lists.
    pub fn pending_bytes(&self) -> u64 {
        self.stream.pending_bytes()
    }

    /// Its groups, by name.
    pub fn group_views(&self) -> impl Iterator<Item = GroupView<'a>> + use<'a> {
        let entries = &self.stream.entries;
        self.stream.groups.iter().map(move |(name, group)| GroupView { name, group, entries })
    }

    /// The group called `name`.
    pub fn group_view(&self, name: &[u8]) -> Option<GroupView<'a>> {
        let (name, group) = self.stream.groups.get_pair(name)?;
        Some(GroupView { name, group, entries: &self.stream.entries })
    }
}

impl<'a> GroupView<'a> {
    /// The counters of its policy, if it has one.
    pub fn policy_stats(&self) -> Option<PolicyStats> {
        self.group.policy_stats()
    }

    /// The state of its keys, rate and pause, if it has any of them.
    pub fn flow_stats(&self) -> Option<FlowStats> {
        self.group.flow().map(|flow| flow.stats())
    }

    /// The state of its priorities and filter, if it has either.
    #[doc(hidden)]
    pub fn selection_stats(&self) -> Option<SelectionStats> {
        self.group.flow()?.selection_stats()
    }

    /// Its name.
    pub fn name(&self) -> &'a [u8] {
        self.name
    }

    /// The number of entries that were delivered but not acknowledged.
    pub fn pending(&self) -> u64 {
        self.group.pending().len()
    }

    /// The number of pending entries that were trimmed or deleted, and not replayed. Costs one step per 64 trimmed
    /// entries, one per replay, and one per pending entry up to the highest deleted ID.
    pub fn pending_trimmed(&self) -> u64 {
        let in_stream = self.pending().saturating_sub(self.replayed());
        if self.entries.len == 0 {
            return in_stream;
        }
        let replayed = self.group.payloads().count_below(self.entries.first_id);
        let before_first = self.group.pending().count_below(self.entries.first_id);
        let gone = before_first.saturating_sub(replayed) + self.pending_deleted();
        // A stream from an old RDB file does not know its highest deleted ID.
        gone.max(in_stream.saturating_sub(self.entries.len))
    }

    /// The part of [`Self::pending_trimmed`] that lies after the stream's first entry. Visits each block at most once.
    fn pending_deleted(&self) -> u64 {
        let pending = self.group.pending().iter_from(self.entries.first_id).map(|(id, _)| id);
        let mut pending = pending.take_while(|id| *id <= self.entries.max_deleted_id).peekable();
        let mut count = 0;
        while let Some(&first) = pending.peek() {
            let block = self.entries.blocks_from(first).find(|block| block.last() >= first);
            let last = block.map_or(EntryId::MAX, |block| block.last());
            let mut live = block.into_iter().flat_map(BlockRef::entries).map(|entry| entry.id()).peekable();
            while let Some(id) = pending.next_if(|id| *id <= last) {
                while live.next_if(|other| *other < id).is_some() {}
                if live.peek() != Some(&id) && self.group.payloads().block(id).is_none() {
                    count += 1;
                }
            }
        }
        count
    }

    /// The number of pending entries older than each of [`AGES_MS`]. Costs one step per 64 old entries.
    pub fn pending_older(&self, now_ms: u64) -> [u64; AGES_MS.len()] {
        self.group.pending().delivered_by(AGES_MS.map(|age| now_ms.saturating_sub(age)), CHUNKS_OPENED)
    }

    /// The oldest delivery that is still pending, in Unix milliseconds.
    pub fn oldest_delivery_ms(&self) -> Option<u64> {
        self.group.pending().oldest_ms()
    }

    /// The number of entries that were not delivered yet. If deletions hide it, the entries are counted, and each block
    /// is taken from `blocks_left`. `None` if that runs out.
    pub fn lag(&self, blocks_left: &mut usize) -> Option<u64> {
        self.group.counted_lag(self.entries, blocks_left)
    }

    /// The time between its position and the stream's last ID. At position `0-0`, it counts from the first entry.
    pub fn distance_ms(&self) -> u64 {
        distance_ms(self.entries, self.group.position(self.entries))
    }

    /// Its consumers, by name.
    pub fn consumers(&self) -> impl Iterator<Item = ConsumerView<'a>> + use<'a> {
        self.group.consumers().iter().map(|(name, consumer)| ConsumerView::new(name, consumer))
    }

    /// The consumer called `name`.
    pub fn consumer<'n>(&self, name: &'n [u8]) -> Option<ConsumerView<'n>> {
        self.group.consumers().get(name).map(|consumer| ConsumerView::new(name, consumer))
    }
}

impl<'a> ConsumerView<'a> {
    fn new(name: &'a [u8], consumer: &Consumer) -> Self {
        let Consumer { pending, seen_ms, active_ms, .. } = *consumer;
        ConsumerView { name, pending, seen_ms, active_ms }
    }
}
