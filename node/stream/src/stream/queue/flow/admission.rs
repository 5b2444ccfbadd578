//! Admission: puts each entry into its lane, or skips it if the group's filter rejects it.
//!
//! Apply can read only the entry that it appends and the open block, because any other block may be on disk. For
//! entries in those blocks, the leader reads the fields and proposes their placements in a log entry.

use super::Flow;
use super::tag::{Level, STAGES, Stage, Tag, UNKNOWN};
use crate::command::{Placement, Settings};
use crate::stream::{EntryStore, Group, Stream};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// Upper bounds on the memory of an entry's rows in an index, and of an ordering key without its name.
pub(crate) const ROW_BYTES: u64 = 16;
pub(crate) const KEY_BYTES: u64 = 160;
/// The memory of a row of hashed usage.
pub(super) const HASHED_ROW_BYTES: u64 = 6;

pub(super) fn level_of<K>(placed: &Placement<K>) -> Level {
    Level::of_priority(placed.priority).unwrap_or(Level::DEFAULT)
}

impl Flow {
    pub(crate) fn has_unknown_keys(&self) -> bool {
        self.is_indexed() && (self.unknown != [0; STAGES.len()] || self.deferred.unplaced_from.is_some())
    }

    /// Whether the leader has yet to read the fields of any entry below the cursor.
    pub(crate) fn needs_fields(&self) -> bool {
        self.has_unknown_keys() || self.deferred() > 0 && self.is_indexed()
    }

    /// Whether the ordering key of any already delivered entry is unknown. That stops all deliveries, because the
    /// entry could belong to any key.
    pub(crate) fn has_started_without_key(&self) -> bool {
        self.unknown[Stage::InFlight as usize..] != [0; 4]
    }

    /// The number of already delivered entries whose ordering keys are unknown.
    pub(crate) fn started_without_key(&self) -> u64 {
        self.unknown[Stage::InFlight as usize..].iter().sum()
    }

    /// Whether any queued entry has an unknown key. No later entry is admitted then, so that lanes stay in ID order.
    fn has_queued_without_key(&self) -> bool {
        self.unknown[Stage::Queued as usize] > 0 || self.deferred.unplaced_from.is_some()
    }

    pub(super) fn queued_with_key(&self) -> u64 {
        self.queued.len() - self.unknown[Stage::Queued as usize]
    }

    /// Estimates the memory that admission has added for queued entries, for all keys and for their bookmarks.
    pub(crate) fn look_ahead_bytes(&self) -> u64 {
        let keys = self.keys.len() as u64 * KEY_BYTES + self.key_bytes;
        self.queued_with_key() * ROW_BYTES + keys + self.deferred.bookmark_bytes
    }

    /// The part of [`Flow::look_ahead_bytes`] that XGROUP PAUSE keeps in memory.
    pub(crate) fn paused_key_bytes(&self) -> u64 {
        self.pauses() * (KEY_BYTES + self.key_bytes / self.keys.len().max(1) as u64)
    }

    /// The memory of the deliveries within the window of KEYRATE.
    pub(crate) fn key_rate_bytes(&self) -> u64 {
        self.key_usage.len() * ROW_BYTES + self.hashed_usage.len() * HASHED_ROW_BYTES
    }

    /// The most memory that [`Flow::hash_usage`] can free.
    pub(crate) fn hashable_bytes(&self) -> u64 {
        let (rows, keys) = (self.key_usage.len(), self.keys.len() as u64);
        rows * ROW_BYTES + rows.min(keys) * (KEY_BYTES + self.key_bytes / keys.max(1))
    }

    /// The number of keys in the index, or that of its bookmarks if it is higher.
    pub(crate) fn width(&self) -> u64 {
        self.keys.len().max(self.deferred.bookmarks.len()) as u64
    }

    /// The number of keys that would stay in memory without queued entries, because they have pending entries or a pause.
    /// A key with both counts twice.
    pub(crate) fn held_keys(&self) -> u64 {
        self.summary.totals.busy + self.pauses()
    }

    /// Returns the tag for an entry with this placement, and creates its key if necessary.
    fn tag_for(&mut self, placed: &Placement<impl AsRef<[u8]>>, stage: Stage, now_ms: u64) -> Tag {
        let level = level_of(placed);
        Tag { key: self.find_or_add_key(placed.key.as_ref().map(AsRef::as_ref), level, now_ms), level, stage }
    }

    /// Puts a replayed entry into its lane, as one that waits for a retry. The filter does not apply.
    pub(crate) fn track_replayed(&mut self, id: EntryId, fields: &[impl AsRef<[u8]>], now_ms: u64) {
        if self.is_indexed() {
            let placed = self.place(fields.iter().map(AsRef::as_ref));
            let to = self.tag_for(&placed, Stage::Released, now_ms);
            self.retag(id, self.tag_of(id), Some(to));
        }
    }

