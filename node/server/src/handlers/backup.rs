//! `WEIR BACKUP`, which controls the continuous archive and restores settings.

use super::config;
use crate::control::error::ChangeError;
use crate::node::Node;
use bytes::Bytes;
use std::sync::Arc;
use weir_admin::{ArchiveStatus, Status, Warning};
use weir_cluster::level::Feature;
use weir_cluster::map::archive::ArchiveChange;
use weir_cluster::map::{ClusterMap, MetaCommand};
use weir_command::request::weir::BackupCall;
use weir_config::settings::{Scope, Settings};
use weir_env::time::Instant;
use weir_stream::Reply;

/// Why `WEIR BACKUP` failed. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum BackupError {
    /// The archiver rejected the destination, or could not use it.
    #[error("ERR {0}")]
    Prepare(String),
    #[error("ERR the archive was changed at the same time: see `weir backup status`")]
    ConcurrentChange,
    #[error(transparent)]
    Change(#[from] ChangeError),
}

/// Executes the call, and returns the archive's status afterwards.
pub(super) async fn execute(node: &Node, call: BackupCall) -> Result<Option<ArchiveStatus>, BackupError> {
    match call {
        BackupCall::Status => {}
        BackupCall::Start { url, base_interval_ms } => {
            let prepared = node.archiver.prepare(&url, base_interval_ms).await;
            let wanted = prepared.map_err(|error| BackupError::Prepare(error.to_string()))?;
            let is_decided = |map: &ClusterMap| {
                let running = map.archive.as_ref();
                running.is_some_and(|now| {
                    now.url != wanted.url || now.base_interval_ms == wanted.base_interval_ms
                })
            };
            change(node, ArchiveChange::Start(wanted.clone()), is_decided).await?;
            if node.topology.map().archive.as_ref().is_none_or(|running| running.url != wanted.url) {
                return Err(BackupError::ConcurrentChange);
            }
        }
        BackupCall::Stop => {
            let started_ms = |map: &ClusterMap| map.archive.as_ref().map(|archive| archive.started_ms);
            if let Some(running) = started_ms(&node.topology.map()) {
                change(node, ArchiveChange::Stop(running), |map| started_ms(map) != Some(running)).await?;
            }
        }
    }
    Ok(node.archiver.status())
}

/// Changes settings for all nodes, as CONFIG SET does on a plain port. It refuses those of a single node, and the password.
pub(super) async fn restore_settings(node: &Arc<Node>, pairs: &[(Bytes, Bytes)]) -> Reply {
    if pairs.is_empty() {
        return Reply::Ok;
    }
    if let Err(why) = node.topology.map().level().require(Feature::OneServer) {
        return weir_command::error(format!("ERR {why}"));
    }
    for (name, _) in pairs {
        let name = name.escape_ascii().to_string();
        if !Settings::SCOPES.contains(&(name.as_str(), Scope::Cluster)) {
            return weir_command::error(format!("ERR '{name}' is not a setting of the whole cluster"));
        }
    }
    config::set(node, pairs, true, None).await
}

async fn change(
    node: &Node,
    change: ArchiveChange,
    is_seen: impl Fn(&ClusterMap) -> bool,
) -> Result<(), ChangeError> {
    let until = node.metadata.deadline((Instant::now(), node.topology.map().epoch));
    node.metadata.propose_until_seen(&MetaCommand::ChangeArchive(change), until, is_seen).await?;
    node.metadata.wait_for_map(node.topology.map().epoch).await;
    Ok(())
}

/// Adds the archive, and a warning if it fails or lags.
pub(super) fn add_to_status(node: &Node, mut status: Status) -> Status {
    status.archive = node.archiver.status();
    let warning = status.archive.as_ref().and_then(|archive| {
        let lag_s = archive.lag_ms() / 1000;
        let (code, message) = match archive.first_error() {
            Some(error) => {
                ("archive-failing", format!("the archive is failing and {lag_s} s behind: {error}"))
            }
            None if archive.is_behind() => {
                ("archive-behind", format!("the archive is {lag_s} s behind: see `weir backup status`"))
            }
            None => return None,
        };
        Some(Warning { code: code.to_owned(), message })
    });
    status.warnings.extend(warning);
    status
}
