//! Tracks whether this replica has caught up with its leader.
//!
//! Lag is measured in time, so it does not depend on the write rate: how long the replica takes to apply a commit
//! index after hearing of it. Two thresholds keep the result from flapping.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tokio::sync::watch;
use weir_env::mark;
use weir_env::time::{Instant, sleep_until};

use crate::replication::contact::Contact;
use crate::replication::snapshot_receiver::Receiver;
use crate::{GroupStatus, Peers, Watermark};

/// A replica has caught up when its lag is below this.
const CAUGHT_UP: Duration = Duration::from_secs(2);
/// It has fallen behind when its lag exceeds this, or when it needs a snapshot.
const BEHIND: Duration = Duration::from_secs(10);
const CHECK_WHILE_BEHIND: Duration = Duration::from_millis(20);
const CHECK: Duration = Duration::from_millis(200);

#[derive(Default)]
struct Lag {
    /// A commit index that is not applied yet, and when it was seen.
    target: Option<(u64, Instant)>,
    caught_up: bool,
}

impl Lag {
    fn observe(&mut self, commit: u64, applied: u64, now: Instant) {
        let (index, since) = *self.target.get_or_insert((commit, now));
        if applied >= index {
            self.caught_up |= now - since <= CAUGHT_UP;
            self.target = None;
        } else if now - since > BEHIND {
            mark!("follower has fallen behind");
            self.caught_up = false;
        }
    }
}

/// The task that maintains [`crate::Group::is_caught_up`].
pub(crate) struct CatchUp {
    pub(crate) peers: Peers,
    pub(crate) caught_up: Arc<AtomicBool>,
    pub(crate) contact: Arc<Contact>,
    pub(crate) applied: Watermark,
    pub(crate) receiver: Arc<Receiver>,
    pub(crate) status: watch::Receiver<GroupStatus>,
}

impl CatchUp {
    pub(crate) async fn run(self) {
        let mut lag = Lag::default();
        while self.status.borrow().stopped.is_none() {
            let applied = self.applied.get();
            if self.status.borrow().ready {
                lag = Lag { target: None, caught_up: true };
            } else if self.receiver.offered_index() > applied {
                lag = Lag::default();
            } else if let Some(contact) = self.contact.last() {
                lag.observe(contact.commit, applied, Instant::now());
            }
            self.caught_up.store(lag.caught_up, Ordering::Relaxed);
            if lag.caught_up {
                self.receiver.discard_abandoned().await;
            }
            sleep_until(self.peers.next_tick(if lag.caught_up { CHECK } else { CHECK_WHILE_BEHIND })).await;
        }
        self.caught_up.store(false, Ordering::Relaxed);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The verdict in each second, at 1,000 entries per second and a constant delay.
    fn verdicts(caught_up: bool, delay_s: u64) -> Vec<bool> {
        let (mut lag, start) = (Lag { target: None, caught_up }, Instant::now());
        let observe = |s: u64| {
            lag.observe(s * 1000, (s - delay_s) * 1000, start + Duration::from_secs(s));
            lag.caught_up
        };
        (100..160).map(observe).collect()
    }

    #[test]
    fn a_steady_lag_never_flaps() {
        assert!(!verdicts(false, 1)[1..].contains(&false));
        assert!(!verdicts(true, 5).contains(&false));
        assert!(!verdicts(false, 5).contains(&true));
        assert!(!verdicts(true, 20)[11..].contains(&true));
    }
}
