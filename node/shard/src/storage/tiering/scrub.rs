//! Verifies the checksums of all payloads in the background, so that damage is repaired before a second
//! replica is damaged too.

use crate::memory::stream_cache::StreamCache;
use crate::payloads::Stored;
use crate::state::Core;
use std::any::Any;
use std::sync::{Arc, Weak};
use std::time::Duration;
use weir_env::time::{Instant, sleep};

const BYTES_PER_SECOND: u64 = 16 << 20;
/// One job reads about this much.
const BATCH_BYTES: u64 = 1 << 20;
/// The pause before a pass, as a multiple of the previous pass's duration, within the bounds below.
const PAUSE_FACTOR: u32 = 20;
const PAUSE_MIN: Duration = Duration::from_secs(60);
const PAUSE_MIN_IN_TESTS: Duration = Duration::from_secs(2);
const PAUSE_MAX: Duration = Duration::from_secs(24 * 3600);

pub(super) async fn run(core: Weak<Core>, cache: StreamCache) {
    let pause_min = if cache.is_under_test() { PAUSE_MIN_IN_TESTS } else { PAUSE_MIN };
    let mut took = Duration::ZERO;
    loop {
        sleep((took * PAUSE_FACTOR).clamp(pause_min, PAUSE_MAX)).await;
        let _turn = cache.0.scrub_turn.lock().await;
        let began = Instant::now();
        if pass(&core).await.is_none() {
            return;
        }
        took = began.elapsed();
    }
}

/// Verifies every payload once. Returns `None` if the replica has stopped. A payload that is deleted during
/// the pass is skipped, so the pass does not keep it alive.
async fn pass(core: &Weak<Core>) -> Option<()> {
    let running = || core.upgrade().filter(|core| !core.status.is_stopped());
    let (payloads, machine) = running().map(|core| (core.payloads.clone(), core.lock().machine.clone()))?;
    if machine.stats().cold_bytes == 0 {
        return Some(());
    }
    let list = move || {
        let mut all: Vec<Weak<Stored>> = Vec::new();
        for extent in machine.extents() {
            let payload: Arc<dyn Any + Send + Sync> = extent.payload().clone();
            all.extend(payload.downcast().ok().as_ref().map(Arc::downgrade));
        }
        // Start at a varying position. A node that restarts often would otherwise never reach the end of the
        // list.
        let start = machine.last_stamp_ms() as usize % all.len().max(1);
        all.rotate_left(start);
        all.into_iter()
    };
    let mut left = payloads.blocking(list).await?;
    while left.len() > 0 {
        running()?;
        let files = payloads.files.clone();
        let verify = move || {
            let mut bytes = 0;
            while bytes < BATCH_BYTES
                && let Some(next) = left.next()
            {
                if let Some(record) = next.upgrade().as_ref().and_then(|stored| stored.record.get()) {
                    // A failure marks the file as damaged, and compaction repairs it.
                    let _ = files.read(record);
                    bytes += u64::from(record.address().len);
                }
            }
            (left, bytes)
        };
        let bytes;
        (left, bytes) = payloads.blocking(verify).await?;
        payloads.counters.scrubbed_bytes.add(bytes);
        sleep(Duration::from_secs_f64(bytes as f64 / BYTES_PER_SECOND as f64)).await;
    }
    Some(())
}
