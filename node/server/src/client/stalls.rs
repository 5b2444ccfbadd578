//! Notices that this node was stalled, for example by SIGSTOP, a paused container or swapping.
//!
//! Clients give up on a stalled node, close their connections and repeat their commands elsewhere. What they had sent is
//! still in the sockets. So after a stall, no command starts before its connection is known to be open
//! (`frontend/connection/stall_check.rs`).
//!
//! A leader that has failed delays commands in the same way. The forwarding node keeps running and sees when a client gives up,
//! so it needs no check (`patience.rs`).

use crate::planted;
use parking_lot::Mutex;
use std::sync::atomic::{AtomicU64, Ordering::SeqCst};
use std::time::Duration;
use tokio::sync::watch;
use weir_env::time::Instant;

/// How often [`Stalls::tick`] must be called.
pub(crate) const TICK: Duration = Duration::from_millis(100);
/// The node was stalled if there has been no tick for this long.
const STALL_MIN: Duration = Duration::from_millis(400);
/// After this much silence, a socket has delivered everything that arrived during a stall.
pub(crate) const QUIET: Duration = Duration::from_millis(20);
/// The most input that is assumed to wait in the client's socket and in the network.
pub(crate) const UNREAD_BYTES_MAX: usize = 16 << 20;

/// Counts the stalls of one node.
#[derive(Debug)]
pub(crate) struct Stalls {
    origin: Instant,
    /// The time since `origin`, in milliseconds, after which the next tick is overdue.
    overdue_ms: AtomicU64,
    count: AtomicU64,
    /// Held while a stall is counted.
    counting: Mutex<()>,
    /// The count at the last tick.
    ticked: watch::Sender<u64>,
}

impl Default for Stalls {
    fn default() -> Stalls {
        Stalls {
            origin: Instant::now(),
            overdue_ms: AtomicU64::new(u64::MAX),
            count: AtomicU64::new(0),
            counting: Mutex::new(()),
            ticked: watch::Sender::new(0),
        }
    }
}

impl Stalls {
    /// The number of stalls so far. It includes one that has just ended, although no tick has run since.
    pub(crate) fn count(&self) -> u64 {
        self.count_at(self.now_ms())
    }

    /// Shows that the node is running. Returns whether it has been stalled since the last tick.
    pub(crate) fn tick(&self) -> bool {
        let now_ms = self.now_ms();
        let count = self.count_at(now_ms);
        let overdue_ms =
            if planted::ignores_stalls() { u64::MAX } else { now_ms + STALL_MIN.as_millis() as u64 };
        self.overdue_ms.store(overdue_ms, SeqCst);
        self.ticked.send_if_modified(|ticked| std::mem::replace(ticked, count) != count)
    }

    /// Waits until there have been more than `count` stalls, and returns their number.
    pub(crate) async fn more_than(&self, count: u64) -> u64 {
        self.ticked.subscribe().wait_for(|ticked| *ticked > count).await.map_or(count, |ticked| *ticked)
    }

    fn now_ms(&self) -> u64 {
        self.origin.elapsed().as_millis() as u64
    }

    fn count_at(&self, now_ms: u64) -> u64 {
        if now_ms > self.overdue_ms.load(SeqCst) {
            let _counting = self.counting.lock();
            if now_ms > self.overdue_ms.load(SeqCst) {
                // The count rises first, so that no other thread sees the new deadline with the old count.
                self.count.fetch_add(1, SeqCst);
                self.overdue_ms.store(now_ms + STALL_MIN.as_millis() as u64, SeqCst);
            }
        }
        self.count.load(SeqCst)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_stall_counts_once_and_before_the_next_tick() {
        let stalls = Stalls::default();
        assert_eq!(stalls.count_at(60_000), 0, "the node has not started");
        stalls.overdue_ms.store(1000, SeqCst);
        assert_eq!([1000, 9000, 9001].map(|now_ms| stalls.count_at(now_ms)), [0, 1, 1]);
        assert!(stalls.tick());
    }
}
