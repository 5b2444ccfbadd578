//! Metrics of the continuous archive.

use super::page::Page;
use crate::node::Node;

pub(super) fn metrics(node: &Node, page: &mut Page) {
    let status = node.archiver.status();
    page.gauge(
        "weir_archive_enabled",
        "Whether the cluster archives its logs.",
        &[],
        u8::from(status.is_some()),
    );
    let counters = node.archiver.metrics();
    for (name, help, counter) in [
        (
            "weir_archive_log_bytes_total",
            "Log that this node has archived, before compression.",
            &counters.log_bytes,
        ),
        ("weir_archive_bases_total", "Bases that this node has archived.", &counters.bases),
        (
            "weir_archive_failures_total",
            "Failed attempts of this node to write to the archive.",
            &counters.failures,
        ),
        ("weir_archive_gaps_total", "Gaps that this node has had to leave in the archive.", &counters.gaps),
    ] {
        page.counter(name, help, &[], counter.get());
    }
    let Some(status) = status else { return };
    let seconds = |ms: u64| ms as f64 / 1000.0;
    let failing = u8::from(status.first_error().is_some());
    page.gauge("weir_archive_failing", "Whether the last upload of any shard failed.", &[], failing);
    let lag = seconds(status.lag_ms());
    page.gauge("weir_archive_lag_seconds", "Age of the latest time that the archive can restore.", &[], lag);
    if let Some(Some(oldest_ms)) = status.shards.iter().map(|shard| shard.base_ms).min() {
        let age = seconds(status.now_ms.saturating_sub(oldest_ms.max(status.started_ms)));
        page.gauge("weir_archive_base_age_seconds", "Greatest age of a shard's newest base.", &[], age);
    }
}
