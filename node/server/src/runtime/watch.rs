//! Background tasks that watch one part of a running node, and pass its changes on to the other parts.

use super::tasks::{Failure, Stop};
use crate::client::stalls;
use crate::node::Node;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;
use weir_cluster::topology::Leadership;
use weir_env::Env;
use weir_env::time::{Instant, sleep, sleep_until, timeout};
use weir_raft::Group;
use weir_shard::ShardHandle;
use weir_store::Wal;

/// How often a leader that does not serve yet is checked.
const NOT_YET_SERVING: Duration = Duration::from_millis(10);
/// How often a node with a full disk updates the use of its reserve.
const DISK_RESERVE_CHECK: Duration = Duration::from_millis(50);
/// How often a node compares its memory with that of its peers.
const MEMORY_CHECK: Duration = Duration::from_millis(50);
/// How often it does so at most, while either changes.
const MEMORY_CHECK_MIN: Duration = Duration::from_millis(4);
const PLAIN_DATABASE_CHECK: Duration = Duration::from_secs(5);

/// Stops the node when its WAL fails, because nothing that the node acknowledged afterwards would be durable.
pub(super) fn wal(env: &Env, wal: &Wal, stop: &Arc<Stop>) {
    let (mut failed, node_stop) = (wal.failed(), stop.clone());
    stop.run(env, "log failures", async move {
        if let Ok(error) = failed.wait_for(Option::is_some).await
            && let Some(error) = &*error
        {
            node_stop.fail(Failure::Wal(error.to_string()));
        }
    });
}

/// Stops the node when a group fails, because its state can no longer be trusted.
pub(super) async fn group(stop: Arc<Stop>, group: Group, name: &'static str) {
    let mut status = group.status();
    let stopped = status.wait_for(|s| s.stopped.is_some()).await.ok().and_then(|s| s.stopped.clone());
    if let Some(reason) = stopped
        && !*stop.closing.borrow()
    {
        stop.fail(Failure::Group { name, group: group.id(), reason });
    }
}

