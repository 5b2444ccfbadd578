//! The worker's copy of the group policy, under which the server retries and dead-letters.
//!
//! It is read periodically, so that a policy can be set, changed or removed while the worker runs.

use super::context::Context;
use super::events::Event;
use crate::worker::{Config, LEASE_MIN, ops};
use crate::{Error, Policy};
use std::time::Duration;
use weir_env::time::Instant;

const CHECK_EVERY: Duration = Duration::from_secs(1);
/// The interval after a rejected check. Each rejection shows in the server's statistics or ACL log.
pub(super) const CHECK_REJECTED_EVERY: Duration = Duration::from_secs(60);

pub(super) struct GroupPolicy {
    mode: Mode,
    /// When to read the policy next, or `None` while that request is in flight.
    next_check: Option<Instant>,
    configured_lease: Duration,
}

/// Which side retries failed entries.
#[derive(Debug, Clone, PartialEq)]
enum Mode {
    /// The first check has not completed, so the worker does not read yet.
    Undetermined,
    /// The group has no policy.
    Client,
    /// As `Client`, but there may be a policy that the user is not allowed to read.
    Denied,
    Server(Box<Policy>),
}

pub(super) enum PolicyChange {
    /// The group has a new or a different policy.
    Set,
    Removed,
}

impl GroupPolicy {
    pub(super) fn new(config: &Config, now: Instant) -> GroupPolicy {
        let configured_lease = config.lease;
        GroupPolicy { mode: Mode::Undetermined, next_check: Some(now), configured_lease }
    }

    pub(super) fn get(&self) -> Option<&Policy> {
        match &self.mode {
            Mode::Server(policy) => Some(policy),
            _ => None,
        }
    }

    pub(super) fn is_determined(&self) -> bool {
        self.mode != Mode::Undetermined
    }

    /// Whether the worker follows a policy, and therefore leaves retries to the server.
    pub(super) fn is_set(&self) -> bool {
        self.get().is_some()
    }

    /// Whether the group may have a policy, including one that the worker cannot read.
    pub(super) fn may_be_set(&self) -> bool {
        self.mode != Mode::Client
    }

    /// Whether the group delivers its entries in another order than that of their IDs.
    pub(super) fn reorders(&self) -> bool {
        let Some(policy) = self.get() else { return false };
        policy.key_field.is_some() || policy.priority_field.is_some()
    }

    /// Whether the worker handles a partition in ID order, even after it replaces a crashed member.
    pub(super) fn keeps_partition_order(&self, config: &Config) -> bool {
        config.exclusive
            && config.concurrency == 1
            && !self.reorders()
            && self.get().is_some_and(|policy| policy.backoff.first().is_none_or(Duration::is_zero))
    }

    pub(super) fn deliveries_max(&self) -> Option<u64> {
        self.get()?.deliveries_max
    }

    pub(super) fn is_last_attempt(&self, number: u64) -> bool {
        self.deliveries_max().is_some_and(|max| number >= max)
    }

    /// Returns the time within which held entries must be renewed.
    pub(super) fn lease(&self) -> Duration {
        let limits = self.get().map(|policy| [policy.ack_wait, policy.consumer_ttl]);
        let limits = limits.unwrap_or_default().into_iter().flatten();
        limits.fold(self.configured_lease, Duration::min).max(LEASE_MIN)
    }

    /// `ACKWAIT`, or a shorter `CONSUMERTTL`. Returns `None` without `ACKWAIT`.
    pub(super) fn server_lease(&self) -> Option<Duration> {
        let policy = self.get()?;
        Some(policy.ack_wait?.min(policy.consumer_ttl.unwrap_or(Duration::MAX)).max(LEASE_MIN))
    }

    /// Records the lease of a taken job. `ACKWAIT` may have been shortened since the last check.
    pub(super) fn note_lease(&mut self, lease: Duration) {
        if let Mode::Server(policy) = &mut self.mode
            && policy.consumer_ttl != Some(lease)
        {
            policy.ack_wait = policy.ack_wait.min(Some(lease));
        }
    }

    pub(super) fn next_check(&self) -> Option<Instant> {
        self.next_check
    }

    /// Moves the next check to the time that `at` returns, unless a check is in flight.
    pub(super) fn reschedule_check(&mut self, at: impl FnOnce() -> Instant) {
        if self.next_check.is_some() {
            self.next_check = Some(at());
        }
    }

    /// Reads the policy if a check is due.
    pub(super) fn check(&mut self, cx: &Context, now: Instant) {
        if self.next_check.take_if(|at| *at <= now).is_some() {
            let read = ops::read_policy(cx.client.clone(), cx.config.clone());
            cx.send(async move {
                let result = read.await.map(|policy| policy.map(Box::new));
                Event::PolicyChecked(result)
            });
        }
    }

    pub(super) fn on_checked(
        &mut self,
        cx: &Context,
        result: Result<Option<Box<Policy>>, Error>,
    ) -> Option<PolicyChange> {
        let (mode, pause) = match result {
            Ok(policy) => (policy.map_or(Mode::Client, Mode::Server), CHECK_EVERY),
            Err(error) if error.is_passing() => (self.mode.clone(), cx.client.options().backoff_max),
            // The next read recreates the group.
            Err(Error::Server(error)) if error.code() == "NOGROUP" || error.message() == "no such key" => {
                (Mode::Client, CHECK_EVERY)
            }
            Err(Error::Auth(_)) => (Mode::Denied, CHECK_REJECTED_EVERY),
            // The server has no policies, at least until it is upgraded.
            Err(_) => (Mode::Client, CHECK_REJECTED_EVERY),
        };
        self.next_check = Some(Instant::now() + pause);
        if mode == self.mode {
            return None;
        }
        log_mode(&cx.config, &mode);
        let was_set = self.is_set();
        self.mode = mode;
        if self.is_set() {
            return Some(PolicyChange::Set);
        }
        was_set.then_some(PolicyChange::Removed)
    }
}

fn log_mode(config: &Config, mode: &Mode) {
    let stream = config.stream.escape_ascii();
    let group = config.group.escape_ascii();
    match mode {
        Mode::Server(policy) if policy.ack_wait.is_none() && policy.consumer_ttl.is_none() => {
            tracing::warn!(
                target: "weir_client", %stream, %group,
                "group policy has no ACKWAIT or CONSUMERTTL, so entries of a crashed worker wait \
                 for its restart"
            )
        }
        Mode::Server(policy) => tracing::info!(
            target: "weir_client", %stream, %group, ?policy, "following the group policy"
        ),
        Mode::Denied => tracing::warn!(
            target: "weir_client", %stream, %group,
            "cannot read the group policy, so the worker retries by itself; allow +xinfo|policy"
        ),
        Mode::Client | Mode::Undetermined => {}
    }
}
