//! What operators see of the calls of a connection: SLOWLOG and LATENCY. `monitored` does the same for MONITOR.

use super::Connection;
use super::pipeline::in_flight::About;
use super::prepare::Prepared;
use crate::telemetry::slowlog::Slow;
use crate::telemetry::without_secrets;
use std::time::Duration;
use weir_command::table::{BLOCKING, FAST};

impl Connection {
    /// Starts a command, shows it to MONITOR and keeps its arguments for SLOWLOG.
    pub(super) fn start_seen(&mut self, mut call: Prepared) {
        let (row, args) = (call.row, std::mem::take(&mut call.args));
        let before = self.in_flight.len();
        if self.is_monitored(row) {
            self.start_monitored(call, &args);
        } else {
            self.start(call);
        }
        if self.in_flight.len() > before
            && let Some(started) = self.in_flight.back_mut()
        {
            (started.about.row, started.about.args) = (Some(row), args);
        }
    }

    /// Counts the last command as rejected instead of failed.
    pub(super) fn reject(&mut self) {
        if let Some(call) = self.in_flight.back_mut() {
            call.about.rejected = true;
        }
    }

    /// Notes a call that took long. One that is meant to wait does not count, nor do the parts of a transaction.
    pub(super) fn note_slow(&self, about: &About, took: Duration) {
        // Bulk transfers are slow by design, and would push everything else out of the log.
        let Some(row) =
            about.row.filter(|row| !matches!(row.name, "weir|export" | "weir|load" | "weir|standby"))
        else {
            return;
        };
        let (settings, observe) = (&self.node.settings, &self.node.observe);
        let slow_us = settings.slowlog_log_slower_than.get();
        let spike_ms = settings.latency_monitor_threshold.get();
        let us = took.as_micros() as i64;
        let is_slow = slow_us >= 0 && us >= slow_us;
        let is_spike = spike_ms > 0 && us >= spike_ms.saturating_mul(1000);
        if about.waits || row.is(BLOCKING) && about.origin.is_some() || !(is_slow || is_spike) {
            return;
        }
        let at_s = self.node.env.clock.wall_ms() / 1000;
        if is_spike {
            let event = if row.is(FAST) { "fast-command" } else { "command" };
            observe.latency.note(event, at_s, (us / 1000) as u64);
        }
        if is_slow {
            let client = &self.session.client;
            let slow = Slow {
                at_s,
                us: us as u64,
                args: without_secrets(row, &about.args),
                addr: client.addr.to_string(),
                name: client.state().name,
            };
            observe.slow.note(slow, settings.slowlog_max_len.size());
        }
    }
}
