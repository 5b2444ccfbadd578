//! Finds the entries that a trim with ACKED removes. Each held entry is passed once, not once per trim.

use super::before;
use crate::command::{Trim, TrimTo};
use crate::containers::CowMap;
use crate::stream::{Stream, ids_after};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// One trim examines this many entries divided by the number of groups, but at least [`LOOKS_MIN`].
const LOOKUPS_MAX: usize = 131_072;
const LOOKS_MIN: usize = 16_384;
/// Fewer held entries are not worth a stored position.
const HELD_MIN: usize = 32;
/// With more freed entries, the scan moves back instead.
const FREED_MAX: usize = 16_384;

/// Invariant: some group holds each entry up to `checked` that is not in `freed`.
#[derive(Clone, Default)]
pub(super) struct TrimScan {
    checked: EntryId,
    freed: CowMap<EntryId, ()>,
}

pub(super) type Record = (EntryId, Vec<EntryId>);

impl TrimScan {
    pub(super) fn memory_bytes(&self) -> u64 {
        const FREED: u64 = 24;
        self.freed.len() as u64 * FREED
    }

    pub(super) fn record(&self) -> Record {
        (self.checked, self.freed.iter().map(|(id, ())| *id).collect())
    }

    pub(super) fn restore((checked, freed): Record) -> TrimScan {
        let mut scan = TrimScan { checked, ..TrimScan::default() };
        freed.into_iter().for_each(|id| scan.add_freed(id));
        scan
    }

    pub(super) fn rewind(&mut self, first: EntryId) {
        self.checked = self.checked.min(before(first));
        while let Some((&id, ())) = self.freed.last().filter(|(id, ())| **id >= first) {
            self.freed.remove(&id);
        }
    }

    fn add_freed(&mut self, id: EntryId) {
        if id <= self.checked {
            self.freed.insert(id, ());
        }
        if let Some((&last, ())) = self.freed.last().filter(|_| self.freed.len() > FREED_MAX) {
            self.rewind(last);
        }
    }
}

impl Trim {
    fn covers(&self, id: EntryId) -> bool {
        !matches!(self.to, TrimTo::MinId(min) if id >= min)
    }
}

impl Stream {
    fn take_trim_scan(&mut self) -> Option<TrimScan> {
        self.scans_mut()?.trim.take()
    }

    fn is_trimmable(&self, id: EntryId) -> bool {
        !self.is_held(id) && self.entries.has(id)
    }

    /// Records the entries that were finished after a trim had passed them.
    pub(super) fn note_trimmable(&mut self, acked: &[EntryId]) {
        let scan = self.take_trim_scan();
        let Some(mut scan) = scan.filter(|scan| !self.entries.has_trimmed(scan.checked)) else { return };
        for &id in acked {
            if id <= scan.checked && self.is_trimmable(id) {
                scan.add_freed(id);
            }
        }
        self.delivery_mut().scans.trim = Some(scan);
    }

    /// Returns up to `most` of the oldest entries that the trim covers and that no group holds, in ascending order. The
    /// caller must remove them.
    pub(crate) fn take_trimmable(&mut self, trim: &Trim, most: u64) -> Vec<EntryId> {
        let (stored, mut free) = (self.take_trim_scan(), Vec::new());
        let (was_stored, mut scan) = (stored.is_some(), stored.unwrap_or_default());
        while (free.len() as u64) < most
            && let Some((&id, ())) = scan.freed.first().filter(|(id, ())| trim.covers(**id))
        {
            scan.freed.remove(&id);
            free.extend(self.is_trimmable(id).then_some(id));
        }
        let held = self.scan_for_trim(trim, most, &mut scan.checked, &mut free);
        if was_stored || held >= HELD_MIN {
            self.delivery_mut().scans.trim = Some(scan);
        }
        free
    }

    /// Moves the scan over all held entries that come next, so that the following trim removes an entry if it can.
    /// It merges sorted lists, which is much cheaper than the trim's search for each entry.
    pub(crate) fn pass_held(&mut self, trim: &Trim) {
        // A trim that stops at its limit without a result has stored its position.
        let Some(mut scan) = self.take_trim_scan() else { return };
        let (first, last) = ids_after(scan.checked, self.slowest_cursor());
        let mut groups = self.held_from((first.max(self.entries.first_id), last));
        self.entries.walk(first, last, |entry| {
            let id = entry.id();
            let holder = groups.iter_mut().position(|group| group.needs(id));
            let Some(holder) = holder.filter(|_| trim.covers(id)) else { return ControlFlow::Break(()) };
            // The same group probably holds the next entry too.
            groups.swap(0, holder);
            scan.checked = id;
            ControlFlow::Continue(())
        });
        drop(groups);
        self.delivery_mut().scans.trim = Some(scan);
    }

    /// Advances `checked`, adds to `free`, and returns the number of held entries passed. An approximate trim enters
    /// only the blocks that it covers whole.
    fn scan_for_trim(&self, trim: &Trim, most: u64, checked: &mut EntryId, free: &mut Vec<EntryId>) -> usize {
        let looks_max = (LOOKUPS_MAX / self.groups.len().max(1)).max(LOOKS_MIN);
        let (start, reached, mut held) = (*checked, self.slowest_cursor(), 0);
        if start >= reached || free.len() as u64 >= most {
            return held;
        }
        for block in self.entries.blocks_from(start).filter(|block| block.last() > start) {
            let is_whole = || match trim.to {
                TrimTo::MaxLen(max) => {
                    self.entries.len.saturating_sub(free.len() as u64 + block.live()) >= max
                }
                TrimTo::MinId(min) => block.last() < min,
            };
            if trim.approximate && !is_whole() {
                break;
            }
            for id in block.entries().map(|entry| entry.id()).filter(|id| *id > start) {
                if !trim.covers(id)
                    || id > reached
                    || held + free.len() >= looks_max
                    || free.len() as u64 >= most
                {
                    return held;
                }
                match self.is_held(id) {
                    true => held += 1,
                    false => free.push(id),
                }
                *checked = id;
            }
        }
        held
    }
}
