//! The changes that a primary sends to its standby, round after round.
//!
//! They are those of a slot migration, except that a large string or an open block is not sent whole for a small change.

use super::diff::{self, Changes};
use super::slice::chunks;
use crate::base::SlotSet;
use crate::cold::{BlockRef, Unreadable};
use crate::command::fragment::{Change, EntryBlock, Fragment, Header, Initial};
use crate::keyspace::Keyspace;
use crate::machine::Machine;
use crate::machine::transfers::Slice;
use crate::stream::Stream;
use crate::values::{Item, StringValue, Value};
use alloc::{boxed::Box, vec::Vec};
use bytes::Bytes;
use core::iter::once;
use weir_types::Database;

/// Large strings are compared in pages of this many bytes.
const PAGE_BYTES: usize = 256;

impl Machine {
    /// The keys of all slots, for [`Slice::updates_since`]. O(1).
    pub fn served(&self) -> Slice {
        Slice(self.keyspace.clone())
    }
}

impl Slice {
    /// As [`Slice::changes_since`], for `slots` alone and for a standby. Needs format level 7.
    pub fn updates_since<'a>(
        &'a self,
        older: &'a Slice,
        slots: &'a SlotSet,
        weight_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send + 'a {
        let keys = Database::all().flat_map(move |database| {
            let keys = |slice: &'a Slice| slice.0.database(database).unwrap_or_else(|| Keyspace::empty());
            keys(self).diff(Some(keys(older))).filter_map(move |(old, new)| {
                let key = new.or(old)?.key();
                let unchanged = old.zip(new).is_some_and(|(old, new)| old.is_shared_with(new));
                (!unchanged && slots.contains(database.slot_of(key))).then(|| {
                    let changes = new.map(|new| item(old, new));
                    ((database, key), changes.unwrap_or_else(|| Box::new(once(Change::Delete))))
                })
            })
        });
        chunks(keys, weight_max)
    }
}

pub(super) fn item<'a>(old: Option<&'a Item>, new: &'a Item) -> Changes<'a> {
    let header = Header { deadline_ms: new.deadline_ms(), version: new.version() };
    match (old.and_then(Item::large_value), new.large_value()) {
        (Some(Value::String(old)), Some(Value::String(new))) => {
            Box::new(once(Change::Header(header)).chain(pages(Some(old), new)))
        }
        (_, Some(Value::String(new))) => {
            Box::new(once(Change::Create(header, Initial::String(Bytes::new()))).chain(pages(None, new)))
        }
        (Some(Value::Stream(before)), Some(Value::Stream(after))) => {
            extend_open_block(diff::item(old, new), before, after)
        }
        _ => diff::item(old, new),
    }
}

/// The pages in which `new` differs from `old`.
fn pages<'a>(old: Option<&'a StringValue>, new: &'a StringValue) -> impl Iterator<Item = Change> + Send + 'a {
    let len = new.len() as u64;
    let compared = if old.is_some_and(|old| old.is_shared_with(new)) { 0 } else { new.len() };
    let old = old.map(StringValue::view).unwrap_or_default();
    let changed = (0..compared).step_by(PAGE_BYTES).filter_map(move |at| {
        let page = at..new.len().min(at + PAGE_BYTES);
        let differs = page.end > old.len() || old.range(page.clone()) != new.view().range(page.clone());
        differs.then(|| (at as u64, new.slice(page)))
    });
    let cut = (new.len() < old.len()).then_some(Change::Pages { len, pages: Vec::new() });
    cut.into_iter().chain(diff::grouped(
        changed,
        |(_, page)| page.len(),
        move |pages| Change::Pages { len, pages },
    ))
}

/// Sends only the new entries of the block that was open, if nothing else in it has changed.
fn extend_open_block<'a>(changes: Changes<'a>, old: &'a Stream, new: &'a Stream) -> Changes<'a> {
    let Some(open) = old.entries.open.as_deref().filter(|open| {
        matches!(new.entries.blocks_from(open.first).next(),
            Some(BlockRef::Resident(now)) if now.first == open.first && now.bytes.starts_with(&open.bytes))
    }) else {
        return changes;
    };
    Box::new(changes.filter_map(move |change| match change {
        Change::RemoveBlocks(mut firsts) => {
            firsts.retain(|first| *first != open.first);
            (!firsts.is_empty()).then_some(Change::RemoveBlocks(firsts))
        }
        Change::Block(block) if block.first == open.first && block != EntryBlock::UNREADABLE => {
            Some(Change::ExtendBlock(EntryBlock { bytes: block.bytes.slice(open.bytes.len()..), ..block }))
        }
        other => Some(other),
    }))
}
