//! Keeps the fan-outs that a full server has refused out of the worker's slots. A *fan-out* is a commit that submits
//! several jobs. Only other jobs of its queue may be able to make room for them, so those must be able to start.

use super::tally::{Charge, Tally};
use crate::command::Cmd;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::Notify;

const JOBS_MAX: usize = 1000;
const BYTES_MAX: usize = 64 << 20;
/// With many parked commits, the pauses grow, so that repeating them takes little time.
const PAUSE_PER_JOB: Duration = Duration::from_millis(40);
/// When a refused fan-out that the worker cannot keep runs again.
pub(super) const FAN_OUT_DELAY: Duration = Duration::from_secs(60);

pub(super) fn fans_out(writes: &[Cmd]) -> bool {
    writes.iter().filter(|write| write.name == "XSUBMIT").count() > 1
}

/// The parked commits of one worker.
#[derive(Clone, Default)]
pub(super) struct Parking {
    jobs: Tally,
    bytes: Tally,
    has_parked: Arc<Notify>,
}

impl Parking {
    /// Counts a commit as parked until the result is dropped. Returns `None` if there is no room for it.
    pub(super) fn park(&self, writes: &[Cmd]) -> Option<[Charge; 2]> {
        let bytes: usize = writes.iter().map(|write| write.args.len()).sum();
        (self.count() < JOBS_MAX && self.bytes.total() + bytes <= BYTES_MAX).then(|| {
            self.has_parked.notify_one();
            [self.jobs.charge(1), self.bytes.charge(bytes)]
        })
    }

    pub(super) fn count(&self) -> usize {
        self.jobs.total()
    }

    /// What a parked commit adds to its pause.
    pub(super) fn pause(&self) -> Duration {
        PAUSE_PER_JOB * self.count() as u32
    }

    /// Waits until a commit has freed its slot.
    pub(super) async fn slot_freed(&self) {
        self.has_parked.notified().await;
    }
}
