//! The rules by which a shard applies its log, and the logged command that switches them. See ADR 0041.

use crate::base::SlotSet;
use crate::command::{Key, Rule, Rules};
use crate::machine::{Machine, Unit};
use crate::reply::Reply;
use crate::stream::Stream;
use alloc::vec::Vec;

impl Machine {
    /// The rules in force.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// Switches to `rules`, unless the shard has newer ones, and converts the state that they treat differently.
    pub(crate) fn switch_rules(&mut self, unit: &mut Unit, rules: Rules) -> Reply {
        let before = self.rules;
        self.rules = before.max(rules);
        if self.rules.has(Rule::QueueLedger) && !before.has(Rule::QueueLedger) {
            self.convert_queues(unit, Stream::is_queue);
        }
        // A standby must stay equal to its primary, which sends it the converted groups.
        if self.rules.has(Rule::FairScheduler) && !before.has(Rule::FairScheduler) && !self.is_read_only() {
            self.convert_queues(unit, Stream::has_level7_flows);
        }
        if self.rules.has(Rule::StandbyHistory) && !before.has(Rule::StandbyHistory) {
            // Discard what is staged, because the older rules did not record which staged keys have changed.
            self.drop_feeds(unit, &SlotSet::all());
        }
        Reply::Ok
    }

    /// Converts the served queues that `select` accepts to the current rules. A queue that arrives later is converted on
    /// its first use.
    fn convert_queues(&mut self, unit: &mut Unit, select: fn(&Stream) -> bool) {
        let converts = |stream: &Stream| select(stream) && !self.awaits_restore(stream);
        let queues = self.keyspace.in_use().flat_map(|(database, keys)| {
            let queues = keys.items_near_streams().filter(move |item| item.stream().is_some_and(converts));
            queues.map(move |item| (database, Key::copy_from_slice(item.key())))
        });
        for (database, key) in queues.collect::<Vec<_>>() {
            self.with_database(unit, database, |machine, unit| machine.convert_queue(unit, &key));
        }
    }
}
