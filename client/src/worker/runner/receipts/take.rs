//! Decides whether to use receipts, and sends the `XTAKE` requests.

use super::attempts::Capacity;
use super::demand::{Demand, Portions};
use super::suspects::{Limit, Permit, Suspects};
use super::takeover::{self, Takeover};
use crate::worker::runner::policy::CHECK_REJECTED_EVERY;
use crate::worker::runner::{Context, GroupPolicy, ReceiptEvent};
use crate::worker::{Config, ops, receipt_ops};
use crate::{Error, Fate, TakenJob};
use bytes::Bytes;
use std::sync::Arc;
use weir_env::time::Instant;

#[derive(Default)]
pub(super) struct Taker {
    support: Support,
    /// The token of the next `XTAKE`. It changes only after one has returned jobs.
    token: Option<Bytes>,
    /// Whether a lost reply may have delivered jobs under that token.
    is_in_doubt: bool,
    /// Whether the last take had `RETRIES ALTERNATE`.
    has_sent_retries: bool,
    /// Until then, the server is assumed to lack that option.
    lacks_retries_until: Option<Instant>,
    demand: Demand,
    takeover: Takeover,
    has_warned_of_no_buffer: bool,
}

/// Whether the server accepts `XTAKE` and `XSETTLE` from this user.
#[derive(Default, Clone, Copy, PartialEq)]
enum Support {
    #[default]
    Untested,
    Available,
    Rejected {
        until: Instant,
    },
}

/// What the next take asks for, and what it needs to know about the jobs that the worker holds.
pub(super) struct Plan {
    pub(super) portions: Portions,
    /// When the next batch takes the slot that these jobs are for.
    pub(super) batch_deadline: Option<Instant>,
    /// Whether the worker has no unsettled attempt.
    pub(super) is_idle: bool,
}

impl Taker {
    pub(super) fn is_usable(&self, policy: &GroupPolicy, now: Instant) -> bool {
        let is_rejected = matches!(self.support, Support::Rejected { until } if now < until);
        policy.server_lease().is_some() && !is_rejected
    }

    pub(super) fn demand(&mut self) -> &mut Demand {
        &mut self.demand
    }

    pub(super) fn takeover(&mut self) -> &mut Takeover {
        &mut self.takeover
    }

    /// Returns what a worker with a buffer should take now, if anything.
    pub(super) fn plan(
        &mut self,
        cx: &Context,
        suspects: &Suspects,
        capacity: Capacity,
        now: Instant,
    ) -> Option<Portions> {
        self.demand.plan(cx, suspects, capacity, self.is_in_doubt, now)
    }

    /// Sends a take, or a request that must precede it.
    pub(super) fn take(
        &mut self,
        cx: &mut Context,
        policy: &GroupPolicy,
        suspects: &Suspects,
        plan: Plan,
        now: Instant,
    ) {
        // A user may have the permission to take jobs, but not to settle them.
        if self.support != Support::Available {
            cx.is_reading = true;
            let probe = receipt_ops::probe(cx.client.clone(), cx.config.clone());
            return cx.send(async move { ReceiptEvent::Probed(probe.await) });
        }
        let limit = suspects.limit(now);
        let is_ordered = policy.keeps_partition_order(&cx.config);
        let takes_over = is_ordered && limit != Limit::Unsupported && !self.takeover.is_done();
        if !takes_over {
            self.takeover.abandon();
        } else if !self.takeover.prepare(cx, suspects, plan.is_idle, now) {
            return;
        }
        cx.is_reading = true;
        let Config { stream, group, consumer, .. } = &cx.config;
        let Portions { count, ahead, run } = plan.portions;
        let token = self.token.get_or_insert_with(|| cx.client.random_token());
        let take = cx.client.xtake(stream, group, consumer).token(token);
        let mut take = take.count(count as u64).ahead(ahead, run);
        // The order of a partition relies on retries going before new entries.
        self.has_sent_retries = !cx.config.exclusive && self.lacks_retries_until.is_none_or(|at| at <= now);
        if self.has_sent_retries {
            take = take.fair_retries(cx.config.prefetch);
        }
        let mut block = cx.block_time(now);
        if let Some(at) = plan.batch_deadline.filter(|at| *at > now) {
            block = block.min(at - now);
        }
        let take = match limit {
            _ if takes_over => take.count(1).suspects(1),
            // A repeated token may return a suspect, which the reply marks because of `AHEAD`.
            _ if count == 0 => take,
            Limit::UpTo(room) if !is_ordered => take.suspects(room.min(count) as u64).block(block),
            Limit::ZeroFor(time) if !is_ordered => take.suspects(0).block(block.min(time)),
            // With a limit, new entries of a partition would overtake those with expired leases.
            _ => take.block(block),
        };
        let take = take.timeout(ops::READ_TIMEOUT);
        cx.send(async move { ReceiptEvent::Taken { sent: now, result: take.await } });
    }

