//! Claims or releases the pending entries that the worker does not hold.
//!
//! These are the idle entries of other consumers, and *strays*: the entries of a previous run or
//! of a lost reply.

use crate::router::jittered;
use crate::worker::ops::{self, Whose};
use crate::worker::runner::{Context, EntryEvent, GroupPolicy};
use crate::worker::{Config, Taken, ids_of};
use crate::{EntryId, Error, Nack};
use std::time::Duration;
use weir_env::time::Instant;

pub(super) struct Recovery {
    may_have_strays: bool,
    /// Whether the entries that a previous run left pending have been dealt with.
    has_resumed: bool,
    next_claim: Instant,
}

impl Recovery {
    pub(super) fn new(now: Instant) -> Recovery {
        // Claim at once, so that entries released by an earlier worker do not have to wait.
        Recovery { may_have_strays: true, has_resumed: false, next_claim: now }
    }

    pub(super) fn may_have_strays(&self) -> bool {
        self.may_have_strays
    }

    pub(super) fn expect_strays(&mut self) {
        self.may_have_strays = true;
    }

    pub(super) fn claim_released(&mut self, config: &Config) {
        self.next_claim = Instant::now();
        self.may_have_strays |= config.exclusive;
    }

    pub(super) fn next_claim(&self, cx: &Context) -> Option<Instant> {
        let claims = !cx.config.exclusive && !cx.is_recovering && !self.may_have_strays;
        claims.then_some(self.next_claim)
    }

    /// Claims up to `room` strays, or else idle entries. Returns `false` if no claim is due.
    pub(super) fn claim(
        &mut self,
        cx: &mut Context,
        held: impl Iterator<Item = EntryId>,
        room: usize,
        now: Instant,
    ) -> bool {
        let Config { lease, exclusive, .. } = cx.config;
        let whose = if self.may_have_strays {
            if exclusive { Whose::Idle(Duration::ZERO) } else { Whose::Own }
        } else if !exclusive && now >= self.next_claim {
            Whose::Idle(lease)
        } else {
            return false;
        };
        cx.is_recovering = true;
        let claim = ops::take(cx.client.clone(), cx.config.clone(), whose, room, held.collect());
        cx.send(async move { EntryEvent::Claimed(whose, claim.await) });
        if !self.may_have_strays {
            self.next_claim = now + jittered(cx.client.env(), lease / 2, lease / 2, 1);
        }
        true
    }

    pub(super) fn on_claimed(&mut self, cx: &mut Context, whose: Whose, taken: &[Taken], has_more: bool) {
        cx.note_success();
        if self.may_have_strays && (whose == Whose::Own || cx.config.exclusive) {
            self.may_have_strays = has_more || !taken.is_empty();
            self.has_resumed |= !self.may_have_strays;
        }
        let options = cx.client.options();
        if has_more && matches!(whose, Whose::Idle(_)) {
            // The rest follows as soon as there is room. After an empty claim it follows a little
            // later, because other workers are faster or the entries have been deleted.
            let pause = if taken.is_empty() { options.backoff_max } else { Duration::ZERO };
            self.next_claim = Instant::now() + pause;
        }
        if !taken.is_empty() {
            cx.totals.claimed += taken.len() as u64;
            options.observer.claimed(&cx.config.stream, taken.len());
            tracing::info!(target: "weir_client", ids = ?ids_of(taken), "claimed pending entries");
        }
    }

    /// Releases the strays now, or as soon as no read is in flight.
    pub(super) fn release_strays(&mut self, cx: &mut Context, held: impl Iterator<Item = EntryId>) {
        self.may_have_strays = true;
        // The entries of a read in flight would look like strays.
        if cx.is_reading {
            return;
        }
        cx.is_recovering = true;
        // A crash counts as an attempt, or an entry that causes one would be retried forever. A
        // lost reply does not.
        let why = if self.has_resumed { Nack::Silent } else { Nack::Fail };
        let release = ops::release_strays(cx.client.clone(), cx.config.clone(), why, held.collect());
        cx.send(async move { EntryEvent::StraysReleased(release.await) });
    }

    pub(super) fn on_strays_released(
        &mut self,
        cx: &mut Context,
        policy: &GroupPolicy,
        has_more: Result<bool, Error>,
    ) {
        cx.is_recovering = false;
        if cx.note_release(has_more.as_ref().err()) {
            self.may_have_strays = has_more.unwrap_or(false);
            self.has_resumed |= !self.may_have_strays;
            if !policy.is_set() {
                self.claim_released(&cx.config);
            }
        }
    }
}
