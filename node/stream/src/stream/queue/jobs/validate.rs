//! Compares a group's leases, runs, error texts and payloads with its pending list.

use super::{Jobs, job_changes};
use crate::base::{Validity, require, same};
use crate::command::JointRetry;
use crate::stream::Group;
use alloc::vec::Vec;

impl Group {
    pub(crate) fn validate_jobs(&self) -> Validity {
        let Some(jobs) = self.jobs.as_deref() else { return Ok(()) };
        require!(jobs.quota.is_none() || self.policy.is_some(), "there is a quota without a policy");
        for (id, _) in jobs.errors.texts.iter() {
            require!(self.pending().get(*id).is_some(), "{id} has an error text, but is not pending");
        }
        for (id, _) in jobs.payloads.0.iter() {
            require!(self.pending().get(*id).is_some(), "{id} has a payload, but is not pending");
        }
        for (consumer, _) in jobs.last_takes.iter() {
            require!(self.names().contains_key(consumer), "the removed consumer {consumer} has a last take");
        }
        same("the number of settled receipts", jobs.settled.by_expiry.len(), jobs.settled.by_fence.len())?;
        self.validate_leases(jobs)?;
        jobs.tasks.validate(self.pending())?;

        let mut rebuilt = Group::default();
        require!(
            rebuilt.restore_jobs(&Vec::from_iter(job_changes(None, self))).is_some(),
            "a row is malformed"
        );
        let sizes =
            |jobs: &Jobs| (jobs.memory_bytes(), jobs.payload_bytes, jobs.errors.long_count(), jobs.postponed);
        same("the size of the job state", Some(sizes(jobs)), rebuilt.jobs.as_deref().map(sizes))
    }

    fn validate_leases(&self, jobs: &Jobs) -> Validity {
        for (id, lease) in jobs.leases.iter() {
            let row = self.pending().get(*id);
            let fits = row.is_some_and(|row| row.owner().is_none_or(|owner| owner == lease.consumer));
            require!(fits, "{id} is leased to consumer {}, but its row is {row:?}", lease.consumer);
            require!(lease.fence <= jobs.header.last_fence, "{id} has a fence that was never issued");
        }
        for (id, ()) in jobs.suspects.iter() {
            require!(jobs.leases.contains_key(id), "{id} was taken as a suspect, but has no lease");
        }
        for (id, joint) in jobs.joint.iter() {
            let fits = match joint {
                JointRetry::Limited(_) | JointRetry::Postponed(_) | JointRetry::Fixed(_) => {
                    self.pending().get(*id).is_some()
                }
                JointRetry::Running { .. } => jobs.suspects.contains_key(id),
                JointRetry::Expired(_) => jobs.suspects.contains_key(id) && !self.is_running(*id),
            };
            require!(fits, "{id} has the joint retry {joint:?}, which does not fit its row or lease");
        }
        for (follower, predecessor) in jobs.runs.predecessors.iter() {
            for id in [follower, predecessor] {
                let is_running = self.pending().get(*id).is_some_and(|row| !row.is_released());
                require!(
                    is_running && jobs.leases.contains_key(id),
                    "{id} is in a run, but has no live lease"
                );
            }
        }
        jobs.runs.validate()
    }
}
