//! Checks that the schedules of released rows fit the group's policy.

use super::{Cause, due_ms};
use crate::base::{Validity, require};
use crate::stream::Group;

impl Group {
    pub(crate) fn validate_retries(&self) -> Validity {
        let Some(policy) = self.policy() else {
            require!(self.timed_out.is_empty(), "entries have timed out without a policy");
            return Ok(());
        };
        for (id, row) in self.pending.iter().filter(|(_, row)| row.is_released()) {
            let is_exhausted = due_ms(row.delivered_ms).is_none();
            let is_spent = Cause::of(row.delivered_ms) == Cause::Fatal || policy.is_spent(row.deliveries);
            require!(is_exhausted == is_spent, "{id} is exhausted or waiting despite its attempts: {row:?}");
        }
        for (id, _) in self.timed_out.iter() {
            let awaits_retry = self
                .pending
                .get(*id)
                .is_some_and(|row| row.is_released() && due_ms(row.delivered_ms).is_some());
            require!(awaits_retry, "{id} has timed out, but waits for no retry");
        }
        Ok(())
    }
}
