//! The pending entries list (PEL) of a group. It has one packed *row* per pending entry, and finds rows by ID, by
//! owner and by age.
//!
//! Rows are sorted by ID and stored in chunks of up to [`CHUNK_MAX`]. A chunk's key is a lower bound of its IDs. One
//! index lists the chunks in which each owner has rows, and another orders the chunks by their oldest delivery.
//! Because both point to chunks instead of rows, a row takes only about 22 bytes.
//!
//! A *released* row (see XNACK) has no owner and no idle time. A third index orders those rows by a unique number,
//! their *place*. That is the order of release or, under a policy, the order of their retries (`pending/place.rs`).

mod batch;
mod place;
mod place_index;
mod row;
mod validate;

pub(crate) use place::{Cause, Place, Schedule};
pub(crate) use row::{Attempt, DELIVERIES_MAX, Holder, NOBODY, PendingRow, one_more};

use crate::containers::{CowMap, Debris, Iter, Start, differences, unshared};
use alloc::{collections::BinaryHeap, vec::Vec};
use core::cmp::{Ordering, Reverse};
use core::mem;
use place_index::{ByPlace, PlaceIndex};
use smallvec::SmallVec;
use triomphe::Arc;
use weir_types::EntryId;

/// The maximum number of rows in a chunk.
const CHUNK_MAX: usize = 64;
/// A chunk that shrinks below this many rows is merged with a neighbor, if possible.
const CHUNK_FEW: usize = 16;
/// Two chunks are merged only if they have at most this many rows together.
const MERGED_MAX: usize = 48;

/// The pending entries of a group. Each row has one owner, and every change keeps the indexes consistent with the
/// rows.
#[derive(Clone, Default)]
pub(crate) struct PendingList {
    chunks: CowMap<EntryId, Arc<Chunk>>,
    /// For each owner and chunk key, the number of rows that the owner has in that chunk.
    by_owner: CowMap<(u32, EntryId), u32>,
    /// The oldest delivery time and the key of each chunk.
    by_age: CowMap<(u64, EntryId), ()>,
    /// The IDs of the released rows, by place.
    released: PlaceIndex,
    /// The number of released rows that have no attempts left.
    exhausted: u64,
    len: u64,
}

#[derive(Clone)]
struct Chunk {
    /// The earliest delivery time among the owned rows, or [`NEVER`] if there are none.
    oldest_ms: u64,
    /// The number of rows with that time. Entries that are delivered together share a time but are acknowledged one
    /// by one, so this count avoids a scan of the chunk for each of them.
    oldest: u32,
    /// The number of released rows.
    released: u32,
    rows: Rows,
}

const NEVER: u64 = u64::MAX;

/// The rows of a chunk. They take 20 bytes each if all their values fit a [`NarrowRow`], and are stored unpacked
/// otherwise.
#[derive(Clone)]
enum Rows {
    Narrow { base: EntryId, base_ms: u64, rows: Vec<NarrowRow> },
    Wide(Vec<(EntryId, PendingRow)>),
}

#[derive(Clone, Copy)]
struct NarrowRow {
    /// The milliseconds of the ID, relative to the chunk's base ID.
    ms: i32,
    seq: u32,
    /// The delivery time relative to the chunk's base time, or the place of a released row.
    time_or_place: i32,
    owner: u32,
    deliveries: u32,
}

impl Rows {
    fn new(id: EntryId, row: PendingRow) -> Rows {
        let mut rows = Rows::Narrow { base: id, base_ms: row.time_or_place, rows: Vec::new() };
        rows.insert(0, id, row);
        rows
    }

    fn from_rows(rows: &[(EntryId, PendingRow)]) -> Rows {
        let base = rows.first().map_or(EntryId::MIN, |(id, _)| *id);
        let base_ms = rows.iter().find_map(|(_, row)| row.delivered_ms()).unwrap_or(0);
        let narrow = rows.iter().map(|(id, row)| NarrowRow::new(base, base_ms, *id, *row)).collect();
        match narrow {
            Some(rows) => Rows::Narrow { base, base_ms, rows },
            None => Rows::Wide(rows.to_vec()),
        }
    }

