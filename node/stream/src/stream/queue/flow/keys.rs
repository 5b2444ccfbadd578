//! Tracks the unfinished entries of each ordering key, and decides which key delivers next.

use super::{Flow, STAGES, Stage, Tag, UNKNOWN};
use crate::containers::{Tuple, TupleSet};
use alloc::{sync::Arc, vec::Vec};
use siphasher::sip::SipHasher13;
use weir_types::EntryId;

/// The resolution of *turns*. A turn is a logical timestamp that orders deliveries, even within one millisecond.
pub(super) const TURNS_PER_MS: u64 = 1024;
/// A new key counts as last served this long ago. If it always went first, new keys could starve those with a backlog.
const NEW_KEY_CREDIT_MS: u64 = 10_000;

/// The state of one ordering key. It exists while the key has entries, a pause, or deliveries within the window of
/// KEYRATE.
#[derive(Clone, Default)]
pub(crate) struct KeyState {
    /// `None` stands for all entries that lack the KEYFIELD. They take turns as one key, but PERKEY and KEYRATE do
    /// not limit them.
    pub(super) name: Option<Arc<[u8]>>,
    /// The turn of the key's last delivery.
    pub(super) served: u64,
    pub(super) paused_until_ms: u64,
    /// The number of the key's entries in each stage.
    pub(super) counts: [u32; STAGES.len()],
    /// The number of the key's deliveries within the window of KEYRATE.
    pub(super) used: u32,
    /// The stage of the entry that the key can deliver next, or `None` if it can deliver nothing now.
    pub(super) next: Option<Stage>,
    pub(super) is_throttled: bool,
}

impl KeyState {
    pub(super) fn count(&self, stage: Stage) -> u64 {
        self.counts[stage as usize].into()
    }

    pub(super) fn pending(&self) -> u64 {
        self.count(Stage::InFlight) + self.count(Stage::Released) + self.count(Stage::Parked)
    }

    pub(super) fn is_paused(&self) -> bool {
        self.paused_until_ms > 0 || self.count(Stage::Dead) > 0
    }

    pub(super) fn is_open(&self) -> bool {
        !self.is_paused() && !self.is_throttled
    }

    pub(super) fn is_unused(&self) -> bool {
        self.counts == [0; STAGES.len()] && self.used == 0 && self.paused_until_ms == 0
    }

    /// The key's position among the ready keys, or `None` if it is not ready. Keys with a retry come first, then
    /// those with the fewest entries in flight, and among equals the one served longest ago.
    fn rank(&self, number: u64) -> Option<Tuple> {
        let class = if self.next? == Stage::Parked { 0 } else { 1 + self.count(Stage::InFlight) };
        Some([class, self.served, number])
    }
}

fn hash(name: Option<&[u8]>) -> u64 {
    name.map_or(0, |name| SipHasher13::new().hash(name))
}

pub(super) fn id_of([ms, seq, _]: Tuple) -> EntryId {
    EntryId::new(ms, seq)
}

impl Flow {
    pub(super) fn find_key(&self, name: Option<&[u8]>) -> Option<u64> {
        let (hash, mut from) = (hash(name), 0);
        loop {
            let [_, number, _] = self.by_name.ceiling([hash, from, 0]).filter(|row| row[0] == hash)?;
            if self.keys.get(&number)?.name.as_deref() == name {
                return Some(number);
            }
            from = number + 1;
        }
    }

    pub(super) fn find_or_add_key(&mut self, name: Option<&[u8]>, now_ms: u64) -> u64 {
        self.find_key(name).unwrap_or_else(|| {
            self.state.last_key = 1 + self.keys.last().map_or(0, |(last, _)| *last).max(self.state.last_key);
            let served = now_ms.saturating_sub(NEW_KEY_CREDIT_MS).saturating_mul(TURNS_PER_MS);
            self.insert_key(
                self.state.last_key,
                KeyState { name: name.map(Arc::from), served, ..KeyState::default() },
            );
            self.state.last_key
        })
    }

