//! A replica's Raft role, and whether the replica is initialized or stopped.

use crate::planted;
use std::sync::OnceLock;
use std::sync::atomic::{AtomicBool, Ordering};
use tokio::sync::watch;
use weir_raft::GroupStatus;
use weir_stream::Machine;

/// The facts that decide whether a replica accepts work. Reading them does not need the state lock.
#[derive(Default)]
pub(crate) struct Status {
    /// The status of the Raft group. It is unset until the group has started.
    group: OnceLock<watch::Receiver<GroupStatus>>,
    /// Whether the shard has applied the first log entries, which give it its settings and slots.
    initialized: AtomicBool,
    stopped: AtomicBool,
}

impl Status {
    pub(super) fn attach(&self, group: watch::Receiver<GroupStatus>) {
        let attached = self.group.set(group);
        assert!(attached.is_ok(), "a shard has one group");
    }

    /// Returns the current Raft term, or 0 if the group has not started yet.
    pub(crate) fn term(&self) -> u64 {
        self.group.get().map_or(0, |group| group.borrow().term)
    }

    /// Whether this replica is the leader, has applied the first entry of its term, and is in contact with a quorum.
    pub(super) fn is_ready_leader(&self) -> bool {
        let Some(group) = self.group.get() else { return false };
        let group = group.borrow();
        let has_quorum = planted::quorum_is_alive(group.quorum_alive);
        group.is_leader && planted::leader_is_ready(group.ready && has_quorum)
    }

    /// Records whether `machine` has applied the entries that initialize the shard.
    pub(crate) fn update_initialized(&self, machine: &Machine) {
        self.initialized.store(machine.is_founded(), Ordering::Release);
    }

    pub(crate) fn is_initialized(&self) -> bool {
        self.initialized.load(Ordering::Acquire)
    }

    /// Marks the replica as stopped. From now on it proposes nothing, serves no reads and blocks no clients.
    pub(crate) fn mark_stopped(&self) {
        self.stopped.store(true, Ordering::Release);
    }

    pub(crate) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Acquire)
    }

    /// Whether neither the replica nor its Raft group has stopped.
    pub(crate) fn is_running(&self) -> bool {
        !self.is_stopped() && self.group.get().is_none_or(|group| group.borrow().stopped.is_none())
    }
}
