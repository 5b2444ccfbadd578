//! Applies back-pressure to a shard's writes when disk space is short.
//!
//! A batch waits while log compaction frees space. Commands are rejected only if compaction cannot help.
//! Commands that add data are rejected first, and the others only if there is no room even for their log
//! entry.

use crate::planted;
use crate::request::{Answer, Submission};
use crate::state::Core;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use weir_command::cost::command_grows;
use weir_env::time::{Instant, timeout};
use weir_raft::{Group, GroupStatus};
use weir_stream::Command;
use weir_stream::transfer::Transfer;

/// How often the other replicas' disks are checked.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Waits until disk space is reserved for `batch`. Commands for which there is no room are rejected and
/// removed from it.
pub(crate) async fn admit(core: &Core, group: &Group, batch: &mut Vec<Submission>) {
    while !batch.is_empty() {
        let bytes: usize = batch.iter().map(|one| one.weight()).sum();
        if group.try_reserve(bytes as u64) {
            return;
        }
        let grows = batch.iter().any(|one| command_grows(&one.command));
        let started = Instant::now();
        let mut status = group.status();
        let admitted = tokio::select! {
            biased;
            // After a loss of leadership, stop waiting. The batcher then redirects the commands.
            _ = status.wait_for(|status| !status.is_leader) => true,
            admitted = group.reserve(bytes as u64, grows) => admitted,
        };
        core.metrics.disk_wait_us.add(started.elapsed().as_micros() as u64);
        if admitted {
            return;
        }
        // If one command makes up most of the batch, reject only that one, because the small ones may still
        // fit.
        let refused = refuse(batch, |one| command_grows(&one.command) == grows && one.weight() > bytes / 2)
            || refuse(batch, |one| command_grows(&one.command) == grows);
        if !refused {
            return;
        }
    }
}

/// Rejects the matching commands, except those that initialize the shard. Returns whether any was rejected.
fn refuse(batch: &mut Vec<Submission>, matching: impl Fn(&Submission) -> bool) -> bool {
    let before = batch.len();
    let bootstraps = |command: &Command| {
        matches!(
            command,
            Command::Configure(_) | Command::SetOwnedSlots { .. } | Command::Transfer(Transfer::Found)
        )
    };
    let refused = batch.extract_if(.., |one| matching(one) && !bootstraps(&one.command));
    for sender in refused.filter_map(|one| one.sender) {
        sender.send(Answer::OutOfSpace);
    }
    batch.len() < before
}

/// Keeps `full` set while this node's disk is full, or while every reachable majority includes a replica with
/// a full disk. More data would leave such a replica no room to log the deletions that could free its space.
pub(crate) async fn watch_disks(
    core: Arc<Core>,
    status: watch::Receiver<GroupStatus>,
    mut local: watch::Receiver<bool>,
    full: watch::Sender<bool>,
    writes: mpsc::WeakUnboundedSender<Submission>,
) {
    while writes.upgrade().is_some() {
        let quorum_full = core.node.services().is_some_and(|services| {
            let (view, status) = (services.topology.view(), status.borrow());
            let reachable = status.voters.iter().filter(|voter| view.reachable(**voter));
            let full =
                reachable.clone().filter(|voter| **voter != view.me && view.space_low(**voter)).count();
            full > 0 && reachable.count() - full <= status.voters.len() / 2
        });
        let quorum_full = planted::quorum_is_full(quorum_full);
        full.send_replace(*local.borrow_and_update() || quorum_full);
        if let Ok(Err(_)) = timeout(CHECK_EVERY, local.changed()).await {
            return;
        }
    }
}
