//! Metrics of single streams, groups and consumers. Only the selection and `pending_trimmed` may be old.

use super::label::NameLabel;
use super::page::{Labels, Page};
use crate::telemetry::selection::{ListedGroup, Selection};
use std::time::Duration;
use weir_shard::metrics::{GroupTimes, JOB_BOUNDS_MS, JobHistogram, JobTimeTable};
use weir_stream::delivery::{FlowStats, PolicyStats, SelectionStats};
use weir_stream::{AGES_MS, ConsumerView, Database, GroupHash, GroupView, Machine, StreamSummary};

/// The most blocks that a scrape counts per shard, for groups whose lag is hidden by deletions.
const LAG_BLOCKS_MAX: usize = 16_384;
/// The blocks that each further group may count once [`LAG_BLOCKS_MAX`] is used up.
const LAG_BLOCKS_PER_GROUP: usize = 64;

/// How many streams, groups and consumers got series.
#[derive(Clone, Copy, Default)]
pub(super) struct Listed {
    pub(super) streams: u64,
    pub(super) groups: u64,
    pub(super) consumers: u64,
}

/// Lists the part of `selection` that still exists.
pub(super) fn metrics(
    page: &mut Page,
    shard: &Labels<'_>,
    machine: &Machine,
    times: &JobTimeTable,
    selection: &Selection,
    now_ms: u64,
) -> Listed {
    let (mut listed, mut blocks_left) = (Listed::default(), LAG_BLOCKS_MAX);
    for selected in &selection.streams {
        let machine = machine.in_database(selected.database);
        let Some(stream) = machine.stream_summary(&selected.key) else { continue };
        let mut labels = shard.to_vec();
        // Database 0 has no label.
        if selected.database != Database::ZERO {
            labels.push(("db", &selected.database));
        }
        let name = NameLabel::new("stream", &selected.key);
        let labels = name.after(&labels);
        stream_metrics(page, &labels, stream);
        record_metrics(page, &labels, stream, now_ms);
        listed.streams += 1;
        if stream.awaits_group() {
            let (unnamed, length) = (NameLabel::new("group", b""), stream.length());
            let backlog =
                Backlog { lag: Some(length), all: length, ready: length, running: 0, wanted: length };
            backlog_metrics(page, &unnamed.after(&labels), backlog);
        }

        for ListedGroup { name, consumers, pending_trimmed } in &selected.groups {
            let Some(group) = stream.group_view(name) else { continue };
            let name = NameLabel::new("group", name);
            let labels = name.after(&labels);
            blocks_left = blocks_left.max(LAG_BLOCKS_PER_GROUP);
            let lag = group.lag(&mut blocks_left);
            let lag_max = lag.unwrap_or_else(|| stream.length());
            let (all, ready) = (lag_max.saturating_add(group.pending()), group.ready(lag_max, now_ms));
            let times = group
                .has_issued_receipts()
                .then(|| times.total(GroupHash::new(selected.database, &selected.key, group.name())));
            let letters = group.dead_letter_key().and_then(|key| machine.stream_summary(key));
            let wanted = group
                .wanted_slots(lag_max, now_ms, run_ms(group, times.as_ref(), now_ms))
                .saturating_add(letters.map_or(0, |letters| callback_slots(letters, group, now_ms)));
            backlog_metrics(page, &labels, Backlog { lag, all, ready, running: group.running(), wanted });
            distance_metrics(page, &labels, group);
            pending_metrics(page, &labels, group, *pending_trimmed, now_ms);
            if let Some(stats) = group.policy_stats() {
                policy_metrics(page, &labels, stats);
                job_metrics(page, &labels, group, lag_max);
            }
            if let Some(times) = times {
                time_metrics(page, &labels, group, &times, now_ms);
            }
            group.flow_stats().into_iter().for_each(|stats| flow_metrics(page, &labels, stats));
            group.selection_stats().into_iter().for_each(|stats| selection_metrics(page, &labels, stats));
            listed.groups += 1;

            for consumer in consumers.iter().filter_map(|name| group.consumer(name)) {
                let name = NameLabel::new("consumer", consumer.name);
                consumer_metrics(page, &name.after(&labels), consumer, now_ms);
                listed.consumers += 1;
            }
        }
    }
    listed
}

