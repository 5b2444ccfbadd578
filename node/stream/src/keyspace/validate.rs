//! Checks all streams of a database, and compares its totals and indexes with its keys.

use super::Keyspace;
use super::agenda::Agenda;
use crate::base::{Validity, same, same_rows};

impl Keyspace {
    pub(crate) fn validate(&self) -> Validity {
        let mut rebuilt = Keyspace::default();
        for item in self.items_after(None) {
            if let Some(stream) = item.stream() {
                stream.validate().map_err(|problem| problem.within("stream", item.key()))?;
            }
            rebuilt.put_item(item.clone());
        }
        same("the statistics", self.stats(), rebuilt.stats())?;
        same("the bookkeeping", self.bookkeeping(), rebuilt.bookkeeping())?;
        same("the fingerprint", self.fingerprint(), rebuilt.fingerprint())?;
        same_rows("the statistics of a slot", self.slot_stats(), rebuilt.slot_stats())?;
        same_rows("the index of deadlines", self.due(u64::MAX), rebuilt.due(u64::MAX))?;
        for agenda in
            [Agenda::Records, Agenda::Sweeps, Agenda::Policies, Agenda::Admissions, Agenda::Releases]
        {
            same("the time of the next background work", self.next_ms(agenda), rebuilt.next_ms(agenda))?;
            same_rows(
                "the index of background work",
                self.due_on(agenda, u64::MAX),
                rebuilt.due_on(agenda, u64::MAX),
            )?;
        }
        Ok(())
    }
}