    pub(super) fn on_probed(
        &mut self,
        cx: &mut Context,
        policy: &mut GroupPolicy,
        result: Result<(), Error>,
    ) {
        cx.is_reading = false;
        match result {
            Ok(()) => self.support = Support::Available,
            Err(error) if receipt_ops::is_transient(&error) || receipt_ops::is_removal(&error) => {
                self.handle_error(cx, policy, &error)
            }
            Err(error) => self.fall_back(policy, &error),
        }
    }

    /// Records a reply. If the take was part of a takeover, returns its reserved permit.
    pub(super) fn on_taken(
        &mut self,
        cx: &mut Context,
        jobs: &[TakenJob],
        sent: Instant,
    ) -> Option<Arc<Permit>> {
        cx.is_reading = false;
        let reserved = self.takeover.take_permit();
        cx.note_success();
        self.is_in_doubt = false;
        if !jobs.is_empty() {
            self.token = None;
        } else if reserved.is_some() {
            takeover::pause(cx);
        }
        if cx.has_buffer() {
            self.demand.note_reply(jobs, sent);
        }
        reserved
    }

    pub(super) fn on_failed(
        &mut self,
        cx: &mut Context,
        policy: &mut GroupPolicy,
        suspects: &mut Suspects,
        sent: Instant,
        error: &Error,
    ) {
        cx.is_reading = false;
        drop(self.takeover.take_permit());
        self.is_in_doubt |= error.fate() == Fate::Unknown;
        if self.has_sent_retries && receipt_ops::lacks_retries(error) {
            self.lacks_retries_until = Some(Instant::now() + CHECK_REJECTED_EVERY);
        } else if self.demand.note_rejection(error) {
            self.warn_of_no_buffer(&cx.config);
        } else if !suspects.note_rejection(sent, error) {
            self.handle_error(cx, policy, error);
        }
    }

    fn handle_error(&mut self, cx: &mut Context, policy: &mut GroupPolicy, error: &Error) {
        if receipt_ops::is_rejection(error) {
            self.fall_back(policy, error);
        } else if receipt_ops::is_removal(error) {
            policy.reschedule_check(Instant::now);
            cx.back_off();
        } else {
            cx.note_failure(error);
        }
    }

    /// Makes the worker read with `XREADGROUP` for a while.
    pub(super) fn fall_back(&mut self, policy: &GroupPolicy, error: &Error) {
        let now = Instant::now();
        if self.is_usable(policy, now) {
            tracing::info!(target: "weir_client", %error, "cannot use XTAKE and XSETTLE");
        }
        self.support = Support::Rejected { until: now + CHECK_REJECTED_EVERY };
    }

    /// Returns `true` if no further take will recover the jobs of a lost reply. The caller must
    /// then release them.
    pub(super) fn abandon_lost_reply(
        &mut self,
        cx: &Context,
        policy: &GroupPolicy,
        now: Instant,
        stopping: bool,
    ) -> bool {
        let will_take = !stopping && self.is_usable(policy, now);
        let abandons = self.is_in_doubt && !will_take && !cx.is_fetching();
        if abandons {
            self.is_in_doubt = false;
        }
        abandons
    }

    /// Reports once that the options for taking ahead have no effect.
    pub(super) fn warn_of_no_buffer(&mut self, config: &Config) {
        if config.takes_ahead() && !self.has_warned_of_no_buffer {
            self.has_warned_of_no_buffer = true;
            tracing::warn!(
                target: "weir_client",
                "taking jobs only for free slots; take_ahead and runs need a policy with ACKWAIT, \
                 format level 9, and the permissions +xtake +xsettle"
            );
        }
    }
}
