//! How long jobs have waited and run. The machine only reports these times, so they are not replicated state.

use smallvec::SmallVec;
use twox_hash::XxHash3_64;
use weir_types::Database;

/// Identifies a group by a hash, whose size does not depend on the names.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub struct GroupHash(u64);

impl GroupHash {
    /// The hash of a group of the stream `key`.
    pub fn new(database: Database, key: &[u8], group: &[u8]) -> GroupHash {
        let stream = XxHash3_64::oneshot_with_seed(database.number().into(), key);
        GroupHash(XxHash3_64::oneshot_with_seed(stream, group))
    }
}

/// The part of a job's life that was measured.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum JobPhase {
    /// From the entry's ID to its first delivery by XTAKE.
    Waiting,
    /// From XTAKE to DONE, FAIL or FATAL.
    Running,
}

/// The times that one command has measured.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct JobTiming {
    /// The group of the jobs.
    pub group: GroupHash,
    /// What the times measure.
    pub phase: JobPhase,
    /// Each duration in milliseconds, with its number of jobs. The jobs of a batch mostly share one.
    pub durations: SmallVec<(u64, u64), 1>,
}

impl JobTiming {
    pub(super) fn new(
        group: GroupHash,
        phase: JobPhase,
        durations_ms: impl Iterator<Item = u64>,
    ) -> JobTiming {
        let mut timing = JobTiming { group, phase, durations: SmallVec::new() };
        for ms in durations_ms {
            match timing.durations.last_mut() {
                Some((last_ms, jobs)) if *last_ms == ms => *jobs += 1,
                _ => timing.durations.push((ms, 1)),
            }
        }
        timing
    }
}
