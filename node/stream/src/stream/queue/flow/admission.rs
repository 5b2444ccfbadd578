//! Admission: finds the ordering key of each entry, and puts the entry into that key's queue.
//!
//! Apply can read only the entry that it appends and the open block, because any other block may be on disk. For
//! entries in those blocks, the leader reads the ordering keys and proposes them in a log entry.

use super::{Flow, Stage, Tag, UNKNOWN};
use crate::command::Settings;
use crate::stream::{EntryStore, Group, Stream};
use alloc::{borrow::Cow, format, vec::Vec};
use bytes::Bytes;
use core::ops::ControlFlow;
use siphasher::sip128::SipHasher24;
use weir_types::EntryId;

/// The maximum length of a stored ordering key. Longer ones are shortened.
const KEY_BYTES_MAX: usize = 128;
const UNKNOWN_QUEUED: Tag = Tag { key: UNKNOWN, stage: Stage::Queued };

/// Converts a field's value to an ordering key. The end of a long value is replaced by a 128-bit hash of the whole
/// value. Shortening the result again does not change it.
pub(crate) fn shortened(value: &[u8]) -> Cow<'_, [u8]> {
    if value.len() <= KEY_BYTES_MAX {
        return value.into();
    }
    let hash = format!("#{:032x}", SipHasher24::new().hash(value).as_u128());
    [&value[..KEY_BYTES_MAX - hash.len()], hash.as_bytes()].concat().into()
}

/// Returns the ordering key of an entry, given its alternating field names and values. If `field` occurs more than
/// once, its first value is used.
pub(crate) fn key_of<'a>(field: &[u8], mut strings: impl Iterator<Item = &'a [u8]>) -> Option<Cow<'a, [u8]>> {
    let mut pairs = core::iter::from_fn(|| strings.next().zip(strings.next()));
    pairs.find(|(name, _)| *name == field).map(|(_, value)| shortened(value))
}

impl Flow {
    pub(crate) fn has_unknown_keys(&self) -> bool {
        self.is_keyed() && self.unknown != [0; 5]
    }

    /// Whether the ordering key of any already delivered entry is unknown. That stops all deliveries, because the
    /// entry could belong to any key.
    pub(super) fn has_started_without_key(&self) -> bool {
        self.unknown[Stage::InFlight as usize..] != [0; 4]
    }

    fn identify(&mut self, id: EntryId, name: Option<&[u8]>, now_ms: u64) {
        let tags = [&self.started, &self.queued].map(|table| table.get(id.ms, id.seq).and_then(Tag::decode));
        let Some(tag) = tags.into_iter().flatten().find(|tag| tag.key == UNKNOWN) else { return };
        if tag.stage == Stage::Dead && name.is_none() {
            self.retag(id, Some(tag), None);
        } else if tag.stage != Stage::Queued || self.first_with(tag) == Some(id) {
            let key = self.find_or_add_key(name, now_ms);
            self.retag(id, Some(tag), Some(Tag { key, ..tag }));
        }
    }
}

impl Group {
    pub(crate) fn key_field(&self) -> Option<&Bytes> {
        self.flow.as_ref()?.state.limits.key_field.as_ref()
    }

    pub(crate) fn needs_admission(&self, entries: &EntryStore) -> bool {
        let Some(flow) = self.flow.as_deref().filter(|flow| flow.is_keyed()) else { return false };
        flow.has_unknown_keys() || entries.count_after(self.last_delivered_id, 1) > 0
    }

    /// Returns the next entries whose ordering key is needed, in ascending order and at most `limit` per stage. If
    /// any of them were already delivered, only those are returned, because they stop all deliveries.
    pub(crate) fn unadmitted(&self, entries: &EntryStore, limit: usize) -> Vec<EntryId> {
        let mut ids = Vec::new();
        let Some(flow) = self.flow.as_deref().filter(|flow| flow.is_keyed()) else { return ids };
        let is_stopped = flow.has_started_without_key();
        for (tag, count) in (0..).zip(flow.unknown).skip(is_stopped.into()) {
            let rows = flow.by_tag.iter_from([tag, 0, 0]).take(limit.min(count as usize));
            ids.extend(rows.map(|[_, ms, seq]| EntryId::new(ms, seq)));
        }
        if let Some(start) =
            self.last_delivered_id.next().filter(|_| !is_stopped && flow.unknown[0] <= limit as u64)
        {
            entries.walk(start, EntryId::MAX, |entry| {
                ids.push(entry.id());
                if ids.len() < limit { ControlFlow::Continue(()) } else { ControlFlow::Break(()) }
            });
        }
        ids.sort_unstable();
        ids.dedup();
        ids
    }

