//! The conditions under which a follower serves reads.

use crate::state::Core;
use std::sync::Arc;
use weir_env::time::{Duration, Instant, timeout};
use weir_raft::Group;
use weir_stream::{Machine, Refusal, Reply};

/// How long a read waits for committed entries to be applied before it is redirected to the leader.
const APPLY_WAIT: Duration = Duration::from_millis(100);

/// Bounds the age of the state that a follower shows.
#[derive(Clone)]
pub(crate) struct Freshness {
    pub(crate) core: Arc<Core>,
    pub(crate) group: Group,
    /// `follower-read-staleness-ms-max`.
    pub(crate) staleness_max: Duration,
}

/// Permission to read this follower's state, for a limited time.
#[derive(Clone, Copy)]
pub(crate) struct Fresh {
    heard_at: Instant,
    staleness_max: Duration,
}

impl Fresh {
    pub(crate) fn is_valid(self) -> bool {
        self.heard_at.elapsed() <= self.staleness_max
    }
}

impl Freshness {
    /// Waits until everything that was committed at the last contact with a leader is applied. Under write load, apply
    /// usually trails that contact by a moment. Returns `None` if the replica is too far behind.
    pub(crate) async fn wait(&self) -> Option<Fresh> {
        let is_connected = self.group.leader_contact()?.at.elapsed() <= self.staleness_max;
        if !self.group.expect_readers() && is_connected {
            // The leader lets a replica without readers lag further, so catch up before the first read.
            let _ = timeout!(APPLY_WAIT, self.catch_up()).await;
        }
        let heard = self.group.leader_contact()?;
        let fresh = Fresh { heard_at: heard.at, staleness_max: self.staleness_max };
        if self.core.applied.index() < heard.commit {
            if !fresh.is_valid() || !self.group.is_caught_up() {
                return None;
            }
            let mut applied = self.core.applied.watch();
            timeout!(APPLY_WAIT, applied.wait_for(|applied| *applied >= heard.commit)).await.ok()?.ok()?;
        }
        fresh.is_valid().then_some(fresh)
    }

    /// Waits until this replica has applied the leader's whole log. Returns `false` if the leader cannot be
    /// asked, or if catching up takes longer than the staleness limit.
    pub(crate) async fn catch_up(&self) -> bool {
        let Some(end) = Box::pin(self.group.leader_log_end()).await else { return false };
        let mut applied = self.core.applied.watch();
        matches!(timeout!(self.staleness_max, applied.wait_for(|applied| *applied >= end)).await, Ok(Ok(_)))
    }

    /// As [`Freshness::wait`], and returns a clone of the state with the [`clock_ms`] of a read.
    pub(crate) async fn copy(&self) -> Option<(Machine, u64)> {
        self.wait().await?;
        let machine = self.core.lock().machine.clone();
        let clock_ms = clock_ms(&self.core, &machine);
        Some((machine, clock_ms))
    }
}

/// Whether `reply` is an error that a newer state may not give, such as NOGROUP.
pub(crate) fn may_be_lag(reply: &Reply) -> bool {
    matches!(reply, Reply::Error(Refusal::Text(_) | Refusal::Known(_))) && !reply.is_too_large()
}

/// The time of a follower's read.
pub(crate) fn now_ms(core: &Core, machine: &Machine) -> u64 {
    core.time_of(machine, clock_ms(core, machine))
}

/// Returns the clock value for a follower's read. It follows the cluster clock, so that TTLs and idle times
/// advance on an idle shard. It stops just before the next key expires, because only a log entry may expire
/// the keys of a writable shard.
fn clock_ms(core: &Core, machine: &Machine) -> u64 {
    let before_expiry = machine.next_due_ms().map_or(u64::MAX, |due_ms| due_ms.saturating_sub(1));
    core.clock.now_ms().min(before_expiry)
}
