//! Decides which cut may pause a shard.
//!
//! Only one may at a time. After a pause that produced no clone, none may for as long as that pause lasted. Clients retry
//! failed cuts, so one slow shard would otherwise keep all others paused.

use super::error::Error;
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::sync::Arc;
use weir_cluster::ShardId;
use weir_env::time::Instant;

#[derive(Default, Clone)]
pub(super) struct Claims(Arc<Mutex<BTreeMap<ShardId, State>>>);

enum State {
    Claimed,
    FreeFrom(Instant),
}

/// The right to pause one shard. Dropping it counts as a failed pause.
pub(super) struct Claim {
    claims: Claims,
    shard: ShardId,
    since: Instant,
    has_succeeded: bool,
}

impl Claims {
    /// Never waits, because the caller's cut may have paused other shards.
    pub(super) fn claim(&self, shard: ShardId) -> Result<Claim, Error> {
        let (mut states, now) = (self.0.lock(), Instant::now());
        match states.get(&shard) {
            Some(State::Claimed) => Err(Error::Collision),
            Some(State::FreeFrom(from)) if now < *from => Err(Error::Cooldown),
            _ => {
                states.insert(shard, State::Claimed);
                Ok(Claim { claims: self.clone(), shard, since: now, has_succeeded: false })
            }
        }
    }
}

impl Claim {
    pub(super) fn release(mut self, has_succeeded: bool) {
        self.has_succeeded = has_succeeded;
    }
}

impl Drop for Claim {
    fn drop(&mut self) {
        let now = Instant::now();
        let from = if self.has_succeeded { now } else { now + (now - self.since) };
        self.claims.0.lock().insert(self.shard, State::FreeFrom(from));
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_env::time::{Duration, sleep};

    #[tokio::test(start_paused = true)]
    async fn only_a_failed_pause_delays_the_next() {
        let (claims, shard) = (Claims::default(), ShardId(0));
        let first = claims.claim(shard).expect("a free shard");
        assert!(matches!(claims.claim(shard), Err(Error::Collision)));
        assert!(claims.claim(ShardId(1)).is_ok());
        sleep(Duration::from_millis(500)).await;
        first.release(true);
        let second = claims.claim(shard).expect("no delay after a success");
        sleep(Duration::from_millis(500)).await;
        drop(second);
        sleep(Duration::from_millis(490)).await;
        assert!(matches!(claims.claim(shard), Err(Error::Cooldown)));
        sleep(Duration::from_millis(20)).await;
        assert!(claims.claim(shard).is_ok());
    }
}
