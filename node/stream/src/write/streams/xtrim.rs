//! XTRIM, and trimming to a stream's retention limits.

use super::queue_change::QueueChange;
use crate::command::{Key, Refs, Rule, Rules, Settings, Trim, TrimTo};
use crate::machine::{EventClass, Machine, Unit};
use crate::reply::{Refusal, Reply, int};
use crate::stream::Stream;
use weir_types::EntryId;

impl Machine {
    pub(crate) fn xtrim(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        trim: &Trim,
        refs: Refs,
    ) -> Result<Reply, Refusal> {
        if self.keyspace.stream(key)?.is_none() {
            return Ok(Reply::Int(0));
        }
        let settings = self.settings;
        let rules = self.rules;
        let removed = self.change_queue(unit, key, |stream, unit| {
            let mut removed = stream.trim_as_asked(unit, trim, refs, &settings, rules);
            let is_short = matches!(trim.to, TrimTo::MaxLen(max) if stream.entries.len <= max);
            // Clients take 0 to mean that nothing is left to remove.
            if removed == 0 && !is_short && refs == Refs::Acked && rules.has(Rule::AckedTrimPassesHeld) {
                stream.pass_held(trim);
                removed = stream.trim_as_asked(unit, trim, refs, &settings, rules);
            }
            if removed > 0 {
                unit.event(EventClass::Stream, "xtrim", key);
            }
            (removed, QueueChange::NOTHING.with_trim(removed > 0))
        });
        Ok(int(removed.unwrap_or(0)))
    }
}

impl Stream {
    /// Performs the trim that an XADD or XTRIM asks for, and returns the number of entries removed.
    ///
    /// An approximate trim removes only whole blocks, which is too coarse for a small `MAXLEN ~`. If it would leave
    /// more than twice the requested length, an exact trim follows.
    pub(super) fn trim_as_asked(
        &mut self,
        unit: &mut Unit,
        trim: &Trim,
        refs: Refs,
        settings: &Settings,
        rules: Rules,
    ) -> u64 {
        if refs == Refs::Acked && !self.groups.is_empty() {
            return self.trim_acked(trim, settings, rules);
        }
        let removed = self.trim_counting_losses(unit, trim, refs, settings, rules);
        let Trim { to: TrimTo::MaxLen(max), approximate: true, limit: None } = *trim else { return removed };
        let surplus = self.entries.len.saturating_sub(max);
        let is_coarse = surplus > max && removed + surplus <= trim.removals_max(settings);
        if !is_coarse || refs == Refs::Acked || !rules.has(Rule::SmallApproximateTrimIsExact) {
            return removed;
        }
        removed
            + self.trim_counting_losses(unit, &Trim { approximate: false, ..*trim }, refs, settings, rules)
    }

    /// Trims to the retention limits, and returns the number of entries removed.
    pub(crate) fn keep_bounds(&mut self, unit: &mut Unit, settings: &Settings, rules: Rules) -> u64 {
        let maxlen = self.retention.maxlen;
        let mut removed = 0;
        if maxlen > 0 && self.entries.len > maxlen && !self.awaits_sweep(rules) {
            let trim = Trim { to: TrimTo::MaxLen(maxlen), approximate: true, limit: None };
            removed += self.trim_counting_losses(unit, &trim, Refs::Keep, settings, rules);
        }
        if let Some(first) = self.first_block_within_bytes(rules) {
            let trim = Trim { to: TrimTo::MinId(first), approximate: true, limit: Some(0) };
            removed += self.trim_counting_losses(unit, &trim, Refs::Keep, settings, rules);
        }
        if self.next_trim_ms().is_some_and(|at_ms| at_ms <= unit.now_ms) {
            let oldest = EntryId::new(unit.now_ms.saturating_sub(self.retention.duration_ms()), 0);
            let trim = Trim { to: TrimTo::MinId(oldest), approximate: false, limit: None };
            removed += self.trim_counting_losses(unit, &trim, Refs::Keep, settings, rules);
        }
        removed
    }
}