fn stream_metrics(page: &mut Page, labels: &Labels<'_>, stream: StreamSummary<'_>) {
    page.gauge("weir_stream_length", "Entries in the stream.", labels, stream.length());
    let help = "Entries added to the stream since its creation.";
    page.counter("weir_stream_entries_added_total", help, labels, stream.entries_added());
    let help = "Memory used by the stream, including its pending lists.";
    page.gauge("weir_stream_bytes", help, labels, stream.memory_bytes());
    let help = "Uncompressed size of the stream's entries on disk.";
    page.gauge("weir_stream_disk_bytes", help, labels, stream.disk_bytes());
    let help = "Memory used by the stream's pending lists.";
    page.gauge("weir_stream_pending_bytes", help, labels, stream.pending_bytes());
    if stream.timers() > 0 {
        let help = "The stream's timers that have not fired, if it has any.";
        page.gauge("weir_stream_timers", help, labels, stream.timers());
    }
}

fn record_metrics(page: &mut Page, labels: &Labels<'_>, stream: StreamSummary<'_>, now_ms: u64) {
    let Some(stats) = stream.record_stats() else { return };
    let kept = [stats.scheduled, stats.blocked, stats.queued, stats.ended];
    for (state, count) in ["scheduled", "blocked", "queued", "ended"].iter().zip(kept) {
        let mut labels = labels.to_vec();
        labels.push(("state", state));
        let help =
            "Job records that are scheduled, blocked, queued or ended. Present for streams with records.";
        page.gauge("weir_stream_jobs", help, &labels, count);
    }
    for (state, count) in ["done", "dead", "cancelled", "expired", "dropped"].iter().zip(stats.totals) {
        let mut labels = labels.to_vec();
        labels.push(("state", state));
        let help = "Jobs with a record that have ended as done, dead, cancelled, expired or dropped.";
        page.counter("weir_stream_jobs_ended_total", help, &labels, count);
    }
    for (state, ms) in ["expired", "dropped"].iter().zip([stats.last_expired_ms, stats.last_dropped_ms]) {
        let mut labels = labels.to_vec();
        labels.push(("state", state));
        let help = "When a job with a record last ended as expired or as dropped, or 0.";
        page.gauge("weir_stream_jobs_last_loss_timestamp_seconds", help, &labels, ms / 1000);
    }
    page.gauge(
        "weir_stream_jobs_bytes",
        "Memory used by the stream's job records and held jobs.",
        labels,
        stats.bytes,
    );
    let overdue = Duration::from_millis(stats.next_due_ms.map_or(0, |at| now_ms.saturating_sub(at)));
    let help = "Longest time for which a held job has been due without entering the stream.";
    page.gauge("weir_stream_jobs_overdue_seconds", help, labels, overdue);
}

fn time_metrics(page: &mut Page, labels: &Labels<'_>, group: GroupView<'_>, times: &GroupTimes, now_ms: u64) {
    let sum = |histogram: &JobHistogram| Duration::from_millis(histogram.sum_ms);
    let help = "Time from a job's entry ID to its first delivery by XTAKE.";
    page.buckets("weir_group_wait_seconds", help, labels, cumulative(&times.waiting), sum(&times.waiting));
    let help = "Time from XTAKE to the attempt's DONE, FAIL or FATAL.";
    page.buckets("weir_group_run_seconds", help, labels, cumulative(&times.running), sum(&times.running));
    let age = Duration::from_millis(group.oldest_attempt_ms().map_or(0, |at| now_ms.saturating_sub(at)));
    let help =
        "Age of the oldest running attempt, including its renewals. Present for groups that use XTAKE.";
    page.gauge("weir_group_oldest_attempt_seconds", help, labels, age);
}

fn cumulative(histogram: &JobHistogram) -> impl Iterator<Item = (Option<Duration>, u64)> {
    let bounds = JOB_BOUNDS_MS.into_iter().map(|ms| Some(Duration::from_millis(ms))).chain([None]);
    bounds.zip(histogram.counts).scan(0_u64, |total, (bound, count)| {
        *total += count;
        Some((bound, *total))
    })
}

