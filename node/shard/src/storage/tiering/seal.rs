//! The leader's task that seals the open blocks of idle streams when they take too much memory. Eviction then moves them
//! to disk. See ADR 0058.
//!
//! The commands have their own queue. In the write queue, they would wait behind the very writes that they make room for.

use crate::request::{Answer, Submission};
use crate::state::{Core, TICK};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use tokio::sync::mpsc::UnboundedSender;
use tokio::sync::oneshot;
use weir_cluster::level::Feature;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep, timeout};
use weir_stream::Reply;

/// How soon the task notices that other shards have taken the memory.
const CHECK_EVERY: Duration = Duration::from_millis(500);
/// One command logs about this much at most.
const COMMAND_BYTES_MAX: usize = 1 << 20;

pub(super) async fn run(core: Arc<Core>, seals: UnboundedSender<Submission>) {
    loop {
        let began = Instant::now();
        let Some(bytes) = excess_bytes(&core) else {
            tokio::select! {
                biased;
                () = seals.closed() => return,
                _ = timeout!(CHECK_EVERY, core.sealing.needed.notified()) => continue,
            }
        };
        if !round(&core, &seals, bytes).await {
            core.sealing.is_behind.store(false, Relaxed);
            sleep(TICK.max(began.elapsed())).await;
        }
    }
}

/// Seals up to `bytes`, and stops at the first failure. Returns whether it has sealed anything.
async fn round(core: &Core, seals: &UnboundedSender<Submission>, bytes: u64) -> bool {
    let machine = core.lock().machine.clone();
    let (mut left, mut has_sealed) =
        (core.payloads.blocking(move || machine.idle_streams(bytes)).await, false);
    while let Some(mut streams) = left {
        let machine = core.lock().machine.clone();
        let read = move || (machine.next_seal(&mut streams, shrunk(COMMAND_BYTES_MAX)), streams);
        let Some((Some(command), rest)) = core.payloads.blocking(read).await else { break };
        mark!("idle streams are sealed");
        let (sender, answer) = oneshot::channel();
        let _ = seals.send(Submission::internal(command, sender));
        core.signals.woken.notify_one();
        let Ok(Answer::Reply { reply: Reply::Int(count), .. }) = answer.await else { break };
        has_sealed |= count > 0;
        excess_bytes(core);
        left = Some(rest);
    }
    has_sealed
}

/// How much this leader should seal now. Also tells the batcher whether sealing is behind.
fn excess_bytes(core: &Core) -> Option<u64> {
    let own_bytes = core.payloads.stats.lock().open_bytes;
    let excess = core.open_excess(own_bytes).filter(|_| {
        core.serving()
            && core.node.level().has(Feature::Level10)
            && core.payloads.can_evict()
            && !core.node.space_low()
            && !core.lock().machine.is_read_only()
    });
    core.sealing.is_behind.store(excess.is_some_and(|excess| excess.is_urgent), Relaxed);
    Some(excess?.bytes)
}