    fn len(&self) -> usize {
        match self {
            Rows::Narrow { rows, .. } => rows.len(),
            Rows::Wide(rows) => rows.len(),
        }
    }

    fn get(&self, at: usize) -> (EntryId, PendingRow) {
        match self {
            Rows::Narrow { base, base_ms, rows } => rows[at].widen(*base, *base_ms),
            Rows::Wide(rows) => rows[at],
        }
    }

    fn iter(&self) -> impl Iterator<Item = (EntryId, PendingRow)> + '_ {
        (0..self.len()).map(|at| self.get(at))
    }

    fn position(&self, id: EntryId) -> Result<usize, usize> {
        match self {
            Rows::Narrow { base, base_ms, rows } => match (rows.last(), NarrowRow::id_key(*base, id)) {
                (Some(last), Some(key)) if last.key() < key => Err(rows.len()),
                (_, Some(key)) => rows.binary_search_by_key(&key, |row| row.key()),
                (_, None) => rows.binary_search_by(|row| row.widen(*base, *base_ms).0.cmp(&id)),
            },
            Rows::Wide(rows) => rows.binary_search_by(|(row, _)| row.cmp(&id)),
        }
    }

    fn insert(&mut self, at: usize, id: EntryId, row: PendingRow) {
        if let Rows::Narrow { base, base_ms, rows } = self
            && let Some(narrow) = NarrowRow::new(*base, *base_ms, id, row)
        {
            return rows.insert(at, narrow);
        }
        self.widen().insert(at, (id, row));
    }

    fn set(&mut self, at: usize, id: EntryId, row: PendingRow) {
        if let Rows::Narrow { base, base_ms, rows } = self
            && let Some(narrow) = NarrowRow::new(*base, *base_ms, id, row)
        {
            rows[at] = narrow;
            return;
        }
        self.widen()[at] = (id, row);
    }

    fn remove(&mut self, at: usize) {
        match self {
            Rows::Narrow { rows, .. } => {
                rows.remove(at);
            }
            Rows::Wide(rows) => {
                rows.remove(at);
            }
        }
    }

    fn widen(&mut self) -> &mut Vec<(EntryId, PendingRow)> {
        if let Rows::Narrow { .. } = self {
            *self = Rows::Wide(self.iter().collect());
        }
        match self {
            Rows::Wide(rows) => rows,
            Rows::Narrow { .. } => unreachable!("made wide just now"),
        }
    }
}

impl NarrowRow {
    fn new(base: EntryId, base_ms: u64, id: EntryId, row: PendingRow) -> Option<NarrowRow> {
        let offset = |from: u64, to: u64| i32::try_from(i128::from(to) - i128::from(from)).ok();
        Some(NarrowRow {
            ms: offset(base.ms, id.ms)?,
            seq: u32::try_from(id.seq).ok()?,
            time_or_place: offset(if row.is_released() { 0 } else { base_ms }, row.time_or_place)?,
            owner: row.owner,
            deliveries: u32::try_from(row.deliveries).ok()?,
        })
    }

    /// One number that sorts like the row's ID, and so can be compared without a branch.
    fn key(self) -> i64 {
        i64::from(self.ms) << 32 | i64::from(self.seq)
    }

    /// The [`NarrowRow::key`] that a row with `id` would have, if it can have one.
    fn id_key(base: EntryId, id: EntryId) -> Option<i64> {
        NarrowRow::new(base, 0, id, PendingRow { owner: 0, time_or_place: 0, deliveries: 0 })
            .map(NarrowRow::key)
    }

    fn widen(self, base: EntryId, base_ms: u64) -> (EntryId, PendingRow) {
        let id = EntryId { ms: base.ms.wrapping_add_signed(self.ms.into()), seq: self.seq.into() };
        let base_ms = if self.owner == NOBODY { 0 } else { base_ms };
        let time_or_place = base_ms.wrapping_add_signed(self.time_or_place.into());
        (id, PendingRow { owner: self.owner, time_or_place, deliveries: self.deliveries.into() })
    }
}