/// Keeps the topology up to date with the shard's leader, and with whether this node serves the shard while it leads.
pub(super) async fn leadership(node: Arc<Node>, shard: ShardHandle) {
    let mut status = shard.group().status();
    let metrics = node.metrics.shard(shard.id());
    let (mut term, mut led, mut served) = (0, false, false);
    let mut saved = status.borrow().snapshot;
    loop {
        let (now, leader, leads, last, snapshot) = {
            let now = status.borrow_and_update();
            (now.term, now.leader, now.is_leader, now.last_index, now.snapshot)
        };
        if snapshot > saved {
            saved = snapshot;
            node.observe.saves.note(node.env.clock.wall_ms());
        }
        metrics.progress.note(node.env.clock.mono(), last);
        if now != term {
            term = now;
            metrics.elections.inc();
        }
        let serves = leads && shard.serving();
        if (leads, serves) != (led, served) {
            let state = match (leads, serves) {
                (true, true) => "serving as leader",
                (true, false) if shard.group().is_transferring() => "transferring leadership",
                (true, false) => "leader is waiting for quorum confirmation",
                _ => "no longer the leader",
            };
            tracing::info!(node = node.identity.name, shard = shard.id().0, term, "{state}");
            (led, served) = (leads, serves);
        }
        let heard = Leadership { term, leader, serving: leads.then_some(serves) };
        node.topology.observe(shard.id(), heard, node.number());
        let changed = if leads && !serves {
            timeout!(NOT_YET_SERVING, status.changed()).await.unwrap_or(Ok(()))
        } else {
            status.changed().await
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Updates the topology, and through it the peers, when only the reserve of this node's disk is left.
pub(super) async fn space(node: Arc<Node>) {
    let mut low = node.wal.space_low();
    loop {
        let now = *low.borrow_and_update();
        if now != node.topology.view().space_low(node.number()) {
            match now {
                true => tracing::warn!(
                    "disk full: rejecting writes that add data; delete keys, trim streams or enlarge \
                     the volume"
                ),
                false => tracing::info!("disk space recovered; accepting writes again"),
            }
        }
        node.topology.set_disk_reserve_used(node.number(), now.then(|| node.wal.disk_reserve().parts_used()));
        let changed = match now {
            true => timeout!(DISK_RESERVE_CHECK, low.changed()).await.unwrap_or(Ok(())),
            false => low.changed().await,
        };
        if changed.is_err() {
            return;
        }
    }
}

/// Has every connection check whether its client is still there, each time this node has been stalled.
pub(super) async fn stalls(node: Arc<Node>) {
    loop {
        if node.clients.stalls.tick() {
            tracing::warn!(
                "this node was stalled; discarding the input of clients that have disconnected meanwhile"
            );
            node.clients.wake_all();
        }
        sleep_until(node.peers.next_tick(stalls::TICK)).await;
    }
}

/// Reports this node's memory to its peers, and fits its replicas' budgets to theirs.
pub(super) async fn memory(node: Arc<Node>) {
    let (mut announced_limit, mut announced_bytes, mut was_full) = (0, 0_u64, false);
    let mut announced_at = Instant::now();
    loop {
        let (report, view) = (node.shards.memory_report(), node.topology.view());
        node.shards.fit_to_followers(&report, &view);
        let (limit, replicas) = (report.maxmemory, report.replicas.values());
        let bytes = replicas.map(|replica| replica.data_bytes + replica.bookkeeping_bytes).sum();
        // A peer sees the growth of its own shards. For the others, it needs reports more often as room runs out.
        let step = (limit.saturating_sub(bytes) / 32).max(report.reserve_bytes / 48);
        let is_everywhere = view.map.shards.iter().all(|shard| shard.replicas.len() == view.map.nodes.len());
        let (is_watched, is_full) = (limit > 0 && !is_everywhere, node.shards.out_of_memory(&node.settings));
        // A node may hover at its limit.
        let has_crossed = is_full != was_full && announced_at.elapsed() >= MEMORY_CHECK;
        let has_moved = is_watched && (announced_bytes.abs_diff(bytes) > step || has_crossed);
        node.topology.set_memory(node.number(), (limit > 0).then_some(report));
        if has_moved || limit != announced_limit {
            (announced_limit, announced_bytes, was_full) = (limit, bytes, is_full);
            announced_at = Instant::now();
            node.topology.touch();
        }
        if !is_watched {
            sleep(MEMORY_CHECK).await;
            continue;
        }
        // Whatever other leaders write to a common follower until this node learns of it comes out of the reserve.
        sleep(MEMORY_CHECK_MIN).await;
        tokio::select! {
            biased;
            () = node.shards.memory_changed() => {}
            () = node.topology.heard_of_memory() => {}
            () = sleep(MEMORY_CHECK - MEMORY_CHECK_MIN) => {}
        }
    }
}

/// Marks the node ready once every slot is served and its replicas have caught up. A full disk does not count here:
/// clients have to connect to delete data.
pub(super) async fn ready(node: Arc<Node>) {
    while crate::admin::probes::serving(&node).is_err() {
        sleep(NOT_YET_SERVING).await;
    }
    node.ready.store(true, Ordering::Relaxed);
    node.topology.touch();
}

/// After each change of the users, closes the connections of deleted users, and makes blocked clients check their
/// permissions again.
pub(super) async fn users(node: Arc<Node>) {
    let mut changed = node.topology.changed();
    let mut seen = node.acl.generation();
    loop {
        let now = node.acl.generation();
        if now != seen {
            seen = now;
            node.clients.users_changed(&node.acl);
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}

/// Closes the applications' connections to the plain port when another cluster becomes the primary, as Sentinel does.
/// They then look up the primary again.
pub(super) async fn demotion(node: Arc<Node>) {
    let mut changed = node.topology.changed();
    let is_secondary = || node.topology.map().pairing.is_secondary();
    while changed.wait_for(|_| !is_secondary()).await.is_ok()
        && changed.wait_for(|_| is_secondary()).await.is_ok()
    {
        node.clients.kill_plain_port_applications();
    }
}

/// Passes changes of the shared settings on to the services that do not read them on each use.
pub(super) async fn settings(node: Arc<Node>) {
    let (mut changed, mut seen) = (node.topology.changed(), 0);
    loop {
        let version = node.topology.map().shared_settings.version();
        if std::mem::replace(&mut seen, version) != version {
            node.settings_changed();
        }
        if changed.changed().await.is_err() {
            return;
        }
    }
}

/// Logs each new problem with `plain-database`. An import or another node's restart can cause one at any time.
pub(super) async fn plain_database(node: Arc<Node>) {
    let mut logged = None;
    loop {
        sleep(PLAIN_DATABASE_CHECK).await;
        let problem = crate::handlers::plain_port::plain_database_problem(&node).await;
        if let Some(problem) = problem.as_ref().filter(|_| problem != logged) {
            tracing::warn!("{problem}");
        }
        logged = problem;
    }
}
