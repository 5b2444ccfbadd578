//! Takes a snapshot when only the last one keeps block files alive, and no further files are becoming obsolete.
//!
//! Raft does that sooner, but only for a quarter of a segment or more. Less would stay for as long as a shard is idle.

use super::compact::{QUIET, QUIET_WASTE_BYTES};
use crate::request::Submission;
use crate::state::{Core, TICK};
use std::sync::Arc;
use tokio::sync::mpsc::WeakUnboundedSender;
use weir_env::mark;
use weir_env::thresholds::shrunk;
use weir_env::time::{Instant, sleep_until};
use weir_raft::Group;

pub(super) async fn run(core: Arc<Core>, group: Group, writes: WeakUnboundedSender<Submission>) {
    // A backup or transfer can also keep files alive, so each set of them gets only one snapshot.
    let (mut seen, mut released) = (Vec::new(), Vec::new());
    let mut checked = Instant::now();
    while writes.upgrade().is_some() {
        // Short sleeps, because this task keeps a stopped replica alive.
        sleep_until(group.next_tick(TICK)).await;
        if checked.elapsed() < QUIET {
            continue;
        }
        let mut obsolete = core.payloads.files.usage();
        obsolete.retain(|file| file.referenced_bytes == 0);
        let freed: u64 = obsolete.iter().map(|file| file.bytes).sum();
        let written = core.payloads.stats.lock().memory_bytes;
        if obsolete == seen && obsolete != released && freed > written + shrunk(QUIET_WASTE_BYTES) {
            mark!("snapshot releases obsolete blocks");
            // Raft retries a snapshot that fails.
            group.save().await;
            released.clone_from(&obsolete);
        }
        (seen, checked) = (obsolete, Instant::now());
    }
}
