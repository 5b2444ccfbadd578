//! Metrics of standby replication.

use super::page::Page;
use crate::node::Node;
use weir_admin::StandbyRole;

pub(super) fn metrics(node: &Node, page: &mut Page) {
    let status = node.standby.status();
    let role = status.as_ref().map_or(StandbyRole::Detached, |status| status.role).name();
    let help = "Always 1; the label holds the cluster's role in standby replication.";
    page.gauge("weir_standby_role", help, &[("role", &role)], true);
    let lag_ms = status.as_ref().map_or(0, |status| node.standby.lag_ms(status));
    let help = "Age of the oldest write that the standby may lack, which is what would be lost now; 0 without a standby.";
    page.gauge("weir_standby_lag_seconds", help, &[], lag_ms as f64 / 1000.0);
    let unverified_ms = status.as_ref().map_or(0, |status| node.standby.unverified_ms(status));
    let help = "Time since the contents of all slots were compared between primary and standby; 0 without a standby.";
    page.gauge("weir_standby_unverified_seconds", help, &[], unverified_ms as f64 / 1000.0);
    let help =
        "Whether the pair's status has an error, such as a rejected login or a primary that has lost writes.";
    page.gauge(
        "weir_standby_failing",
        help,
        &[],
        status.as_ref().is_some_and(|status| status.error.is_some()),
    );
    let help =
        "Memory of old values that a round of standby replication still needs. It is part of used_memory.";
    page.gauge("weir_standby_memory_bytes", help, &[], node.standby.memory_bytes());
    let help = "Whether the other cluster of the pair has replied to this node in the last few seconds.";
    page.gauge("weir_standby_connected", help, &[], status.is_some_and(|status| status.peer_role.is_some()));

    let counters = node.standby.metrics();
    let help = "Changes that this node has sent to a standby.";
    page.counter("weir_standby_sent_bytes_total", help, &[], counters.sent_bytes.get());
    let help = "Changes that this node has received from a primary.";
    page.counter("weir_standby_received_bytes_total", help, &[], counters.received_bytes.get());
    let help = "Times that this node has compared slots with a primary, as after a failover or a long break.";
    page.counter("weir_standby_resyncs_total", help, &[], counters.resyncs.get());
    let help = "Slots and databases in which this node has found the standby to differ from its primary.";
    page.counter("weir_standby_differences_total", help, &[], counters.differences.get());
}
