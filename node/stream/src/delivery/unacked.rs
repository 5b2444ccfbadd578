//! RETAIN-UNACKED: drops the entries that every group has finished with.

use crate::machine::Machine;
use crate::stream::Stream;
use crate::unit::Unit;
use crate::{EntryId, EventClass, Key, Refs, Reply, Settings, Trim, TrimTo};
use alloc::vec::Vec;
use core::ops::ControlFlow;
use serde::{Deserialize, Serialize};

/// The entries that one command examines. The leader's sweeps examine the rest.
const LOOKS_MAX: usize = 2048;

/// How far a stream was searched for entries to drop. The order of fields is part of format level 6.
///
/// An entry up to `checked` that is still there is pending in some group, and its acknowledgement drops it.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct UnackedScan {
    /// The last entry that was examined.
    pub checked: EntryId,
    /// Whether all cursors have passed entries after `checked`.
    pub behind: bool,
}

impl Stream {
    /// Starts the search again, after entries have left a pending list without being named.
    pub(crate) fn rescan_unacked(&mut self) {
        if self.unacked().is_some() {
            self.delivery_mut().unacked = Some(UnackedScan::default());
        }
    }

    /// Continues the search, and drops those of `acked` that no group holds. Returns the number of entries dropped.
    pub(super) fn drop_finished(&mut self, unit: &mut Unit, acked: &[EntryId], settings: &Settings) -> u64 {
        let Some(scan) = self.unacked() else { return 0 };
        let cursors = self.groups.iter().map(|(_, group)| group.last_delivered_id);
        let reached = cursors.min().unwrap_or(EntryId::MIN).min(self.entries.last_id);
        let pending = self.groups.iter().filter_map(|(_, group)| group.pending.first());
        let first_held = pending.chain(reached.next()).min().unwrap_or(EntryId::MAX);
        let before = self.entries.len;
        if self.entries.len > 0 && self.entries.first_id < first_held {
            let trim = Trim { to: TrimTo::MinId(first_held), approximate: false, limit: None };
            self.trim(unit, &trim, Refs::Keep, settings);
        }
        let is_free = |id: &EntryId| (first_held..=reached).contains(id) && !self.is_held(*id);
        let mut free: Vec<EntryId> = acked.iter().copied().filter(is_free).collect();
        let (mut next, mut looks) = (UnackedScan { checked: reached, behind: false }, 0);
        self.entries.walk(scan.checked.next().unwrap_or(EntryId::MAX), reached, |entry| {
            free.extend(Some(entry.id()).filter(is_free));
            looks += 1;
            if looks < LOOKS_MAX {
                return ControlFlow::Continue(());
            }
            next = UnackedScan { checked: entry.id(), behind: true };
            ControlFlow::Break(())
        });
        free.into_iter().for_each(|id| _ = self.entries.take_out(id));
        self.delivery_mut().unacked = Some(next);
        before - self.entries.len
    }
}

impl Machine {
    pub(super) fn retain_unacked(&mut self, unit: &mut Unit, key: &Key, enabled: bool) -> Reply {
        self.keyspace.change_stream(key, |stream| {
            stream.delivery_mut().unacked = enabled.then(UnackedScan::default);
        });
        self.settle_groups(unit, key, &[]);
        Reply::Ok
    }

    /// Ends a command that may have moved a cursor or shortened a pending list: wakes readers that wait for room under
    /// MAXPENDING, and applies RETAIN-UNACKED. `acked` has left a pending list.
    pub(crate) fn settle_groups(&mut self, unit: &mut Unit, key: &Key, acked: &[EntryId]) {
        let stream = self.keyspace.stream(key).ok().flatten();
        let Some(delivery) = stream.and_then(|stream| stream.delivery.as_deref()) else { return };
        if delivery.groups.bounded > 0 {
            unit.wake(key);
        }
        let settings = self.settings;
        if delivery.unacked.is_some()
            && self.keyspace.change_stream(key, |stream| stream.drop_finished(unit, acked, &settings))
                > Some(0)
        {
            unit.event(EventClass::Stream, "xtrim", key);
        }
    }
}
