//! What records give up at format level 9, at which all of their values are in memory.

use super::{Budget, Candidate, Holder, REMOVAL_DELAY_MS, ROUND_BYTES};
use crate::command::RecordCommand;
use crate::machine::Machine;
use alloc::vec::Vec;
use core::cmp::Reverse;

impl Budget {
    pub(super) fn level9_candidates<'a>(
        &self,
        machine: &Machine,
        holders: &[Holder<'a>],
        now_ms: u64,
    ) -> Vec<Candidate<'a>> {
        let holders = Vec::from_iter(holders.iter().filter(|holder| holder.records.ended_bytes() > 0));
        let share_of = |total| self.share_per_queue(total, self.free_bytes(machine) == 0, holders.len());
        let ended_max = share_of(self.ended_elsewhere + machine.bookkeeping().ended_bytes);
        let all_results = self.result_bytes(machine);
        let results_max = if all_results > self.ended_share() { share_of(all_results) } else { u64::MAX };
        let mut excesses = Vec::from_iter(holders.iter().map(|holder| {
            let records = holder.records;
            let has_old = records
                .removable_at_ms()
                .is_some_and(|at_ms| at_ms.saturating_add(REMOVAL_DELAY_MS) <= now_ms);
            let removable_bytes = if has_old { records.ended_bytes().saturating_sub(ended_max) } else { 0 };
            let result_bytes = records.detail_bytes().saturating_sub(results_max);
            (removable_bytes.max(result_bytes), result_bytes, **holder)
        }));
        excesses.retain(|(excess_bytes, ..)| *excess_bytes > 0);
        excesses.sort_by_key(|(excess_bytes, ..)| Reverse(*excess_bytes));
        let mut wanted_bytes = all_results.saturating_sub(self.ended_share()).min(ROUND_BYTES);
        let candidates = excesses.into_iter().map(|(excess_bytes, result_bytes, holder)| {
            let bytes = result_bytes.min(wanted_bytes);
            wanted_bytes -= bytes;
            Candidate { holder, excess_bytes, command: RecordCommand::Shrink(bytes) }
        });
        candidates.collect()
    }
}
