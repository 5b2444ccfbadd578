//! The pending entries list (PEL) of a group: one packed row an entry, found by id, by owner and by age.
//!
//! Rows lie in chunks of up to [`CHUNK_MAX`], sorted by id. A chunk is found by a lower bound of its ids.
//! Two small indices point to chunks rather than to rows, which is what keeps a row at some 22 bytes: for
//! each owner the chunks that hold rows of it, and the chunks by the oldest delivery inside. Rows that were
//! given back (XNACK) belong to nobody and have no age; they stand in a list of their own, in the order of their
//! release, or under a policy in the order of their retries (`queue/retry.rs`).

use super::EXHAUSTED;
use crate::containers::{CowMap, Debris, Iter, Start, differences};
use alloc::collections::{BTreeMap, BinaryHeap};
use alloc::{sync::Arc, vec::Vec};
use core::cmp::{Ordering, Reverse};
use core::mem;
use weir_types::EntryId;

/// Most rows in a chunk.
const CHUNK_MAX: usize = 64;
/// A chunk with fewer looks for a neighbour to merge with.
const CHUNK_FEW: usize = 16;
/// Most that a merge of two chunks may make.
const MERGED_MAX: usize = 48;

/// Owner of rows that were given back.
pub(crate) const NOBODY: u32 = u32::MAX;

/// One row of the PEL.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Nack {
    /// Number of the consumer that the entry was delivered to, or [`NOBODY`].
    pub(crate) owner: u32,
    /// Milliseconds since the Unix epoch; of a row that was given back, its place in the order of release.
    pub(crate) delivered_ms: u64,
    /// How often it was delivered.
    pub(crate) deliveries: u64,
}

/// Deliveries of an entry that no consumer can handle: the most that clients can be told. It is not counted on from
/// there.
pub(crate) const DELIVERIES_MAX: u64 = i64::MAX as u64;

/// One delivery more.
pub(crate) fn one_more(deliveries: u64) -> u64 {
    if deliveries == DELIVERIES_MAX { deliveries } else { deliveries.saturating_add(1) }
}

impl Nack {
    /// Whether it was given back and waits for any consumer.
    pub(crate) fn is_released(&self) -> bool {
        self.owner == NOBODY
    }

    /// Whether a claim that asks for this age may have it. What was given back has any age.
    pub(crate) fn is_idle(&self, now_ms: u64, min_idle_ms: u64) -> bool {
        self.is_released() || now_ms.saturating_sub(self.delivered_ms) >= min_idle_ms
    }

    /// Milliseconds since the delivery, as clients see it; `None` if it was given back.
    pub(crate) fn idle_ms(&self, now_ms: u64) -> Option<u64> {
        (!self.is_released()).then(|| now_ms.saturating_sub(self.delivered_ms))
    }
}

/// See the module. A row has one owner; the indices agree with the rows after every change.
#[derive(Clone, Default)]
pub(crate) struct PendingList {
    chunks: CowMap<EntryId, Arc<Chunk>>,
    /// (owner, chunk) to the number of the owner's rows in it.
    by_owner: CowMap<(u32, EntryId), u32>,
    /// (oldest delivery in the chunk, chunk).
    by_age: CowMap<(u64, EntryId), ()>,
    /// Rows of nobody by their place.
    released: CowMap<u64, EntryId>,
    /// Those of them with a place from [`EXHAUSTED`] on.
    exhausted: u64,
    len: u64,
}

#[derive(Clone)]
struct Chunk {
    /// Earliest delivery time of the rows that belong to somebody; [`NEVER`] without any.
    oldest_ms: u64,
    /// Rows with that time. What is delivered together has one time, and goes one by one.
    oldest: u32,
    /// Rows of nobody.
    released: u32,
    rows: Rows,
}

const NEVER: u64 = u64::MAX;

/// Rows in 20 bytes each where all of them fit, else as they are.
#[derive(Clone)]
enum Rows {
    Narrow { base: EntryId, base_ms: u64, rows: Vec<NarrowRow> },
    Wide(Vec<(EntryId, Nack)>),
}