    /// Moves a tracked entry with an unknown key to its lane. The filter does not apply, because the group has already
    /// accepted the entry. `deferred` is as in [`Group::enqueue`].
    fn identify(
        &mut self,
        id: EntryId,
        placed: &Placement<impl AsRef<[u8]>>,
        now_ms: u64,
        deferred: &mut Vec<EntryId>,
    ) {
        let tags = [&self.started, &self.queued].map(|table| table.get(id.ms, id.seq).and_then(Tag::decode));
        let Some(tag) = tags.into_iter().flatten().find(|tag| tag.key == UNKNOWN) else { return };
        if tag.stage == Stage::Dead && placed.key.is_none() {
            self.retag(id, Some(tag), None);
        } else if tag.stage != Stage::Queued
            || self.by_tag.ceiling(tag.row(EntryId::MIN)) == Some(tag.row(id))
        {
            let defers = tag.stage == Stage::Queued && self.extend_bookmark(id, placed);
            let to = (!defers).then(|| self.tag_for(placed, tag.stage, now_ms));
            self.retag(id, Some(tag), to);
            deferred.extend(defers.then_some(id));
        }
    }
}

impl Group {
    /// The group's flow control, if the group is indexed.
    pub(crate) fn index(&self) -> Option<&Flow> {
        self.flow.as_deref().filter(|flow| flow.is_indexed())
    }

    pub(crate) fn needs_admission(&self, entries: &EntryStore) -> bool {
        self.index()
            .is_some_and(|flow| flow.has_unknown_keys() || entries.has_more_after(self.last_delivered_id, 0))
    }

