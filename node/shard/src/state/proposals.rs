//! The state through which the batcher and the applier coordinate a leader's proposals.

use crate::request::coalesce::Workers;
use crate::state::in_flight::InFlight;
use parking_lot::{Mutex, MutexGuard};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use tokio::sync::Notify;

/// The proposals in flight, and the feedback from which the batcher decides when to propose the next one.
#[derive(Default)]
pub(crate) struct Proposals {
    in_flight: Mutex<InFlight>,
    pause_lock: Arc<tokio::sync::Mutex<()>>,
    batcher_wakeup: Notify,
    /// The number of replies that were sent since the batcher last took this count.
    replies: AtomicUsize,
    pub(crate) workers: Workers,
}

impl Proposals {
    /// Locks the table of proposals in flight. A caller that also needs the state lock must take that one first.
    pub(crate) fn in_flight(&self) -> MutexGuard<'_, InFlight> {
        self.in_flight.lock()
    }

    /// Returns the lock that the batcher holds while it proposes. A [`WritePause`](crate::WritePause) holds it to stop
    /// all proposals.
    pub(crate) fn pause_lock(&self) -> Arc<tokio::sync::Mutex<()>> {
        self.pause_lock.clone()
    }

    /// Makes the batcher check again whether it can propose. Call it when a proposal has an outcome, when leadership is
    /// lost, or when a script stops holding back writes.
    pub(crate) fn wake_batcher(&self) {
        self.batcher_wakeup.notify_one();
    }

    /// Waits for [`Proposals::wake_batcher`]. Returns at once if that was called since the previous wait.
    pub(crate) async fn batcher_woken(&self) {
        self.batcher_wakeup.notified().await;
    }

    /// Records that `count` replies are being sent. The batcher expects about as many new commands.
    pub(crate) fn count_replies(&self, count: usize) {
        self.replies.fetch_add(count, Ordering::Relaxed);
    }

    /// Returns the number of replies since the previous call.
    pub(crate) fn take_reply_count(&self) -> usize {
        self.replies.swap(0, Ordering::Relaxed)
    }
}
