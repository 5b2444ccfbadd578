//! The SLOWLOG, LATENCY, MEMORY, SAVE, DEBUG and SHUTDOWN commands.

use super::{doctor, info};
use crate::node::Node;
use crate::session::Session;
use crate::telemetry::metrics::CommandMetrics;
use bytes::Bytes;
use futures_util::future::join_all;
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::time::Duration;
use weir_command::error;
use weir_command::request::diagnostics::ObserveCall;
use weir_config::DebugCommand;
use weir_env::in_place;
use weir_env::time::timeout;
use weir_stream::Reply;

const NO_DEBUG: &str = "ERR DEBUG command not allowed. If the enable-debug-command option is set to \"local\", you can \
    run it from a local connection, otherwise you need to set this option in the configuration file, and then restart \
    the server.";

fn bulk(text: impl Into<String>) -> Reply {
    Reply::Bulk(text.into().into())
}

/// Executes a command that does not have to wait. Returns any other as the error, to be passed to [`later`].
pub(super) fn now(node: &Arc<Node>, session: &mut Session, call: ObserveCall) -> Result<Reply, ObserveCall> {
    let observe = &node.observe;
    Ok(match call {
        ObserveCall::SlowLog(count) => observe.slow.show(count),
        ObserveCall::SlowLogLen => Reply::Int(observe.slow.len() as i64),
        ObserveCall::SlowLogReset => {
            observe.slow.reset();
            Reply::Ok
        }
        ObserveCall::Latest => observe.latency.latest(),
        ObserveCall::History(event) => observe.latency.history(&event),
        ObserveCall::Graph(event) => match observe.latency.graph(&event, node.env.clock.wall_ms() / 1000) {
            Some(graph) => Reply::text(graph),
            None => {
                let event = String::from_utf8_lossy(&event);
                error(format!("ERR No samples available for event '{event}'"))
            }
        },
        ObserveCall::LatencyReset(events) => Reply::Int(observe.latency.reset(&events) as i64),
        ObserveCall::LatencyDoctor => {
            Reply::text(observe.latency.doctor(node.settings.latency_monitor_threshold.get()))
        }
        ObserveCall::Histogram(names) => histograms(node, &names),
        ObserveCall::Monitor => {
            observe.monitors.add(session.client.clone());
            session.client.update(|state| state.monitors = true);
            Reply::Ok
        }
        ObserveCall::MemoryStats => info::memory_stats(node),
        ObserveCall::MemoryDoctor => Reply::text(in_place(|| doctor::memory(node))),
        ObserveCall::LastSave => Reply::Int(observe.saves.last_s().max(node.started_s()) as i64),
        ObserveCall::BgSave => save_in_background(node),
        ObserveCall::Debug(args) => {
            let allowed = match node.config.enable_debug_command {
                DebugCommand::No => false,
                DebugCommand::Local => session.client.addr.ip().to_canonical().is_loopback(),
                DebugCommand::Yes => true,
            };
            match allowed {
                true => return Err(ObserveCall::Debug(args)),
                false => error(NO_DEBUG),
            }
        }
        call @ (ObserveCall::Save | ObserveCall::Shutdown { .. }) => return Err(call),
    })
}

/// Executes a command that [`now`] has returned.
pub(super) async fn later(node: &Arc<Node>, call: ObserveCall) -> Reply {
    match call {
        ObserveCall::Save if !node.meta.has_files(node.number()) => {
            error("ERR this node has lost its files; copy the data with `weir backup create`")
        }
        ObserveCall::Save => match try_save(node).await {
            Ok(()) => Reply::Ok,
            Err(_) if node.shards.all().iter().any(|s| s.group().snapshot_stats().last_failed) => {
                error("ERR no room for a snapshot; delete data or enlarge the volume")
            }
            Err(SaveError::ReplicaFailed) => error(
                "TRYAGAIN a replica on this node has stopped; see the node's log, and repeat SAVE after its restart",
            ),
            Err(SaveError::TimedOut) => error("ERR the snapshots are not finished yet; they go on"),
        },
        ObserveCall::Shutdown { save } => {
            if save && !self::save(node).await {
                return error("ERR Errors trying to SHUTDOWN. Check logs.");
            }
            tracing::info!("shutdown requested by a client");
            node.asked_to_stop.send_replace(true);
            // As in Redis, SHUTDOWN has no reply: the connection closes when the node stops.
            std::future::pending().await
        }
        ObserveCall::Debug(args) => debug(&args).await,
        other => error(format!("ERR {other:?} cannot be answered here")),
    }
}

