//! Finds what a standby lacks when the primary has no clone of the state that it last sent.
//!
//! The two sides compare from coarse to fine. They skip the sections with equal
//! [fingerprints](Slice::fingerprints). The standby lists the other keys in an [inventory](Inventory), and
//! the primary skips those with equal versions. In a stream that differs, it skips the runs of blocks with
//! equal checksums. Everything else is sent in full.
//!
//! Versions prove equality only within one history. Otherwise [digests](Slice::digests) of the contents
//! replace both fingerprints and versions.

use super::diff::{self, Changes};
use super::slice::chunks;
use super::{digest, updates};
use crate::base::SlotSet;
use crate::cold::{BlockRef, Scanner, Unreadable};
use crate::command::Key;
use crate::command::fragment::{Change, Fragment, Header};
use crate::keyspace::{Databases, Keyspace};
use crate::machine::Machine;
use crate::machine::standby::Section;
use crate::machine::transfers::Slice;
use crate::stream::EntryStore;
use crate::values::Item;
use alloc::collections::BTreeMap;
use alloc::{boxed::Box, vec::Vec};
use core::iter::{from_fn, once};
use serde::{Deserialize, Serialize};
use twox_hash::XxHash3_64;
use weir_types::{Database, EntryId, Slot, key_slot};

/// The most blocks under one checksum.
const RUN_BLOCKS_MAX: u64 = 256;
/// The approximate size of a key's summary apart from its name, and of each run.
const SUMMARY_BYTES: usize = 32;
/// A page also ends when this much data has been hashed for it, so that the other side does not wait for long.
const PAGE_DATA_BYTES_MAX: u64 = 256 << 20;

/// What a standby has of one key.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct KeySummary {
    database: Database,
    key: Key,
    /// Its versions or its digest. `None` if the key may be half updated.
    versions: Option<(u64, u64)>,
    /// The sealed blocks of a stream: the first IDs of each run's first and last block, and its checksum.
    runs: Vec<(EntryId, EntryId, u64)>,
}

/// Consecutive keys of an [`Inventory`].
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InventoryPage {
    /// The last key of the previous page.
    after: Option<(Database, Key)>,
    keys: Vec<KeySummary>,
    /// Whether no page follows.
    pub is_last: bool,
}

/// What a standby has of some slots, including what it has staged.
pub struct Inventory {
    keys: Slice,
    staging: BTreeMap<Section, Vec<Key>>,
    identify: Identify,
}

/// Returns a value that identifies a key's state: two keys with the same name are equal if and only if their
/// values match.
type Identify = fn(&Item) -> Option<(u64, u64)>;

const BY_VERSIONS: Identify = |item| Some(versions(item));
const BY_CONTENTS: Identify = |item| Some((digest::of_item(item)?, 0));

impl Machine {
    /// The inventory of `slots`. Take it after opening the feed that will bring the missing changes.
    pub fn inventory(&self, slots: &SlotSet) -> Inventory {
        let mut keys = self.slice(slots);
        let mut staging = self.transfers.standby.as_ref().map(|one| one.staging.clone()).unwrap_or_default();
        staging.retain(|section, _| slots.contains(section.slot));
        for Section { database, slot } in staging.keys() {
            keys.0.copy_section(&self.transfers.staged.0, *database, *slot);
        }
        Inventory { keys, staging, identify: BY_VERSIONS }
    }
}

impl Inventory {
    /// [`Slice::fingerprints`] of the sections in which no key is half updated.
    pub fn fingerprints(&self) -> Vec<(Section, u64)> {
        let mut all = self.keys.fingerprints();
        all.retain(|(section, _)| self.staging.get(section).is_none_or(Vec::is_empty));
        all
    }

    /// Lists the keys with digests instead of versions, for [`Slice::changes_by_contents`].
    #[doc(hidden)]
    pub fn use_contents(&mut self) {
        self.identify = BY_CONTENTS;
    }

    /// Leaves out the sections that the primary has found equal.
    pub fn skip(&mut self, equal: &[Section]) {
        self.keys.remove_sections(equal);
    }

