//! Which rules apply follows, and the logged command that changes them. See ADR 0041.

use super::DeliveryCommand;
use crate::machine::Machine;
use crate::stream::Stream;
use crate::unit::Unit;
use crate::{Command, Key};
use alloc::boxed::Box;
use alloc::vec::Vec;

/// The rules by which a shard applies its log. They are replicated state, so every entry replays as it first ran.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Rules {
    /// Format levels 1 to 6.
    #[default]
    Original,
    /// Format level 7.
    Corrected,
}

impl Rules {
    /// Whether the corrections of format level 7 apply.
    pub fn is_corrected(self) -> bool {
        self == Rules::Corrected
    }
}

impl Command {
    /// The command that switches a shard to [`Rules::Corrected`] for good.
    pub fn correct_rules() -> Command {
        Command::Delivery(Box::new(DeliveryCommand::CorrectRules))
    }
}

impl Machine {
    /// The rules in force.
    pub fn rules(&self) -> Rules {
        self.rules
    }

    /// Switches the rules and converts the served queues. A queue that arrives later is converted on its first use.
    pub(crate) fn correct_rules(&mut self, unit: &mut Unit) {
        if core::mem::replace(&mut self.rules, Rules::Corrected).is_corrected() {
            return;
        }
        let converts = |stream: &Stream| stream.is_queue() && !self.awaits_restore(stream);
        let queues = self.keyspace.in_use().flat_map(|(database, keys)| {
            let queues = keys.items_near_streams().filter(move |item| item.stream().is_some_and(converts));
            queues.map(move |item| (database, Key::copy_from_slice(item.key())))
        });
        for (database, key) in queues.collect::<Vec<_>>() {
            self.with_database(unit, database, |machine, unit| machine.settle_groups(unit, &key, &[]));
        }
    }
}
