//! Sends the heartbeats of all groups of a node at the same instants.
//!
//! The heartbeats for one peer then share a socket write and a wake-up. Sent separately, they would be most of an
//! idle node's work.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use weir_env::time::{Instant, sleep_until};

use crate::GroupStatus;
use crate::apply::Raft;

/// When a group's heartbeat task last ran.
pub(crate) type LastTick = Arc<Mutex<Instant>>;

/// While this node leads, sends a heartbeat at each multiple of `every` after `origin`, which all groups share.
/// Returns when openraft has stopped.
pub(crate) async fn send_heartbeats(
    raft: Raft,
    status: watch::Receiver<GroupStatus>,
    origin: Instant,
    every: Duration,
    last_tick: LastTick,
) {
    loop {
        sleep_until(origin + next_tick(origin.elapsed(), every)).await;
        *last_tick.lock() = Instant::now();
        let is_leader = status.borrow().is_leader;
        if is_leader && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}

/// The first multiple of `every` after `passed`.
pub(crate) fn next_tick(passed: Duration, every: Duration) -> Duration {
    let every_ns = every.as_nanos().max(1);
    let next_ns = (passed.as_nanos() / every_ns + 1) * every_ns;
    Duration::from_nanos(u64::try_from(next_ns).unwrap_or(u64::MAX))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn groups_that_started_at_any_time_beat_together() {
        let ms = Duration::from_millis;
        for passed in [ms(200), ms(201), ms(299)] {
            assert_eq!(next_tick(passed, ms(100)), ms(300));
        }
    }
}
