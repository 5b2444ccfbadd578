//! Replies that refer to cold entries, and their completion outside apply.

use super::entries::{DEFERRED, put_strings};
use super::jobs::{JobHead, job_maps};
use super::{Entries, Reply, bulk};
use crate::base::varint;
use crate::cold::{Access, Extent, Load, Mark, Scanner, Unreadable};
use crate::containers::{Block, Start};
use crate::rdb::Dump;
use crate::stream::EntryStore;
use crate::values::Value;
use alloc::{sync::Arc, vec, vec::Vec};
use bytes::Bytes;
use core::fmt;
use weir_types::EntryId;

/// The bounds on how many extents are read ahead for a sequential reader. Within them, it is as many as its reply
/// uses.
const AHEAD_MIN: usize = 8;
const AHEAD_MAX: usize = 32;

/// The entries of a list whose fields are still missing.
#[derive(Clone, Default)]
pub(crate) struct Deferred {
    extents: Vec<Arc<Extent>>,
    gaps: Vec<Gap>,
    /// The number of bytes that [`Reply::fill`] will add to the list.
    pub(crate) bytes: usize,
    /// The largest number of bytes that it will add to one entry.
    pub(crate) largest_bytes: usize,
    /// Whether the list includes the last entry of an extent.
    reaches_an_end: bool,
    /// Whether the list comes from a walk over the stream, whose reader probably wants the adjacent entries next.
    is_scan: bool,
    ahead: Vec<Arc<Extent>>,
    shape: Shape,
}

/// The reply that a list becomes once it is filled.
#[derive(Clone, Default)]
enum Shape {
    #[default]
    List,
    /// Its only entry, as in XINFO STREAM.
    Single,
    /// The reply of XTAKE.
    Jobs(Vec<Option<JobHead>>),
    /// The value of its only entry, which is from the detail store of job records.
    Value,
    /// The strings that are packed in that value.
    Strings,
}

#[derive(Clone, Copy, PartialEq)]
struct Gap {
    /// The offset of the placeholder in the list.
    at: usize,
    extent: u32,
    /// The offset of the block in the payload, and of the entry in the block.
    block: u32,
    entry: u32,
}

impl Deferred {
    pub(crate) fn append(&mut self, more: Deferred, offset: usize) {
        let extents = self.extents.len() as u32;
        let moved = |gap: &Gap| Gap { at: gap.at + offset, extent: gap.extent + extents, ..*gap };
        self.gaps.extend(more.gaps.iter().map(moved));
        self.extents.extend(more.extents);
        (self.bytes, self.ahead) = (self.bytes + more.bytes, more.ahead);
        self.largest_bytes = self.largest_bytes.max(more.largest_bytes);
        self.is_scan |= more.is_scan;
    }

    /// Follows a reordering of the list. `moved` maps an offset in the old list to the offset in the new one.
    pub(super) fn reorder(&mut self, moved: impl Fn(usize) -> usize) {
        self.gaps.iter_mut().for_each(|gap| gap.at = moved(gap.at));
        self.gaps.sort_unstable_by_key(|gap| gap.at);
    }

    fn extent_of(&self, gap: &Gap) -> &Arc<Extent> {
        &self.extents[gap.extent as usize]
    }
}

impl Entries {
    pub(crate) fn push_cold(&mut self, extent: &Arc<Extent>, block: usize, mark: &Mark) {
        self.head(mark.id);
        let (bytes, deferred) = (self.bytes.make_mut(), self.deferred.get_or_insert_default());
        if !deferred.extents.last().is_some_and(|last| Arc::ptr_eq(last, extent)) {
            deferred.reaches_an_end |= !deferred.extents.is_empty();
            deferred.extents.push(extent.clone());
        }
        deferred.reaches_an_end |= mark.id == extent.last;
        let extent = deferred.extents.len() as u32 - 1;
        deferred.gaps.push(Gap { at: bytes.len(), extent, block: block as u32, entry: mark.at as u32 });
        bytes.extend_from_slice(&DEFERRED.to_le_bytes());
        let missing = mark.strings_len + 2 * mark.fields * size_of::<u32>();
        (deferred.bytes, deferred.largest_bytes) =
            (deferred.bytes + missing, deferred.largest_bytes.max(missing));
    }

