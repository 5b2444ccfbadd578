//! The payloads of a replica's cold stream blocks: one record each in a block file, behind the node's cache.

mod block_reads;
mod fill;
mod frames;
mod recover;

pub(crate) use fill::complete;
pub(crate) use recover::serve;

use crate::memory::ClientMemory;
use crate::memory::stream_cache::{Pool, StreamCache};
use bytes::Bytes;
use parking_lot::Mutex;
use std::any::Any;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use tokio::sync::watch;
use weir_cluster::ShardId;
use weir_config::settings::Settings;
use weir_env::Spawn;
use weir_metrics::Counter;
use weir_raft::{GroupStatus, Peers};
use weir_store::{BlockAddress, BlockFiles, BlockRecord, GroupLog};
use weir_stream::cold::{Access, Extent, Payload};
use weir_stream::{MemoryLimit, Stats};

/// The files, cache and peers that all payloads of one replica use.
pub(crate) struct Payloads {
    pub(crate) shard: ShardId,
    pub(crate) cache: StreamCache,
    pub(crate) files: BlockFiles,
    pub(crate) log: GroupLog,
    pub(crate) spawn: Arc<dyn Spawn>,
    pub(crate) peers: Peers,
    /// Set once the group runs.
    pub(crate) status: OnceLock<watch::Receiver<GroupStatus>>,
    /// Set once the replica serves clients.
    pub(crate) client_memory: OnceLock<(Arc<ClientMemory>, Settings)>,
    /// This replica's share of the cache's totals.
    pub(crate) stats: Mutex<Stats>,
    /// The last attempt to write a block file failed. It changes only while `stats` is locked.
    pub(crate) cannot_write: AtomicBool,
    /// Some payload has got a [`Stored::split_copy`] that the state does not refer to yet.
    pub(crate) has_split_copies: AtomicBool,
    /// Locked during a round of eviction, so that no block is written twice.
    pub(crate) evicting: tokio::sync::Mutex<()>,
    pub(crate) counters: Counters,
}

#[derive(Default)]
pub(crate) struct Counters {
    pub(crate) hits: Counter,
    pub(crate) reads: Counter,
    pub(crate) read_bytes: Counter,
    pub(crate) decompressed_bytes: Counter,
    pub(crate) compacted_bytes: Counter,
    pub(crate) scrubbed_bytes: Counter,
    pub(crate) recovered_blocks: Counter,
}

/// Why a payload could not be written to a block file.
#[derive(Debug, thiserror::Error)]
pub(crate) enum StoreError {
    #[error("a block exceeds 4 GiB")]
    BlockTooLarge,
    #[error(transparent)]
    Compress(std::io::Error),
    #[error(transparent)]
    Append(weir_store::Error),
}

/// A handle to one payload in a block file.
pub(crate) struct Stored {
    /// The payload's key in the cache.
    id: u64,
    /// The payload's uncompressed length.
    pub(crate) len: u32,
    /// The payload's location. It is unset while the payload is being received from another replica.
    pub(crate) record: OnceLock<BlockRecord>,
    pub(crate) owner: Arc<Payloads>,
    /// Concurrent readers wait for the first one instead of reading too.
    loading: Mutex<()>,
    prefetching: AtomicBool,
    /// Whether all of it has been read from disk for the sake of one block.
    was_read_for_block: AtomicBool,
    /// The same bytes with a frame per block. It serves the reads of blocks, and soon replaces this payload.
    pub(crate) split_copy: OnceLock<Arc<Stored>>,
}

impl Payloads {
    /// Records the replica's current totals.
    pub(crate) fn observe(&self, stats: Stats) {
        let mut known = self.stats.lock();
        self.cache.update(&known, &stats);
        if self.cannot_write.load(Ordering::Relaxed) {
            self.cache.update_unwritable(known.sealed_bytes, stats.sealed_bytes);
        }
        *known = stats;
    }

    /// Records whether writing a block file has failed, and returns the previous value.
    pub(crate) fn set_cannot_write(&self, has_failed: bool) -> bool {
        let stats = self.stats.lock();
        let had_failed = self.cannot_write.swap(has_failed, Ordering::Relaxed);
        let unwritable_bytes = |failed| if failed { stats.sealed_bytes } else { 0 };
        self.cache.update_unwritable(unwritable_bytes(had_failed), unwritable_bytes(has_failed));
        had_failed
    }

    /// Whether sealed blocks can leave memory.
    pub(crate) fn can_evict(&self) -> bool {
        !self.cannot_write.load(Ordering::Relaxed) && self.cache.is_enabled()
    }

    /// This replica's memory that cannot be evicted.
    pub(crate) fn pinned_bytes(&self) -> u64 {
        Self::pinned_in(&self.stats.lock(), self.can_evict())
    }

    fn pinned_in(stats: &Stats, evicts: bool) -> u64 {
        stats.memory_bytes - if evicts { stats.sealed_bytes } else { 0 }
    }

    /// Returns `maxmemory` together with the memory that the node's other replicas use, or `None` if there is
    /// no limit.
    pub(crate) fn memory_limit(&self) -> Option<MemoryLimit> {
        let (bytes_max, stats, evicts) = (self.cache.maxmemory()?, self.stats.lock(), self.can_evict());
        let own = Self::pinned_in(&stats, evicts);
        Some(MemoryLimit {
            bytes_max,
            bytes_elsewhere: self.cache.pinned_bytes().saturating_sub(own),
            evicts,
        })
    }