#[derive(Clone, Copy)]
struct NarrowRow {
    /// From the base.
    ms: i32,
    seq: u32,
    /// From the base time; of nobody's rows from 0.
    delivered: i32,
    owner: u32,
    deliveries: u32,
}

impl Rows {
    fn new(id: EntryId, nack: Nack) -> Rows {
        let mut rows = Rows::Narrow { base: id, base_ms: nack.delivered_ms, rows: Vec::new() };
        rows.insert(0, id, nack);
        rows
    }

    fn from_rows(rows: &[(EntryId, Nack)]) -> Rows {
        let base = rows.first().map_or(EntryId::MIN, |(id, _)| *id);
        let delivered = rows.iter().find(|(_, nack)| !nack.is_released());
        let base_ms = delivered.map_or(0, |(_, nack)| nack.delivered_ms);
        let narrow = rows.iter().map(|(id, nack)| NarrowRow::new(base, base_ms, *id, *nack)).collect();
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

    fn get(&self, at: usize) -> (EntryId, Nack) {
        match self {
            Rows::Narrow { base, base_ms, rows } => rows[at].widen(*base, *base_ms),
            Rows::Wide(rows) => rows[at],
        }
    }

    fn iter(&self) -> impl Iterator<Item = (EntryId, Nack)> + '_ {
        (0..self.len()).map(|at| self.get(at))
    }

    fn position(&self, id: EntryId) -> Result<usize, usize> {
        match self {
            Rows::Narrow { base, base_ms, rows } => match rows.last() {
                Some(last) if last.widen(*base, *base_ms).0 < id => Err(rows.len()),
                _ => rows.binary_search_by(|row| row.widen(*base, *base_ms).0.cmp(&id)),
            },
            Rows::Wide(rows) => rows.binary_search_by(|(row, _)| row.cmp(&id)),
        }
    }

    fn insert(&mut self, at: usize, id: EntryId, nack: Nack) {
        if let Rows::Narrow { base, base_ms, rows } = self
            && let Some(row) = NarrowRow::new(*base, *base_ms, id, nack)
        {
            return rows.insert(at, row);
        }
        self.widen().insert(at, (id, nack));
    }

