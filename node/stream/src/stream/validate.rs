//! Checks the invariants of a stream. Each table has its own part of this check, in a module of the same name.

use super::{Group, NOBODY, Stream};
use crate::base::{Validity, require, same};

impl Stream {
    /// Checks that all tables agree, that counters and memory totals equal a recount, and that each unfinished job is in
    /// exactly one place. These invariants hold between commands.
    ///
    /// It takes time proportional to the size of the stream's bookkeeping, and reads no block file.
    pub(crate) fn validate(&self) -> Validity {
        self.entries.validate()?;
        let mut consumers = 0;
        let mut pending = 0;
        for (name, group) in self.groups.iter() {
            self.validate_group(group).map_err(|problem| problem.within("group", name))?;
            consumers += group.consumers.len() as u64;
            pending += group.pending.len();
        }
        same("the number of consumers", self.consumers, consumers)?;
        same("the number of pending entries", self.pending, pending)?;
        self.validate_group_index()?;
        if let Some(timers) = self.timers() {
            timers.validate()?;
        }
        self.validate_records()
    }

    fn validate_group(&self, group: &Group) -> Validity {
        require!(!group.journal.is_open(), "the journal is open");
        group.pending.validate()?;
        group.validate_consumers()?;
        group.validate_retries()?;
        group.validate_jobs()?;
        group.validate_flow(&self.entries)?;
        // Below format level 7, streams have no ledger, and such rows stay.
        if group.policy.is_some() && self.ledger().is_some() {
            for (_, id) in group.pending.released_from(0) {
                require!(group.has_entry(&self.entries, id), "{id} is released, but its entry is gone");
            }
        }
        Ok(())
    }
}

impl Group {
    fn validate_consumers(&self) -> Validity {
        same("the number of names", self.names.len(), self.consumers.len())?;
        let mut owned = 0;
        for (name, consumer) in self.consumers.iter() {
            require!(consumer.number != NOBODY, "{name:?} has the number of released rows");
            same("the name of a consumer", self.names.get(&consumer.number), Some(name))?;
            let rows = self.pending.iter_owned_from(consumer.number, Default::default()).count() as u64;
            same("a consumer's number of pending entries", consumer.pending, rows)?;
            owned += rows;
        }
        same("the number of rows that have an owner", self.pending.len() - self.pending.released(), owned)
    }
}