    /// Returns the next entries whose fields are needed, in ascending order and at most `limit` per stage. If any of
    /// them were already delivered, only those are returned, because they stop all deliveries.
    pub(crate) fn unadmitted(&self, entries: &EntryStore, limit: usize) -> Vec<EntryId> {
        let mut ids = Vec::new();
        let Some(flow) = self.index() else { return ids };
        let is_stopped = flow.has_started_without_key();
        for stage in
            STAGES.into_iter().skip(is_stopped.into()).filter(|stage| flow.unknown[*stage as usize] > 0)
        {
            ids.extend(flow.entries_with(Tag::unknown(stage)).take(limit));
        }
        let has_room = !is_stopped && flow.unknown[Stage::Queued as usize] <= limit as u64;
        if has_room && flow.deferred.unplaced_from.is_some() {
            ids.extend(flow.deferred.unplaced().take(limit));
        } else if let Some(start) = self.last_delivered_id.next().filter(|_| has_room) {
            entries.walk(start, EntryId::MAX, |entry| {
                ids.push(entry.id());
                if ids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
        }
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Admits the given entries, which must be in ascending ID order. Stops at the first entry that `placed` lacks, so
    /// that each lane's entries are queued in ID order.
    pub(crate) fn admit<K: AsRef<[u8]>>(
        &mut self,
        entries: &EntryStore,
        placed: &[(EntryId, Placement<K>)],
        now_ms: u64,
    ) {
        let payloads = self.payloads().clone();
        let cursor = self.last_delivered_id;
        let Some((flow, rows)) = self.flow_with_rows().filter(|(flow, _)| flow.is_indexed()) else { return };
        let mut deferred = Vec::new();
        if flow.has_unknown_keys() {
            for (id, placed) in placed {
                match payloads.block(*id).and_then(|block| block.find(*id)) {
                    Some(held) => flow.identify(*id, &flow.place(held.strings()), now_ms, &mut deferred),
                    None => flow.identify(*id, placed, now_ms, &mut deferred),
                }
                flow.note_cause(*id, rows.get(*id));
            }
            if flow.unknown[Stage::Queued as usize] == 0 && deferred.is_empty() {
                flow.readmit(placed, now_ms);
            }
        }
        let start = cursor.next().filter(|_| !flow.has_queued_without_key());
        let (Some(start), mut placed) = (start, placed.iter()) else { return self.defer(deferred) };
        entries.walk(start, EntryId::MAX, |entry| {
            let Some((id, placed)) = placed.find(|(id, _)| *id == entry.id()) else {
                return ControlFlow::Break(());
            };
            self.enqueue(entries, *id, placed, now_ms, &mut deferred);
            ControlFlow::Continue(())
        });
        self.defer(deferred);
    }

    #[inline]
    fn defer(&mut self, mut ids: Vec<EntryId>) {
        if let Some(flow) = self.flow.as_deref_mut().filter(|_| !ids.is_empty()) {
            ids.sort_unstable();
            flow.deferred.ids.set_all(&ids, true);
        }
    }

    /// How many more queued entries and keys the quota lets apply add on its own.
    #[inline]
    fn room_in_index(&self) -> u64 {
        let Some((quota, flow)) = self.quota().zip(self.flow.as_deref()) else { return u64::MAX };
        quota.indexed_max.saturating_sub(flow.queued_with_key() + flow.keys.len() as u64)
    }

    /// Admits the remaining entries if they are all in the open block, which apply can read, as far as the quota goes.
    pub(crate) fn admit_open_block(&mut self, entries: &EntryStore, now_ms: u64) {
        let Some(open) = &entries.open else { return };
        // The first pass handles the entries that were already delivered, and the second the others.
        for _ in 0..2 {
            let Some(flow) = self.index() else { return };
            if self.unadmitted(entries, 1).first().is_none_or(|first| *first < open.first) {
                return;
            }
            let mut live = open.iter().filter(|entry| !entry.deleted).peekable();
            // Each entry may bring a new key.
            let room = usize::try_from(self.room_in_index().div_ceil(2)).unwrap_or(usize::MAX);
            let placed = self.unadmitted(entries, usize::MAX).into_iter().take(room).map(|id| {
                while live.next_if(|entry| entry.id < id).is_some() {}
                let entry = live.next_if(|entry| entry.id == id);
                (id, flow.place(entry.into_iter().flat_map(|entry| entry.strings())))
            });
            self.admit(entries, &placed.collect::<Vec<_>>(), now_ms);
        }
    }

    /// Moves the cursor to the next entry, `id`, and returns whether that now has to wait for its delivery. It does not if the
    /// filter rejects it. After XGROUP SETID it may also be pending already, and then keeps its delivery count.
    #[inline(always)]
    pub(super) fn accept_next(&mut self, entries: &EntryStore, id: EntryId, matches_filter: bool) -> bool {
        self.advance(entries, id);
        let Some((flow, _)) = self.flow_with_rows().filter(|(_, rows)| rows.get(id).is_none()) else {
            return false;
        };
        if !matches_filter {
            flow.scheduler.iter_mut().for_each(|state| state.filtered = state.filtered.saturating_add(1));
            self.note_index_change(id);
        }
        matches_filter
    }

    /// Queues the next entry, `id`, if the group [accepts](Group::accept_next) it.
    ///
    /// If its lane has a bookmark, the entry is added to `deferred` instead, for the caller to pass to [`Group::defer`].
    fn enqueue(
        &mut self,
        entries: &EntryStore,
        id: EntryId,
        placed: &Placement<impl AsRef<[u8]>>,
        now_ms: u64,
        deferred: &mut Vec<EntryId>,
    ) {
        let cursor = self.last_delivered_id;
        let is_accepted = self.accept_next(entries, id, placed.matches);
        let Some((flow, rows)) = self.flow_with_rows().filter(|_| is_accepted) else { return };
        if flow.undelivered() == 0 {
            flow.state.delivered_id = cursor;
        }
        match (flow.started.len() > rows.len()).then(|| flow.tag_of(id)).flatten() {
            dead if flow.extend_bookmark(id, placed) => {
                flow.retag(id, dead, None);
                deferred.push(id);
            }
            None => flow.queue(id, placed.key.as_ref().map(AsRef::as_ref), level_of(placed), now_ms),
            dead => {
                let tag = flow.tag_for(placed, Stage::Queued, now_ms);
                flow.retag(id, dead, Some(tag));
            }
        }
    }
}

impl Stream {
    /// Appends an entry, and admits it at once in each group that has already admitted all earlier entries and is within its
    /// quota.
    pub(crate) fn append(
        &mut self,
        id: EntryId,
        fields: &[impl AsRef<[u8]>],
        settings: &Settings,
        now_ms: u64,
    ) {
        let last_id = self.entries.last_id;
        self.entries.append(id, fields, settings);
        if self.delivery.is_none() {
            return;
        }
        let admit = |entries: &EntryStore, group: &mut Group| {
            if let Some(flow) = group.index() {
                let placed = flow.place(fields.iter().map(AsRef::as_ref));
                let mut deferred = Vec::new();
                group.enqueue(entries, id, &placed, now_ms, &mut deferred);
                group.defer(deferred);
            }
        };
        if self.advance_current_indexes(last_id, id, admit) {
            return;
        }
        let may_admit = |group: &Group| {
            group.last_delivered_id < id
                && group.room_in_index() > 0
                && group.index().is_some_and(|flow| !flow.has_queued_without_key())
        };
        self.change_indexes(may_admit, |entries, group| {
            if group.last_delivered_id >= last_id || !entries.has_more_after(group.last_delivered_id, 1) {
                admit(entries, group);
            }
        });
    }
}
