//! Metrics of the process, its clients and their commands.

use super::page::{Labels, Page};
use crate::handlers::info;
use crate::handlers::membership::memory_limit;
use crate::node::Node;
use std::time::Duration;

pub(super) fn metrics(node: &Node, page: &mut Page) {
    let m = &node.metrics;
    let none: &Labels<'_> = &[];
    page.gauge("weir_uptime_seconds", "Time since this process started.", none, node.uptime());
    page.gauge(
        "weir_ready",
        "1 if every slot has a serving leader.",
        none,
        u8::from(node.topology.view().all_served()),
    );
    if let Some(bytes) = info::resident_bytes(node) {
        page.gauge("weir_memory_resident_bytes", "Resident memory of this process.", none, bytes);
    }
    let help = "The least of maxmemory, the container's limit and the machine's memory; 0 if none is known.";
    page.gauge("weir_memory_limit_bytes", help, none, memory_limit(node).unwrap_or(0));
    page.gauge("weir_connections_open", "Open client connections.", none, m.connections_open.get());
    page.counter(
        "weir_connections_accepted_total",
        "Client connections accepted.",
        none,
        m.connections_accepted.get(),
    );
    page.counter(
        "weir_connections_rejected_total",
        "Client connections rejected at the maxclients limit.",
        none,
        m.connections_rejected.get(),
    );
    page.counter(
        "weir_pubsub_published_total",
        "Pub/Sub messages published by clients of this node.",
        none,
        m.pubsub_published.get(),
    );
    page.counter(
        "weir_pubsub_dropped_total",
        "Pub/Sub messages that may not have reached a peer.",
        none,
        m.pubsub_dropped.get(),
    );
    page.counter(
        "weir_pubsub_disconnected_total",
        "Subscribers disconnected for exceeding pubsub-output-buffer-limit.",
        none,
        m.pubsub_disconnected.get(),
    );
    page.gauge("weir_pubsub_clients", "Clients with subscriptions.", none, node.pubsub.clients());
    page.counter("weir_input_bytes_total", "Bytes read from clients.", none, m.input_bytes.get());
    page.counter("weir_output_bytes_total", "Bytes written to clients.", none, m.output_bytes.get());
    page.gauge("weir_held_commands", "Commands queued awaiting a leader.", none, node.held.commands());
    page.counter(
        "weir_cluster_down_total",
        "Commands rejected because no leader was available.",
        none,
        m.cluster_down.get(),
    );
    page.counter(
        "weir_log_lines_dropped_total",
        "Log lines dropped because the output was full or closed.",
        none,
        weir_env::console::dropped_lines(),
    );
    for (kind, count) in m.errors() {
        page.counter(
            "weir_error_replies_total",
            "Error replies, by error prefix.",
            &[("kind", &kind)],
            count,
        );
    }
    settlements(node, page);
    clock(node, page);
    commands(node, page);
}

fn clock(node: &Node, page: &mut Page) {
    let offset_ms = node.stamp_clock.median_offset_ms();
    let help = "Median wall clock of the cluster minus this node's wall clock.";
    page.gauge("weir_clock_offset_ms", help, &[], offset_ms);
    page.gauge("weir_clock_offset_seconds", help, &[], offset_ms as f64 / 1000.0);
    let step_ms = node.stamp_clock.refused_step_ms();
    let help = "How far cluster time is behind after a clock step above clock-step-ms-max.";
    page.gauge("weir_clock_refused_step_ms", help, &[], step_ms);
    page.gauge("weir_clock_refused_step_seconds", help, &[], Duration::from_millis(step_ms));
    let seconds = node.stamp_clock.time_offset_ms() as f64 / 1000.0;
    let help = "Cluster time minus the median wall clock of the cluster.";
    page.gauge("weir_cluster_time_offset_seconds", help, &[], seconds);
}

fn commands(node: &Node, page: &mut Page) {
    for (name, command) in node.metrics.commands() {
        let labels: &Labels<'_> = &[("command", &name)];
        page.counter("weir_commands_total", "Commands processed.", labels, command.latency.count());
        page.counter(
            "weir_command_errors_total",
            "Commands that returned an error.",
            labels,
            command.failed.get(),
        );
        page.histogram(
            "weir_command_seconds",
            "Command latency, from parsing to reply.",
            labels,
            &command.latency,
        );
    }
}

fn settlements(node: &Node, page: &mut Page) {
    for (result, count) in node.metrics.settlements.results() {
        let help =
            "Receipts that clients passed to XSETTLE outside scripts, by result: ok, repeat, stale or early.";
        page.counter("weir_settle_results_total", help, &[("result", &result)], count);
    }
    for (reason, count) in node.metrics.settlements.refusals() {
        let help = "Commands, transactions and scripts that a guard refused, by reason: stale or settled.";
        page.counter("weir_guard_refusals_total", help, &[("reason", &reason)], count);
    }
}
