//! The leader's task that repacks sparse stream blocks. Compaction then frees their space in the block files.

use crate::request::{Answer, Submission, submit};
use crate::state::Core;
use std::sync::Weak;
use std::time::Duration;
use tokio::sync::mpsc::WeakUnboundedSender;
use weir_env::mark;
use weir_env::time::{Instant, sleep, sleep_until};
use weir_stream::SparseStream;

/// The shortest time between two surveys. Most blocks that are sparse for a moment are gone by then.
const TICK: Duration = Duration::from_secs(3);
/// The pause after a survey, as a multiple of its duration.
const SURVEY_PAUSE_FACTOR: u32 = 50;
/// The pause after a command, as a multiple of the time that reading its blocks took.
const READ_PAUSE_FACTOR: u32 = 4;
/// A command needs room in the log and in a block file before it frees any.
const SPARE_BYTES_MIN: u64 = 512 << 10;

pub(super) async fn run(core: Weak<Core>, writes: WeakUnboundedSender<Submission>) {
    // The shard's totals at the last survey that found nothing.
    let (mut pause, mut settled) = (TICK, None);
    loop {
        sleep(std::mem::replace(&mut pause, TICK)).await;
        let Some(core) = core.upgrade().filter(|core| !core.status.is_stopped()) else { return };
        let stats = Some(*core.payloads.stats.lock());
        if stats == settled || !core.serving() || !core.lock().machine.may_have_sparse_streams() {
            continue;
        }
        let (machine, began) = (core.lock().machine.clone(), Instant::now());
        let Some(streams) = core.payloads.blocking(move || machine.sparse_streams()).await else { return };
        pause = TICK.max(began.elapsed() * SURVEY_PAUSE_FACTOR);
        settled = stats.filter(|_| streams.is_empty());
        for stream in streams {
            repack(&core, &writes, stream).await;
        }
    }
}

/// Stops at the first failure. The next survey finds what remains.
async fn repack(core: &Core, writes: &WeakUnboundedSender<Submission>, mut stream: SparseStream) {
    if let Some(mark) = stream.mark_command() {
        submit(writes, mark).await;
    }
    while core.serving() && core.payloads.log.spare_bytes() >= SPARE_BYTES_MIN {
        mark!("streams are repacked");
        let (machine, began) = (core.lock().machine.clone(), Instant::now());
        let read = core.payloads.blocking(move || (machine.next_repack(&mut stream), stream)).await;
        let resumes = Instant::now() + began.elapsed() * READ_PAUSE_FACTOR;
        let Some((Some(command), rest)) = read else { return };
        if !matches!(submit(writes, command).await, Some(Answer::Reply { .. })) {
            return;
        }
        stream = rest;
        sleep_until(resumes).await;
    }
}
