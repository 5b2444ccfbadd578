//! What the source's leader knows about the running migration.

use std::fmt;

/// The state of the running migration.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct Progress {
    /// Its ID in the cluster map.
    pub migration: u64,
    /// What the current attempt is doing.
    pub phase: Phase,
    /// When the current attempt started, in Unix milliseconds.
    pub started_ms: u64,
    /// The bytes that the current attempt has sent, including changes made since it started.
    pub sent_bytes: u64,
    /// The estimated size of the slots when it started.
    pub total_bytes: u64,
    /// The attempts that failed under this leader.
    pub retries: u32,
    /// Why the last one failed.
    pub last_error: Option<String>,
}

/// The phases of an attempt, in order.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Phase {
    /// Settling an earlier attempt, or waiting to retry.
    #[default]
    Waiting,
    /// Sending the keys.
    Copying,
    /// Sending what was written meanwhile.
    CatchingUp,
    /// The slots are paused for the handover.
    HandingOver,
}

impl fmt::Display for Phase {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(match self {
            Phase::Waiting => "waiting",
            Phase::Copying => "copying",
            Phase::CatchingUp => "catching-up",
            Phase::HandingOver => "handing-over",
        })
    }
}
