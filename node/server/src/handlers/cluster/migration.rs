//! CLUSTER MIGRATION, with the syntax, replies and errors of Redis 8.4.
//!
//! A task is the set of migrations that one request queued. Every node knows all tasks, from the cluster map.

use super::{bulk, error, integer, slot_number};
use crate::handlers::error_reply;
use crate::handlers::membership::{operate, reporter};
use crate::node::Node;
use bytes::Bytes;
use std::collections::BTreeSet;
use weir_admin::{MoveOptions, Operation};
use weir_cluster::ShardId;
use weir_cluster::identity::draw_hex;
use weir_cluster::level::Feature;
use weir_cluster::map::ClusterMap;
use weir_cluster::map::migration::{End, Migration};
use weir_cluster::topology::View;
use weir_membership::status::{MigrationProgress, migration_progress};
use weir_stream::transfer::SlotSet;
use weir_stream::{Reply, SLOT_COUNT, SlotRange};

const ARITY: &str = "ERR wrong number of arguments for 'cluster|migration' command";
const UNKNOWN_ARGUMENT: &str = "ERR unknown argument";

/// Why CLUSTER MIGRATION IMPORT is rejected. The text is the complete error reply.
#[derive(Debug, thiserror::Error)]
enum ImportError {
    #[error("{}", ARITY)]
    Arity,
    #[error("ERR Invalid or out of range slot")]
    InvalidSlot,
    #[error("ERR start slot number {first} is greater than end slot number {last}")]
    ReversedRange { first: u16, last: u16 },
    #[error("ERR Slot {0} specified multiple times")]
    RepeatedSlot(u16),
    /// This node leads no shard that could receive the slots.
    #[error("ERR slot migration not allowed on replica.")]
    NotALeader,
    #[error("ERR overlapping import exists for slot range: {}-{}", .0.first.0, .0.last.0)]
    Overlap(SlotRange),
    #[error("ERR this node is already the owner of the slot range")]
    AlreadyOwner,
}

/// The migrations of one task in the order in which they run, each with its end if it has one.
type Task<'a> = Vec<(&'a Migration, Option<&'a End>)>;

/// Executes the subcommand. `args` are the arguments after `MIGRATION`.
pub(super) async fn execute(node: &Node, args: &[Bytes]) -> Reply {
    let result = match args.split_first() {
        Some((word, rest)) if word.eq_ignore_ascii_case(b"import") => import(node, rest).await,
        Some((word, rest)) if word.eq_ignore_ascii_case(b"status") => status(node, rest).await,
        Some((word, rest)) if word.eq_ignore_ascii_case(b"cancel") => cancel(node, rest).await,
        _ => Err(error(UNKNOWN_ARGUMENT)),
    };
    result.unwrap_or_else(|reply| reply)
}

/// The number of tasks that have not ended.
pub(super) fn active_tasks(map: &ClusterMap) -> usize {
    map.resharding.queue.iter().map(|migration| &migration.task).collect::<BTreeSet<_>>().len()
}

async fn import(node: &Node, args: &[Bytes]) -> Result<Reply, Reply> {
    let (requested, view) = (parse_ranges(args).map_err(error_reply)?, node.topology.view());
    view.map.level().require(Feature::DataMovement).map_err(|why| error(format!("ERR {why}")))?;
    let (slots, to) = plan_import(&view, &requested).map_err(error_reply)?;
    let task = draw_hex(&*node.env.rng);
    let operation = Operation::MoveSlots {
        slots: slots.ranges().iter().map(|range| (range.first.0, range.last.0)).collect(),
        to: Some(to.0),
        options: MoveOptions { task: Some(task.clone()), ..MoveOptions::default() },
    };
    // Without changes, either a retry found this task, or a concurrent request came first.
    let recorded = operate(node, operation, false).await?.changes
        || tasks(&node.topology.map()).iter().any(|other| other[0].0.task == task);
    if recorded { Ok(bulk(task)) } else { Err(error_reply(ImportError::Overlap(slots.ranges()[0]))) }
}

fn parse_ranges(args: &[Bytes]) -> Result<SlotSet, ImportError> {
    if !args.len().is_multiple_of(2) {
        return Err(ImportError::Arity);
    }
    let slot = |arg: &[u8]| integer(arg).and_then(slot_number).ok_or(ImportError::InvalidSlot);
    let range = |pair: &[Bytes]| Ok(SlotRange { first: slot(&pair[0])?, last: slot(&pair[1])? });
    let ranges = args.chunks(2).map(range).collect::<Result<Vec<_>, ImportError>>()?;
    let mut seen = vec![false; usize::from(SLOT_COUNT)];
    for (first, last) in ranges.iter().map(|range| (range.first.0, range.last.0)) {
        if first > last {
            return Err(ImportError::ReversedRange { first, last });
        }
        if let Some(slot) = (first..=last).find(|slot| std::mem::replace(&mut seen[usize::from(*slot)], true))
        {
            return Err(ImportError::RepeatedSlot(slot));
        }
    }
    Ok(SlotSet::new(ranges))
}

/// The requested slots that this node does not lead yet, and their destination: of its shards, the one with the fewest
/// slots.
fn plan_import(view: &View, requested: &SlotSet) -> Result<(SlotSet, ShardId), ImportError> {
    let resharding = &view.map.resharding;
    let candidates = view.led_by(view.me).filter(|shard| !resharding.retiring.contains(&shard.id));
    let to = candidates.min_by_key(|shard| SlotSet::new(shard.slots.clone()).len());
    let to = to.ok_or(ImportError::NotALeader)?;
    let moving =
        SlotSet::new(resharding.queue.iter().flat_map(|migration| migration.ranges.clone()).collect());
    if let Some(range) = requested.ranges().iter().find(|range| moving.overlaps(&SlotSet::new(vec![**range])))
    {
        return Err(ImportError::Overlap(*range));
    }
    let slots = requested.without(&SlotSet::new(super::lines::led_ranges(view, view.me)));
    if slots.is_empty() {
        return Err(ImportError::AlreadyOwner);
    }
    Ok((slots, to.id))
}