impl Chunk {
    fn new(rows: Rows) -> Chunk {
        let mut chunk = Chunk { oldest_ms: NEVER, oldest: 0, released: 0, rows: Rows::Wide(Vec::new()) };
        rows.iter().for_each(|(_, row)| chunk.row_added(row));
        chunk.rows = rows;
        chunk
    }

    /// Updates the chunk's summary after a row was added.
    fn row_added(&mut self, row: PendingRow) {
        let Some(delivered_ms) = row.delivered_ms() else {
            self.released += 1;
            return;
        };
        match delivered_ms.cmp(&self.oldest_ms) {
            Ordering::Less => (self.oldest_ms, self.oldest) = (delivered_ms, 1),
            Ordering::Equal => self.oldest += 1,
            Ordering::Greater => {}
        }
    }

    /// Updates the chunk's summary after a row was removed. Scans the other rows only if it was the last one with the
    /// oldest time.
    fn row_removed(&mut self, row: PendingRow) {
        if row.is_released() {
            self.released -= 1;
        } else if row.delivered_ms() == Some(self.oldest_ms) {
            self.oldest -= 1;
            if self.oldest == 0 {
                *self = Chunk::new(mem::replace(&mut self.rows, Rows::Wide(Vec::new())));
            }
        }
    }

    /// Each owner with its number of rows.
    fn owners(&self) -> SmallVec<(u32, u32), 16> {
        let mut owners = SmallVec::<(u32, u32), 16>::new();
        for (_, row) in self.rows.iter() {
            match owners.iter_mut().rfind(|(owner, _)| *owner == row.owner) {
                Some((_, count)) => *count += 1,
                None => owners.push((row.owner, 1)),
            }
        }
        owners
    }
}

