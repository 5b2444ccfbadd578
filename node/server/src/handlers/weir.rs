//! The `WEIR` container, which the operator commands call.

use super::{all_nodes, backup, bulk, clock, error_reply, host, info, standby, transfer};
use crate::node::Node;
use std::sync::Arc;
use std::time::Duration;
use weir_admin::{Operation, Plan, Resources};
use weir_cluster::admission::Refusal;
use weir_cluster::credentials;
use weir_command::error;
use weir_command::request::weir::{StandbyCall, WeirCall};
use weir_membership::status::{self, MigrationProgress, Reporter, Vitals};
use weir_migration::Phase;
use weir_stream::Reply;

pub(super) async fn execute(node: &Arc<Node>, call: WeirCall) -> Reply {
    match call {
        WeirCall::Status => {
            let status = backup::add_to_status(node, status::collect(reporter(node)).await);
            json(&clock::add_to_status(node, standby::add_to_status(node, status)))
        }
        WeirCall::Standby(StandbyCall::Call(message)) => {
            node.standby.serve_call(&message).await.map_or_else(error, Reply::Bulk)
        }
        WeirCall::Standby(StandbyCall::Verify { since_ms }) => match node.standby.verify(since_ms).await {
            Ok(verification) => json(&verification),
            Err(failure) => error(failure.into_reply()),
        },
        WeirCall::Standby(call) => {
            standby::execute(node, call).await.map_or_else(error_reply, |status| json(&status))
        }
        WeirCall::BackupSettings(pairs) => match backup::restore_settings(node, &pairs).await {
            Reply::Ok => json(&weir_archiver::cluster_settings(&node.topology.view())),
            refused => refused,
        },
        WeirCall::Backup(call) => {
            backup::execute(node, call).await.map_or_else(error_reply, |status| json(&status))
        }
        WeirCall::Operate { operation, dry_run } => match operate(node, operation, dry_run).await {
            Ok(plan) => json(&plan),
            Err(reply) => reply,
        },
        WeirCall::Load(shard, call) => transfer::load(node, shard, call).await.unwrap_or_else(error_reply),
        WeirCall::Export(call) => transfer::export(node, call).await.unwrap_or_else(error_reply),
        WeirCall::Init { .. } => {
            let summary = "the cluster already exists".to_owned();
            json(&Plan { summary, epoch: node.topology.map().epoch, ..Plan::default() })
        }
        WeirCall::Verify => match node.checksums.verify().await {
            Ok(verdicts) => json(&verdicts),
            Err(why) => error(format!("ERR {why}")),
        },
        // The connection starts it, because the reply depends on the user.
        WeirCall::Streams(_) => error("ERR WEIR STREAMS needs a client connection"),
        WeirCall::PlainPorts => all_nodes::plain_ports(node).await,
        WeirCall::PeerPort => Reply::Int(node.config.effective_peer_port().into()),
    }
}

/// Plans an operation and, unless `dry_run`, starts it. The error is the reply to the client.
pub(super) async fn operate(node: &Node, operation: Operation, dry_run: bool) -> Result<Plan, Reply> {
    node.membership.operate(operation, dry_run, reporter(node)).await.map_err(|refusal| match refusal {
        Refusal::Unavailable(why) => error(format!("TRYAGAIN {why}")),
        Refusal::Unknown(why) => error(format!("UNKNOWN {why}")),
        refusal => error(format!("ERR {refusal}")),
    })
}

/// This node's part of the status.
pub(crate) fn reporter(node: &Node) -> Reporter<'_> {
    let disk = node.wal.disk_usage();
    let (data_bytes, blocks) =
        (node.shards.data_bytes(), node.shards.all().into_iter().map(|one| one.block_stats()));
    let resources = Resources {
        data_bytes,
        evictable_bytes: data_bytes.saturating_sub(node.shards.pinned_bytes()),
        cold_bytes: node.shards.cold_bytes(),
        block_file_bytes: blocks.clone().map(|stats| stats.file_bytes).sum(),
        damaged_block_files: blocks.map(|stats| stats.damaged_files).sum(),
        resident_bytes: info::resident_bytes(node),
        memory_limit_bytes: memory_limit(node),
        disk_free_bytes: disk.free_bytes,
        disk_capacity_bytes: disk.capacity_bytes,
        disk_full: *node.wal.space_low().borrow(),
    };
    let protected = node.settings.protected_mode.on();
    Reporter {
        topology: &node.topology,
        peers: &node.peers,
        meta: &node.meta,
        shards: &node.shards,
        heartbeat: Duration::from_millis(node.config.heartbeat_ms),
        vitals: Vitals {
            version: Some(info::WEIR_VERSION.to_owned()),
            resources: Some(resources),
            credential_warning: credentials::warning(&node.config, &node.acl, protected).map(str::to_owned),
            alarms: node.checksums.alarms().into_iter().map(|alarm| (alarm.shard, alarm.message)).collect(),
            replicas_max: Some(weir_config::descriptors::replicas_max(&node.config)),
            migration: migration_progress(node),
        },
    }
}

fn migration_progress(node: &Node) -> Option<MigrationProgress> {
    let progress = node.migrations.progress()?;
    Some(MigrationProgress {
        id: progress.migration,
        copied: matches!(progress.phase, Phase::CatchingUp | Phase::HandingOver),
        started_ms: progress.started_ms,
        sent_bytes: progress.sent_bytes,
        total_bytes: progress.total_bytes,
        retries: progress.retries,
        last_error: progress.last_error.unwrap_or_default(),
    })
}

pub(crate) fn memory_limit(node: &Node) -> Option<u64> {
    let maxmemory = Some(node.settings.maxmemory.get() as u64).filter(|bytes| *bytes > 0);
    host::memory_limit(&node.env).into_iter().chain(maxmemory).min()
}

fn json(value: &impl serde::Serialize) -> Reply {
    serde_json::to_string(value).map_or_else(|why| error(format!("ERR cannot encode the reply: {why}")), bulk)
}
