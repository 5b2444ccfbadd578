//! Moves a replica's stream blocks to block files and maintains those files. See ADR 0039.
//!
//! Only `repack` and `seal` go through the log. Each replica decides the rest for itself.

mod compact;
mod evict;
mod release;
mod repack;
mod rewrite;
mod scrub;
mod seal;

use crate::request::Submission;
use crate::state::Core;
use crate::storage::snapshots;
use std::sync::Arc;
use tokio::sync::mpsc::{UnboundedReceiver, WeakUnboundedSender, unbounded_channel};
use weir_env::BoxFuture;
use weir_raft::{Group, Offload, OffloadSizes, SnapshotSink};

/// Starts the background tasks. They end with the replica, and must run while it replays its log.
pub(crate) fn start(core: &Arc<Core>) {
    let spawn = &core.payloads.spawn;
    spawn.spawn("shard-eviction", Box::pin(evict::run(Arc::downgrade(core), core.payloads.cache.clone())));
    spawn.spawn("shard-compaction", Box::pin(compact::run(Arc::downgrade(core))));
    spawn.spawn("shard-scrub", Box::pin(scrub::run(Arc::downgrade(core), core.payloads.cache.clone())));
}

/// Starts the tasks that need the running Raft group.
pub(crate) fn start_reclaiming(core: &Arc<Core>, group: &Group, writes: WeakUnboundedSender<Submission>) {
    let spawn = &core.payloads.spawn;
    spawn.spawn("shard-repack", Box::pin(repack::run(Arc::downgrade(core), writes.clone())));
    spawn.spawn("shard-file-release", Box::pin(release::run(core.clone(), group.clone(), writes)));
}

/// Starts the task that seals idle streams. Returns the queue of its commands. The task ends when that is dropped.
pub(crate) fn start_sealing(core: &Arc<Core>) -> UnboundedReceiver<Submission> {
    let (seals, queue) = unbounded_channel();
    core.payloads.spawn.spawn("shard-sealing", Box::pin(seal::run(core.clone(), seals)));
    queue
}

/// The interface through which Raft controls the replica's block files.
pub(crate) struct Tiering(pub(crate) Arc<Core>);

impl Offload for Tiering {
    fn sizes(&self) -> OffloadSizes {
        let stats = *self.0.payloads.stats.lock();
        OffloadSizes { resident: stats.memory_bytes, offloaded: stats.cold_bytes }
    }

    fn flush(&self) -> BoxFuture<'static, ()> {
        Box::pin(evict::flush(self.0.clone()))
    }

    fn back_pressure(&self) -> Option<BoxFuture<'static, ()>> {
        evict::lags(&self.0).then(|| Box::pin(evict::caught_up(self.0.clone())) as BoxFuture<'static, ()>)
    }

    fn begin_receive(&self) -> Box<dyn SnapshotSink> {
        snapshots::receiving_sink(&self.0)
    }

    fn file_bytes(&self) -> u64 {
        self.0.payloads.file_bytes()
    }
}

/// The state of a replica's block files, and counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct BlockStats {
    /// The number of block files.
    pub files: u64,
    /// The total size of the block files.
    pub file_bytes: u64,
    /// The number of damaged files that still hold entries.
    pub damaged_files: u64,
    /// Files that were found damaged.
    pub damaged_total: u64,
    /// Bytes written to the files.
    pub written_bytes: u64,
    /// Payloads, or parts of them, found in the cache.
    pub cache_hits: u64,
    /// Payloads, or parts of them, read from disk.
    pub disk_reads: u64,
    /// The bytes of those reads.
    #[doc(hidden)]
    pub read_bytes: u64,
    /// The bytes of those reads after decompression.
    #[doc(hidden)]
    pub decompressed_bytes: u64,
    /// Uncompressed bytes that compaction and repair have rewritten.
    pub compacted_bytes: u64,
    /// Bytes that the scrub has verified.
    pub scrubbed_bytes: u64,
    /// Blocks fetched from other replicas.
    pub recovered_blocks: u64,
}

impl BlockStats {
    pub(crate) fn of(core: &Core) -> BlockStats {
        let (files, counters) = (&core.payloads.files, &core.payloads.counters);
        let usage = files.usage();
        BlockStats {
            files: usage.len() as u64,
            file_bytes: usage.iter().map(|file| file.bytes).sum(),
            damaged_files: usage
                .iter()
                .filter(|file| file.damaged && !file.vacated && file.referenced_bytes > 0)
                .count() as u64,
            damaged_total: files.damaged_total(),
            written_bytes: files.written_bytes(),
            cache_hits: counters.hits.get(),
            disk_reads: counters.reads.get(),
            read_bytes: counters.read_bytes.get(),
            decompressed_bytes: counters.decompressed_bytes.get(),
            compacted_bytes: counters.compacted_bytes.get(),
            scrubbed_bytes: counters.scrubbed_bytes.get(),
            recovered_blocks: counters.recovered_blocks.get(),
        }
    }
}
