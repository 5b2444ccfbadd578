//! The course of a bad day, as stored in a plan file.

use serde::{Deserialize, Serialize};

/// The ordering key that stays paused until all other jobs have finished.
pub(super) const STUCK_KEY: u64 = 0;

/// What uses up the room of the nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Shortage {
    /// Only the queue's own bookkeeping. The data of all clients fits, so none may get `OOM`.
    Bookkeeping,
    /// Another client keeps the memory full.
    Memory,
    /// Another client keeps the disks full.
    Disk,
}

/// A queue, and how its handlers fail.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct BadDay {
    pub(crate) shortage: Shortage,
    /// The nodes are full before the first job starts, instead of filling while jobs fail.
    pub(crate) fills_first: bool,
    /// The jobs that wait when the workers start. More arrive while they fail. Jobs are numbered from 1.
    pub(crate) backlog: u64,
    /// The number of ordering keys. With 0, the group has no index.
    pub(crate) keys: u64,
    /// So many of the first jobs belong to a paused ordering key.
    pub(crate) stuck_jobs: u64,
    /// So does each job whose number is a multiple of this, unless it is 0. The key then stays paused until the blocks
    /// of its jobs are repacked.
    #[serde(default)]
    pub(crate) stuck_every: u64,
    /// The group has a `KEYRATE` that no key reaches, with a window that outlasts the run.
    #[serde(default)]
    pub(crate) has_key_rate: bool,
    pub(crate) payload_bytes: usize,
    /// The length of a traceback, or 0 for none.
    pub(crate) error_bytes: usize,
    /// `MAXDELIVER`.
    pub(crate) deliveries_max: u64,
    /// `ONDEAD PAUSE`.
    pub(crate) pauses_on_dead: bool,
    pub(crate) backoff_ms: u64,
    /// The number of periods in which all handlers fail, and the length of each.
    pub(crate) periods: u64,
    pub(crate) period_ms: u64,
    /// Dead letters are replayed while the handlers still fail.
    pub(crate) replays_early: bool,
}

impl BadDay {
    pub(super) fn key_of(&self, job: u64) -> u64 {
        let is_stuck = job <= self.stuck_jobs || job.is_multiple_of(self.stuck_every);
        if is_stuck { STUCK_KEY } else { 1 + job % self.keys.max(1) }
    }

    pub(super) fn has_stuck_key(&self) -> bool {
        self.stuck_jobs > 0 || self.stuck_every > 0
    }

    /// Whether the jobs of a key must commit in order, even if some become dead letters.
    pub(super) fn keeps_order(&self) -> bool {
        self.keys > 0 && self.pauses_on_dead
    }
}