impl PendingList {
    /// The number of pending entries.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<PendingRow> {
        let (_, chunk) = self.chunks.floor(&id)?;
        chunk.rows.position(id).ok().map(|at| chunk.rows.get(at).1)
    }

    /// Adds or replaces a row, and returns the old one.
    pub(crate) fn set(&mut self, id: EntryId, row: PendingRow) -> Option<PendingRow> {
        match self.chunks.floor(&id).map(|(key, chunk)| (*key, chunk.rows.position(id), chunk.rows.len())) {
            Some((key, Ok(at), _)) => Some(self.replace(key, at, id, row)),
            Some((key, Err(at), len)) if len < CHUNK_MAX => {
                self.insert_into(key, at, id, row);
                None
            }
            // The row follows the last one of a full chunk. Start a new chunk instead of splitting: IDs usually
            // increase, so this leaves the chunks full.
            Some((_, Err(CHUNK_MAX), _)) => {
                self.attach(id, Chunk::new(Rows::new(id, row)));
                None
            }
            Some((key, Err(_), _)) => {
                self.split(key);
                self.set(id, row)
            }
            // The row precedes all chunks. Give its new chunk the lowest possible key, so that it also takes any
            // other early rows.
            None => {
                self.attach(EntryId::MIN, Chunk::new(Rows::new(id, row)));
                None
            }
        }
    }

    /// Removes a row and returns it.
    pub(crate) fn remove(&mut self, id: EntryId) -> Option<PendingRow> {
        let (key, chunk) = self.chunks.floor_mut(&id)?;
        let (key, at) = (*key, chunk.rows.position(id).ok()?);
        let chunk = unshared(chunk);
        let (_, row) = chunk.rows.get(at);
        chunk.rows.remove(at);
        let left = chunk.rows.len();
        let oldest = chunk.oldest_ms;
        chunk.row_removed(row);
        let oldest_now = chunk.oldest_ms;
        self.len -= 1;
        if let Some(place) = row.place() {
            self.vacate(place);
        }
        self.count_owner(row.owner, key, -1);
        self.shrunk(key, left, (oldest, oldest_now));
        Some(row)
    }

    /// Updates the chunk at `key` after a removal has left it `left` rows, and changed its oldest delivery time.
    fn shrunk(&mut self, key: EntryId, left: usize, (oldest, oldest_now): (u64, u64)) {
        if left == 0 {
            self.chunks.remove(&key);
            self.by_age.remove(&(oldest, key));
            return;
        }
        self.move_age(key, oldest, oldest_now);
        if left < CHUNK_FEW {
            self.merge(key, left);
        }
    }

    /// Iterates over the rows in ID order, starting at `id`.
    pub(crate) fn iter_from(&self, id: EntryId) -> impl Iterator<Item = (EntryId, PendingRow)> + '_ {
        let from = self.chunks.floor(&id).map_or(id, |(key, _)| *key);
        let chunks = self.chunks.iter_from(Start::At(&from));
        chunks.flat_map(|(_, chunk)| chunk.rows.iter()).skip_while(move |(row, _)| *row < id)
    }

    /// Iterates in ID order, starting at `id`, over the rows that are released or were delivered no later than
    /// `latest_ms`. If that is `None`, only released rows match. Chunks without a match are skipped unread.
    pub(crate) fn iter_delivered_by(
        &self,
        id: EntryId,
        latest_ms: Option<u64>,
    ) -> impl Iterator<Item = (EntryId, PendingRow)> + '_ {
        let from = self.chunks.floor(&id).map_or(id, |(key, _)| *key);
        let chunks = self.chunks.iter_from(Start::At(&from)).map(|(_, chunk)| chunk);
        let old = chunks.filter(move |chunk| Some(chunk.oldest_ms) <= latest_ms || chunk.released > 0);
        old.flat_map(|chunk| chunk.rows.iter()).filter(move |(other, row)| {
            *other >= id && (row.is_released() || row.delivered_ms() <= latest_ms)
        })
    }

    /// Iterates over the rows in the order in which they are claimed. The released rows come first, by place. Then
    /// come the rows delivered no later than `latest_ms`, oldest first, or none if it is `None`. A chunk is read only
    /// when its oldest row is next.
    pub(crate) fn oldest_first(&self, latest_ms: Option<u64>) -> OldestFirst<'_> {
        OldestFirst {
            list: self,
            latest_ms,
            released: self.released.iter_from(Place::FIRST),
            unopened: self.by_age.iter(),
            next: None,
            opened: BinaryHeap::new(),
        }
    }

    /// As [`PendingList::oldest_first`], without the released rows.
    pub(crate) fn oldest_owned_first(&self, latest_ms: Option<u64>) -> OldestFirst<'_> {
        OldestFirst { released: ByPlace::default(), ..self.oldest_first(latest_ms) }
    }

    /// The released rows from `place` on, with their places.
    pub(crate) fn released_from(&self, place: Place) -> ByPlace<'_> {
        self.released.iter_from(place)
    }

    /// The place for a row that is released under a policy, which is after all others with this schedule.
    pub(crate) fn place_for(&self, schedule: Schedule, cause: Cause) -> Place {
        Place::last_of(schedule, cause, |place| self.released.floor(place))
    }

    /// The number of released rows that have no attempts left.
    pub(crate) fn exhausted(&self) -> u64 {
        self.exhausted
    }

    /// The place for a retry that is parked behind all others.
    pub(crate) fn last_parked_place(&self, cause: Cause) -> Place {
        Place::last_parked(cause, |place| self.released.floor(place))
    }

    /// The place for a row that is released without a policy, which is after all others.
    pub(crate) fn next_place(&self) -> Place {
        Place(self.released.floor(Place(u64::MAX)).map_or(1, |last| last.0.saturating_add(1)))
    }

    /// The released row at this place.
    pub(crate) fn released_at(&self, place: Place) -> Option<EntryId> {
        self.released.get(place)
    }

    /// Iterates over the rows that differ from those in `old`. A row that was removed is `None`.
    pub(crate) fn differences<'a>(
        &'a self,
        old: Option<&'a PendingList>,
    ) -> impl Iterator<Item = (EntryId, Option<PendingRow>)> + Send {
        differences(old.into_iter().flat_map(|old| old.unshared_rows(Some(self))), self.unshared_rows(old))
    }

    /// Iterates over the rows of the chunks that are not shared with `other`.
    fn unshared_rows<'a>(
        &'a self,
        other: Option<&'a PendingList>,
    ) -> impl Iterator<Item = (EntryId, PendingRow)> {
        let chunks = self.chunks.diff(other.map(|other| &other.chunks)).filter_map(|(other, own)| {
            own.filter(|(_, own)| other.is_none_or(|(_, other)| !Arc::ptr_eq(own, other)))
        });
        chunks.flat_map(|(_, chunk)| chunk.rows.iter())
    }

    /// The number of released rows.
    pub(crate) fn released(&self) -> u64 {
        self.released.len() as u64
    }

    /// Iterates over the rows of one owner in ID order, starting at `id`.
    pub(crate) fn iter_owned_from(
        &self,
        owner: u32,
        id: EntryId,
    ) -> impl Iterator<Item = (EntryId, PendingRow)> + '_ {
        let from = self.chunks.floor(&id).map_or(id, |(key, _)| *key);
        let mine = self.by_owner.iter_from(Start::At(&(owner, from)));
        let mine = mine.map(|(key, _)| *key).take_while(move |(number, _)| *number == owner);
        mine.filter_map(|(_, key)| self.chunks.get(&key))
            .flat_map(|chunk| chunk.rows.iter())
            .filter(move |(other, row)| row.owner == owner && *other >= id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (EntryId, PendingRow)> + '_ {
        self.iter_from(EntryId::MIN)
    }

    pub(crate) fn first(&self) -> Option<EntryId> {
        self.chunks.first().map(|(_, chunk)| chunk.rows.get(0).0)
    }

    pub(crate) fn last(&self) -> Option<EntryId> {
        self.chunks.last().map(|(_, chunk)| chunk.rows.get(chunk.rows.len() - 1).0)
    }

    /// The earliest delivery time of any owned row.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.by_age.first().map(|((oldest, _), ())| *oldest).filter(|oldest| *oldest != NEVER)
    }

    /// Counts the rows with an ID below `id`, in time proportional to the number of their chunks.
    pub(crate) fn count_below(&self, id: EntryId) -> u64 {
        let chunks = self.chunks.iter().take_while(|(key, _)| **key < id);
        chunks.map(|(_, chunk)| chunk.rows.position(id).unwrap_or_else(|at| at) as u64).sum()
    }

    /// For each time in `times_ms`, which must be in descending order, estimates how many rows were delivered no
    /// later.
    ///
    /// The `open` chunks with the oldest rows are counted exactly. Each other chunk is assumed to have the average
    /// number of rows, all as old as its oldest one.
    pub(crate) fn delivered_by<const N: usize>(&self, times_ms: [u64; N], open: usize) -> [u64; N] {
        let mut counts = [0; N];
        let mut add = |delivered_ms: u64, rows: u64| {
            let reached = times_ms.iter().zip(&mut counts).filter(|(time, _)| delivered_ms <= **time);
            reached.for_each(|(_, count)| *count += rows);
        };
        let latest = times_ms.first().copied().unwrap_or(0);
        let old = self.by_age.iter().map(|(age, ())| age).take_while(|(oldest, _)| *oldest <= latest);
        for (at, (oldest, key)) in old.enumerate() {
            match (at < open).then(|| self.chunks.get(key)).flatten() {
                Some(chunk) => {
                    for delivered_ms in chunk.rows.iter().filter_map(|(_, row)| row.delivered_ms()) {
                        add(delivered_ms, 1);
                    }
                }
                None => add(*oldest, self.len / self.chunks.len() as u64),
            }
        }
        counts
    }

    /// Removes all rows of an owner, and returns their number. It rebuilds whole chunks, because there can be
    /// millions of rows.
    pub(crate) fn remove_owner(&mut self, owner: u32) -> u64 {
        let mine = self.by_owner.iter_from(Start::At(&(owner, EntryId::MIN)));
        let keys: Vec<EntryId> = mine
            .map(|(key, _)| *key)
            .take_while(|(number, _)| *number == owner)
            .map(|(_, key)| key)
            .collect();
        let before = self.len;
        for key in keys {
            let mut rows = self.detach(key);
            rows.retain(|(_, row)| row.owner != owner);
            if !rows.is_empty() {
                self.attach(key, Chunk::new(Rows::from_rows(&rows)));
            }
        }
        before - self.len
    }

    /// Converts the list into parts that can be freed incrementally.
    pub(crate) fn into_debris(self) -> PendingDebris {
        PendingDebris {
            chunks: self.chunks.into_debris(),
            by_owner: self.by_owner.into_debris(),
            by_age: self.by_age.into_debris(),
            released: self.released.into_debris(),
        }
    }

    fn replace(&mut self, key: EntryId, at: usize, id: EntryId, row: PendingRow) -> PendingRow {
        let Some(chunk) = self.chunks.get_mut(&key).map(unshared) else { return row };
        let (_, old) = chunk.rows.get(at);
        chunk.rows.set(at, id, row);
        let oldest = chunk.oldest_ms;
        chunk.row_added(row);
        chunk.row_removed(old);
        let oldest_now = chunk.oldest_ms;
        self.move_age(key, oldest, oldest_now);
        if let Some(place) = old.place() {
            self.vacate(place);
        }
        if let Some(place) = row.place() {
            self.occupy(place, id);
        }
        if old.owner != row.owner {
            self.count_owner(old.owner, key, -1);
            self.count_owner(row.owner, key, 1);
        }
        old
    }

    fn insert_into(&mut self, key: EntryId, at: usize, id: EntryId, row: PendingRow) {
        let Some(chunk) = self.chunks.get_mut(&key).map(unshared) else { return };
        chunk.rows.insert(at, id, row);
        let oldest = chunk.oldest_ms;
        chunk.row_added(row);
        let oldest_now = chunk.oldest_ms;
        if let Some(place) = row.place() {
            self.occupy(place, id);
        }
        self.len += 1;
        self.move_age(key, oldest, oldest_now);
        self.count_owner(row.owner, key, 1);
    }

    fn occupy(&mut self, place: Place, id: EntryId) {
        self.exhausted += u64::from(self.released.set(place, Some(id)).is_none() && place.is_exhausted());
    }

    fn vacate(&mut self, place: Place) {
        self.exhausted -= u64::from(self.released.set(place, None).is_some() && place.is_exhausted());
    }

    fn move_age(&mut self, key: EntryId, from: u64, to: u64) {
        if from != to {
            self.by_age.remove(&(from, key));
            self.by_age.insert((to, key), ());
        }
    }

    fn count_owner(&mut self, owner: u32, key: EntryId, change: i32) {
        match self.by_owner.get_mut(&(owner, key)) {
            Some(count) if count.saturating_add_signed(change) == 0 => {
                self.by_owner.remove(&(owner, key));
            }
            Some(count) => *count = count.saturating_add_signed(change),
            None => {
                self.by_owner.insert((owner, key), change.unsigned_abs());
            }
        }
    }

    /// Inserts a chunk, and adds its rows to all indexes.
    fn attach(&mut self, key: EntryId, chunk: Chunk) {
        self.len += chunk.rows.len() as u64;
        self.by_age.insert((chunk.oldest_ms, key), ());
        for (owner, count) in chunk.owners() {
            self.by_owner.insert((owner, key), count);
        }
        for (id, row) in chunk.rows.iter().filter(|(_, row)| row.is_released()).take(chunk.released as usize)
        {
            self.occupy(Place(row.time_or_place), id);
        }
        self.chunks.insert(key, Arc::new(chunk));
    }

    /// Removes a chunk from the list and all indexes, and returns its rows.
    fn detach(&mut self, key: EntryId) -> Vec<(EntryId, PendingRow)> {
        let Some(chunk) = self.chunks.remove(&key) else { return Vec::new() };
        self.len -= chunk.rows.len() as u64;
        self.by_age.remove(&(chunk.oldest_ms, key));
        for (owner, _) in chunk.owners() {
            self.by_owner.remove(&(owner, key));
        }
        for (_, row) in chunk.rows.iter().filter(|(_, row)| row.is_released()).take(chunk.released as usize) {
            self.vacate(Place(row.time_or_place));
        }
        chunk.rows.iter().collect()
    }

    fn split(&mut self, key: EntryId) {
        let rows = self.detach(key);
        let (left, right) = rows.split_at(rows.len() / 2);
        self.attach(key, Chunk::new(Rows::from_rows(left)));
        self.attach(right[0].0, Chunk::new(Rows::from_rows(right)));
    }

    /// Merges a small chunk with a neighbour if both fit into one.
    fn merge(&mut self, key: EntryId, len: usize) {
        let fits =
            |(key, chunk): (&EntryId, &Arc<Chunk>)| (chunk.rows.len() + len <= MERGED_MAX).then_some(*key);
        let after = self.chunks.after(&key).and_then(fits);
        let before = self.chunks.before(&key).and_then(fits);
        let (left, right) = match (before, after) {
            (Some(before), _) => (before, key),
            (None, Some(after)) => (key, after),
            (None, None) => return,
        };
        let mut rows = self.detach(left);
        rows.extend(self.detach(right));
        self.attach(left, Chunk::new(Rows::from_rows(&rows)));
    }
}

