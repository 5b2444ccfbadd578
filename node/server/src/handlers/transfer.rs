//! `WEIR LOAD` and `WEIR EXPORT`, which import, export, backup and restore are built on.

use crate::node::Node;
use crate::routing::forward::Forwarded;
use weir_cluster::ShardId;
use weir_cluster::level::Feature;
use weir_command::cost::command_grows;
use weir_command::error;
use weir_command::errors::{DISK_FULL, OUT_OF_MEMORY, UNKNOWN};
use weir_command::request::transfer::{ExportCall, LoadCall, Step};
use weir_env::time::Instant;
use weir_migration::{export, load};
use weir_shard::Answer;
use weir_stream::transfer::Transfer;
use weir_stream::{Command, Database, Query, Refusal, Reply};

/// Why `WEIR LOAD` or `WEIR EXPORT` failed. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
pub(super) enum TransferError {
    /// The cluster's format level is too low for the call.
    #[error("ERR {0}")]
    Level(String),
    #[error("ERR there is no shard {}: `weir status` lists the shards", .0.0)]
    NoSuchShard(ShardId),
    /// The payload of a load step could not be decoded.
    #[error("{0}")]
    InvalidStep(String),
    /// The export service could not open or read an export, or compute digests.
    #[error("{0}")]
    Export(String),
    #[error("ERR the step is too large for a log entry")]
    StepTooLarge,
    #[error("{}", OUT_OF_MEMORY)]
    OutOfMemory,
    #[error("{}", DISK_FULL)]
    DiskFull,
    /// The step was proposed, and may or may not have been applied.
    #[error("{}", UNKNOWN)]
    Unknown,
    #[error("TRYAGAIN shard {} has too many commands in flight", .0.0)]
    Busy(ShardId),
    #[error("TRYAGAIN shard {} has no leader", .0.0)]
    NoLeader(ShardId),
}

pub(super) async fn load(node: &Node, shard: u32, call: LoadCall) -> Result<Reply, TransferError> {
    require_level(node)?;
    let shard = ShardId(shard);
    if node.topology.map().shard(shard).is_none() {
        return Err(TransferError::NoSuchShard(shard));
    }
    let read = |query| forward(node, shard, Forwarded::Read(query, None));
    let transfer = match call {
        LoadCall::Slots => return read(Query::OwnedSlots).await,
        LoadCall::Count => return count_keys(node, shard).await,
        LoadCall::Digest { horizon_ms, keys } => {
            let digests =
                node.exports.digests(shard, horizon_ms, keys).await.map_err(TransferError::Export)?;
            return Ok(Reply::Bulk(export::encode(&digests)));
        }
        LoadCall::DigestIn { database, horizon_ms, keys } => {
            let digests = node
                .exports
                .digests_in(shard, database, horizon_ms, keys)
                .await
                .map_err(TransferError::Export)?;
            return Ok(Reply::Bulk(export::encode(&digests)));
        }
        LoadCall::Versions { database, keys } => {
            node.topology.map().level().require(Feature::Corrections).map_err(TransferError::Level)?;
            return read(Query::Versions { keys }.in_database(database)).await;
        }
        LoadCall::End { id } => Transfer::EndLoad { id },
        LoadCall::Step { id, sequence, step } => {
            let bytes = if let Step::Stage(bytes) = &step { bytes.len() } else { 0 };
            let step = weir_env::in_place_if_large(bytes, || load::step(step))
                .map_err(TransferError::InvalidStep)?;
            Transfer::Load { id, sequence, step }
        }
    };
    let command = Command::Transfer(transfer);
    node.topology.map().level().require_format(command.format()).map_err(TransferError::Level)?;
    if command_grows(&command) && node.shards.out_of_memory(&node.settings) {
        return Err(TransferError::OutOfMemory);
    }
    forward(node, shard, Forwarded::Write(command, None)).await
}

pub(super) async fn export(node: &Node, call: ExportCall) -> Result<Reply, TransferError> {
    require_level(node)?;
    let exports = &node.exports;
    match call {
        ExportCall::Open => {
            let opened = exports.open().await.map_err(TransferError::Export)?;
            let differs = node.topology.map().pairing.is_read_only() || node.stamp_clock.start_epoch() > 0;
            // The tools of earlier releases ignore what follows `opened`.
            let log_ms = differs.then(|| node.stamp_clock.log_now_ms());
            return Ok(Reply::Bulk(export::encode(&(opened, log_ms))));
        }
        ExportCall::OpenUnreplicated => {
            let opened = exports.open_unreplicated().await.map_err(TransferError::Export)?;
            return Ok(Reply::Bulk(export::encode(&opened)));
        }
        ExportCall::Read { id, shard, node, chunk } => {
            let chunk = exports.read(id, ShardId(shard), node, chunk).await.map_err(TransferError::Export)?;
            return Ok(chunk.map_or(Reply::NilBulk, Reply::Bulk));
        }
        ExportCall::Touch { id } => exports.touch(id).await,
        ExportCall::End { id } => exports.end(id).await,
        ExportCall::Saved { time_ms } => node.observe.backup_time_ms.raise(time_ms),
    }
    Ok(Reply::Ok)
}

/// Counts the shard's keys in all databases.
async fn count_keys(node: &Node, shard: ShardId) -> Result<Reply, TransferError> {
    let (map, mut total) = (node.topology.map(), 0);
    let is_here = |database: &Database| {
        database.home_slot().is_none_or(|slot| {
            map.level().has(Feature::Databases) && map.shard_of(slot).is_some_and(|owner| owner.id == shard)
        })
    };
    for database in Database::all().filter(is_here) {
        match forward(node, shard, Forwarded::Read(Query::KeyCount.in_database(database), None)).await? {
            Reply::Int(keys) => total += keys,
            error => return Ok(error),
        }
    }
    Ok(Reply::Int(total))
}

fn require_level(node: &Node) -> Result<(), TransferError> {
    node.topology.map().level().require(Feature::DataMovement).map_err(TransferError::Level)
}

async fn forward(node: &Node, shard: ShardId, work: Forwarded) -> Result<Reply, TransferError> {
    let until = Instant::now() + node.router.hold_max();
    match node.forwarder.insist(shard, work, until).await {
        Ok(Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), .. }) => {
            Ok(error(format!("ERR shard {} does not serve slot {}", shard.0, slot.0)))
        }
        Ok(Answer::Reply { reply, .. }) => Ok(reply),
        Ok(Answer::Unknown) => Err(TransferError::Unknown),
        Ok(Answer::OutOfSpace) => Err(TransferError::DiskFull),
        Ok(Answer::TooLarge) => Err(TransferError::StepTooLarge),
        Ok(Answer::Busy) => Err(TransferError::Busy(shard)),
        Ok(Answer::Moved | Answer::Later(_) | Answer::Resume(_) | Answer::Returned(_)) | Err(_) => {
            Err(TransferError::NoLeader(shard))
        }
    }
}
