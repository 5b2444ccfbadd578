//! Metrics of disk space, snapshots and catch-up.

use super::page::{Labels, Page};
use crate::node::Node;
use std::time::Duration;

pub(super) fn metrics(node: &Node, page: &mut Page) {
    let usage = node.wal.disk_usage();
    let full = u8::from(*node.wal.space_low().borrow());
    page.gauge(
        "weir_disk_full",
        "1 while writes that add data are rejected for lack of disk space.",
        &[],
        full,
    );
    page.gauge("weir_disk_free_bytes", "Free space on the data volume.", &[], usage.free_bytes);
    // The size is that of the WAL's volume, like the free space. The WAL directory may be a link to another volume.
    let size = node.env.disk.total_bytes(&node.dir.path().join("wal")).unwrap_or(0);
    page.gauge("weir_disk_size_bytes", "Size of the data volume; 0 if it is unknown.", &[], size);
    page.gauge(
        "weir_disk_capacity_bytes",
        "Volume size minus other programs' files.",
        &[],
        usage.capacity_bytes,
    );
    page.gauge("weir_disk_snapshot_bytes", "Size of the snapshots on disk.", &[], usage.snapshot_bytes);
    for shard in node.shards.all() {
        let labels: &Labels<'_> = &[("shard", &shard.id().0)];
        let stats = shard.group().snapshot_stats();
        let waited = Duration::from_micros(node.metrics.shard(shard.id()).disk_wait_us.get());
        let caught_up = u8::from(shard.group().is_caught_up());
        page.counter("weir_snapshot_bytes_total", "Bytes of snapshots built.", labels, stats.written_bytes);
        page.counter(
            "weir_snapshot_failures_total",
            "Snapshots that did not fit on the disk.",
            labels,
            stats.failed,
        );
        page.counter(
            "weir_disk_wait_seconds_total",
            "Time that writes waited for disk space.",
            labels,
            waited,
        );
        page.gauge(
            "weir_raft_caught_up",
            "1 while this replica is caught up with its leader.",
            labels,
            caught_up,
        );
    }
}