    /// Admits entries with the given ordering keys, which must be in ascending ID order. Stops at the first entry
    /// that `keys` lacks, so that each key's entries are queued in ID order.
    pub(crate) fn admit(&mut self, entries: &EntryStore, keys: &[(EntryId, Option<Bytes>)], now_ms: u64) {
        let Some(flow) = self.flow.as_deref_mut().filter(|flow| flow.is_keyed()) else { return };
        if flow.has_unknown_keys() {
            keys.iter().for_each(|(id, name)| flow.identify(*id, name.as_deref(), now_ms));
        }
        let start = self.last_delivered_id.next().filter(|_| flow.first_with(UNKNOWN_QUEUED).is_none());
        let (Some(start), mut keys) = (start, keys.iter()) else { return };
        entries.walk(start, EntryId::MAX, |entry| {
            let Some((id, name)) = keys.find(|(id, _)| *id == entry.id()) else {
                return ControlFlow::Break(());
            };
            self.enqueue(entries, *id, name.as_deref(), now_ms);
            ControlFlow::Continue(())
        });
    }

    /// Admits the remaining entries if they are all in the open block, which apply can read.
    pub(crate) fn admit_open_block(&mut self, entries: &EntryStore, now_ms: u64) {
        let (Some(field), Some(open)) = (&self.key_field().cloned(), &entries.open) else { return };
        // The first pass handles the entries that were already delivered, and the second the others.
        for _ in 0..2 {
            if self.unadmitted(entries, 1).first().is_none_or(|first| *first < open.first) {
                return;
            }
            let mut live = open.iter().filter(|entry| !entry.deleted).peekable();
            let keys = self.unadmitted(entries, usize::MAX).into_iter().map(|id| {
                while live.next_if(|entry| entry.id < id).is_some() {}
                let key =
                    live.next_if(|entry| entry.id == id).and_then(|entry| key_of(field, entry.strings()));
                (id, key.map(|key| Bytes::copy_from_slice(&key)))
            });
            self.admit(entries, &keys.collect::<Vec<_>>(), now_ms);
        }
    }

    /// Moves the cursor to the next entry, `id`, and queues it under the ordering key `name`. After XGROUP SETID the
    /// entry may already be pending. It is then not queued again, and keeps its delivery count.
    fn enqueue(&mut self, entries: &EntryStore, id: EntryId, name: Option<&[u8]>, now_ms: u64) {
        let cursor = self.last_delivered_id;
        self.advance(entries, id);
        let Some(flow) = self.flow.as_deref_mut().filter(|_| self.pending.get(id).is_none()) else { return };
        if flow.queued.len() == 0 {
            flow.state.delivered_id = cursor;
        }
        let dead = (flow.started.len() > self.pending.len()).then(|| flow.tag_of(id)).flatten();
        let key = flow.find_or_add_key(name, now_ms);
        flow.retag(id, dead, Some(Tag { key, stage: Stage::Queued }));
    }
}

impl Stream {
    /// The groups with flow control.
    pub(crate) fn flow_groups(&self) -> impl Iterator<Item = (&Bytes, &Group)> {
        let names = self.delivery.iter().flat_map(|delivery| &delivery.groups.flows);
        names.filter_map(|name| Some((name, &**self.groups.get(name)?)))
    }

    /// Changes those of [`Stream::flow_groups`] that `select` accepts.
    pub(crate) fn change_flows(
        &mut self,
        select: &dyn Fn(&Group) -> bool,
        change: &dyn Fn(&EntryStore, &mut Group),
    ) {
        for name in
            Vec::from_iter(self.flow_groups().filter(|(_, one)| select(one)).map(|(name, _)| name.clone()))
        {
            self.change_group(&name, change);
        }
    }

    pub(crate) fn needs_admission(&self) -> bool {
        self.delivery.is_some() && self.flow_groups().any(|(_, group)| group.needs_admission(&self.entries))
    }

    /// Appends an entry, and admits it at once in each group that has already admitted all earlier entries.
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
        let may_admit = |group: &Group| {
            let is_current = |flow: &Flow| flow.is_keyed() && flow.unknown[Stage::Queued as usize] == 0;
            group.last_delivered_id < id && group.flow.as_deref().is_some_and(is_current)
        };
        self.change_flows(&may_admit, &|entries, group| {
            if group.last_delivered_id >= last_id || entries.count_after(group.last_delivered_id, 2) == 1 {
                let key = group.key_field().and_then(|field| key_of(field, fields.iter().map(AsRef::as_ref)));
                group.enqueue(entries, id, key.as_deref(), now_ms);
            }
        });
    }
}
