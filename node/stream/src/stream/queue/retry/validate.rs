//! Checks that the schedules of released rows fit the group's policy.

use crate::base::{Validity, require};
use crate::stream::{Cause, Group};

impl Group {
    pub(crate) fn validate_retries(&self) -> Validity {
        if self.policy().is_none() {
            require!(self.timed_out().is_empty(), "entries have timed out without a policy");
            return Ok(());
        }
        for (id, row) in self.pending().iter() {
            let Some(place) = row.place() else { continue };
            let is_spent = place.cause() == Cause::Fatal || self.is_spent(id, row.deliveries);
            require!(
                place.is_exhausted() == is_spent,
                "{id} is exhausted or waiting despite its attempts: {row:?}"
            );
        }
        for (id, _) in self.timed_out().iter() {
            let awaits_retry = self.pending().get(*id).and_then(|row| row.place()?.due_ms()).is_some();
            require!(awaits_retry, "{id} has timed out, but waits for no retry");
        }
        Ok(())
    }
}
