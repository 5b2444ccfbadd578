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

pub(super) async fn load(node: &Node, shard: u32, call: LoadCall) -> Result<Reply, String> {
    require_level(node)?;
    let shard = ShardId(shard);
    if node.topology.map().shard(shard).is_none() {
        return Err(format!("ERR there is no shard {}: `weir status` lists the shards", shard.0));
    }
    let read = |query| forward(node, shard, Forwarded::Read(query, None));
    let transfer = match call {
        LoadCall::Slots => return read(Query::OwnedSlots).await,
        LoadCall::Count => return count_keys(node, shard).await,
        LoadCall::Digest { horizon_ms, keys } => {
            return Ok(Reply::Bulk(export::encode(&node.exports.digests(shard, horizon_ms, keys).await?)));
        }
        LoadCall::DigestIn { database, horizon_ms, keys } => {
            let digests = node.exports.digests_in(shard, database, horizon_ms, keys).await?;
            return Ok(Reply::Bulk(export::encode(&digests)));
        }
        LoadCall::Versions { database, keys } => {
            node.topology.map().level().require(Feature::Corrections).map_err(|why| format!("ERR {why}"))?;
            return read(Query::Versions { keys }.in_database(database)).await;
        }
        LoadCall::End { id } => Transfer::EndLoad { id },
        LoadCall::Step { id, sequence, step } => {
            let bytes = if let Step::Stage(bytes) = &step { bytes.len() } else { 0 };
            Transfer::Load { id, sequence, step: weir_env::in_place_if_large(bytes, || load::step(step))? }
        }
    };
    let command = Command::Transfer(transfer);
    node.topology.map().level().require_format(command.format()).map_err(|why| format!("ERR {why}"))?;
    if command_grows(&command) && node.shards.out_of_memory(&node.settings) {
        return Err(OUT_OF_MEMORY.to_owned());
    }
    forward(node, shard, Forwarded::Write(command, None)).await
}

pub(super) async fn export(node: &Node, call: ExportCall) -> Result<Reply, String> {
    require_level(node)?;
    let exports = &node.exports;
    match call {
        ExportCall::Open => {
            let opened = exports.open().await?;
            let differs = node.topology.map().pairing.is_read_only() || node.stamp_clock.start_epoch() > 0;
            // The tools of earlier releases ignore what follows `opened`.
            let log_ms = differs.then(|| node.stamp_clock.log_now_ms());
            return Ok(Reply::Bulk(export::encode(&(opened, log_ms))));
        }
        ExportCall::OpenUnreplicated => {
            return Ok(Reply::Bulk(export::encode(&exports.open_unreplicated().await?)));
        }
        ExportCall::Read { id, shard, node, chunk } => {
            return Ok(exports
                .read(id, ShardId(shard), node, chunk)
                .await?
                .map_or(Reply::NilBulk, Reply::Bulk));
        }
        ExportCall::Touch { id } => exports.touch(id).await,
        ExportCall::End { id } => exports.end(id).await,
        ExportCall::Saved { time_ms } => node.observe.backup_time_ms.raise(time_ms),
    }
    Ok(Reply::Ok)
}

/// Counts the shard's keys in all databases.
async fn count_keys(node: &Node, shard: ShardId) -> Result<Reply, String> {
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

fn require_level(node: &Node) -> Result<(), String> {
    node.topology.map().level().require(Feature::DataMovement).map_err(|why| format!("ERR {why}"))
}

async fn forward(node: &Node, shard: ShardId, work: Forwarded) -> Result<Reply, String> {
    let until = Instant::now() + node.router.hold_max();
    match node.forwarder.insist(shard, work, until).await {
        Ok(Answer::Reply { reply: Reply::Error(Refusal::NotOwned(slot)), .. }) => {
            Ok(error(format!("ERR shard {} does not serve slot {}", shard.0, slot.0)))
        }
        Ok(Answer::Reply { reply, .. }) => Ok(reply),
        Ok(Answer::Unknown) => Err(UNKNOWN.to_owned()),
        Ok(Answer::OutOfSpace) => Err(DISK_FULL.to_owned()),
        Ok(Answer::TooLarge) => Err("ERR the step is too large for a log entry".to_owned()),
        Ok(Answer::Busy) => Err(format!("TRYAGAIN shard {} has too many commands in flight", shard.0)),
        Ok(Answer::Moved | Answer::Later(_) | Answer::Resume(_) | Answer::Returned(_)) | Err(_) => {
            Err(format!("TRYAGAIN shard {} has no leader", shard.0))
        }
    }
}