    /// The size at which a block file is complete.
    pub(crate) fn file_bytes(&self) -> u64 {
        self.log.segment_bytes()
    }

    pub(crate) fn handle(self: &Arc<Self>, len: u32, record: Option<BlockRecord>) -> Arc<Stored> {
        Arc::new(Stored {
            id: self.cache.next_id(),
            len,
            record: record.map_or_else(OnceLock::new, OnceLock::from),
            owner: self.clone(),
            loading: Mutex::default(),
            prefetching: false.into(),
            was_read_for_block: false.into(),
            split_copy: OnceLock::new(),
        })
    }

    /// Compresses `bytes` and appends them to a block file. This blocks the calling thread.
    ///
    /// The given `blocks` can later be read one by one, if the format level allows it. That costs some compression.
    pub(crate) fn store(
        self: &Arc<Self>,
        bytes: &[u8],
        blocks: &[Range<usize>],
    ) -> Result<Arc<Stored>, StoreError> {
        let len = u32::try_from(bytes.len()).map_err(|_| StoreError::BlockTooLarge)?;
        let blocks = if self.cache.allows_split_payloads() { blocks } else { &[] };
        let encoded = frames::encode(bytes, blocks).map_err(StoreError::Compress)?;
        let record = self.files.append(&encoded, self.file_bytes()).map_err(StoreError::Append)?;
        Ok(self.handle(len, Some(record)))
    }

    /// Runs blocking work off the runtime's threads. Returns `None` if the process is shutting down.
    pub(crate) async fn blocking<R: Send + 'static>(
        &self,
        work: impl FnOnce() -> R + Send + 'static,
    ) -> Option<R> {
        let result = self.spawn.compute("blocks", work);
        // In the simulator, which has no threads, the work is already done. Yield so that other tasks can
        // run.
        tokio::task::yield_now().await;
        result.await.ok()
    }
}

impl Drop for Payloads {
    fn drop(&mut self) {
        self.observe(Stats::default());
    }
}

/// Reads what [`Payload::put_address`] wrote: the record, and the payload's uncompressed length.
pub(crate) fn parse_address(bytes: &[u8]) -> Option<(BlockAddress, u32)> {
    postcard::from_bytes(bytes).ok()
}

impl Stored {
    /// The payload of an extent of a running replica.
    pub(crate) fn of(extent: &Extent) -> Option<&Stored> {
        (&**extent.payload() as &dyn Any).downcast_ref()
    }

    /// Keeps bytes that were just written in memory, since consumers read them next.
    pub(crate) fn cache_written(&self, bytes: Bytes) {
        self.owner.cache.insert(self.id, Pool::Written, bytes);
    }

    fn load_ahead(&self) {
        let (_loading, cache) = (self.loading.lock(), &self.owner.cache);
        if !cache.contains(self.id)
            && let Some(bytes) = self.read_from_disk()
        {
            cache.insert(self.id, Pool::Read, bytes);
        }
    }

    fn read_from_disk(&self) -> Option<Bytes> {
        let Payloads { files, counters, .. } = &*self.owner;
        counters.reads.inc();
        let record = files.read(self.record.get()?).ok()?;
        counters.read_bytes.add(record.len() as u64);
        counters.decompressed_bytes.add(self.len.into());
        frames::decode(&record, self.len as usize).map(Bytes::from)
    }
}

impl Payload for Stored {
    fn read(&self, access: Access) -> Option<Bytes> {
        let cached = || self.owner.cache.get(self.id).inspect(|_| self.owner.counters.hits.inc());
        match access {
            Access::Cached => cached(),
            Access::Scan => cached().or_else(|| self.read_from_disk()),
            Access::Load => {
                let _loading = self.loading.lock();
                let keep = |bytes: &Bytes| self.owner.cache.insert(self.id, Pool::Read, bytes.clone());
                cached().or_else(|| self.read_from_disk().inspect(keep))
            }
        }
    }

    fn read_block(&self, extent: &Extent, block: Range<usize>, access: Access) -> Option<Bytes> {
        let cached =
            || self.owner.cache.get_range(self.id, &block).inspect(|_| self.owner.counters.hits.inc());
        let _loading = (access == Access::Load).then(|| self.loading.lock());
        match (self.split_copy.get(), access) {
            (Some(copy), _) => copy.read_block(extent, block, access),
            (None, Access::Cached | Access::Scan) => cached(),
            (None, Access::Load) => cached().or_else(|| self.load_block(extent, &block)),
        }
    }

    fn put_address(&self, out: &mut Vec<u8>) {
        // A payload that is still being received has no address.
        let Some(record) = self.record.get() else { return };
        match postcard::to_vec(&(record.address(), self.len)) {
            Ok(address) => out.extend(address),
            Err(error) => unreachable!("integers always encode: {error}"),
        }
    }

    fn prefetch(self: Arc<Self>) {
        let Payloads { cache, spawn, .. } = &*self.owner;
        if !self.prefetching.load(Ordering::Relaxed)
            && let Ok(permit) = cache.0.prefetches.clone().try_acquire_owned()
            && cache.admit_prefetch(self.id, self.len.into())
            && !self.prefetching.swap(true, Ordering::Relaxed)
        {
            let payload = self.clone();
            let read = move || {
                payload.load_ahead();
                payload.prefetching.store(false, Ordering::Relaxed);
                drop(permit);
            };
            spawn.blocking("read ahead", Box::new(read));
        }
    }
}

impl Drop for Stored {
    fn drop(&mut self) {
        self.owner.cache.remove(self.id);
    }
}
