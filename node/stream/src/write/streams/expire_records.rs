//! Background expiry of deduplication records.

use crate::command::Rule;
use crate::keyspace::Agenda;
use crate::machine::{Machine, Unit};
use crate::reply::{Reply, int};
use alloc::vec::Vec;

impl Machine {
    /// When [`Command::ExpireRecords`](crate::Command::ExpireRecords) will next free something, in Unix milliseconds.
    pub fn next_record_expiry_ms(&self) -> Option<u64> {
        self.keyspace
            .in_use()
            .filter(|(database, _)| !self.transfers.pauses_expiry_in(*database))
            .filter_map(|(_, keys)| keys.next_ms(Agenda::Records))
            .min()
            .filter(|_| !self.is_restoring())
    }

    /// Frees up to `limit` expired deduplication records, and replies with the number freed.
    pub(crate) fn expire_records(&mut self, unit: &Unit, limit: u32) -> Reply {
        // During a restore, the timers of a loaded stream wait until a client changes the stream. Freeing records
        // would count as such a change, so it is postponed.
        let waits = self.rules.has(Rule::ExpiryKeepsRestoreHold) && self.is_restoring();
        let limit = if waits { 0 } else { limit as usize };
        let mut freed = 0;
        let in_use: Vec<_> = self.keyspace.in_use().map(|(database, _)| database).collect();
        for database in in_use.into_iter().filter(|database| !self.transfers.pauses_expiry_in(*database)) {
            self.keyspace.change(database, |keys| {
                while freed < limit
                    && let Some(more @ 1..) = keys.expire_records(unit.now_ms, limit - freed)
                {
                    freed += more;
                }
            });
        }
        int(freed as u64)
    }
}
