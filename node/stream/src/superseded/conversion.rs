//! Converts a queue that was created under older rules. That happens at the switch or, if it arrives later, on its first use.

use crate::command::{Key, Rule, Rules};
use crate::machine::{Machine, Unit};
use crate::stream::Stream;
use crate::write::QueueChange;

impl Stream {
    /// Gives a queue its ledger, and its groups the scheduler of `rules`.
    #[inline]
    pub(crate) fn convert_to(&mut self, rules: Rules) {
        self.convert();
        if self.has_level7_flows() && rules.has(Rule::FairScheduler) {
            self.change_flows(|_| true, |_, group| group.change_flow(|flow| flow.convert()));
        }
    }

    #[inline]
    pub(crate) fn needs_conversion_to(&self, rules: Rules) -> bool {
        self.needs_conversion() && rules.has(Rule::QueueLedger)
            || self.has_level7_flows() && rules.has(Rule::FairScheduler)
    }
}

impl Machine {
    /// Converts the queue at `key`, by way of its bookkeeping.
    pub(crate) fn convert_queue(&mut self, unit: &mut Unit, key: &Key) {
        self.update_queue(unit, key, QueueChange::GROUPS);
    }
}
