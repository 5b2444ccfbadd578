//! XACK and RETAIN-UNACKED before [`Rule::QueueLedger`]. An entry counts as finished as soon as no group needs it.

use crate::command::{Key, Refs, Rule, Rules, Settings, Trim, TrimTo, UnackedScan};
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::stream::Stream;
use crate::write::QueueChange;
use alloc::vec::Vec;
use bytes::Bytes;
use core::ops::ControlFlow;
use weir_types::EntryId;

/// The maximum number of entries that one command scans.
const LOOKS_MAX: usize = 2048;

impl Machine {
    /// XACK, after which RETAIN-UNACKED also examines the IDs that were not pending.
    pub(super) fn xack_finishing_all(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        name: &Bytes,
        ids: &[Bytes],
    ) -> Result<Reply, Refusal> {
        let Some(ids) = self.acknowledged_ids(key, name, ids)? else { return Ok(Reply::Int(0)) };
        let count = self.change_group(unit, key, name, |_, group, _| {
            let count = ids.iter().filter(|id| group.withdraw(**id)).count();
            (count as u64, QueueChange::finished(ids))
        });
        Ok(int(count.unwrap_or(0)))
    }

    /// Applies RETAIN-UNACKED, and returns the number of entries removed.
    #[cold]
    pub(crate) fn drop_unneeded_without_ledger(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        acked: &[EntryId],
    ) -> u64 {
        let Some(scan) = self.keyspace.stream(key).ok().flatten().and_then(Stream::unacked) else { return 0 };
        let settings = self.settings;
        self.keyspace
            .change_stream(key, |stream| stream.drop_unneeded(unit, scan, acked, &settings))
            .unwrap_or(0)
    }
}

impl Stream {
    /// Restarts the scan, because entries are about to leave a pending list together with their consumer or group. Later
    /// rules record such entries in the ledger instead.
    pub(crate) fn rescan_without_ledger(&mut self, rules: Rules) {
        if !rules.has(Rule::QueueLedger) && self.unacked().is_some() {
            self.delivery_mut().unacked = Some(UnackedScan::default());
        }
    }

    fn drop_unneeded(
        &mut self,
        unit: &mut Unit,
        scan: UnackedScan,
        acked: &[EntryId],
        settings: &Settings,
    ) -> u64 {
        let reached = self.slowest_cursor().min(self.entries.last_id);
        let pending = self.groups.iter().filter_map(|(_, group)| group.pending().first());
        let first_held = pending.chain(reached.next()).min().unwrap_or(EntryId::MAX);
        let before = self.entries.len;
        if self.entries.len > 0 && self.entries.first_id < first_held {
            let trim = Trim { to: TrimTo::MinId(first_held), approximate: false, limit: None };
            self.trim(unit, &trim, Refs::Keep, settings);
        }
        let is_free = |id: &EntryId| (first_held..=reached).contains(id) && !self.is_held(*id);
        let mut free: Vec<EntryId> = acked.iter().copied().filter(is_free).collect();
        let mut next = UnackedScan { checked: reached, behind: false };
        let mut looks = 0;
        self.entries.walk(scan.checked.next().unwrap_or(EntryId::MAX), reached, |entry| {
            free.extend(Some(entry.id()).filter(is_free));
            looks += 1;
            if looks < LOOKS_MAX {
                return ControlFlow::Continue(());
            }
            next = UnackedScan { checked: entry.id(), behind: true };
            ControlFlow::Break(())
        });
        for id in free {
            self.entries.take_out(id);
        }
        self.delivery_mut().unacked = Some(next);
        before - self.entries.len
    }
}
