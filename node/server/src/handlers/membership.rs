//! Connects the node to `weir_membership`: starts operations, and reports this node's status.

use super::host;
use crate::node::Node;
use std::time::Duration;
use weir_admin::{Operation, Plan, Resources};
use weir_cluster::admission::Refusal;
use weir_cluster::credentials;
use weir_command::error;
use weir_membership::status::{MigrationProgress, Reporter, Vitals};
use weir_migration::Phase;
use weir_stream::Reply;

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
        sealable_bytes: node.shards.sealable_bytes(),
        cold_bytes: node.shards.cold_bytes(),
        block_file_bytes: blocks.clone().map(|stats| stats.file_bytes).sum(),
        damaged_block_files: blocks.map(|stats| stats.damaged_files).sum(),
        resident_bytes: host::resident_bytes(node),
        memory_limit_bytes: memory_limit(node),
        disk_free_bytes: if node.meta.has_files(node.number()) { disk.free_bytes } else { 0 },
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
        slot_commands: node.traffic.by_slot(),
        vitals: Vitals {
            version: Some(host::WEIR_VERSION.to_owned()),
            resources: Some(resources),
            credential_warning: credentials::warning(&node.config, &node.acl, protected).map(str::to_owned),
            alarms: node.checksums.alarms().into_iter().map(|alarm| (alarm.shard, alarm.message)).collect(),
            replicas_max: Some(weir_config::descriptors::replicas_max(&node.config)),
            migration: migration_progress(node),
            repairs: node.settings.auto_repair_delay_ms.get() != 0,
            repair_obstacle: node.membership.repair_obstacle(),
            traffic: node.traffic.by_shard(),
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