fn policy_metrics(page: &mut Page, labels: &Labels<'_>, stats: PolicyStats) {
    let help = "Pending entries that the group's policy will deliver again.";
    page.gauge("weir_group_retries_waiting", help, labels, stats.waiting);
    let help = "Pending entries that have no attempts left and are not in a dead-letter stream.";
    page.gauge("weir_group_exhausted_entries", help, labels, stats.exhausted);
    let help = "Retries that the group's policy has delivered.";
    page.counter("weir_group_redeliveries_total", help, labels, stats.redelivered);
    let help = "Entries that the group's policy has moved to its dead-letter stream.";
    page.counter("weir_group_dead_letters_total", help, labels, stats.dead_lettered);
    let help = "Pending entries that the group's policy gave up because they were trimmed or deleted.";
    page.counter("weir_group_dropped_total", help, labels, stats.dropped);
}

fn job_metrics(page: &mut Page, labels: &Labels<'_>, group: GroupView<'_>, lag: u64) {
    let help = "Pending entries that have failed an attempt, and wait for another or are in it.";
    page.gauge("weir_group_failing_entries", help, labels, group.failing());
    let help = "Pending entries that a worker has returned because it does not know their task.";
    page.gauge("weir_group_unknown_task_entries", help, labels, group.unknown_tasks());
    page.gauge(
        "weir_group_replayed_entries",
        "Pending entries that were replayed.",
        labels,
        group.replayed(),
    );
    let help = "Dead letters that pause their ordering keys under ONDEAD PAUSE.";
    page.gauge("weir_group_blocking_dead_letters", help, labels, group.blocking_letters());
    let help = "1 while the node's memory budget holds back the group's first deliveries.";
    page.gauge("weir_group_waiting_for_memory", help, labels, u64::from(lag > 0 && group.waits_for_memory()));
    let help = "Entries that were trimmed before their first delivery. Counted for groups with a policy, from format level 9.";
    page.counter("weir_group_lost_total", help, labels, group.lost());
    let help = "When an entry was last trimmed before its first delivery, or 0.";
    page.gauge("weir_group_last_loss_timestamp_seconds", help, labels, group.last_loss_ms() / 1000);
}

fn flow_metrics(page: &mut Page, labels: &Labels<'_>, stats: FlowStats) {
    let help = "1 while XGROUP PAUSE stops the group. Present for groups with keys, priorities, a filter, a rate or a pause.";
    page.gauge("weir_group_paused", help, labels, u64::from(stats.paused_until_ms > 0));
    let help = "1 while the group has used up its RATE.";
    page.gauge("weir_group_throttled", help, labels, u64::from(stats.is_throttled));
    let help = "Undelivered entries that are indexed by KEYFIELD, PRIORITYFIELD or FILTER. They are part of the lag.";
    page.gauge("weir_group_queued_entries", help, labels, stats.queued);
    page.gauge("weir_group_keys", "Keys with work, a pause or an open rate window.", labels, stats.keys);
    page.gauge("weir_group_ready_keys", "Keys that can start an entry.", labels, stats.ready_keys);
    let help = "Keys that XGROUP PAUSE or a dead letter has paused.";
    page.gauge("weir_group_paused_keys", help, labels, stats.paused_keys);
    page.gauge("weir_group_throttled_keys", "Keys that have used up KEYRATE.", labels, stats.throttled_keys);
}

fn selection_metrics(page: &mut Page, labels: &Labels<'_>, stats: SelectionStats) {
    for (priority, queued) in (1u8..).zip(stats.queued) {
        let mut labels = labels.to_vec();
        labels.push(("priority", &priority));
        let help = "Queued entries at each priority, from 1 (urgent) to 5. Present for groups with priorities or a filter.";
        page.gauge("weir_group_priority_queued_entries", help, &labels, queued);
    }
    let help = "Entries that the group has skipped because they did not match its FILTER.";
    page.counter("weir_group_filtered_total", help, labels, stats.filtered);
}

/// The unfinished entries of a group, or of a queue that has no group yet.
#[derive(Clone, Copy)]
struct Backlog {
    lag: Option<u64>,
    all: u64,
    ready: u64,
    running: u64,
    wanted: u64,
}