    pub(super) fn insert_key(&mut self, number: u64, key: KeyState) {
        self.by_name.insert([hash(key.name.as_deref()), number, 0]);
        self.name_bytes += key.name.as_deref().map_or(0, <[u8]>::len) as u64;
        self.keys.insert(number, key);
    }

    pub(super) fn remove_key(&mut self, number: u64) -> Option<KeyState> {
        let key = self.keys.remove(&number)?;
        self.by_name.remove([hash(key.name.as_deref()), number, 0]);
        self.name_bytes -= key.name.as_deref().map_or(0, <[u8]>::len) as u64;
        Some(key)
    }

    /// Changes a key, and removes it if it is then unused.
    pub(super) fn change_key(&mut self, number: u64, change: &dyn Fn(&mut KeyState)) {
        if self.reindex_key(number, change) {
            self.remove_key(number);
        }
    }

    /// Changes a key and updates what is derived from it. Returns whether it is unused.
    pub(super) fn reindex_key(&mut self, number: u64, change: &dyn Fn(&mut KeyState)) -> bool {
        let (limits, by_tag) = (&self.state.limits, &self.by_tag);
        let Some(key) = self.keys.get_mut(&number) else { return false };
        let (rank, pause_ms) = (key.rank(number), key.paused_until_ms);
        self.paused -= u64::from(key.is_paused());
        self.throttled -= u64::from(key.is_throttled);
        change(key);
        key.is_throttled = (1..=key.used.into()).contains(&limits.key_rate.count);
        self.paused += u64::from(key.is_paused());
        self.throttled += u64::from(key.is_throttled);
        key.next = Gate { number, key, per_key: limits.per_key, by_tag }.next();
        if rank != key.rank(number) {
            rank.map(|rank| self.ready.remove(rank));
            key.rank(number).map(|rank| self.ready.insert(rank));
        }
        if pause_ms != key.paused_until_ms {
            self.pauses.remove([pause_ms, number, 0]);
            self.pauses.set([key.paused_until_ms, number, 0], key.paused_until_ms > 0);
        }
        key.is_unused()
    }

    /// Recomputes the derived state of all keys, after PERKEY or KEYRATE has changed.
    pub(super) fn reindex_keys(&mut self) {
        for number in Vec::from_iter(self.keys.iter().map(|(number, _)| *number)) {
            self.reindex_key(number, &|_| {});
        }
    }

    pub(super) fn tag_of(&self, id: EntryId) -> Option<Tag> {
        Tag::decode(self.started.get(id.ms, id.seq).or_else(|| self.queued.get(id.ms, id.seq))?)
    }

    pub(super) fn first_with(&self, tag: Tag) -> Option<EntryId> {
        first_with(&self.by_tag, tag)
    }

    /// Moves an entry from one tag to another. `None` means that it is not tracked.
    pub(super) fn retag(&mut self, id: EntryId, from: Option<Tag>, to: Option<Tag>) {
        if from == to {
            return;
        }
        to.map(|to| self.set_tag(id, to, true));
        if let Some(unused) = from.filter(|from| self.set_tag(id, *from, false)) {
            self.remove_key(unused.key);
        }
    }

    /// Adds or removes one row, and returns whether its key is unused.
    pub(super) fn set_tag(&mut self, id: EntryId, tag: Tag, present: bool) -> bool {
        let table = if tag.stage == Stage::Queued { &mut self.queued } else { &mut self.started };
        if !table.set([id.ms, id.seq, tag.encode()], present) {
            return false;
        }
        self.by_tag.set([tag.encode(), id.ms, id.seq], present);
        self.count(tag, if present { 1 } else { -1 })
    }