    fn set(&mut self, at: usize, id: EntryId, nack: Nack) {
        if let Rows::Narrow { base, base_ms, rows } = self
            && let Some(row) = NarrowRow::new(*base, *base_ms, id, nack)
        {
            rows[at] = row;
            return;
        }
        self.widen()[at] = (id, nack);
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

    fn widen(&mut self) -> &mut Vec<(EntryId, Nack)> {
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
    fn new(base: EntryId, base_ms: u64, id: EntryId, nack: Nack) -> Option<NarrowRow> {
        let offset = |from: u64, to: u64| i32::try_from(i128::from(to) - i128::from(from)).ok();
        Some(NarrowRow {
            ms: offset(base.ms, id.ms)?,
            seq: u32::try_from(id.seq).ok()?,
            delivered: offset(if nack.is_released() { 0 } else { base_ms }, nack.delivered_ms)?,
            owner: nack.owner,
            deliveries: u32::try_from(nack.deliveries).ok()?,
        })
    }

    fn widen(self, base: EntryId, base_ms: u64) -> (EntryId, Nack) {
        let id = EntryId { ms: base.ms.wrapping_add_signed(self.ms.into()), seq: self.seq.into() };
        let base_ms = if self.owner == NOBODY { 0 } else { base_ms };
        let delivered_ms = base_ms.wrapping_add_signed(self.delivered.into());
        (id, Nack { owner: self.owner, delivered_ms, deliveries: self.deliveries.into() })
    }
}

impl Chunk {
    fn new(rows: Rows) -> Chunk {
        let mut chunk = Chunk { oldest_ms: NEVER, oldest: 0, released: 0, rows: Rows::Wide(Vec::new()) };
        rows.iter().for_each(|(_, nack)| chunk.came(nack));
        chunk.rows = rows;
        chunk
    }

    /// A row came.
    fn came(&mut self, nack: Nack) {
        if nack.is_released() {
            self.released += 1;
            return;
        }
        match nack.delivered_ms.cmp(&self.oldest_ms) {
            Ordering::Less => (self.oldest_ms, self.oldest) = (nack.delivered_ms, 1),
            Ordering::Equal => self.oldest += 1,
            Ordering::Greater => {}
        }
    }

    /// A row went. Looks at the others only if it was the last of the oldest.
    fn went(&mut self, nack: Nack) {
        if nack.is_released() {
            self.released -= 1;
        } else if nack.delivered_ms == self.oldest_ms {
            self.oldest -= 1;
            if self.oldest == 0 {
                *self = Chunk::new(mem::replace(&mut self.rows, Rows::Wide(Vec::new())));
            }
        }
    }

    fn owners(&self) -> BTreeMap<u32, u32> {
        let mut owners = BTreeMap::new();
        self.rows.iter().for_each(|(_, nack)| *owners.entry(nack.owner).or_insert(0) += 1);
        owners
    }
}

impl PendingList {
    /// Pending entries.
    pub(crate) fn len(&self) -> u64 {
        self.len
    }

    pub(crate) fn get(&self, id: EntryId) -> Option<Nack> {
        let (_, chunk) = self.chunks.floor(&id)?;
        chunk.rows.position(id).ok().map(|at| chunk.rows.get(at).1)
    }

    /// Adds or replaces a row; answers the old one.
    pub(crate) fn set(&mut self, id: EntryId, nack: Nack) -> Option<Nack> {
        match self.chunks.floor(&id).map(|(key, chunk)| (*key, chunk.rows.position(id), chunk.rows.len())) {
            Some((key, Ok(at), _)) => Some(self.replace(key, at, id, nack)),
            Some((key, Err(at), len)) if len < CHUNK_MAX => {
                self.insert_into(key, at, id, nack);
                None
            }
            // Behind the last row of a full chunk: the next one begins here. Ids grow, so chunks end up full.
            Some((_, Err(CHUNK_MAX), _)) => {
                self.attach(id, Chunk::new(Rows::new(id, nack)));
                None
            }
            Some((key, Err(_), _)) => {
                self.split(key);
                self.set(id, nack)
            }
            // Below all chunks: the lowest bound of all stands for one that takes such latecomers.
            None => {
                self.attach(EntryId::MIN, Chunk::new(Rows::new(id, nack)));
                None
            }
        }
    }

    /// Takes a row out.
    pub(crate) fn remove(&mut self, id: EntryId) -> Option<Nack> {
        let (key, chunk) = self.chunks.floor(&id)?;
        let (key, at) = (*key, chunk.rows.position(id).ok()?);
        let chunk = Arc::make_mut(self.chunks.get_mut(&key)?);
        let (_, nack) = chunk.rows.get(at);
        chunk.rows.remove(at);
        let left = chunk.rows.len();
        let oldest = chunk.oldest_ms;
        chunk.went(nack);
        let oldest_now = chunk.oldest_ms;
        self.len -= 1;
        if nack.is_released() {
            self.vacate(nack.delivered_ms);
        }
        self.count_owner(nack.owner, key, -1);
        if left == 0 {
            self.chunks.remove(&key);
            self.by_age.remove(&(oldest, key));
            return Some(nack);
        }
        self.move_age(key, oldest, oldest_now);
        if left < CHUNK_FEW {
            self.merge(key, left);
        }
        Some(nack)
    }

    /// Rows from `id` on, by id.
    pub(crate) fn iter_from(&self, id: EntryId) -> impl Iterator<Item = (EntryId, Nack)> + '_ {
        let from = self.chunks.floor(&id).map_or(id, |(key, _)| *key);
        let chunks = self.chunks.iter_from(Start::At(&from));
        chunks.flat_map(|(_, chunk)| chunk.rows.iter()).skip_while(move |(row, _)| *row < id)
    }

    /// Rows from `id` on that were delivered at `latest_ms` (if given) or before, or given back, by id. Passes over young chunks
    /// whole.
    pub(crate) fn iter_delivered_by(
        &self,
        id: EntryId,
        latest_ms: Option<u64>,
    ) -> impl Iterator<Item = (EntryId, Nack)> + '_ {
        let from = self.chunks.floor(&id).map_or(id, |(key, _)| *key);
        let chunks = self.chunks.iter_from(Start::At(&from)).map(|(_, chunk)| chunk);
        let old = chunks.filter(move |chunk| Some(chunk.oldest_ms) <= latest_ms || chunk.released > 0);
        old.flat_map(|chunk| chunk.rows.iter()).filter(move |(row, nack)| {
            *row >= id && (Some(nack.delivered_ms) <= latest_ms || nack.is_released())
        })
    }

