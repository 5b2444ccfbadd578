//! The last step of every command that changes what a stream's groups need, or removes entries.

use crate::command::{Key, Rule};
use crate::machine::{EventClass, Machine, Unit};
use weir_types::EntryId;

impl Machine {
    /// Ends a command that may have moved a cursor or shortened a pending list: wakes readers that wait for room under
    /// MAXPENDING or for a key, and applies RETAIN-UNACKED. A group has just finished `acked`.
    pub(crate) fn settle_groups(&mut self, unit: &mut Unit, key: &Key, acked: &[EntryId]) {
        self.settle(unit, key, acked, None);
    }

    /// Ends a command that has trimmed the stream or deleted `deleted`.
    pub(crate) fn settle_removal(&mut self, unit: &mut Unit, key: &Key, deleted: &[EntryId]) {
        if self.rules.has(Rule::SettleAfterRemoval) {
            self.settle(unit, key, &[], Some(deleted));
        }
    }

    /// [`Machine::settle_groups`] for any command. `removed` is `Some` after a trim, or with the IDs of a deletion.
    pub(crate) fn settle(
        &mut self,
        unit: &mut Unit,
        key: &Key,
        acked: &[EntryId],
        removed: Option<&[EntryId]>,
    ) {
        let Ok(Some(stream)) = self.keyspace.stream(key) else { return };
        let Some(delivery) = stream.delivery.as_deref() else { return };
        if delivery.groups.bounded > 0 || !delivery.groups.flows.is_empty() {
            unit.wake(key);
        }
        let settings = self.settings;
        let dropped = match self.rules.has(Rule::QueueLedger) {
            true if stream.is_queue() || delivery.ledger.is_some() => {
                self.keyspace.change_stream(key, |stream| {
                    stream.convert();
                    if let Some(deleted) = removed {
                        stream.drop_rows_of_removed(deleted);
                    }
                    let dropped = stream.drop_finished(unit, acked, &settings);
                    stream.prune_ledger(removed.unwrap_or_default());
                    dropped
                })
            }
            false if delivery.unacked.is_some() => {
                self.keyspace.change_stream(key, |stream| stream.drop_unneeded(unit, acked, &settings))
            }
            _ => None,
        };
        if dropped > Some(0) {
            unit.event(EventClass::Stream, "xtrim", key);
        }
    }
}
