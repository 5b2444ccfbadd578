//! The worker under a group policy, where the server retries, reclaims and dead-letters entries.
//!
//! The worker then only renews the entries that it holds, and releases those that fail. It reads the policy
//! periodically, so that one can be set, changed or removed while it runs.

use super::{ACKS_MAX, Event, Job, Runner};
use crate::error::{Error, Fate};
use crate::worker::ops::{self, Releases};
use crate::worker::{LEASE_MIN, Taken};
use crate::{Nack, Policy};
use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::time::Duration;
use weir_env::time::Instant;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The interval after the server rejected the check. Each rejection appears in its statistics or ACL log.
pub(super) const CHECK_REJECTED_EVERY: Duration = Duration::from_secs(60);

/// Which side retries failed entries.
#[derive(Debug, Clone, PartialEq)]
pub(super) enum Mode {
    /// The first check has not completed, so the worker does not read yet.
    Undetermined,
    /// The group has no policy.
    Client,
    /// As `Client`, but there may be a policy that the user is not allowed to read.
    Denied,
    Server(Box<Policy>),
}

impl Runner {
    pub(super) fn policy(&self) -> Option<&Policy> {
        match &self.mode {
            Mode::Server(policy) => Some(policy),
            _ => None,
        }
    }

    /// Whether the group delivers its entries in another order than that of their IDs.
    pub(super) fn reorders(&self) -> bool {
        self.policy().is_some_and(|policy| policy.key_field.is_some() || policy.priority_field.is_some())
    }

    /// Whether the worker handles a partition of a topic in ID order, even after it takes over from a crashed member.
    pub(super) fn keeps_partition_order(&self) -> bool {
        self.config.exclusive
            && self.config.concurrency == 1
            && !self.reorders()
            && self.policy().is_some_and(|policy| policy.backoff.first().is_none_or(Duration::is_zero))
    }

    /// Returns the time within which held entries must be renewed.
    pub(super) fn lease(&self) -> Duration {
        let limits = self.policy().into_iter().flat_map(|policy| [policy.ack_wait, policy.consumer_ttl]);
        limits.flatten().fold(self.config.lease, Duration::min).max(LEASE_MIN)
    }

    /// With ordering keys, discards the prefetched entries that were not renewed in time. The server has taken them
    /// back, and later entries of their keys may be finished.
    pub(super) fn discard_overtaken(&mut self, now: Instant) {
        let keyed = self.policy().filter(|policy| policy.key_field.is_some());
        let Some(ack_wait) = keyed.and_then(|policy| policy.ack_wait) else { return };
        self.jobs.retain(|_, job| !job.is_ready() || now < job.held_since + ack_wait.max(LEASE_MIN));
    }

    /// Starts handlers in the order of delivery. In ID order, an old backlog would starve other keys and urgent entries.
    pub(super) fn start_in_delivery_order(&mut self) {
        let ready = self.jobs.iter().filter(|(_, job)| job.is_ready());
        let mut ready: BinaryHeap<_> = ready.map(|(id, job)| Reverse((job.arrival, *id))).collect();
        while self.running < self.config.concurrency
            && let Some(Reverse((_, id))) = ready.pop()
        {
            self.handle(id);
        }
    }

    pub(super) fn check_policy(&mut self, now: Instant) {
        if self.next_policy_check.take_if(|at| *at <= now).is_some() {
            let check = ops::read_policy(self.client.clone(), self.config.clone());
            self.ask(async move { Event::Policy(check.await.map(|policy| policy.map(Box::new))) });
        }
    }

    pub(super) fn policy_checked(&mut self, result: Result<Option<Box<Policy>>, Error>) {
        let (mode, pause) = match result {
            Ok(policy) => (policy.map_or(Mode::Client, Mode::Server), CHECK_EVERY),
            Err(error) if error.is_passing() => (self.mode.clone(), self.client.options().backoff_max),
            // The next read recreates the group.
            Err(Error::Server(error)) if error.code() == "NOGROUP" || error.message() == "no such key" => {
                (Mode::Client, CHECK_EVERY)
            }
            Err(Error::Auth(_)) => (Mode::Denied, CHECK_REJECTED_EVERY),
            // The server has no policies, at least until it is upgraded.
            Err(_) => (Mode::Client, CHECK_REJECTED_EVERY),
        };
        self.next_policy_check = Some(Instant::now() + pause);
        if mode != self.mode {
            self.switch_to(mode);
        }
        self.queue_failed();
    }

