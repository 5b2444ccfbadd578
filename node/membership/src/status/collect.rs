//! Asks all nodes for their reports.

use super::report::{MigrationProgress, Replica, Report, Reporter};
use super::summary::summarize;
use super::survey::{ReportError, Survey};
use crate::context::QUICK;
use bytes::Bytes;
use futures_util::future::join_all;
use std::time::Duration;
use weir_admin::Status;
use weir_cluster::ShardId;
use weir_cluster::rpc::Rpc;
use weir_env::BoxFuture;
use weir_env::time::{Instant, sleep, timeout};
use weir_raft::{Error, NodeId, RemoteError, RemoteLog};
use weir_store::GroupId;

/// How long a node may take to reply, and a replica to reach its target. Slow disks and links extend it.
const PATIENCE: Duration = Duration::from_secs(3);
/// The upper limit for that wait. A status request can take three times this long, and must finish before the
/// CLI times out.
const PATIENCE_MAX: Duration = Duration::from_secs(6);
const POLL: Duration = Duration::from_millis(100);

/// Returns the status of the cluster. Takes a few seconds if a node is silent or a replica lags.
pub fn collect(local: Reporter<'_>) -> BoxFuture<'_, Status> {
    Box::pin(async move {
        let patience = (PATIENCE + local.peers.extra_latency() * 8).min(PATIENCE_MAX);
        let mut survey = Survey { me: local.peers.me(), ..Survey::default() };
        poll(&local, &mut survey, patience).await;
        let deadline = Instant::now() + patience;
        while !survey.is_conclusive() && Instant::now() < deadline {
            sleep(POLL).await;
            poll(&local, &mut survey, patience).await;
        }
        summarize(&survey)
    })
}

/// Asks the source's leader about the running migration. `None` if there is none, or no quick reply.
pub fn migration_progress(local: Reporter<'_>) -> BoxFuture<'_, Option<MigrationProgress>> {
    Box::pin(async move {
        let view = local.topology.view();
        let migration = view.map.migration()?;
        let report =
            timeout!(QUICK, ask(&local, view.live_leader(migration.from)?.number)).await.ok()?.ok()?;
        report.vitals.migration.filter(|progress| progress.id == migration.id)
    })
}

/// Asks every member that has not failed yet.
async fn poll(local: &Reporter<'_>, survey: &mut Survey, patience: Duration) {
    survey.map = local.topology.map();
    survey.reports.retain(|node, report| report.is_err() && survey.map.node(*node).is_some());
    let nodes = survey.map.nodes.iter().map(|node| node.number);
    let nodes: Vec<_> = nodes.filter(|node| !survey.reports.contains_key(node)).collect();
    let replies = join_all(nodes.iter().map(|node| timeout!(patience, ask(local, *node)))).await;
    for (node, reply) in nodes.into_iter().zip(replies) {
        survey.reports.insert(node, reply.unwrap_or(Err(ReportError::Timeout(patience))));
    }
    let view = local.topology.view();
    let members = survey.map.nodes.iter().map(|node| node.number);
    survey.only_calling = members.filter(|node| view.is_running(*node) && !view.reachable(*node)).collect();
    survey.health = view.assessment().clone();
    let left = |node| {
        local.topology.with_failures(|failures| failures.probation_left(node, weir_env::time::Instant::now()))
    };
    survey.probations = survey.health.on_probation.iter().map(|node| (*node, left(*node))).collect();
    survey.set_targets();
}

async fn ask(local: &Reporter<'_>, node: NodeId) -> Result<Report, ReportError> {
    if node == local.peers.me() {
        return Ok(local.report().await);
    }
    let call = || local.peers.call_work(node, Rpc::Report.number(), Bytes::new(), PATIENCE_MAX);
    let reply = match call().await {
        // The connection may date from before the peer's restart.
        Err(Error::Unreachable { .. }) => call().await,
        reply => reply,
    };
    match reply {
        Ok(bytes) => serde_json::from_slice(&bytes).map_err(ReportError::Unreadable),
        Err(Error::Remote { reason, .. }) if Rpc::is_unknown_call(&reason) => {
            Ok(ask_first_release(local, node).await)
        }
        Err(Error::Unreachable { reason, .. } | Error::NotConnected { reason, .. }) => {
            Err(ReportError::Unreachable(reason))
        }
        Err(Error::Refused { reason, .. } | Error::Remote { reason, .. }) => {
            Err(ReportError::Rejected(RemoteError(reason)))
        }
        Err(error) => Err(ReportError::Call(error)),
    }
}

/// Binaries of format level 1 have no report, but their Raft groups reply with their log positions.
async fn ask_first_release(local: &Reporter<'_>, node: NodeId) -> Report {
    let map = local.topology.map();
    let groups: Vec<_> = map.groups().filter(|group| map.holds(node, *group)).collect();
    let replicas = join_all(groups.into_iter().map(|group| remote_replica(local, node, group))).await;
    Report { replicas: replicas.into_iter().flatten().collect(), ..Report::default() }
}

async fn remote_replica(local: &Reporter<'_>, node: NodeId, group: GroupId) -> Option<(u32, Replica)> {
    let own = match ShardId::of(group) {
        Some(shard) => local.shards.get(shard).map(|shard| shard.group().clone()),
        None => Some(local.meta.clone()),
    };
    let RemoteLog { term, leads, matched } =
        RemoteLog::fetch(local.peers, node, group, own, PATIENCE_MAX).await?;
    Some((group.0, Replica { term, leads, index: matched?, keeps_up: true, ..Replica::default() }))
}