/// Parses `ID <task>` or `ALL`.
fn selection(args: &[Bytes]) -> Result<Option<&Bytes>, Reply> {
    let is = |word: &str| args.first().is_some_and(|first| first.eq_ignore_ascii_case(word.as_bytes()));
    match args.len() {
        1 if is("all") => Ok(None),
        2 if is("id") => Ok(args.get(1)),
        1 | 2 if !is("all") && !is("id") => Err(error(UNKNOWN_ARGUMENT)),
        _ => Err(error(ARITY)),
    }
}

async fn cancel(node: &Node, args: &[Bytes]) -> Result<Reply, Reply> {
    const ID_BYTES: usize = 40;
    let id = selection(args)?;
    if !node.topology.map().level().has(Feature::DataMovement) || id.is_some_and(|id| id.len() != ID_BYTES) {
        return Ok(Reply::Int(0));
    }
    let task = id.map(|id| String::from_utf8_lossy(id).into_owned());
    let plan = operate(node, Operation::CancelMigrations { task }, false).await?;
    Ok(Reply::Int(plan.cancelled_tasks.len() as i64))
}

async fn status(node: &Node, args: &[Bytes]) -> Result<Reply, Reply> {
    let id = selection(args)?;
    let progress = migration_progress(reporter(node)).await;
    let view = node.topology.view();
    let chosen = tasks(&view.map).into_iter().filter(|task| id.is_none_or(|id| *id == task[0].0.task));
    Ok(Reply::Array(chosen.map(|task| describe(&view, &task, progress.as_ref())).collect()))
}

/// The active tasks in order, then the ended ones, newest first.
fn tasks(map: &ClusterMap) -> Vec<Task<'_>> {
    let ended = map.resharding.history.iter().map(|(migration, end)| (migration, Some(end)));
    let mut all: Task<'_> =
        ended.chain(map.resharding.queue.iter().map(|migration| (migration, None))).collect();
    // The migrations of a task have consecutive IDs.
    all.sort_by_key(|(migration, _)| migration.id);
    let tasks = all.chunk_by(|(a, _), (b, _)| a.task == b.task).map(<[_]>::to_vec);
    let (active, ended): (Vec<_>, Vec<_>) = tasks.partition(|task| task.iter().any(|(_, end)| end.is_none()));
    active.into_iter().chain(ended.into_iter().rev()).collect()
}

/// Describes a task. Redis has one source and one destination per task, so the reply names those of the current or last
/// migration.
fn describe(view: &View, task: &Task<'_>, progress: Option<&MigrationProgress>) -> Reply {
    let pending = task.iter().find(|(_, end)| end.is_none()).map(|(migration, _)| *migration);
    let current = pending.unwrap_or(task[task.len() - 1].0);
    let progress = progress.filter(|progress| progress.id == current.id && pending.is_some());
    let ends = || task.iter().filter_map(|(_, end)| *end);
    let leads = |shard| view.leadership(shard).leader == Some(view.me);
    let exports = leads(current.from) && !leads(current.to);
    let running = view.map.migration().is_some_and(|first| first.id == current.id);
    let state = match (pending, exports, progress.is_some_and(|progress| progress.copied)) {
        (None, ..) if ends().all(|end| end.moved) => "completed",
        (None, ..) => "canceled",
        _ if !running => "none",
        (_, true, false) => "send-bulk-and-stream",
        (_, true, true) => "send-stream",
        (_, false, false) => "accumulate-buffer",
        (_, false, true) => "wait-stream-eof",
    };
    let last_error = match state {
        "canceled" => "Cancelled due to user request",
        _ => progress.map_or("", |progress| &progress.last_error),
    };
    let slots = SlotSet::new(task.iter().flat_map(|(migration, _)| migration.ranges.clone()).collect());
    let slots: Vec<_> =
        slots.ranges().iter().map(|range| format!("{}-{}", range.first.0, range.last.0)).collect();
    let starts = ends().map(|end| end.started_ms).chain(progress.map(|progress| progress.started_ms));
    let retries = ends().map(|end| end.retries).chain(progress.map(|progress| progress.retries));
    let time = |ms: Option<u64>| Reply::Int(ms.map_or(-1, |ms| ms as i64));
    let fields = [
        ("id", bulk(current.task.clone())),
        ("slots", bulk(slots.join(" "))),
        ("source", bulk(leader_id(view, current.from))),
        ("dest", bulk(leader_id(view, current.to))),
        ("operation", bulk(if exports { "migrate" } else { "import" })),
        ("state", bulk(state)),
        ("last_error", bulk(last_error)),
        ("retries", Reply::Int(retries.map(i64::from).sum())),
        ("create_time", time(Some(current.created_ms))),
        ("start_time", time(starts.filter(|ms| *ms > 0).min())),
        ("end_time", time(ends().map(|end| end.ended_ms).max().filter(|_| pending.is_none()))),
        ("write_pause_ms", Reply::Int(ends().map(|end| end.pause_ms).max().unwrap_or(0) as i64)),
    ];
    Reply::Map(fields.into_iter().map(|(name, value)| (bulk(name), value)).collect())
}

/// The node ID of a shard's leader, or else of its preferred leader. Empty for a removed shard.
fn leader_id(view: &View, shard: ShardId) -> String {
    let node = view.map.shard(shard).and_then(|entry| view.map.node(*view.holders(entry).first()?));
    node.map(|node| node.id.clone()).unwrap_or_default()
}