    /// Records that the list comes from a walk over the stream, so that its extents are read and cached whole.
    pub(crate) fn mark_as_scan(&mut self) {
        if let Some(deferred) = &mut self.deferred {
            deferred.is_scan = true;
        }
    }

    /// Records which extents to read ahead after a forward read of `entries`. There are none unless the read has
    /// reached the end of an extent.
    pub(crate) fn read_ahead(&mut self, entries: &EntryStore) {
        self.mark_as_scan();
        let Some(deferred) = self.deferred.as_deref_mut().filter(|deferred| deferred.reaches_an_end) else {
            return;
        };
        let Some(last) = deferred.extents.last() else { return };
        let following = entries.sealed.iter_from(Start::Beyond(&last.first));
        let count = deferred.extents.len().clamp(AHEAD_MIN, AHEAD_MAX);
        deferred.ahead = following.take(count).filter_map(|(_, piece)| piece.extent().cloned()).collect();
    }

    /// The only entry as `[id, [field, value, ...]]`, now or once the reply is filled.
    pub(crate) fn into_single(mut self) -> Reply {
        if let Some(deferred) = &mut self.deferred {
            deferred.shape = Shape::Single;
            return Reply::Entries(self);
        }
        let Some(entry) = self.iter().next() else { return Reply::NilBulk };
        let strings = entry.fields.into_iter().flatten().map(|s| Reply::Bulk(Bytes::copy_from_slice(s)));
        Reply::Array(vec![Reply::Id(entry.id), Reply::Array(strings.collect())])
    }

    /// The value of the only entry, or the strings that are packed in it, now or once the reply is filled.
    pub(crate) fn into_value(mut self, is_packed: bool) -> Reply {
        if let Some(deferred) = &mut self.deferred {
            deferred.shape = if is_packed { Shape::Strings } else { Shape::Value };
            return Reply::Entries(self);
        }
        match self.iter().next().and_then(|entry| entry.fields?.nth(1)) {
            Some(value) if is_packed => Reply::Array(varint::strings(value).map(bulk).collect()),
            value => value.map_or(Reply::NilBulk, bulk),
        }
    }

    /// The entries as the reply of XTAKE, now or once the reply is filled.
    pub(crate) fn into_jobs(mut self, head: impl Fn(EntryId) -> Option<JobHead>) -> Reply {
        let heads = self.walk(true).map(|entry| head(entry.id)).collect();
        let Some(deferred) = &mut self.deferred else { return job_maps(self, heads) };
        deferred.shape = Shape::Jobs(heads);
        Reply::Entries(self)
    }

    /// With `block_access`, it reads single blocks of the extents of which it needs only a few entries.
    fn fill(&mut self, load: Load<'_>, block_access: Option<Access>) -> Result<(), Unreadable> {
        let Some(deferred) = &mut self.deferred else { return Ok(()) };
        deferred.ahead.drain(..).for_each(|extent| extent.payload().clone().prefetch());
        let (mut out, mut copied) = (Vec::new(), 0);
        let mut scanner = Scanner::default();
        for gaps in deferred.gaps.chunk_by(|a, b| Arc::ptr_eq(deferred.extent_of(a), deferred.extent_of(b))) {
            let extent = deferred.extent_of(&gaps[0]);
            let is_sparse = !deferred.is_scan && gaps.len() < extent.live as usize / 2;
            let block_access = block_access.filter(|_| is_sparse);
            let mut whole = block_access.and_then(|_| extent.read(Access::Cached));
            for gaps in gaps.chunk_by(|a, b| a.block == b.block) {
                let offset = gaps[0].block as usize;
                let single = block_access
                    .filter(|_| whole.is_none())
                    .and_then(|access| extent.read_block(offset, access));
                let block = match &single {
                    Some(block) => &block[..],
                    None => {
                        whole = whole.or_else(|| scanner.read_with(extent, load));
                        whole.as_ref().and_then(|payload| payload.get(offset..)).ok_or(Unreadable)?
                    }
                };
                out.reserve_exact(self.bytes.len() + deferred.bytes - out.len());
                for gap in gaps {
                    out.extend_from_slice(&self.bytes[copied..gap.at]);
                    put_strings(&mut out, Block::strings_at(block, gap.entry as usize).ok_or(Unreadable)?);
                    copied = gap.at + size_of_val(&DEFERRED);
                }
            }
        }
        out.extend_from_slice(&self.bytes[copied..]);
        (*self.bytes.make_mut(), self.deferred) = (out, None);
        Ok(())
    }
}

