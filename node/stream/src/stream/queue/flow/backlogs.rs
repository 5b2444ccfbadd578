//! What waits in the ordering key of an entry. The leader decides from this which key may use memory for its fan-outs.

use super::Flow;
use super::gate::Gate;
use super::tag::{STAGES, Stage, Tag};
use alloc::collections::BTreeMap;
use core::cell::LazyCell;
use weir_types::EntryId;

/// The unfinished entries of an ordering key whose jobs run one at a time.
#[derive(Clone, Copy)]
pub(crate) struct Backlog {
    /// The oldest, which identifies the key.
    pub(crate) first: EntryId,
    /// The newest that the index has reached.
    pub(crate) last: EntryId,
    /// How many of them have not been delivered.
    pub(crate) waiting: u64,
    /// Whether the key is paused, or blocked by a dead letter.
    pub(crate) is_paused: bool,
    /// Whether a job waits out the delay of its retry.
    pub(crate) is_delayed: bool,
}

/// What the index knows about the key of an entry.
pub(crate) enum KeyOfEntry {
    Ordered(Backlog),
    /// The entry waits for no other, or a later entry stands for its key.
    Irrelevant,
    Unknown,
}

impl Flow {
    /// The backlog of an entry in the index, if its key is ordered.
    pub(crate) fn backlog_of(&self, entry: EntryId) -> Option<Backlog> {
        self.backlog(&self.gate(self.tag_of(entry)?.key)?)
    }

    /// Returns a function that looks up the key of an entry. Of a deferred entry, that is known only if it ends its lane.
    pub(crate) fn keys_of_entries(&self) -> impl Fn(EntryId) -> KeyOfEntry + '_ {
        let bookmarks = self.deferred.bookmarks.iter();
        let ends = LazyCell::new(|| BTreeMap::from_iter(bookmarks.map(|(lane, mark)| (mark.last, lane))));
        move |entry| {
            let deferred_key = || self.find_key((*ends).get(&entry)?.key.as_deref());
            let number = self.tag_of(entry).map(|tag| tag.key).or_else(deferred_key);
            match number.and_then(|number| self.gate(number)) {
                Some(gate) => self.backlog(&gate).map_or(KeyOfEntry::Irrelevant, KeyOfEntry::Ordered),
                None if self.deferred.contains(entry) => KeyOfEntry::Irrelevant,
                None => KeyOfEntry::Unknown,
            }
        }
    }

    fn backlog(&self, gate: &Gate) -> Option<Backlog> {
        let firsts = STAGES.into_iter().filter_map(|stage| Some(gate.first(stage)?.0));
        let first = firsts.min().filter(|_| gate.is_ordered())?;
        let lasts = gate.key.lanes.iter().filter_map(|lane| {
            let tag = Tag { key: gate.number, level: lane.level, stage: Stage::Queued };
            let row = self.by_tag.before(tag.row(EntryId::MAX)).filter(|row| row[0] == tag.encode());
            row.map(|[_, ms, seq]| EntryId::new(ms, seq)).or_else(|| lane.head.get())
        });
        let name = gate.key.name.get();
        Some(Backlog {
            first,
            last: lasts.chain(self.last_deferred_of(name)).fold(first, EntryId::max),
            waiting: gate.counts.of(Stage::Queued) + self.deferred_of(name),
            is_paused: gate.is_paused(),
            is_delayed: gate.counts.of(Stage::Released) > 0,
        })
    }
}