/// How long the group's jobs take: the mean so far, or until one has ended the age of the oldest.
fn run_ms(group: GroupView<'_>, times: Option<&GroupTimes>, now_ms: u64) -> u64 {
    let mean_ms = times.and_then(|times| times.running.sum_ms.checked_div(times.running.counts.iter().sum()));
    mean_ms.unwrap_or_else(|| group.oldest_attempt_ms().map_or(0, |at_ms| now_ms.saturating_sub(at_ms)))
}

/// The calls of the libraries' callback for the dead jobs of `group` that are running or could start.
fn callback_slots(letters: StreamSummary<'_>, group: GroupView<'_>, now_ms: u64) -> u64 {
    let Some(callback) = letters.group_view(&[b"on-dead:", group.name()].concat()) else { return 0 };
    let mut blocks_left = LAG_BLOCKS_PER_GROUP;
    let lag = callback.lag(&mut blocks_left).unwrap_or_else(|| letters.length());
    callback.running().saturating_add(callback.ready(lag, now_ms))
}

fn backlog_metrics(page: &mut Page, labels: &Labels<'_>, backlog: Backlog) {
    if let Some(lag) = backlog.lag {
        page.gauge("weir_group_lag", "Entries not yet delivered to the group.", labels, lag);
    }
    let help = "Lag plus pending entries. If the lag is too expensive to count, the stream's length stands in for it.";
    page.gauge("weir_group_backlog", help, labels, backlog.all);
    let help = "New entries and due retries that could start now, given pauses, ordering keys and limits.";
    page.gauge("weir_group_ready_entries", help, labels, backlog.ready);
    page.gauge("weir_group_running_entries", "Pending entries that a consumer has.", labels, backlog.running);
    let help =
        "Jobs and callbacks for dead jobs that would be running with enough workers. Use it for autoscaling.";
    page.gauge("weir_group_wanted_slots", help, labels, backlog.wanted);
}

fn distance_metrics(page: &mut Page, labels: &Labels<'_>, group: GroupView<'_>) {
    let help = "Time between the group's last delivered ID and the stream's newest ID. Before any delivery, it counts from the first entry.";
    page.gauge("weir_group_distance_ms", help, labels, group.distance_ms());
    page.gauge("weir_group_distance_seconds", help, labels, Duration::from_millis(group.distance_ms()));
}

fn pending_metrics(page: &mut Page, labels: &Labels<'_>, group: GroupView<'_>, trimmed: u64, now_ms: u64) {
    let help = "Entries delivered to the group but not acknowledged.";
    page.gauge("weir_group_pending", help, labels, group.pending());
    let help = "Pending entries that were trimmed or deleted from the stream, and not replayed.";
    page.gauge("weir_group_pending_trimmed", help, labels, trimmed.min(group.pending()));
    for (age_ms, count) in AGES_MS.iter().zip(group.pending_older(now_ms)) {
        let seconds = age_ms / 1000;
        let mut labels = labels.to_vec();
        labels.push(("seconds", &seconds));
        let help = "Pending entries whose last delivery is older than the seconds label.";
        page.gauge("weir_group_pending_older", help, &labels, count);
    }
    let oldest_ms = group.oldest_delivery_ms().map_or(0, |at| now_ms.saturating_sub(at));
    let help = "Age of the oldest pending delivery. A renewal resets it.";
    page.gauge("weir_group_oldest_pending_ms", help, labels, oldest_ms);
    page.gauge("weir_group_oldest_pending_seconds", help, labels, Duration::from_millis(oldest_ms));
}

fn consumer_metrics(page: &mut Page, labels: &Labels<'_>, consumer: ConsumerView<'_>, now_ms: u64) {
    page.gauge("weir_consumer_pending", "Entries pending for the consumer.", labels, consumer.pending);
    let idle_ms = now_ms.saturating_sub(consumer.seen_ms);
    let help = "Time since the consumer last requested entries.";
    page.gauge("weir_consumer_idle_ms", help, labels, idle_ms);
    page.gauge("weir_consumer_idle_seconds", help, labels, Duration::from_millis(idle_ms));
    if let Some(inactive_ms) = consumer.active_ms.map(|at| now_ms.saturating_sub(at)) {
        let help = "Time since the consumer last received entries.";
        page.gauge("weir_consumer_inactive_ms", help, labels, inactive_ms);
        page.gauge("weir_consumer_inactive_seconds", help, labels, Duration::from_millis(inactive_ms));
    }
}
