//! Records finished commands in the command statistics, SLOWLOG and LATENCY. `monitored.rs` handles MONITOR.

use super::pipeline::in_flight::CallInfo;
use crate::node::Node;
use crate::session::Session;
use crate::telemetry::slowlog::Slow;
use crate::telemetry::without_secrets;
use std::time::Duration;
use weir_command::table::{BLOCKING, FAST};
use weir_stream::{Refusal, Reply};

/// Records a command that has finished with `reply`.
pub(super) fn record(node: &Node, session: &Session, info: &CallInfo, reply: &Reply) {
    let took = info.started.elapsed();
    match info.rejected {
        true => info.metrics.rejected.inc(),
        false => info.metrics.record(took, matches!(reply, Reply::Error(_))),
    }
    record_if_slow(node, session, info, took);
    if let Some(row) = info.row {
        node.metrics.settlements.count_reply(row.name, reply);
    }
    if let Reply::Error(refusal) = reply {
        match refusal {
            Refusal::Text(text) => node.metrics.error(text),
            Refusal::Known(cause) => node.metrics.error(cause.text()),
            Refusal::NotOwned(_) => node.metrics.error("MOVED"),
        }
    }
}

/// Adds a slow command to SLOWLOG and LATENCY. Blocking commands are ignored, and a transaction counts as one command.
fn record_if_slow(node: &Node, session: &Session, info: &CallInfo, took: Duration) {
    // Bulk transfers are slow by design, and would push everything else out of the log.
    let Some(row) = info.row.filter(|row| !matches!(row.name, "weir|export" | "weir|load" | "weir|standby"))
    else {
        return;
    };
    let (settings, observe) = (&node.settings, &node.observe);
    let slow_us = settings.slowlog_log_slower_than.get();
    let spike_ms = settings.latency_monitor_threshold.get();
    let us = took.as_micros() as i64;
    let is_slow = slow_us >= 0 && us >= slow_us;
    let is_spike = spike_ms > 0 && us >= spike_ms.saturating_mul(1000);
    if info.blocks || row.is(BLOCKING) && info.origin.is_some() || !(is_slow || is_spike) {
        return;
    }
    let at_s = node.env.clock.wall_ms() / 1000;
    if is_spike {
        let event = if row.is(FAST) { "fast-command" } else { "command" };
        observe.latency.note(event, at_s, (us / 1000) as u64);
    }
    if is_slow {
        let client = &session.client;
        let slow = Slow {
            at_s,
            us: us as u64,
            args: without_secrets(row, &info.args),
            addr: client.addr.to_string(),
            name: client.state().name,
        };
        observe.slow.note(slow, settings.slowlog_max_len.size());
    }
}