/// Executes DEBUG. DEBUG SLEEP delays only this connection, because a node that paused would lose its leadership.
async fn debug(args: &[Bytes]) -> Reply {
    let word = args[1].to_ascii_lowercase();
    match (&word[..], &args[2..]) {
        (b"sleep", [seconds]) => {
            let seconds = std::str::from_utf8(seconds).ok().and_then(|text| text.parse::<f64>().ok());
            match seconds.and_then(|seconds| Duration::try_from_secs_f64(seconds).ok()) {
                Some(pause) => {
                    weir_env::time::sleep(pause).await;
                    Reply::Ok
                }
                None => error("ERR value is not a valid float"),
            }
        }
        (b"help", []) => Reply::Array(
            [
                "DEBUG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
                "SLEEP <seconds>",
                "    Pause this connection. Other connections are not affected.",
                "HELP",
                "    Print this help.",
            ]
            .map(Reply::Simple)
            .into(),
        ),
        _ => {
            let shown = String::from_utf8_lossy(&args[1][..args[1].len().min(128)]).into_owned();
            error(format!(
                "ERR unknown subcommand or wrong number of arguments for '{shown}'. Try DEBUG HELP."
            ))
        }
    }
}

pub(super) fn histograms(node: &Node, names: &[Bytes]) -> Reply {
    let wanted = |name: &str| {
        // The name of a command also selects its subcommands.
        let fits = |n: &Bytes| {
            let n = n.to_ascii_lowercase();
            n == name.as_bytes() || name.split_once('|').is_some_and(|(head, _)| head.as_bytes() == &n[..])
        };
        names.is_empty() || names.iter().any(fits)
    };
    let one = |metrics: &CommandMetrics| {
        let mut buckets = Vec::new();
        let mut last = 0;
        for (bound, count) in metrics.latency.cumulative() {
            if count > last {
                let bound = bound.unwrap_or_else(|| metrics.latency.max());
                buckets.push((Reply::Int(bound as i64), Reply::Int(count as i64)));
                last = count;
            }
        }
        Reply::Map(vec![
            (bulk("calls"), Reply::Int(last as i64)),
            (bulk("histogram_usec"), Reply::Map(buckets)),
        ])
    };
    let all = node.metrics.commands();
    let chosen = all.iter().filter(|(name, c)| wanted(name) && c.latency.count() > 0);
    Reply::Map(chosen.map(|(name, metrics)| (bulk(*name), one(metrics))).collect())
}

/// BGSAVE.
pub(super) fn save_in_background(node: &Arc<Node>) -> Reply {
    let saving = node.clone();
    let task = async move {
        if !save(&saving).await {
            tracing::warn!("a requested snapshot failed or is taking long");
        }
    };
    node.env.spawn.spawn("save", Box::pin(task));
    Reply::Simple("Background saving started")
}

/// The longest time that SAVE waits for its snapshots.
pub(super) const SAVE_MAX: Duration = Duration::from_secs(60);
/// After this long, a follower that is behind saves what it has.
const CATCH_UP_MAX: Duration = Duration::from_secs(5);

/// Takes a snapshot of each shard replica on this node. Returns `false` if one did not fit on the disk or took too
/// long.
pub async fn save(node: &Arc<Node>) -> bool {
    try_save(node).await.is_ok()
}

enum SaveError {
    /// A replica had no room for its snapshot, or has stopped.
    ReplicaFailed,
    TimedOut,
}

async fn try_save(node: &Arc<Node>) -> Result<(), SaveError> {
    let each = node.shards.all().into_iter().map(|shard| async move {
        let group = shard.group();
        // A follower may not have applied the writes that were acknowledged before SAVE.
        if !group.status().borrow().is_leader
            && let Some(end) = group.leader_log_end().await
        {
            let _ = timeout!(CATCH_UP_MAX, group.applied().reached(end)).await;
        }
        // A replica that has moved away meanwhile has nothing left to save.
        group.save().await || node.shards.get(shard.id()).is_none()
    });
    node.observe.saves.running.store(true, Relaxed);
    let saved = timeout!(SAVE_MAX, join_all(each)).await;
    node.observe.saves.running.store(false, Relaxed);
    if saved.map_err(|_| SaveError::TimedOut)?.contains(&false) {
        return Err(SaveError::ReplicaFailed);
    }
    node.observe.saves.note(node.env.clock.wall_ms());
    Ok(())
}
