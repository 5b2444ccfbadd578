//! The progress of a planned stop. `runtime` advances it, and each connection follows it in
//! `frontend/connection/drain.rs`.

use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicU8, AtomicUsize};

/// A step of a planned stop. Each includes the restrictions of those before it.
#[derive(Debug, Clone, Copy)]
pub(crate) enum Phase {
    /// The plain port hands out no more jobs: it cancels blocked pops and group reads, and starts no new ones.
    NoJobs = 1,
    /// The node is stopping, and not just expecting its removal, so it cannot resume.
    Stopping,
    /// No port hands out jobs, and a connection closes once it has answered all commands that it has received.
    CloseIdle,
    /// No command starts, and a connection closes once it has answered those that have started.
    CloseAll,
    /// Commands that other nodes forward are refused too.
    NoForwarded,
}

/// The current phase, and the connections that a stop has to wait for.
#[derive(Debug, Default)]
pub(crate) struct Drain {
    /// 0 until the node begins to stop.
    phase: AtomicU8,
    /// Before a removal, the plain port stops starting commands as in this phase, but keeps its connections open.
    plain_phase: AtomicU8,
    /// The open connections, except those to the Sentinel port.
    connections: AtomicUsize,
    /// The open connections to the plain port that have sent a blocking pop or group read.
    workers: AtomicUsize,
}

impl Drain {
    pub(super) fn advance(&self, phase: Phase) {
        self.phase.fetch_max(phase as u8, SeqCst);
    }

    pub(super) fn advance_plain_port(&self, phase: Phase) {
        self.plain_phase.fetch_max(phase as u8, SeqCst);
    }

    pub(crate) fn has_plain_port_reached(&self, phase: Phase) -> bool {
        self.plain_phase.load(SeqCst) >= phase as u8
    }

    pub(super) fn resume(&self) {
        self.plain_phase.store(0, SeqCst);
        let _ = self.phase.compare_exchange(Phase::NoJobs as u8, 0, SeqCst, SeqCst);
    }

    pub(crate) fn has_reached(&self, phase: Phase) -> bool {
        self.phase.load(SeqCst) >= phase as u8
    }

    pub(crate) fn add_connection(&self) {
        self.connections.fetch_add(1, SeqCst);
    }

    pub(crate) fn add_worker(&self) {
        self.workers.fetch_add(1, SeqCst);
    }

    pub(crate) fn remove_connection(&self, is_worker: bool) {
        self.connections.fetch_sub(1, SeqCst);
        self.workers.fetch_sub(usize::from(is_worker), SeqCst);
    }

    pub(crate) fn connections(&self) -> usize {
        self.connections.load(SeqCst)
    }

    pub(crate) fn has_workers(&self) -> bool {
        self.workers.load(SeqCst) > 0
    }
}