    fn count(&mut self, Tag { key, stage }: Tag, more: i64) -> bool {
        let stage = stage as usize;
        if key == UNKNOWN {
            self.unknown[stage] = self.unknown[stage].wrapping_add_signed(more);
        }
        self.reindex_key(key, &|key| key.counts[stage] = key.counts[stage].wrapping_add(more as u32))
    }

    /// Removes the queued entries up to `last`, key by key.
    pub(super) fn drop_queued(&mut self, last: EntryId) {
        let end = [last.ms, last.seq, u64::MAX];
        if self.queued.first().is_none_or(|first| first > end) {
            return;
        }
        let mut tags: Vec<u64> =
            self.queued.iter_from([0; 3]).take_while(|row| *row <= end).map(|row| row[2]).collect();
        tags.sort_unstable();
        self.queued.remove_range([0; 3], end);
        for same in tags.chunk_by(u64::eq) {
            self.by_tag.remove_range([same[0], 0, 0], [same[0], last.ms, last.seq]);
            if let Some(tag) = Tag::decode(same[0]).filter(|tag| self.count(*tag, -(same.len() as i64))) {
                self.remove_key(tag.key);
            }
        }
    }

    /// Returns a copy without ordering keys. It keeps the queued entries, whose keys become unknown, and the group's
    /// own rate and pause.
    pub(super) fn without_keys(&self) -> Flow {
        let ids = || self.queued.iter_from([0; 3]);
        Flow {
            state: self.state.clone(),
            queued: TupleSet::from_sorted(&mut ids().map(|[ms, seq, _]| [ms, seq, UNKNOWN])),
            by_tag: TupleSet::from_sorted(&mut ids().map(|[ms, seq, _]| [UNKNOWN, ms, seq])),
            unknown: [self.queued.len(), 0, 0, 0, 0],
            group_usage: self.group_usage.clone(),
            used: self.used,
            ..Flow::default()
        }
    }

    pub(super) fn gate(&self, number: u64) -> Option<Gate<'_>> {
        Some(Gate {
            number,
            key: self.keys.get(&number)?,
            per_key: self.state.limits.per_key,
            by_tag: &self.by_tag,
        })
    }
}

fn first_with(by_tag: &TupleSet, tag: Tag) -> Option<EntryId> {
    let [found, ms, seq] = by_tag.ceiling([tag.encode(), 0, 0])?;
    (found == tag.encode()).then(|| EntryId::new(ms, seq))
}

/// Decides which entries one ordering key may deliver.
pub(super) struct Gate<'a> {
    number: u64,
    pub(super) key: &'a KeyState,
    per_key: u64,
    by_tag: &'a TupleSet,
}

impl Gate<'_> {
    fn limit(&self) -> u64 {
        if self.key.name.is_some() { self.per_key } else { u64::MAX }
    }

    pub(super) fn first(&self, stage: Stage) -> Option<EntryId> {
        (self.key.count(stage) > 0).then(|| first_with(self.by_tag, Tag { key: self.number, stage }))?
    }

    /// The number of queued entries that PERKEY allows to be delivered now.
    pub(super) fn room(&self) -> u64 {
        self.limit().saturating_sub(self.key.pending()).min(self.key.count(Stage::Queued))
    }

    /// Whether the key may redeliver the entry `id` now. A key can have more pending entries than PERKEY allows if
    /// they predate that setting, and those are retried in ID order.
    pub(super) fn may_retry(&self, id: EntryId) -> bool {
        let is_first = |stage| self.first(stage).is_none_or(|first| first >= id);
        self.key.is_open()
            && self.key.count(Stage::InFlight) < self.limit()
            && (self.key.pending() <= self.limit() || is_first(Stage::Released) && is_first(Stage::Parked))
    }

    fn next(&self) -> Option<Stage> {
        match self.first(Stage::Parked).filter(|id| self.may_retry(*id)) {
            Some(_) => Some(Stage::Parked),
            None => (self.key.is_open() && self.room() > 0).then_some(Stage::Queued),
        }
    }
}