    /// The keys in pages of about `bytes_max`. There is at least one page. Checksums may take long to compute.
    pub fn pages(&self, bytes_max: usize) -> impl Iterator<Item = InventoryPage> + Send + '_ {
        let mut items = self.keys.items_after(None).peekable();
        let (mut after, mut done) = (None, false);
        from_fn(move || {
            let (mut keys, mut bytes, mut data_bytes) = (Vec::new(), 0, 0);
            while bytes < bytes_max.max(1)
                && data_bytes < PAGE_DATA_BYTES_MAX
                && let Some((database, item)) = items.next()
            {
                let summary = self.summary(database, item);
                bytes += summary.key.len() + SUMMARY_BYTES * (1 + summary.runs.len());
                data_bytes += item.stats().memory_bytes;
                keys.push(summary);
            }
            let last = keys.last().map(|last| (last.database, last.key.clone()));
            let is_last = items.peek().is_none();
            let page = InventoryPage { after: core::mem::replace(&mut after, last), keys, is_last };
            (!core::mem::replace(&mut done, is_last)).then_some(page)
        })
    }

    /// Its keys.
    pub fn keys(&self) -> &Slice {
        &self.keys
    }

    /// Returns its keys, so that the caller can free them in the background.
    pub fn into_keys(self) -> Slice {
        self.keys
    }

    fn summary(&self, database: Database, item: &Item) -> KeySummary {
        let key = Key::copy_from_slice(item.key());
        let is_torn = self.staging.get(&Section::of(database, &key)).is_some_and(|torn| torn.contains(&key));
        let runs = item.stream().map(|stream| runs(&stream.entries)).unwrap_or_default();
        KeySummary { database, key, versions: (self.identify)(item).filter(|_| !is_torn), runs }
    }
}

impl Slice {
    /// For each section with keys, a number that changes whenever one of them does.
    pub fn fingerprints(&self) -> Vec<(Section, u64)> {
        let mut all = Vec::new();
        for (database, keys) in self.0.in_use() {
            match database.home_slot() {
                Some(slot) => all.push((Section { database, slot }, keys.fingerprint())),
                None => {
                    all.extend(keys.slot_fingerprints().map(|(slot, sum)| (Section { database, slot }, sum)))
                }
            }
        }
        all
    }

    /// Removes the sections whose fingerprint is in `theirs`, and returns them.
    pub fn skip_equal(&mut self, theirs: &[(Section, u64)]) -> Vec<Section> {
        let theirs = BTreeMap::from_iter(theirs.iter().copied());
        let equal = self.fingerprints().into_iter().filter(|(section, sum)| theirs.get(section) == Some(sum));
        let equal: Vec<_> = equal.map(|(section, _)| section).collect();
        self.remove_sections(&equal);
        equal
    }

    /// The changes that turn the keys in the range of `page` into those of this slice. Without `trusts_versions`, equal
    /// versions do not count as equal contents.
    pub fn changes_from<'a>(
        &'a self,
        page: &'a InventoryPage,
        trusts_versions: bool,
        weight_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send + 'a {
        self.changes_by(if trusts_versions { BY_VERSIONS } else { |_| None }, page, weight_max)
    }

    /// As [`Slice::changes_from`], for an inventory that [uses contents](Inventory::use_contents).
    #[doc(hidden)]
    pub fn changes_by_contents<'a>(
        &'a self,
        page: &'a InventoryPage,
        weight_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send + 'a {
        self.changes_by(BY_CONTENTS, page, weight_max)
    }

    fn changes_by<'a>(
        &'a self,
        identify: Identify,
        page: &'a InventoryPage,
        weight_max: usize,
    ) -> impl Iterator<Item = Result<Vec<Fragment>, Unreadable>> + Send + 'a {
        let end = page.keys.last().filter(|_| !page.is_last).map(|last| position(last.database, &last.key));
        let ours = self
            .items_after(page.after.as_ref())
            .take_while(move |(database, item)| page.is_last || Some(position(*database, item.key())) <= end);
        let (mut ours, mut theirs) = (ours.peekable(), page.keys.iter().peekable());
        let keys = from_fn(move || {
            loop {
                let next = ours.peek().map(|(database, item)| position(*database, item.key()));
                let is_gone =
                    |one: &&KeySummary| next.is_none_or(|next| position(one.database, &one.key) < next);
                if let Some(gone) = theirs.next_if(is_gone) {
                    return Some((
                        (gone.database, &gone.key[..]),
                        Box::new(once(Change::Delete)) as Changes<'a>,
                    ));
                }
                let (database, item) = ours.next()?;
                let known = theirs.next_if(|one| (one.database, &one.key[..]) == (database, item.key()));
                if known.and_then(|known| known.versions).is_none_or(|theirs| identify(item) != Some(theirs))
                {
                    let runs = known.map_or(&[][..], |known| &known.runs);
                    return Some(((database, item.key()), missing(item, runs)));
                }
            }
        });
        chunks(keys, weight_max)
    }

    /// The keys that have changed since their slot had the given version. All keys of other slots count as changed.
    pub fn changed_after(&self, versions: &[(weir_types::SlotRange, u64)]) -> Slice {
        self.changed_or_swapped_after(versions, &[])
    }

    /// As [`Slice::changed_after`]. All keys of a database count as changed at the version of its last
    /// [swap](Machine::swaps).
    #[doc(hidden)]
    pub fn changed_or_swapped_after(
        &self,
        versions: &[(weir_types::SlotRange, u64)],
        swaps: &[(Database, u64)],
    ) -> Slice {
        let mut changed = Slice::default();
        for (database, item) in self.items_after(None) {
            let slot = database.slot_of(item.key());
            let (key_version, stream_version) = self::versions(item);
            let sent = versions.iter().find(|(range, _)| range.contains(slot));
            let swap_version =
                swaps.iter().find(|(swapped, _)| *swapped == database).map_or(0, |(_, at)| *at);
            if sent.is_none_or(|(_, version)| key_version.max(stream_version).max(swap_version) > *version) {
                changed.0.change(database, |keys| keys.put_item(item.clone()));
            }
        }
        changed
    }

    /// A copy with only these sections.
    #[doc(hidden)]
    pub fn only_sections(&self, sections: impl Iterator<Item = Section>) -> Slice {
        let mut copy = Slice::default();
        sections.for_each(|section| copy.0.copy_section(&self.0, section.database, section.slot));
        copy
    }

    /// Leaves these sections out.
    #[doc(hidden)]
    pub fn remove_sections(&mut self, sections: &[Section]) {
        let none = Databases::default();
        sections.iter().for_each(|section| self.0.copy_section(&none, section.database, section.slot));
    }

    /// In order of [`position`].
    pub(super) fn items_after<'a>(
        &'a self,
        after: Option<&'a (Database, Key)>,
    ) -> impl Iterator<Item = (Database, &'a Item)> + Send + 'a {
        let databases =
            self.0.in_use().filter(move |(database, _)| after.is_none_or(|(at, _)| database >= at));
        databases.flat_map(move |(database, keys): (Database, &'a Keyspace)| {
            let after = after.filter(|(at, _)| *at == database).map(|(_, key)| &key[..]);
            keys.items_after(after).map(move |item| (database, item))
        })
    }
}

