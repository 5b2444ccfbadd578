//! The state that a group keeps beside its pending list for receipts, error texts and replays. See ADR 0048.
//!
//! | Module | Job |
//! |---|---|
//! | `leases` | issues receipts, and applies XSETTLE to them |
//! | `runs` | keeps the order among the leases of one ordering key |
//! | `joint` | lets jobs that failed together run together, and splits them after further failures |
//! | `tasks` | holds jobs' own limits on attempts, and the jobs that wait for a worker with their task |
//! | `ages` | derives the start of an attempt from its receipt |
//! | `settled` | remembers the settled receipts for a while |
//! | `payloads` | holds the contents of replayed entries |
//! | `errors` | holds error texts |
//! | `options` | the newer options of the policy |
//! | `quota` | the group's bounds while memory is short |
//! | `rows` | serialization |
//! | `validate` | checks the invariants |

mod ages;
mod errors;
mod joint;
mod leases;
mod options;
mod payloads;
mod quota;
mod rows;
mod runs;
mod settled;
mod tasks;
mod validate;

pub(crate) use leases::Verdict;
pub(crate) use payloads::Payloads;
pub(crate) use rows::{RowPosition, job_changes};

use crate::command::{JobsHeader, JointRetry, LastTake, Lease, Losses, Quota};
use crate::containers::CowMap;
use crate::stream::Group;
use alloc::sync::Arc;
use bytes::Bytes;
use errors::Errors;
use options::Options;
use runs::Runs;
use settled::Settled;
use tasks::Tasks;
use twox_hash::XxHash3_64;
use weir_types::EntryId;

/// The job state of a group. It is created by the first XTAKE, JITTER, option, replay, quota or loss.
///
/// Invariant: an entry with a lease, a joint retry, a row in `tasks`, an error text or a payload is pending.
#[derive(Clone, Default)]
pub(crate) struct Jobs {
    header: JobsHeader,
    leases: CowMap<EntryId, Lease>,
    /// The entries in `leases` that were suspects when they were taken. A pending row shows that only while it is released.
    suspects: CowMap<EntryId, ()>,
    joint: CowMap<EntryId, JointRetry>,
    /// How many jobs with a limit in `joint` have succeeded since one last failed.
    joint_successes: u32,
    pub(crate) runs: Runs,
    pub(crate) tasks: Tasks,
    errors: Errors,
    quota: Option<Quota>,
    losses: Losses,
    options: Options,
    payloads: Payloads,
    /// By the number of the consumer.
    last_takes: CowMap<u32, Arc<LastTake>>,
    settled: Settled,
    /// The number of [`JointRetry::Postponed`] rows.
    postponed: u64,
    /// The size of the values in `last_takes`.
    take_bytes: u64,
    /// The size of the values in `payloads`.
    payload_bytes: u64,
}

impl Jobs {
    pub(crate) fn memory_bytes(&self) -> u64 {
        const LEASE: usize = 40;
        const VALUE: usize = 80;
        let values = self.payloads.0.len() + self.last_takes.len();
        let leases = self.leases.len() + self.suspects.len() + self.joint.len();
        let tables = size_of::<Jobs>() + leases * LEASE + values * VALUE;
        tables as u64
            + self.runs.memory_bytes()
            + self.tasks.memory_bytes()
            + self.take_bytes
            + self.payload_bytes
            + self.errors.memory_bytes()
            + self.settled.memory_bytes()
    }

    /// Makes the entry's receipt stale.
    pub(crate) fn end_lease(&mut self, id: EntryId) {
        self.leases.remove(&id);
        self.suspects.remove(&id);
        self.end_joint_retry(id);
    }

    /// Removes everything about an entry that has left the pending list.
    pub(crate) fn forget_entry(&mut self, id: EntryId) {
        self.leases.remove(&id);
        self.suspects.remove(&id);
        if !self.joint.is_empty() {
            self.set_joint(id, None);
        }
        self.runs.unlink(id);
        self.tasks.forget(id);
        self.errors.set(id, None);
        self.set_payload(id, None);
    }

    /// Removes all receipts, live and settled. Later fences are still higher than theirs.
    pub(crate) fn forget_receipts(&mut self) {
        self.take_bytes -= self.last_takes.iter().map(|(_, take)| take.bytes() as u64).sum::<u64>();
        self.postponed = 0;
        (self.leases, self.suspects, self.joint, self.runs, self.last_takes, self.settled) =
            Default::default();
    }

    pub(crate) fn set_last_take(&mut self, consumer: u32, take: Option<LastTake>) {
        self.take_bytes += take.as_ref().map_or(0, LastTake::bytes) as u64;
        let old = self.last_takes.set(consumer, take.map(Arc::new));
        self.take_bytes -= old.map_or(0, |old| old.bytes()) as u64;
    }
}

impl Group {
    /// Makes the entry's receipt stale, if it has one.
    pub(crate) fn end_lease(&mut self, id: EntryId) {
        if let Some(jobs) = &mut self.jobs {
            jobs.end_lease(id);
        }
    }

    /// The last error text of a pending entry.
    pub(crate) fn error_of(&self, id: EntryId) -> Option<&Bytes> {
        self.jobs.as_ref()?.errors.texts.get(&id)
    }

    pub(crate) fn losses(&self) -> Losses {
        self.jobs.as_ref().map_or_else(Losses::default, |jobs| jobs.losses)
    }

    /// Records that a trim has deleted `count` entries before their first delivery.
    pub(crate) fn count_lost(&mut self, count: u64, now_ms: u64) {
        let losses = &mut self.jobs.get_or_insert_default().losses;
        *losses = Losses { count: losses.count.saturating_add(count), last_ms: now_ms };
    }

    pub(crate) fn jitter_percent(&self) -> u8 {
        self.jobs.as_ref().map_or(0, |jobs| jobs.header.jitter_percent)
    }

    pub(crate) fn set_jitter(&mut self, percent: u8) {
        if percent != self.jitter_percent() {
            self.jobs.get_or_insert_default().header.jitter_percent = percent;
        }
    }

    /// Shortens a back-off by up to JITTER percent. The amount depends on nothing outside the group, so that a
    /// script's trial run and its log entry agree.
    pub(super) fn jittered(&self, backoff_ms: u64, id: EntryId, attempt: u64, failed_ms: u64) -> u64 {
        let most_ms = backoff_ms.saturating_mul(self.jitter_percent().into()) / 100;
        if most_ms == 0 {
            return backoff_ms;
        }
        let seed = [id.ms, id.seq, attempt, failed_ms].map(u64::to_le_bytes);
        backoff_ms - XxHash3_64::oneshot(seed.as_flattened()) % (most_ms + 1)
    }
}
