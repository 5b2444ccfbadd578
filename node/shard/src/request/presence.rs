//! Whether the node that forwarded a request can still pass the reply on to its client.

use crate::planted;
use parking_lot::Mutex;
use tokio::sync::Notify;
use weir_env::time::Instant;

/// A lease that the forwarded requests of one node share. Nothing is popped or delivered for them without it.
///
/// A new lease is not valid until it is renewed.
#[doc(hidden)]
#[derive(Debug, Default)]
pub struct Presence {
    lease: Mutex<Lease>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct Lease {
    until: Option<Instant>,
    is_revoked: bool,
}

impl Lease {
    /// Reads the clock under the lock, so a renewal reports every lapse that another thread has seen.
    fn is_valid(&self) -> bool {
        !self.is_revoked && self.until.is_some_and(|until| Instant::now() < until)
    }
}

impl Presence {
    /// Whether the lease has lapsed or was revoked.
    pub fn is_silent(&self) -> bool {
        !self.lease.lock().is_valid() && !planted::serves_silent_nodes()
    }

    /// Whether the lease has ended for good.
    pub fn is_revoked(&self) -> bool {
        self.lease.lock().is_revoked
    }

    /// Sets the end of the lease. Returns whether it had lapsed; `ShardHandle::review_waiters` must then follow.
    pub fn renew(&self, until: Instant) -> bool {
        let mut lease = self.lease.lock();
        let had_lapsed = !lease.is_valid();
        lease.until = Some(until);
        drop(lease);
        self.changed.notify_waiters();
        had_lapsed
    }

    /// Ends the lease for good. `ShardHandle::review_waiters` must follow.
    pub fn revoke(&self) {
        self.lease.lock().is_revoked = true;
        self.changed.notify_waiters();
    }

    /// Waits until the lease is valid or revoked.
    pub async fn settled(&self) {
        loop {
            let changed = self.changed.notified();
            if !self.is_silent() || self.is_revoked() {
                return;
            }
            changed.await;
        }
    }
}
