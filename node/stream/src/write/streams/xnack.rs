//! XNACK: releases pending entries, so that any consumer can claim them. In a group with a policy, it schedules their
//! retry.

use super::queue_change::QueueChange;
use crate::command::{NackMode, Xnack};
use crate::machine::{Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use alloc::collections::BTreeSet;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xnack(&mut self, unit: &mut Unit, nack: &Xnack) -> Result<Reply, Refusal> {
        self.group(&nack.key, &nack.group)?;
        let rules = self.rules;
        let released = self.change_group(unit, &nack.key, &nack.group, |entries, group, unit| {
            // An earlier ID may return these first. That is all that SILENT asks for, so they still count.
            let mut followers = BTreeSet::<EntryId>::new();
            if nack.mode == NackMode::Silent {
                followers.extend(nack.ids.iter().copied().filter(|id| group.predecessor_of(*id).is_some()));
            }
            let mut released = 0;
            for id in &nack.ids {
                let is_released = group.nack(entries, nack, *id, unit.now_ms, rules);
                released += u64::from(followers.remove(id) || is_released);
            }
            for id in &nack.ids {
                group.end_lease(*id);
            }
            if nack.force {
                group.admit_open_block(entries, unit.now_ms);
            }
            if released > 0 {
                unit.wake(&nack.key);
            }
            (released, QueueChange::ATTEMPTS.with_returned(nack.force.then_some(&nack.ids)))
        });
        Ok(int(released.unwrap_or(0)))
    }
}
