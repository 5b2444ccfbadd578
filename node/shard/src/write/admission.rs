//! Applies back-pressure to a shard's writes when disk space is short.
//!
//! A batch waits while log compaction frees space. Commands get `OOM` only if compaction cannot help.
//! Commands that add data are rejected first, then those that finish jobs (`disk_reserve.rs`), and the
//! others only if there is no room even for their log entry.

use crate::planted;
use crate::request::{Answer, Submission};
use crate::state::Core;
use crate::write::disk_reserve::{Allowance, Step};
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{mpsc, watch};
use weir_env::time::{Instant, sleep_until, timeout};
use weir_raft::{Group, GroupStatus, NodeId};
use weir_store::SpaceNeed;
use weir_stream::Command;
use weir_stream::transfer::Transfer;

/// How often the voters are checked for changes.
const CHECK_EVERY: Duration = Duration::from_millis(100);

/// Reserves disk space for `batch`, if that needs no waiting.
pub(crate) fn try_admit(core: &Core, group: &Group, batch: &[Submission]) -> bool {
    batch.is_empty() || (!core.node.space_low() && group.try_reserve(weight(batch.iter())))
}

/// Waits until disk space is reserved for `batch`. Commands for which there is no room are rejected and
/// removed from it. Returns `false` if nothing is reserved by `deadline`.
pub(crate) async fn admit(
    core: &Core,
    group: &Group,
    batch: &mut Vec<Submission>,
    deadline: Option<Instant>,
) -> bool {
    let mut is_in_time = true;
    let (mut allowance, mut writes) = (Allowance::new(core), Vec::new());
    for mut write in batch.drain(..) {
        match allowance.grant(&mut write) {
            Some(need) => writes.push((write, need)),
            None => refuse(core, write),
        }
    }
    while let Some(greatest) = writes.iter().map(|(_, need)| *need).max() {
        let bytes = weight(writes.iter().map(|(write, _)| write));
        let reserved = reserve(core, group, bytes, greatest, deadline).await;
        is_in_time = reserved.is_some();
        if reserved != Some(false) {
            break;
        }
        let mut refuse_from = |bytes_min: u64| {
            let before = writes.len();
            let refused = writes.extract_if(.., |(write, need)| {
                *need == greatest && write.weight() as u64 >= bytes_min && !bootstraps(&write.command)
            });
            refused.for_each(|(write, _)| refuse(core, write));
            writes.len() < before
        };
        // If one command makes up most of the batch, reject only that one, because the small ones may still
        // fit.
        if !(refuse_from(bytes / 2 + 1) || refuse_from(0)) {
            break;
        }
    }
    batch.extend(writes.into_iter().map(|(write, _)| write));
    is_in_time
}

fn weight<'a>(writes: impl Iterator<Item = &'a Submission>) -> u64 {
    writes.map(|write| write.weight() as u64).sum()
}

/// Waits for disk space. Returns whether compaction could provide it, or `None` at `deadline`.
async fn reserve(
    core: &Core,
    group: &Group,
    bytes: u64,
    need: SpaceNeed,
    deadline: Option<Instant>,
) -> Option<bool> {
    let (started, mut status) = (Instant::now(), group.status());
    let admitted = tokio::select! {
        biased;
        // After a loss of leadership, stop waiting. The batcher then redirects the commands.
        _ = status.wait_for(|status| !status.is_leader) => Some(true),
        admitted = group.reserve_for(bytes, need) => Some(admitted),
        () = sleep_until(deadline.unwrap_or(started)), if deadline.is_some() => None,
    };
    core.metrics.disk_wait_us.add(started.elapsed().as_micros() as u64);
    admitted
}

/// Whether the command initializes the shard. Such a command is never rejected.
pub(crate) fn bootstraps(command: &Command) -> bool {
    matches!(
        command,
        Command::Configure(_) | Command::SetOwnedSlots { .. } | Command::Transfer(Transfer::Found)
    )
}

fn refuse(core: &Core, write: Submission) {
    if Step::of(&write.command) == Some(Step::Commit) {
        core.metrics.commits_refused.inc();
    }
    if let Some(sender) = write.sender {
        sender.send(Answer::OutOfSpace);
    }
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
        let mut announced = core.node.services().map(|services| services.topology.changed());
        let used = core.node.services().and_then(|services| {
            let (view, status) = (services.topology.view(), status.borrow());
            let reachable = status.voters.iter().filter(|voter| view.reachable(**voter));
            let used_by = |voter: &NodeId| view.disk_reserve_used(*voter).filter(|_| *voter != view.me);
            let mut used = Vec::from_iter(reachable.map(used_by));
            used.sort_unstable();
            // The fullest disk of the majority that has most room.
            *used.get(status.voters.len() / 2).or_else(|| used.last())?
        });
        let quorum_full = planted::quorum_is_full(used.is_some());
        core.node.set_quorum_reserve_used(used.filter(|_| quorum_full).unwrap_or(0));
        full.send_replace(*local.borrow_and_update() || quorum_full);
        tokio::select! {
            biased;
            changed = timeout!(CHECK_EVERY, local.changed()) => if let Ok(Err(_)) = changed { return },
            // Each write until the leader reacts takes from a follower's reserve.
            Some(()) = async { announced.as_mut()?.changed().await.ok() } => {}
        }
    }
}
