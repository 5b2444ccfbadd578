//! Metrics of the requests that a shard's replica handles.

use super::page::{Labels, Page};
use crate::node::Node;
use weir_shard::ShardHandle;

pub(super) fn metrics(node: &Node, page: &mut Page, shard: &ShardHandle) {
    let m = node.metrics.shard(shard.id());
    let id = shard.id().0;
    let labels: &Labels<'_> = &[("shard", &id)];
    page.counter(
        "weir_raft_elections_total",
        "Raft term changes since this process started.",
        labels,
        m.elections.get(),
    );
    page.histogram("weir_batch_commands", "Commands per log entry.", labels, &m.batch_commands);
    page.histogram("weir_batch_bytes", "Bytes per log entry.", labels, &m.batch_bytes);
    page.histogram(
        "weir_queue_seconds",
        "Time a write is queued before it is proposed.",
        labels,
        &m.queue_time,
    );
    page.histogram("weir_commit_seconds", "Time from proposal to commit.", labels, &m.commit_time);
    page.histogram("weir_apply_seconds", "Time to apply one log entry.", labels, &m.apply_time);
    page.histogram(
        "weir_shard_stall_seconds",
        "Time for which one operation blocked the shard.",
        labels,
        &m.stall_time,
    );
    page.counter("weir_unknown_total", "Writes that returned UNKNOWN.", labels, m.unknown.get());
    page.counter(
        "weir_busy_total",
        "Commands rejected because the shard's queue was full.",
        labels,
        m.busy.get(),
    );
    page.counter("weir_follower_reads_total", "Reads served as a follower.", labels, m.follower_reads.get());
    let help = "Writes of scripts and mixed pipelines that this replica executed, counting every repeat.";
    page.counter("weir_script_write_executions_total", help, labels, m.script_writes.get());
    let help = "Timers that this node fired as the leader.";
    page.counter("weir_timers_fired_total", help, labels, m.timers_fired.get());
    let help = "Entries that this node moved to dead-letter streams as the leader.";
    page.counter("weir_dead_letters_total", help, labels, m.dead_letters.get());
    let help = "Failed attempts to move entries to a dead-letter stream. The log names the cause.";
    page.counter("weir_dead_letter_failures_total", help, labels, m.dead_letter_failures.get());
    let help = "Guarded commits that this node refused as the leader, because its reserve was used up.";
    page.counter("weir_commits_refused_total", help, labels, m.commits_refused.get());
    let help = "New jobs, timers and idempotent appends refused because their stream's IDs fill its share of memory.";
    page.counter("weir_ids_refused_total", help, labels, m.ids_refused.get());
    page.counter("weir_snapshots_total", "Snapshots taken.", labels, m.snapshots.get());
    page.counter(
        "weir_snapshot_installs_total",
        "Snapshots received from a leader.",
        labels,
        m.installs.get(),
    );
    page.gauge("weir_waiters", "Clients waiting in a blocking command.", labels, shard.parked());
}
