//! Limits the rate at which a new replica gets the data that its group already has.
//!
//! That is a snapshot, and the entries that were committed when the link was made. Later entries are not limited, so that
//! the replica catches up whatever the rate of writes.

use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures_util::{Stream, StreamExt};
use parking_lot::Mutex;
use weir_env::mark;
use weir_env::time::{Instant, sleep_until};

use crate::NodeId;
use crate::protocol::types::AppendRequest;
use crate::protocol::wire;

/// At a lower rate, the pause after one piece would count as a stall.
const RATE_MIN: u64 = 64 << 10;

/// A copy that has sent nothing for this long is no longer waiting for the limit.
const IDLE_AFTER: Duration = Duration::from_secs(5);

/// The limit of a group.
#[derive(Default)]
pub(crate) struct CopyLimit {
    /// Returns the current limit for a follower in bytes per second, or 0 for none.
    pub(crate) rate: OnceLock<Box<dyn Fn(NodeId) -> u64 + Send + Sync>>,
    /// The latest `free_at` of its links.
    busy_until: Mutex<Option<Instant>>,
}

impl CopyLimit {
    pub(crate) fn is_in_use(&self) -> bool {
        self.busy_until.lock().is_some_and(|until| Instant::now() < until + IDLE_AFTER)
    }
}

/// The limit of one link.
pub(crate) struct Throttle {
    to: NodeId,
    limit: Arc<CopyLimit>,
    /// When the bytes sent so far are paid for.
    free_at: Mutex<Instant>,
    /// The last entry that is limited.
    history_end: OnceLock<u64>,
}

impl Throttle {
    pub(crate) fn new(to: NodeId, limit: Arc<CopyLimit>) -> Arc<Throttle> {
        Arc::new(Throttle { to, limit, free_at: Mutex::new(Instant::now()), history_end: OnceLock::new() })
    }

    /// Returns when `bytes` may be sent, or `None` if there is no limit.
    pub(crate) fn reserve(&self, bytes: u64) -> Option<Instant> {
        let rate = self.limit.rate.get().map(|rate| rate(self.to)).filter(|rate| *rate > 0)?.max(RATE_MIN);
        mark!("a copy is throttled");
        let mut free_at = self.free_at.lock();
        let due = Instant::now().max(*free_at);
        *free_at = due + Duration::from_secs_f64(bytes as f64 / rate as f64);
        let mut busy_until = self.limit.busy_until.lock();
        *busy_until = Some(*free_at).max(*busy_until);
        Some(due)
    }

    /// Delays those of `requests` that carry old entries.
    pub(crate) fn delay(
        self: Arc<Self>,
        requests: impl Stream<Item = AppendRequest> + Send + 'static,
    ) -> impl Stream<Item = AppendRequest> + Send + Unpin + 'static {
        Box::pin(requests.then(move |request| {
            let due = self.old_bytes(&request).and_then(|bytes| self.reserve(bytes));
            async move {
                if let Some(due) = due {
                    sleep_until(due).await;
                }
                request
            }
        }))
    }

    fn old_bytes(&self, request: &AppendRequest) -> Option<u64> {
        let (first, committed) = (request.entries.first()?, request.leader_commit?);
        let is_old = first.log_id.index <= *self.history_end.get_or_init(|| committed.index);
        is_old.then(|| request.entries.iter().map(wire::entry_bytes).sum())
    }
}