fn position(database: Database, key: &[u8]) -> (Database, Slot, &[u8]) {
    (database, key_slot(key), key)
}

fn versions(item: &Item) -> (u64, u64) {
    (item.version(), item.stream().map_or(0, |stream| stream.version))
}

/// All of `item`, except for the blocks that the standby has in `runs`.
fn missing<'a>(item: &'a Item, runs: &[(EntryId, EntryId, u64)]) -> Changes<'a> {
    let Some(stream) = item.stream() else { return updates::item(None, item) };
    let (mut kept, mut continues) = (Vec::<(EntryId, EntryId)>::new(), false);
    for &(first, last, sum) in runs {
        // After an equal run, continue directly after it. A kept range must not include a block that lies
        // between two runs, or one that starts at another ID on the standby.
        let from = kept.last().filter(|_| continues).and_then(|(_, before)| before.next()).unwrap_or(first);
        let blocks = sealed_from(&stream.entries, from).take_while(|block| block.first() <= last);
        let is_equal = checksum(blocks) == Some(sum);
        match kept.last_mut().filter(|_| continues && is_equal) {
            Some((_, end)) => *end = last,
            None => kept.extend(is_equal.then_some((first, last))),
        }
        continues = is_equal;
    }
    if kept.is_empty() {
        return updates::item(None, item);
    }
    let header = Header { deadline_ms: item.deadline_ms(), version: item.version() };
    let start = [Change::KeepBlocks(kept.clone()), Change::Header(header)];
    let is_missing = move |first| !crate::stream::is_within(&kept, first);
    Box::new(start.into_iter().chain(diff::stream_with_blocks(stream, is_missing)))
}

fn sealed_from(entries: &EntryStore, from: EntryId) -> impl Iterator<Item = BlockRef<'_>> {
    let open = entries.open.as_ref().map(|open| open.first);
    entries.blocks_from(from).filter(move |block| block.first() >= from && Some(block.first()) != open)
}

/// Splits a stream's sealed blocks into runs with checksums. A stream of n blocks gets about √n runs, which
/// balances the size of the list against the number of blocks that are resent after one change.
fn runs(entries: &EntryStore) -> Vec<(EntryId, EntryId, u64)> {
    let length = entries.blocks().isqrt().clamp(1, RUN_BLOCKS_MAX) as usize;
    let mut blocks = sealed_from(entries, EntryId::MIN);
    let runs = from_fn(|| {
        let run: Vec<_> = blocks.by_ref().take(length).collect();
        let (first, last) = (run.first()?.first(), run.last()?.first());
        Some(checksum(run.into_iter()).map(|sum| (first, last, sum)))
    });
    runs.flatten().collect()
}

/// `None` if a block is unreadable.
fn checksum<'a>(mut blocks: impl Iterator<Item = BlockRef<'a>>) -> Option<u64> {
    let (mut bytes, mut scanner) = (Vec::new(), Scanner::default());
    blocks.try_fold(0, |sum, block| {
        bytes.clear();
        block.put_fingerprint(&mut scanner, &mut bytes)?;
        Some(XxHash3_64::oneshot_with_seed(sum, &bytes))
    })
}