impl Reply {
    /// Whether it refers to cold entries. Such a reply must be completed with [`Reply::fill`] before it is read or sent.
    pub fn is_cold(&self) -> bool {
        match self {
            Reply::Entries(list) => list.deferred.is_some(),
            Reply::Streams(streams) => streams.iter().any(|(_, list)| list.deferred.is_some()),
            Reply::Dump(dump) => matches!(&dump.0, Value::Stream(stream) if stream.entries.cold.blocks > 0),
            Reply::Array(items) => items.iter().any(Reply::is_cold),
            Reply::Map(pairs) => pairs.iter().any(|(_, value)| value.is_cold()),
            _ => false,
        }
    }

    /// The extents that [`Reply::fill`] reads. One may occur several times.
    pub fn cold_extents(&self) -> Vec<Arc<Extent>> {
        let of_list =
            |list: &Entries| list.deferred.iter().flat_map(|all| all.extents.clone()).collect::<Vec<_>>();
        match self {
            Reply::Entries(list) => of_list(list),
            Reply::Streams(streams) => streams.iter().flat_map(|(_, list)| of_list(list)).collect(),
            Reply::Dump(Dump(Value::Stream(stream))) => stream.entries.extents().cloned().collect(),
            Reply::Array(items) => items.iter().flat_map(Reply::cold_extents).collect(),
            Reply::Map(pairs) => pairs.iter().flat_map(|(_, value)| value.cold_extents()).collect(),
            _ => Vec::new(),
        }
    }

    /// Copies the cold entries into the reply, and starts the read-ahead for a sequential reader.
    ///
    /// # Errors
    /// `load` did not provide a payload. The call can be repeated.
    pub fn fill(&mut self, load: Load<'_>) -> Result<(), Unreadable> {
        self.fill_with(load, None)
    }

    /// Like [`Reply::fill`] from the extents' own payloads, but reads only the blocks of entries that are far apart.
    ///
    /// # Errors
    /// A payload is unreadable, or `access` does not allow reading it. The call can be repeated.
    #[doc(hidden)]
    pub fn read_cold(&mut self, access: Access) -> Result<(), Unreadable> {
        self.fill_with(&mut |extent| extent.read(access), Some(access))
    }

    fn fill_with(&mut self, load: Load<'_>, block_access: Option<Access>) -> Result<(), Unreadable> {
        match self {
            Reply::Entries(list) => {
                let shape = list.deferred.as_ref().map(|deferred| deferred.shape.clone());
                list.fill(load, block_access)?;
                match shape.unwrap_or_default() {
                    Shape::List => {}
                    Shape::Single => *self = core::mem::take(list).into_single(),
                    Shape::Value => *self = core::mem::take(list).into_value(false),
                    Shape::Strings => *self = core::mem::take(list).into_value(true),
                    Shape::Jobs(heads) => *self = job_maps(core::mem::take(list), heads),
                }
            }
            Reply::Streams(streams) => {
                streams.iter_mut().try_for_each(|(_, list)| list.fill(load, block_access))?
            }
            Reply::Array(items) => {
                items.iter_mut().try_for_each(|item| item.fill_with(load, block_access))?
            }
            Reply::Map(pairs) => {
                pairs.iter_mut().try_for_each(|(_, value)| value.fill_with(load, block_access))?
            }
            other => {
                if let (true, Reply::Dump(dump)) = (other.is_cold(), &*other) {
                    *other = Reply::Bulk(dump.payload_with(load)?.into());
                }
            }
        }
        Ok(())
    }
}

impl PartialEq for Deferred {
    fn eq(&self, other: &Self) -> bool {
        self.gaps == other.gaps
            && self.extents.iter().map(Arc::as_ptr).eq(other.extents.iter().map(Arc::as_ptr))
    }
}

impl fmt::Debug for Deferred {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Deferred({} entries)", self.gaps.len())
    }
}