    fn switch_to(&mut self, mode: Mode) {
        let (stream, group) = (self.config.stream.escape_ascii(), self.config.group.escape_ascii());
        match &mode {
            Mode::Server(policy) if policy.ack_wait.is_none() && policy.consumer_ttl.is_none() => {
                tracing::warn!(
                    target: "weir_client", %stream, %group,
                    "group policy has no ACKWAIT or CONSUMERTTL, so entries of a crashed worker wait for its restart"
                )
            }
            Mode::Server(policy) => {
                tracing::info!(target: "weir_client", %stream, %group, ?policy, "following the group policy");
            }
            Mode::Denied => tracing::warn!(
                target: "weir_client", %stream, %group,
                "cannot read the group policy, so the worker retries by itself; allow +xinfo|policy"
            ),
            Mode::Client | Mode::Undetermined => {}
        }
        let previous = std::mem::replace(&mut self.mode, mode);
        if self.policy().is_some() {
            // The held entries may be close to a new ACKWAIT.
            self.next_renewal = Instant::now();
            self.receipts.renew_by(self.next_renewal);
        } else if matches!(previous, Mode::Server(_)) {
            self.claim_released();
        }
    }

    /// Claims released entries soon, because the server no longer redelivers them.
    pub(super) fn claim_released(&mut self) {
        self.next_claim = Instant::now();
        self.recover |= self.config.exclusive;
    }

    /// Under a policy, queues failed entries for release instead of retrying or dead-lettering them.
    fn queue_failed(&mut self) {
        if self.policy().is_some() {
            let failed = self.jobs.extract_if(.., |_, job| job.has_failed());
            let delivery = |job: Job| if job.counted { job.deliveries } else { u64::MAX };
            self.to_release.extend(failed.map(|(id, job)| (id, delivery(job))));
        }
    }

    /// Gives failed entries back to the server.
    pub(super) fn release_failed(&mut self, now: Instant, stopping: bool) {
        if stopping {
            self.queue_failed();
        } else if self.policy().is_some() && self.jobs.values().any(Job::has_failed) {
            // They wait for a check. If the policy is gone, a released entry would return without any back-off.
            self.next_policy_check = self.next_policy_check.map(|_| now);
        }
        // A renewal that arrived after the release would claim the entry back.
        if self.to_release.is_empty() || self.releasing || self.renewing || now < self.quiet_until {
            return;
        }
        self.releasing = true;
        let entries: Releases = self.to_release.iter().take(ACKS_MAX).map(|(id, n)| (*id, *n)).collect();
        let release = ops::release(self.client.clone(), self.config.clone(), entries.clone());
        self.ask(async move { Event::Released(entries, release.await) });
    }

    pub(super) fn released(&mut self, entries: &Releases, result: Result<(), Error>) {
        self.releasing = false;
        if self.is_settled(result.as_ref().err()) {
            // An entry may have come back and failed again in the meantime.
            self.to_release.retain(|id, deliveries| entries.get(id) != Some(deliveries));
            if self.policy().is_none() {
                self.claim_released();
            }
        }
    }

    /// Releases pending entries that the worker does not hold: those of a previous run or of a lost reply.
    pub(super) fn release_strays(&mut self) {
        // The entries of a read in flight would look like strays.
        if self.reading {
            return;
        }
        self.taking = true;
        // A crash counts as an attempt, or an entry that causes one would be retried forever. A lost reply does not.
        let why = if self.resumed { Nack::Silent } else { Nack::Fail };
        let held = self.held_ids().chain(self.to_release.keys()).copied().collect();
        let release = ops::release_strays(self.client.clone(), self.config.clone(), why, held);
        self.ask(async move { Event::ReleasedStrays(release.await) });
    }

    pub(super) fn strays_released(&mut self, result: Result<bool, Error>) {
        self.taking = false;
        if self.is_settled(result.as_ref().err()) {
            self.recover = result.unwrap_or(false);
            self.resumed |= !self.recover;
            if self.policy().is_none() {
                self.claim_released();
            }
        }
    }

    /// Handles the error of a release, if any. Returns `false` if the release should be repeated.
    pub(super) fn is_settled(&mut self, error: Option<&Error>) -> bool {
        match error {
            None => self.went_well(),
            Some(error @ Error::Auth(_)) => tracing::warn!(
                target: "weir_client", %error, "cannot release entries, so they wait for ACKWAIT; allow +xnack"
            ),
            Some(error) => self.failed(error),
        }
        error.is_none_or(|error| {
            self.fatal.is_some() || !(error.is_passing() || error.fate() == Fate::Unknown)
        })
    }

    /// Receives entries once their delivery counts are known.
    pub(super) fn look_up_counts(&mut self, entries: Vec<Taken>) {
        self.reading = true;
        let lookup = ops::with_counts(self.client.clone(), self.config.clone(), entries);
        self.ask(async move { Event::Read { counted: true, result: Ok(lookup.await) } });
    }
}
