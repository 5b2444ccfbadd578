//! Counts the jobs that a trim deletes before their first delivery.

use crate::command::{Refs, Rule, Rules, Settings, Trim, TrimTo};
use crate::machine::Unit;
use crate::stream::{EntryStore, Stream};
use smallvec::SmallVec;
use weir_types::EntryId;

impl Stream {
    /// Like [`Stream::trim`], and records what each group with a policy has lost.
    pub(super) fn trim_counting_losses(
        &mut self,
        unit: &mut Unit,
        trim: &Trim,
        refs: Refs,
        settings: &Settings,
        rules: Rules,
    ) -> u64 {
        let (entries, first) = (&self.entries, self.entries.first_id);
        let may_remove = match trim.to {
            TrimTo::MaxLen(max) => entries.len > max,
            TrimTo::MinId(min) => first < min,
        };
        let has_policies = self.delivery.as_ref().is_some_and(|delivery| delivery.groups.policies > 0);
        if !(may_remove && has_policies && refs != Refs::Acked && rules.has(Rule::CountsLostJobs)) {
            return self.trim(unit, trim, refs, settings);
        }
        let with_policy = self.groups.iter().filter(|(_, group)| group.policy().is_some());
        let at_risk = SmallVec::<_, 2>::from_iter(with_policy.filter_map(|(name, group)| {
            let passed = count_through(entries, group.last_delivered_id, trim.to);
            (passed.is_some() || group.queued() > 0).then(|| (name.clone(), passed))
        }));
        let removed = self.trim(unit, trim, refs, settings);
        for (name, passed) in at_risk.into_iter().filter(|_| removed > 0) {
            let Some(group) = self.groups.get(&name) else { continue };
            // The index keeps its rows until the command's bookkeeping, including those of an earlier trim.
            let is_gone = |id: &EntryId| self.entries.len == 0 || *id < self.entries.first_id;
            let queued = group.queued_from(first).take_while(is_gone).count() as u64;
            let lost = queued + passed.map_or(0, |passed| removed.saturating_sub(passed));
            if lost > 0 {
                self.change_group(&name, |_, group| group.count_lost(lost, unit.now_ms));
            }
        }
        removed
    }
}

/// The number of entries up to `cursor`, or `None` if a trim `to` this bound removes none after it. Visits only the
/// pieces within the trim's reach.
fn count_through(entries: &EntryStore, cursor: EntryId, to: TrimTo) -> Option<u64> {
    let reach = match to {
        _ if cursor >= entries.last_id => return None,
        TrimTo::MinId(min) => (cursor < min).then_some(u64::MAX)?,
        TrimTo::MaxLen(max) => entries.len.saturating_sub(max),
    };
    entries.pieces().take_while(|piece| piece.first() <= cursor).try_fold(0, |count, piece| {
        let passed = match piece.last() <= cursor {
            true => piece.live(),
            false => {
                let within_reach = piece.entries_from(EntryId::MIN).zip(count..reach);
                within_reach.take_while(|(entry, _)| entry.id() <= cursor).count() as u64
            }
        };
        Some(count + passed).filter(|count| *count < reach)
    })
}
