//! Metrics of the stream entries on disk and of their cache.

use super::page::{Labels, Page};
use crate::node::Node;

pub(super) fn metrics(node: &Node, page: &mut Page) {
    let cache = node.shards.cache();
    page.gauge(
        "weir_stream_cache_bytes",
        "Memory of cached stream entries that are also on disk.",
        &[],
        cache.cached_bytes(),
    );
    let help = "Memory budget for stream entries, cached or not yet in block files.";
    page.gauge("weir_stream_cache_limit_bytes", help, &[], cache.budget_bytes());
    let help = "Memory of the data that cannot be evicted.";
    page.gauge("weir_data_pinned_bytes", help, &[], node.shards.pinned_bytes());
    let help = "Pinned memory that the reserve does not cover. Writes are refused when it exceeds maxmemory.";
    page.gauge("weir_data_charged_bytes", help, &[], node.shards.charged_bytes());
    let help = "The part of that in records of ended jobs, which are removed before writes are refused.";
    page.gauge("weir_ended_records_bytes", help, &[], node.shards.ended_record_bytes());
    for shard in node.shards.all() {
        let labels: &Labels<'_> = &[("shard", &shard.id().0)];
        let stats = shard.block_stats();
        page.gauge("weir_block_files", "Block files of the replica.", labels, stats.files);
        page.gauge("weir_block_file_bytes", "Size of the replica's block files.", labels, stats.file_bytes);
        let help = "Block files that are damaged and not yet repaired.";
        page.gauge("weir_block_files_damaged", help, labels, stats.damaged_files);
        page.counter("weir_block_damage_total", "Block files found damaged.", labels, stats.damaged_total);
        let help = "Blocks fetched from other replicas because the local copy was unreadable.";
        page.counter("weir_blocks_recovered_total", help, labels, stats.recovered_blocks);
        page.counter(
            "weir_block_written_bytes_total",
            "Bytes written to block files.",
            labels,
            stats.written_bytes,
        );
        let help = "Uncompressed bytes that compaction and repair have rewritten.";
        page.counter("weir_block_compacted_bytes_total", help, labels, stats.compacted_bytes);
        let help = "Bytes of block files that the scrub has verified.";
        page.counter("weir_block_scrubbed_bytes_total", help, labels, stats.scrubbed_bytes);
        let help = "Extents, or parts of them, found in the cache.";
        page.counter("weir_stream_cache_hits_total", help, labels, stats.cache_hits);
        let help = "Extents, or parts of them, read from block files.";
        page.counter("weir_block_reads_total", help, labels, stats.disk_reads);
        let help = "Bytes read from block files, apart from the scrub and snapshot transfers.";
        page.counter("weir_block_read_bytes_total", help, labels, stats.read_bytes);
        let help = "Bytes decompressed from block files.";
        page.counter("weir_block_decompressed_bytes_total", help, labels, stats.decompressed_bytes);
    }
}
