//! Keeps the log that followers still need.
//!
//! A follower pins the entries after its last acknowledgement, or after the snapshot that it is receiving, for as
//! long as it makes progress. When the compactor has to purge past a pin, the follower's stream or transfer is
//! ended, and it starts over with the newest snapshot.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures_util::{FutureExt, StreamExt, stream};
use openraft::base::{BoxFuture, BoxStream};
use openraft::errors::NetworkError;
use parking_lot::Mutex;
use tokio::sync::watch;
use weir_env::time::Instant;

use crate::NodeId;
use crate::planted;
use crate::protocol::types::{AppendAnswer, RpcError};

/// A pin expires after this long without progress.
const LEASE: Duration = Duration::from_secs(30);

pub(super) type Replies<'s> = BoxStream<'s, Result<AppendAnswer, RpcError>>;

struct Lease {
    index: u64,
    until: Instant,
    /// After a snapshot the pin survives broken connections until then: losing it would waste the transfer.
    protected_until: Instant,
}

/// The pins of one group.
#[derive(Default)]
pub(crate) struct LogPins {
    leases: Mutex<BTreeMap<NodeId, Lease>>,
    evicted: watch::Sender<u64>,
    purged: watch::Sender<u64>,
}

impl LogPins {
    /// The lowest live pin that is at least `floor`.
    pub(crate) fn lowest(&self, floor: u64) -> Option<u64> {
        let now = Instant::now();
        if planted::ignores_log_pins() {
            return None;
        }
        let leases = self.leases.lock();
        let live = leases.values().filter(|lease| lease.until > now && lease.index >= floor);
        live.map(|lease| lease.index).min()
    }

    /// Ends the streams of followers that have not acknowledged `index`.
    pub(crate) fn evict(&self, index: u64) {
        if !planted::ignores_log_pins() {
            self.evicted.send_replace(index);
        }
    }

    /// Ends transfers of snapshots older than `index`: the log no longer continues them.
    pub(crate) fn purged(&self, index: u64) {
        if !planted::ignores_log_pins() {
            self.purged.send_replace(index);
        }
    }
}

/// One follower's pin.
#[derive(Clone)]
pub(crate) struct LogPin {
    pins: Arc<LogPins>,
    follower: NodeId,
}

impl LogPin {
    pub(super) fn new(pins: Arc<LogPins>, follower: NodeId) -> Self {
        Self { pins, follower }
    }

    /// Opens a stream of entries whose replies advance this pin. The stream fails if the pin is evicted.
    pub(super) async fn track<'s>(
        self,
        opening: BoxFuture<'s, Result<Replies<'s>, RpcError>>,
    ) -> Result<Replies<'s>, RpcError> {
        let mut evicted = Box::pin(self.clone().evicted().fuse());
        let opened = tokio::select! {
            biased;
            error = &mut evicted => Err(error),
            opened = opening => opened,
        };
        let mut replies = opened.inspect_err(|_| self.disconnected())?;
        let replies = stream::poll_fn(move |cx| {
            let eviction = evicted.poll_unpin(cx).map(|error| Some(Err(error)));
            if eviction.is_ready() { eviction } else { replies.poll_next_unpin(cx) }
        });
        let replies = replies.inspect(move |reply| match reply {
            Ok(Ok(Some(matched))) => self.acknowledged(matched.index),
            Ok(_) => {}
            Err(_) => self.disconnected(),
        });
        Ok(Box::pin(replies))
    }

    /// Waits until the log no longer continues the snapshot at `index`.
    pub(super) async fn purged_past(&self, index: u64) -> Option<()> {
        self.pins.purged.subscribe().wait_for(|purged| *purged > index).await.ok().map(drop)
    }

    /// The transfer of the snapshot at `index` made progress.
    pub(crate) fn transferring(&self, index: u64) {
        let until = Instant::now() + LEASE;
        self.pins.leases.lock().insert(self.follower, Lease { index, until, protected_until: until });
    }

    fn acknowledged(&self, index: u64) {
        let now = Instant::now();
        let mut leases = self.pins.leases.lock();
        let lease = leases.entry(self.follower).or_insert(Lease { index, until: now, protected_until: now });
        // While it receives a snapshot, a follower still acknowledges its old position.
        lease.index = if now < lease.protected_until { lease.index.max(index) } else { index };
        lease.until = now + LEASE;
    }

    fn disconnected(&self) {
        if let Some(lease) = self.pins.leases.lock().get_mut(&self.follower) {
            lease.until = lease.protected_until;
        }
    }

    async fn evicted(self) -> RpcError {
        let mut evicted = self.pins.evicted.subscribe();
        while evicted.changed().await.is_ok() {
            let index = *evicted.borrow();
            if self.pins.leases.lock().get(&self.follower).is_none_or(|lease| lease.index < index) {
                break;
            }
        }
        NetworkError::from_string("the follower is behind the retained log").into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_old_acknowledgement_does_not_move_the_pin_of_a_transfer() {
        let pin = LogPin { pins: Arc::default(), follower: 2 };
        pin.transferring(239);
        pin.acknowledged(82);
        assert_eq!(pin.pins.lowest(200), Some(239));
    }
}
