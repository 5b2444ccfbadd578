//! XNACK: releases pending entries, so that any consumer can claim them. In a group with a policy, it schedules their
//! retry.

use crate::command::{NackMode, Xnack};
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::stream::{DELIVERIES_MAX, EntryStore, Group, NOBODY, Nack};
use alloc::collections::BTreeSet;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xnack(&mut self, unit: &mut Unit, nack: &Xnack) -> Result<Reply, Refusal> {
        self.group(&nack.key, &nack.group)?;
        let rules = self.rules;
        let released = self.change_group(&nack.key, &nack.group, |entries, group| {
            // An earlier ID may return these first. That is all that SILENT asks for, so they still count.
            let mut followers = BTreeSet::<EntryId>::new();
            if nack.mode == NackMode::Silent {
                followers.extend(nack.ids.iter().copied().filter(|id| group.predecessor_of(*id).is_some()));
            }
            let is_released = |id: &&EntryId| {
                group.jobs.iter_mut().for_each(|jobs| jobs.runs.cut(**id));
                let is_released = match group.policy {
                    Some(_) => group.nack(entries, nack, **id, unit.now_ms, rules),
                    None => release(entries, group, nack, **id),
                };
                group.return_followers(entries, None);
                followers.remove(*id) || is_released
            };
            let released = nack.ids.iter().filter(is_released).count() as u64;
            nack.ids.iter().for_each(|id| group.end_lease(*id));
            if nack.force {
                group.admit_open_block(entries, unit.now_ms);
            }
            released
        });
        if nack.force {
            self.settle_return(&nack.key, &nack.ids);
        }
        self.settle_records(unit, &nack.key);
        let released = released.unwrap_or(0);
        if released > 0 {
            unit.wake(&nack.key);
        }
        Ok(int(released))
    }
}

/// Releases one entry of a group without a policy. Returns whether the entry was pending, or was made pending by
/// FORCE.
fn release(entries: &EntryStore, group: &mut Group, nack: &Xnack, id: EntryId) -> bool {
    let (before, place) = match group.pending.get(id) {
        Some(row) if row.is_released() => (row.deliveries, row.delivered_ms),
        Some(row) => (row.deliveries, group.pending.next_release()),
        None if nack.force && entries.has(id) && !group.tracks(id) => (0, group.pending.next_release()),
        None => return false,
    };
    let deliveries = match (nack.retry_count, nack.mode) {
        (Some(count), _) => count,
        (None, NackMode::Silent) => before.saturating_sub(1),
        (None, NackMode::Fail) => before,
        (None, NackMode::Fatal) => DELIVERIES_MAX,
    };
    group.set_pending(id, Nack { owner: NOBODY, delivered_ms: place, deliveries });
    true
}
