//! Writes sealed blocks to block files: when memory is short, and before each snapshot.

use super::rewrite::{self, Failed};
use crate::memory::stream_cache::StreamCache;
use crate::state::Core;
use std::cmp::Reverse;
use std::collections::VecDeque;
use std::sync::{Arc, Weak};
use std::time::Duration;
use weir_env::time::{sleep, timeout};

/// How soon a change of `maxmemory` or of the format level takes effect on an idle shard, and a failed write is retried.
const TICK: Duration = Duration::from_millis(500);
/// A flush leaves fewer bytes than this in the snapshot, because they do not justify a file.
const FLUSH_BYTES_MIN: u64 = 1 << 20;
/// On a small volume, it leaves at most the disk reserve divided by this number.
const FLUSHES_PER_RESERVE: u64 = 8;
/// The most rounds of one flush. Each round writes the blocks that were sealed during the previous one.
const FLUSH_ROUNDS_MAX: usize = 4;

pub(super) async fn run(core: Weak<Core>, cache: StreamCache) {
    loop {
        let over_budget = cache.0.over_budget.notified();
        let Some(core) = core.upgrade().filter(|core| !core.status.is_stopped()) else { return };
        if let Some(error) = core.payloads.files.sync_failure() {
            return core.payloads.log.fail(error);
        }
        cache.shrink();
        if cache.needs_eviction() && sealed_bytes(&core) > 0 {
            // Going well below the limit lets blocks gather into full extents.
            let round = evict(&core, || cache.sealed_bytes() <= cache.sealed_bytes_max() / 4).await;
            drop(core);
            if round.is_err() {
                sleep(TICK).await;
            }
        } else if is_short_of_disk(&core) && core.payloads.log.spare_bytes() > 0 {
            let _ = evict(&core, || false).await;
            drop(core);
            let _ = timeout!(TICK, over_budget).await;
        } else {
            // Clear an earlier write failure. Otherwise sealed blocks would keep counting against `maxmemory`
            // while there is no write to retry.
            core.payloads.set_cannot_write(false);
            drop(core);
            let _ = timeout!(TICK, over_budget).await;
        }
    }
}

/// Whether sealed blocks, such as new dead letters, hold a large part of a full disk's reserve. In memory they count
/// twice, as room for snapshots.
fn is_short_of_disk(core: &Core) -> bool {
    let (payloads, bytes) = (&core.payloads, sealed_bytes(core));
    core.node.space_low()
        && payloads.cache.is_enabled()
        && bytes > FLUSH_BYTES_MIN.min(payloads.file_bytes() / 8)
}

/// Writes nearly all sealed blocks. What remains, also after a failure, becomes part of the snapshot.
pub(super) async fn flush(core: Arc<Core>) {
    let cache = &core.payloads.cache;
    // Replicas flush at different times. What one has left must not use up its disk reserve while the others have room.
    let left_max = FLUSH_BYTES_MIN.min(core.payloads.log.disk_reserve().bytes / FLUSHES_PER_RESERVE);
    for _ in 0..FLUSH_ROUNDS_MAX {
        // This needs no spare space, because the snapshot would otherwise write the same bytes.
        let worth_it =
            sealed_bytes(&core) > left_max.min(cache.sealed_bytes_max() / 4) || is_short_of_disk(&core);
        if !worth_it || !cache.is_enabled() || evict(&core, || false).await.is_err() {
            return;
        }
    }
}

/// Whether blocks arrive faster than they are written.
pub(super) fn lags(core: &Core) -> bool {
    let cache = &core.payloads.cache;
    cache.sealed_bytes() > 2 * cache.sealed_bytes_max()
        && sealed_bytes(core) > 0
        && core.payloads.can_evict()
        && !core.status.is_stopped()
}

/// Returns once eviction no longer [`lags`].
pub(super) async fn caught_up(core: Arc<Core>) {
    loop {
        let evicted = core.payloads.cache.0.evicted.notified();
        if !lags(&core) {
            return;
        }
        let _ = timeout!(TICK, evicted).await;
    }
}

fn sealed_bytes(core: &Core) -> u64 {
    core.payloads.stats.lock().sealed_bytes
}

/// Evicts the blocks that are sealed now, largest streams first, until `enough` returns `true`.
async fn evict(core: &Core, enough: impl Fn() -> bool) -> Result<(), Failed> {
    let _turn = core.payloads.evicting.lock().await;
    let machine = core.lock().machine.clone();
    let find = move || {
        let mut stretches = machine.resident_stretches();
        stretches.sort_by_key(|stretch| Reverse(stretch.bytes));
        VecDeque::from(stretches)
    };
    let mut stretches = core.payloads.blocking(find).await.ok_or(Failed)?;
    loop {
        rewrite::next_batch(core, &mut stretches).await?;
        if stretches.is_empty() || enough() || core.status.is_stopped() {
            return Ok(());
        }
    }
}
