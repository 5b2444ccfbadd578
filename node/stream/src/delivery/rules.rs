//! Which rules apply follows, and the logged command that changes them. See ADR 0041.

use crate::command::Key;
use crate::machine::{Machine, Unit};
use crate::stream::{Rules, Stream};
use alloc::vec::Vec;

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
