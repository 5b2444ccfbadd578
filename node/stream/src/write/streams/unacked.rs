//! Implements RETAIN-UNACKED, which removes an entry once some group has finished it and no group still needs it.
//!
//! A scan finds those entries. Its position is stored in the stream, so each command continues where the last
//! stopped.

use super::queue_change::QueueChange;
use crate::command::{Key, Refs, Rule, Rules, Settings, Trim, TrimTo, UnackedScan};
use crate::machine::{Machine, Unit};
use crate::reply::Reply;
use crate::stream::{IdRange, Stream, ids_after};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// The maximum number of entries that one command scans. The leader's background sweeps scan the rest.
const LOOKS_MAX: usize = 2048;

impl Stream {
    /// Records the entries in `acked` as finished, and continues the scan. Returns the number of entries removed.
    ///
    /// The scan visits only finished entries, so its cost does not depend on how many entries are still pending or
    /// were skipped.
    pub(super) fn drop_finished(
        &mut self,
        unit: &mut Unit,
        acked: &[EntryId],
        settings: &Settings,
        rules: Rules,
    ) -> u64 {
        let Some(scan) = self.unacked() else {
            acked.iter().for_each(|id| self.finish((*id, *id), rules));
            return 0;
        };
        let (before, reached) = (self.entries.len, self.slowest_cursor().min(self.entries.last_id));
        let (held, mut free): (Vec<_>, Vec<_>) = acked.iter().partition(|id| self.is_held(**id));
        held.into_iter().for_each(|id| self.finish((id, id), rules));
        if let Some(last) = self.free_front(reached) {
            self.trim_through(unit, last, settings);
        }
        let next = self.find_finished(ids_after(scan.checked, reached), &mut free);
        self.delivery_mut().unacked =
            Some(next.map_or(UnackedScan { checked: reached, behind: false }, |checked| UnackedScan {
                checked,
                behind: true,
            }));
        free.sort_unstable();
        self.entries.take_out_all(&free);
        self.prune_ledger(&free);
        self.post_deletions(&free);
        before - self.entries.len
    }

    /// If the stream starts with entries that can all be removed, returns the last ID of that prefix. `reached` is
    /// the highest ID that every group has read.
    fn free_front(&self, reached: EntryId) -> Option<EntryId> {
        let first = self.entries.first_id;
        let (_, last) =
            self.ledger()?.finished.within((first, reached)).next().filter(|run| run.0 == first)?;
        let last = self.next_pending(first).map_or(Some(last), EntryId::prev)?.min(last);
        (first <= last).then_some(last)
    }

    fn trim_through(&mut self, unit: &mut Unit, last: EntryId, settings: &Settings) {
        let to = last.next().map_or(TrimTo::MaxLen(0), TrimTo::MinId);
        self.trim(unit, &Trim { to, approximate: false, limit: None }, Refs::Keep, settings);
    }

    /// Adds to `free` the finished entries in `range` that no group needs. If it stops early at [`LOOKS_MAX`],
    /// returns the last ID that it examined.
    fn find_finished(&self, range: IdRange, free: &mut Vec<EntryId>) -> Option<EntryId> {
        let (mut looks, mut stop) = (0, None);
        self.ledger()?.finished.within(range).find_map(|(first, last)| {
            self.entries.walk(first, last, |entry| {
                free.extend(Some(entry.id()).filter(|id| !self.is_held(*id)));
                looks += 1;
                stop = (looks == LOOKS_MAX).then(|| entry.id());
                if stop.is_some() { ControlFlow::Break(()) } else { ControlFlow::Continue(()) }
            });
            stop
        })
    }
}

impl Machine {
    /// Turns RETAIN-UNACKED on or off for a stream.
    pub(crate) fn retain_unacked(&mut self, unit: &mut Unit, key: &Key, enabled: bool) -> Reply {
        let has_ledger = self.rules.has(Rule::QueueLedger);
        self.change_queue(unit, key, |stream, _| {
            if has_ledger {
                stream.switch_ledger(enabled);
            }
            stream.delivery_mut().unacked = enabled.then(UnackedScan::default);
            stream.expect_filtered();
            ((), QueueChange::GROUPS)
        });
        Reply::Ok
    }
}