    /// What may be claimed: first what was given back, in the order of release, then what was delivered at
    /// `latest_ms` or before, if that is given, the longest ago first. Opens no chunk before its oldest row is next.
    pub(crate) fn oldest_first(&self, latest_ms: Option<u64>) -> OldestFirst<'_> {
        OldestFirst {
            list: self,
            latest_ms,
            released: self.released.iter(),
            unopened: self.by_age.iter(),
            next: None,
            opened: BinaryHeap::new(),
        }
    }

    /// As [`PendingList::oldest_first`], without the released rows.
    pub(crate) fn oldest_owned_first(&self, latest_ms: Option<u64>) -> OldestFirst<'_> {
        static NONE: CowMap<u64, EntryId> = CowMap::EMPTY;
        OldestFirst { released: NONE.iter(), ..self.oldest_first(latest_ms) }
    }

    /// The released rows from `place` on, with their places.
    pub(crate) fn released_from(&self, place: u64) -> impl Iterator<Item = (u64, EntryId)> + '_ {
        self.released.iter_from(Start::At(&place)).map(|(place, id)| (*place, *id))
    }

    /// The highest occupied place that is not above `place`.
    pub(crate) fn last_place_up_to(&self, place: u64) -> Option<u64> {
        self.released.floor(&place).map(|(place, _)| *place)
    }

    /// The released rows that have no attempts left.
    pub(crate) fn exhausted(&self) -> u64 {
        self.exhausted
    }

    /// The place of the next row to be given back: behind all others.
    pub(crate) fn next_release(&self) -> u64 {
        self.released.last().map_or(1, |(last, _)| last.saturating_add(1))
    }

    /// The released row at this place.
    pub(crate) fn released_at(&self, place: u64) -> Option<EntryId> {
        self.released.get(&place).copied()
    }

    /// The rows that differ from those in `old`; `None` for one that is gone.
    pub(crate) fn differences<'a>(
        &'a self,
        old: Option<&'a PendingList>,
    ) -> impl Iterator<Item = (EntryId, Option<Nack>)> + Send {
        differences(old.into_iter().flat_map(|old| old.unshared_rows(Some(self))), self.unshared_rows(old))
    }

    /// The rows of the chunks that `other` does not have.
    fn unshared_rows<'a>(&'a self, other: Option<&'a PendingList>) -> impl Iterator<Item = (EntryId, Nack)> {
        let chunks = self.chunks.diff(other.map(|other| &other.chunks)).filter_map(|(other, own)| {
            own.filter(|(_, own)| other.is_none_or(|(_, other)| !Arc::ptr_eq(own, other)))
        });
        chunks.flat_map(|(_, chunk)| chunk.rows.iter())
    }

    /// Rows that were given back.
    pub(crate) fn released(&self) -> u64 {
        self.released.len() as u64
    }

    /// The owner's rows from `id` on, by id.
    pub(crate) fn iter_owned_from(
        &self,
        owner: u32,
        id: EntryId,
    ) -> impl Iterator<Item = (EntryId, Nack)> + '_ {
        let from = self.chunks.floor(&id).map_or(id, |(key, _)| *key);
        let mine = self.by_owner.iter_from(Start::At(&(owner, from)));
        let mine = mine.map(|(key, _)| *key).take_while(move |(number, _)| *number == owner);
        mine.filter_map(|(_, key)| self.chunks.get(&key))
            .flat_map(|chunk| chunk.rows.iter())
            .filter(move |(row, nack)| nack.owner == owner && *row >= id)
    }

    pub(crate) fn iter(&self) -> impl Iterator<Item = (EntryId, Nack)> + '_ {
        self.iter_from(EntryId::MIN)
    }

    pub(crate) fn first(&self) -> Option<EntryId> {
        self.chunks.first().map(|(_, chunk)| chunk.rows.get(0).0)
    }

    pub(crate) fn last(&self) -> Option<EntryId> {
        self.chunks.last().map(|(_, chunk)| chunk.rows.get(chunk.rows.len() - 1).0)
    }

    /// Delivery time of the row delivered longest ago.
    pub(crate) fn oldest_ms(&self) -> Option<u64> {
        self.by_age.first().map(|((oldest, _), ())| *oldest).filter(|oldest| *oldest != NEVER)
    }

    /// Rows with ids below this one. Looks at each chunk there, not at its rows.
    pub(crate) fn count_below(&self, id: EntryId) -> u64 {
        let chunks = self.chunks.iter().take_while(|(key, _)| **key < id);
        chunks.map(|(_, chunk)| chunk.rows.position(id).unwrap_or_else(|at| at) as u64).sum()
    }

    /// How many rows were delivered at each of these times (the latest first) or before. Counts the rows of the `open`
    /// chunks with the oldest ones; the others count as full as chunks are on average, and as old as their oldest row.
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
                    let owned = chunk.rows.iter().filter(|(_, nack)| !nack.is_released());
                    owned.for_each(|(_, nack)| add(nack.delivered_ms, 1));
                }
                None => add(*oldest, self.len / self.chunks.len() as u64),
            }
        }
        counts
    }

    /// Takes all rows of an owner out; answers how many. Works on whole chunks, since there can be millions.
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
            rows.retain(|(_, nack)| nack.owner != owner);
            if !rows.is_empty() {
                self.attach(key, Chunk::new(Rows::from_rows(&rows)));
            }
        }
        before - self.len
    }

    /// Takes the list apart for dropping in slices.
    pub(crate) fn into_debris(self) -> PendingDebris {
        PendingDebris {
            chunks: self.chunks.into_debris(),
            by_owner: self.by_owner.into_debris(),
            by_age: self.by_age.into_debris(),
            released: self.released.into_debris(),
        }
    }

    fn replace(&mut self, key: EntryId, at: usize, id: EntryId, nack: Nack) -> Nack {
        let Some(chunk) = self.chunks.get_mut(&key).map(Arc::make_mut) else { return nack };
        let (_, old) = chunk.rows.get(at);
        chunk.rows.set(at, id, nack);
        let oldest = chunk.oldest_ms;
        chunk.came(nack);
        chunk.went(old);
        let oldest_now = chunk.oldest_ms;
        self.move_age(key, oldest, oldest_now);
        if old.is_released() {
            self.vacate(old.delivered_ms);
        }
        if nack.is_released() {
            self.occupy(nack.delivered_ms, id);
        }
        if old.owner != nack.owner {
            self.count_owner(old.owner, key, -1);
            self.count_owner(nack.owner, key, 1);
        }
        old
    }

    fn insert_into(&mut self, key: EntryId, at: usize, id: EntryId, nack: Nack) {
        let Some(chunk) = self.chunks.get_mut(&key).map(Arc::make_mut) else { return };
        chunk.rows.insert(at, id, nack);
        let oldest = chunk.oldest_ms;
        chunk.came(nack);
        let oldest_now = chunk.oldest_ms;
        if nack.is_released() {
            self.occupy(nack.delivered_ms, id);
        }
        self.len += 1;
        self.move_age(key, oldest, oldest_now);
        self.count_owner(nack.owner, key, 1);
    }

    fn occupy(&mut self, place: u64, id: EntryId) {
        self.exhausted += u64::from(self.released.insert(place, id).is_none() && place >= EXHAUSTED);
    }

    fn vacate(&mut self, place: u64) {
        self.exhausted -= u64::from(self.released.remove(&place).is_some() && place >= EXHAUSTED);
    }

    fn move_age(&mut self, key: EntryId, from: u64, to: u64) {
        if from != to {
            self.by_age.remove(&(from, key));
            self.by_age.insert((to, key), ());
        }
    }

    fn count_owner(&mut self, owner: u32, key: EntryId, change: i32) {
        match self.by_owner.get_mut(&(owner, key)) {
            Some(count) if change < 0 && *count <= 1 => {
                self.by_owner.remove(&(owner, key));
            }
            Some(count) => *count = count.saturating_add_signed(change),
            None => {
                self.by_owner.insert((owner, key), 1);
            }
        }
    }

    /// Puts a chunk in, with its rows in all indices.
    fn attach(&mut self, key: EntryId, chunk: Chunk) {
        self.len += chunk.rows.len() as u64;
        self.by_age.insert((chunk.oldest_ms, key), ());
        for (owner, count) in chunk.owners() {
            self.by_owner.insert((owner, key), count);
        }
        for (id, nack) in chunk.rows.iter().filter(|(_, nack)| chunk.released > 0 && nack.is_released()) {
            self.occupy(nack.delivered_ms, id);
        }
        self.chunks.insert(key, Arc::new(chunk));
    }

    /// Takes a chunk out, with its rows out of all indices.
    fn detach(&mut self, key: EntryId) -> Vec<(EntryId, Nack)> {
        let Some(chunk) = self.chunks.remove(&key) else { return Vec::new() };
        self.len -= chunk.rows.len() as u64;
        self.by_age.remove(&(chunk.oldest_ms, key));
        for owner in chunk.owners().into_keys() {
            self.by_owner.remove(&(owner, key));
        }
        for (_, nack) in chunk.rows.iter().filter(|(_, nack)| chunk.released > 0 && nack.is_released()) {
            self.vacate(nack.delivered_ms);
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
        let after = self.chunks.iter_from(Start::Beyond(&key)).next().and_then(fits);
        let before = self.chunks.iter_back_from(Start::Beyond(&key)).next().and_then(fits);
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

/// A pending list on its way out.
pub(crate) struct PendingDebris {
    chunks: Debris<EntryId, Arc<Chunk>>,
    by_owner: Debris<(u32, EntryId), u32>,
    by_age: Debris<(u64, EntryId), ()>,
    released: Debris<u64, EntryId>,
}

impl PendingDebris {
    /// As [`Debris::drop_slice`].
    pub(crate) fn drop_slice(&mut self, budget: &mut usize) -> bool {
        self.chunks.drop_slice(budget, drop)
            || self.by_owner.drop_slice(budget, drop)
            || self.by_age.drop_slice(budget, drop)
            || self.released.drop_slice(budget, drop)
    }
}

/// See [`PendingList::oldest_first`].
pub(crate) struct OldestFirst<'a> {
    list: &'a PendingList,
    latest_ms: Option<u64>,
    released: Iter<'a, u64, EntryId>,
    unopened: Iter<'a, (u64, EntryId), ()>,
    /// The chunk to open next: its oldest delivery and its key, which is not above any of its ids.
    next: Option<(u64, EntryId)>,
    /// Rows of open chunks: delivery time and id.
    opened: BinaryHeap<Reverse<(u64, EntryId)>>,
}

impl Iterator for OldestFirst<'_> {
    type Item = (EntryId, Nack);

    fn next(&mut self) -> Option<(EntryId, Nack)> {
        if let Some((_, id)) = self.released.next() {
            return Some((*id, self.list.get(*id)?));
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
                    let old = |nack: &Nack| !nack.is_released() && Some(nack.delivered_ms) <= self.latest_ms;
                    let old = rows.filter(|(_, nack)| old(nack));
                    self.opened.extend(old.map(|(id, nack)| Reverse((nack.delivered_ms, id))));
                }
            }
        }
    }
}

#[cfg(test)]
mod tests;
