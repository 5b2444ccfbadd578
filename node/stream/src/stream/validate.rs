//! Checks the invariants of a stream. Each table has its own part of this check, in a module of the same name.

use super::{Group, Place, Stream};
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
            consumers += group.consumers().len() as u64;
            pending += group.pending().len();
        }
        same("the number of consumers", self.consumers, consumers)?;
        same("the number of pending entries", self.pending, pending)?;
        self.validate_group_index()?;
        self.validate_ledger()?;
        if let Some(timers) = self.timers() {
            timers.validate()?;
        }
        self.validate_records()
    }

    fn validate_group(&self, group: &Group) -> Validity {
        group.validate_rows()?;
        group.validate_retries()?;
        group.validate_jobs()?;
        group.validate_flow(&self.entries)?;
        // Below format level 7, streams have no ledger, and such rows stay.
        if group.policy.is_some() && self.ledger().is_some() {
            for (_, id) in group.pending().released_from(Place::FIRST) {
                require!(group.has_entry(&self.entries, id), "{id} is released, but its entry is gone");
            }
        }
        Ok(())
    }
}
