//! Sends the heartbeats of all groups of a node at the same instants.
//!
//! The heartbeats for one peer then share a socket write and a wake-up. Sent separately, they would be most of an
//! idle node's work.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::watch;
use weir_env::time::{Instant, sleep_until};

use crate::apply::Raft;
use crate::replication::pacing::Pacing;
use crate::{GroupStatus, Peers};

/// When a group's heartbeat task last ran.
pub(crate) type LastTick = Arc<Mutex<Instant>>;

/// While this node leads, sends a heartbeat at each tick of `every`, which all groups share.
/// Returns when openraft has stopped.
pub(crate) async fn send_heartbeats(
    raft: Raft,
    status: watch::Receiver<GroupStatus>,
    peers: Peers,
    pacing: Arc<Pacing>,
    every: Duration,
    last_tick: LastTick,
) {
    loop {
        sleep_until(peers.next_tick(every)).await;
        *last_tick.lock() = Instant::now();
        // Report the leader's own sync at each tick, in case no follower is acknowledging.
        pacing.own_sync.report();
        let is_leader = status.borrow().is_leader;
        if is_leader && raft.trigger().heartbeat().await.is_err() {
            return;
        }
    }
}