/// A removed pending list that is being freed incrementally.
pub(crate) struct PendingDebris {
    chunks: Debris<EntryId, Arc<Chunk>>,
    by_owner: Debris<(u32, EntryId), u32>,
    by_age: Debris<(u64, EntryId), ()>,
    released: [Debris<u64, EntryId>; 2],
}

impl PendingDebris {
    /// As [`Debris::drop_slice`].
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        self.chunks.drop_slice(budget, drop)
            || self.by_owner.drop_slice(budget, drop)
            || self.by_age.drop_slice(budget, drop)
            || self.released.iter_mut().any(|map| map.drop_slice(budget, drop))
    }
}

/// See [`PendingList::oldest_first`].
pub(crate) struct OldestFirst<'a> {
    list: &'a PendingList,
    latest_ms: Option<u64>,
    released: ByPlace<'a>,
    unopened: Iter<'a, (u64, EntryId), ()>,
    /// The oldest delivery time and the key of the next chunk to read. No row in that chunk sorts before this pair.
    next: Option<(u64, EntryId)>,
    /// The delivery times and IDs of the rows that have been read from their chunks but not returned yet.
    opened: BinaryHeap<Reverse<(u64, EntryId)>>,
}

impl Iterator for OldestFirst<'_> {
    type Item = (EntryId, PendingRow);

    fn next(&mut self) -> Option<(EntryId, PendingRow)> {
        if let Some((_, id)) = self.released.next() {
            return Some((id, self.list.get(id)?));
        }
        loop {
            if self.next.is_none() {
                let next = self.unopened.next().map(|(age, ())| *age);
                self.next = next.filter(|(at, _)| *at != NEVER && Some(*at) <= self.latest_ms);
            }
            match (self.opened.peek(), self.next) {
                (Some(Reverse(row)), next) if next.is_none_or(|next| *row < next) => {
                    let (_, id) = *row;
                    self.opened.pop();
                    return Some((id, self.list.get(id)?));
                }
                (_, None) => return None,
                (_, Some((_, key))) => {
                    self.next = None;
                    let rows = self.list.chunks.get(&key).into_iter().flat_map(|chunk| chunk.rows.iter());
                    let owned = rows.filter_map(|(id, row)| Some((row.delivered_ms()?, id)));
                    self.opened
                        .extend(owned.filter(|(at_ms, _)| Some(*at_ms) <= self.latest_ms).map(Reverse));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
