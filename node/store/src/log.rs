//! The handles through which Raft groups use the write-ahead log (WAL).
//!
//! A write updates the group's state in memory and queues an operation. The writer (`writer.rs`) then writes the
//! operation to disk and completes it.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use bytes::Bytes;
use tokio::sync::{oneshot, watch};
use weir_env::mark;
use weir_env::{Disk, Env};

use crate::error::Error;
use crate::group::{Group, LogState, Planned};
use crate::options::{Durability, Owner, WalOptions};
use crate::owner::OwnerFile;
use crate::position::{GroupId, LogEntry, LogPosition};
use crate::queue::{Done, Gate, Op, Shared, append_bytes};
use crate::read;
use crate::record::FilePosition;
use crate::recover::{self, Recovery};
use crate::reserve::DiskReserve;
use crate::space::{DiskUsage, GroupSpace};
use crate::stats::WalStats;
use crate::writer::Writer;

/// The most bytes that one call may append.
const APPEND_BYTES_MAX: u64 = 1 << 30;

/// How often an append that is waiting for disk space tries again.
const SPACE_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The node's write-ahead log. Clones are handles to the same log.
///
/// When the last clone and the last [`GroupLog`] are dropped, the writer finishes the queued operations and exits. Only
/// [`Wal::close`] also records a clean shutdown.
#[derive(Clone)]
pub struct Wal {
    handle: Arc<Handle>,
}

/// The state behind every [`Wal`] and [`GroupLog`]. Dropping it stops the writer, since nothing can be queued after
/// that.
struct Handle {
    shared: Arc<Shared>,
    recovery: Recovery,
    recovered: FilePosition,
    owner: OwnerFile,
}

impl Handle {
    async fn sync(&self) -> Result<(), Error> {
        let (done, synced) = completion_channel();
        {
            let mut queue = self.shared.queue.lock();
            queue.check_open()?;
            queue.push(Op::Sync { done });
        }
        self.shared.wake.wake();
        synced.await.map_err(|_| Error::Closed)?
    }
}

impl Drop for Handle {
    fn drop(&mut self) {
        let mut queue = self.shared.queue.lock();
        if matches!(queue.gate, Gate::Open) {
            queue.gate = Gate::Closing;
        }
        drop(queue);
        self.shared.wake.wake();
    }
}

impl Wal {
    /// Opens or creates the log in `dir`, and starts its writer. All recovered data is synced before this returns, in
    /// every durability mode.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Version`], [`Error::Missing`] or [`Error::Io`]. The node must not start after any
    /// of them. An IO error of kind `ResourceBusy` means that another process has the log open.
    pub async fn open(env: &Env, dir: &Path, options: WalOptions) -> Result<Self, Error> {
        let job = {
            let (env, dir, options) = (env.clone(), dir.to_owned(), options);
            move || recover::open(&env, &dir, options)
        };
        let opened = read::off_thread(env, "wal-open", job).await??;
        let (shared, recovery, owner) = (opened.shared.clone(), opened.recovery, opened.owner);
        let recovered = *shared.synced.lock();
        let writer = Writer::new(opened.shared, opened.tail, opened.segments, opened.lock);
        writer.update_inventory();
        env.spawn.writer("wal", Box::new(writer), shared.wake.clone());
        // Wake the writer once, so that it prepares the spare segment files before the first append.
        shared.wake.wake();
        Ok(Self { handle: Arc::new(Handle { shared, recovery, recovered, owner }) })
    }

    /// Returns the node that owns the log in `dir`, or `None` if there is no log.
    pub fn owner(disk: &dyn Disk, dir: &Path) -> Result<Option<Owner>, Error> {
        Ok(OwnerFile::read(disk, dir, &Owner::default())?.map(OwnerFile::into_owner))
    }

    /// Returns the log of group `id`. A group is created implicitly on first use.
    pub fn group(&self, id: GroupId) -> GroupLog {
        GroupLog { group: self.handle.shared.group(id), handle: self.handle.clone() }
    }

    /// Returns the IDs of all groups in ascending order. These are the groups that were recovered or have been used
    /// since, except for removed ones.
    pub fn groups(&self) -> Vec<GroupId> {
        self.handle.shared.groups().iter().map(|group| group.id).collect()
    }

    /// Durably removes a stopped replica: its entries, its account in the disk budget, and the flag behind
    /// [`GroupLog::tail_may_be_lost`]. Later writes through any handle of the group fail with [`Error::Closed`].
    ///
    /// The ID must never be used again. As long as old segments mention the group, it reappears in [`Self::groups`]
    /// after a restart, without entries. In that case, or if the future was dropped, call this again.
    pub async fn remove_group(&self, id: GroupId) -> Result<(), Error> {
        let (log, shared) = (self.group(id), &self.handle.shared);
        {
            let mut state = log.group.state.lock();
            let mut queue = shared.queue.lock();
            queue.check_open()?;
            state.removed = true;
            if let Some(upto) = state.logical.last
                && state.logical.purge(upto)
            {
                queue.push(Op::Purge { group: log.group.clone(), upto, done: Box::new(drop) });
            }
        }
        {
            let mut budget = shared.budget.lock();
            budget.accounts.remove(&id);
            budget.stale = true;
        }
        // This clears the lost-tail flag, and also syncs the purge that was queued above.
        log.tail_restored().await?;
        shared.drop_group(id);
        Ok(())
    }

    /// Returns the segment number and offset up to which the log is synced. This position never decreases, not even
    /// after a power loss.
    pub fn synced_position(&self) -> (u64, u64) {
        let FilePosition { segment, offset } = *self.handle.shared.synced.lock();
        (segment, offset)
    }

    /// Returns the segment number and offset at which the log ended when it was opened. If that is before an earlier
    /// [`Self::synced_position`], then the directory was replaced by an older copy, or the disk has lost synced writes.
    pub fn recovered_position(&self) -> (u64, u64) {
        (self.handle.recovered.segment, self.handle.recovered.offset)
    }

    /// Returns a summary of the recovery that ran when the log was opened.
    pub fn recovery(&self) -> Recovery {
        self.handle.recovery.clone()
    }

    /// Returns a receiver that gets the first error if the log fails.
    ///
    /// The process must then exit with a non-zero status. Nothing more is written, because a retried sync could report
    /// success for data that was lost.
    pub fn failed(&self) -> watch::Receiver<Option<Error>> {
        self.handle.shared.failed.subscribe()
    }

    /// Returns a receiver whose value is true while only the reserved disk space is left.
    ///
    /// The server then rejects writes that need space, and transfers leadership to other nodes. Appends still succeed
    /// until they would use up the space that is kept for votes and compaction, and then fail with [`Error::Full`].
    pub fn space_low(&self) -> watch::Receiver<bool> {
        self.handle.shared.space_low.subscribe()
    }

    /// Returns the usage of the disk volume, as of the last measurement.
    pub fn disk_usage(&self) -> DiskUsage {
        let budget = self.handle.shared.budget.lock();
        DiskUsage {
            free_bytes: budget.free,
            capacity_bytes: budget.capacity(),
            snapshot_bytes: budget.snapshot_bytes(),
            block_bytes: budget.block_bytes(),
            compacting: budget.is_compacting(),
        }
    }

    /// Returns a segment file that another program has removed, replaced or truncated, among the newest `count`. Blocks on the disk.
    #[doc(hidden)]
    pub fn missing_segment(&self, count: usize) -> Option<PathBuf> {
        self.handle.shared.missing_segment(count)
    }

    /// The state of the node's disk reserve.
    #[doc(hidden)]
    pub fn disk_reserve(&self) -> DiskReserve {
        self.handle.shared.disk_reserve()
    }

    /// Whether writes currently bypass the page cache.
    #[doc(hidden)]
    pub fn uses_direct_io(&self) -> bool {
        self.handle.shared.is_direct.load(Ordering::Relaxed)
    }

    /// Whether the log is on a file system in memory, such as tmpfs.
    #[doc(hidden)]
    pub fn is_volatile(&self) -> bool {
        self.handle.shared.is_volatile
    }

    /// Returns the log's counters and current sizes.
    pub fn stats(&self) -> WalStats {
        let shared = &self.handle.shared;
        let mut stats = shared.stats.lock().clone();
        stats.queued_bytes = shared.queue.lock().bytes();
        stats.spares = shared.spares.count();
        stats.disk_reads = shared.readers.reads();
        stats.cached_bytes =
            shared.groups().iter().map(|group| group.state.lock().logical.recent_bytes() as u64).sum();
        stats
    }

    /// Returns once all operations queued before this call are synced, in every durability mode.
    pub async fn sync(&self) -> Result<(), Error> {
        self.handle.sync().await
    }

    /// Writes and syncs all queued operations, in every durability mode, then records a clean shutdown and stops the
    /// writer. Later writes through any handle fail with [`Error::Closed`].
    pub async fn close(&self) -> Result<(), Error> {
        let (done, closed) = completion_channel();
        {
            let mut queue = self.handle.shared.queue.lock();
            queue.check_open()?;
            queue.gate = Gate::Closing;
            queue.push(Op::Close { done });
        }
        self.handle.shared.wake.wake();
        closed.await.map_err(|_| Error::Closed)?
    }

    /// Waits until the directory can be opened again. A WAL that has failed gets there without a [close](Self::close).
    pub async fn released(&self) {
        let _ = self.handle.shared.released.subscribe().wait_for(|released| *released).await;
    }
}

/// One group's part of the WAL. Clones are handles to the same group.
///
/// Operations take effect in the order of the calls. A method queues its operation before it returns a future, so this
/// holds even if the futures are awaited in another order or dropped. The `async` methods are the exception: they queue
/// their operation when they are polled.
#[derive(Clone)]
pub struct GroupLog {
    group: Arc<Group>,
    handle: Arc<Handle>,
}

impl GroupLog {
    /// The group's ID.
    pub fn id(&self) -> GroupId {
        self.group.id
    }

    /// Registers the group with the node's disk budget, which reserves space for its snapshots and asks it to compact
    /// its log when space is short.
    pub fn register_space(&self) -> GroupSpace {
        GroupSpace::register(self.handle.shared.clone(), self.group.id)
    }

    /// The size of a new WAL segment, which scales with the size of the disk volume.
    pub fn segment_bytes(&self) -> u64 {
        self.handle.shared.spares.segment_bytes()
    }

    /// Fails the whole WAL, which stops the node. Call this when another file of the group has lost writes that only a
    /// restart can rebuild.
    pub fn fail(&self, error: Error) {
        self.handle.shared.fail(error);
    }

    /// The free disk space that can be used while still leaving room for snapshots.
    pub fn spare_bytes(&self) -> u64 {
        self.handle.shared.budget.lock().slack().max(0) as u64
    }

    /// The state of the node's disk reserve.
    #[doc(hidden)]
    pub fn disk_reserve(&self) -> DiskReserve {
        self.handle.shared.disk_reserve()
    }

    /// The bytes that the group's entries occupy on disk.
    pub fn live_bytes(&self) -> u64 {
        self.group.state.lock().live_bytes
    }

    /// Returns the index up to which the log must be purged so that the remaining entries up to `upto` occupy at most
    /// `bytes`. Returns `None` if they already fit.
    pub fn index_before(&self, upto: u64, bytes: u64) -> Option<u64> {
        self.group.state.lock().index_before(upto, bytes)
    }

    /// Syncs the whole WAL, like [`Wal::sync`].
    pub async fn sync(&self) -> Result<(), Error> {
        self.handle.sync().await
    }

    /// Returns the state of the group's log, including operations that are queued but not written yet.
    pub fn state(&self) -> LogState {
        self.group.state.lock().log_state()
    }

    /// Returns the last entry that is known to be synced. In durability mode `always`, that is the last entry whose
    /// append has completed. Truncating the log can lower it.
    pub fn synced(&self) -> Option<LogPosition> {
        self.group.state.lock().synced
    }

    /// Whether the durability mode acknowledges entries before they are synced, so that a power loss can lose them.
    pub fn may_lose_tail(&self) -> bool {
        self.handle.shared.options.durability != Durability::Always
    }

    /// Whether this group may be missing entries that it had acknowledged.
    ///
    /// This becomes true after a power loss in a durability mode that does not sync every batch. It stays true, even
    /// across restarts, until [`Self::tail_restored`] is called.
    pub fn tail_may_be_lost(&self) -> bool {
        self.handle.owner.lost(self.group.id)
    }

    /// Records that the log again has all entries that the group had acknowledged. Both those entries and this record
    /// are durable on return.
    ///
    /// # Errors
    /// The record could not be written, and [`Self::tail_may_be_lost`] is unchanged.
    pub async fn tail_restored(&self) -> Result<(), Error> {
        self.handle.sync().await?;
        let (handle, id) = (self.handle.clone(), self.group.id);
        read::off_thread(&self.handle.shared.env, "wal-owner", move || {
            let shared = &handle.shared;
            handle.owner.restored(&*shared.env.disk, &shared.dir, id)
        })
        .await?
    }

    /// Appends entries to the log. They are readable immediately, and `done` is called once they are as durable as the
    /// [`Durability`] mode promises.
    ///
    /// # Errors
    /// Errors are passed to `done`. These are reported immediately, and leave the log unchanged: [`Error::Full`],
    /// [`Error::TooLarge`], and [`Error::Order`] if the indexes do not continue the log without a gap. Any other error
    /// means that the log has failed or is closed.
    pub fn append(&self, entries: Vec<LogEntry>, done: Done) {
        if entries.is_empty() {
            return done(Ok(()));
        }
        if let Err(rejected) = self.queue_append(entries, false, done) {
            return (rejected.done)(Err(rejected.error));
        }
        self.handle.shared.wake.wake();
    }

    /// Like [`Self::append`], but waits for disk space instead of failing with [`Error::Full`], and for a writer that
    /// is far behind. Nothing is queued while it waits. If the future is dropped, the entries may or may not have been queued.
    pub async fn append_when_room(&self, entries: Vec<LogEntry>, done: Done) {
        self.queue_when_room(entries, false, done).await;
    }

    /// Like [`Self::append_when_room`], but syncs the log before `done` is called, in every durability mode.
    pub async fn append_synced(&self, entries: Vec<LogEntry>, done: Done) {
        self.queue_when_room(entries, true, done).await;
    }

    async fn queue_when_room(&self, mut entries: Vec<LogEntry>, sync: bool, mut done: Done) {
        if entries.is_empty() {
            return done(Ok(()));
        }
        let mut logged = false;
        loop {
            let turn = self.handle.shared.await_writer(append_bytes(&entries)).await;
            let queued = if turn.lacks_file() {
                Err(RejectedAppend {
                    entries,
                    done,
                    error: Error::Full { dir: self.handle.shared.dir.clone() },
                })
            } else {
                self.queue_append(entries, sync, done)
            };
            drop(turn);
            let Err(rejected) = queued else {
                self.handle.shared.wake.wake();
                if logged {
                    mark!("WAL has space again");
                    tracing::info!(group = self.group.id.0, "disk space is available for the WAL again");
                }
                return;
            };
            if !matches!(rejected.error, Error::Full { .. }) {
                return (rejected.done)(Err(rejected.error));
            }
            if !logged {
                logged = true;
                mark!("WAL is out of space");
                tracing::error!(
                    group = self.group.id.0,
                    "{}; this replica is paused until space is available",
                    rejected.error
                );
            }
            (entries, done) = (rejected.entries, rejected.done);
            // The writer measures the free space periodically, so a later attempt may succeed.
            weir_env::time::sleep(SPACE_POLL_INTERVAL).await;
        }
    }

    fn queue_append(&self, entries: Vec<LogEntry>, sync: bool, done: Done) -> Result<(), RejectedAppend> {
        let shared = &self.handle.shared;
        let bytes = append_bytes(&entries);
        let rejected = |entries, done, error| Err(RejectedAppend { entries, done, error });
        if bytes > APPEND_BYTES_MAX {
            return rejected(entries, done, Error::TooLarge { bytes, max: APPEND_BYTES_MAX });
        }
        let mut state = self.group.state.lock();
        if state.removed {
            return rejected(entries, done, Error::Closed);
        }
        if let Err(error) = state.logical.check_append(&entries) {
            return rejected(entries, done, error);
        }
        let mut queue = shared.queue.lock();
        if let Err(error) = queue.check_open() {
            return rejected(entries, done, error);
        }
        if !queue.check_room(bytes, shared.reserve_bytes()) {
            return rejected(entries, done, Error::Full { dir: shared.dir.clone() });
        }
        let ticket = queue.ticket();
        state.logical.append(&entries, ticket);
        queue.push(Op::Append { group: self.group.clone(), entries, ticket, sync, done });
        drop(queue);
        state.shrink_recent(shared.cache_share());
        Ok(())
    }

    /// Saves the group's vote. The future completes once the vote is synced, in every durability mode.
    pub fn save_vote(&self, vote: Bytes) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let completion = self.queue(|state, done, group| {
            state.logical.vote = Some(vote.clone());
            Ok(Some(Op::Vote { group, vote, done }))
        });
        async { completion?.wait().await }
    }

    /// Saves the commit index as a hint. It is written with the next batch, and never causes a write of its own.
    pub fn save_committed(&self, hint: Bytes) {
        let mut state = self.group.state.lock();
        if state.removed {
            return;
        }
        state.logical.committed = Some(hint.clone());
        self.handle.shared.queue.lock().hint(&self.group, hint);
    }

    /// Drops the entries up to `index` from the cache, for when they are unlikely to be read again. They remain
    /// readable from disk.
    pub fn release_cached(&self, index: u64) {
        self.group.state.lock().release_recent(index);
    }

    /// Removes all entries after the index `last_kept`. With `None`, removes all entries.
    ///
    /// # Errors
    /// [`Error::Order`] if `last_kept` is below the purged index. The log is then unchanged.
    pub fn truncate_after(
        &self,
        last_kept: Option<u64>,
    ) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let completion = self.queue(|state, done, group| {
            Ok(state.truncate(last_kept)?.then_some(Op::Truncate { group, last_kept, done }))
        });
        async { completion?.wait().await }
    }

    /// Removes all entries up to and including `upto`.
    ///
    /// After a snapshot has been installed, `upto` may be beyond the last entry. The log is then empty, and continues
    /// at the index after `upto`.
    pub fn purge(&self, upto: LogPosition) -> impl Future<Output = Result<(), Error>> + Send + use<> {
        let completion = self.queue(|state, done, group| {
            Ok(state.logical.purge(upto).then_some(Op::Purge { group, upto, done }))
        });
        async { completion?.wait().await }
    }

    /// Returns the first entries of `range` that are in the log, up to a total of `bytes_max`. The first entry is
    /// returned even if it is larger. If all are cached in memory, this completes without waiting.
    ///
    /// # Errors
    /// [`Error::Corrupt`] or [`Error::Io`] if an entry cannot be read from disk. The whole WAL has then failed.
    pub async fn read(&self, range: Range<u64>, bytes_max: usize) -> Result<Vec<LogEntry>, Error> {
        let planned = self.group.state.lock().plan_read(range.clone(), bytes_max);
        if planned.iter().all(|item| matches!(item, Planned::Memory(_))) {
            return Ok(planned
                .into_iter()
                .filter_map(|item| match item {
                    Planned::Memory(entry) => Some(entry),
                    Planned::Disk(..) => None,
                })
                .collect());
        }
        let (shared, group) = (self.handle.shared.clone(), self.group.clone());
        read::off_thread(&self.handle.shared.env, "wal-read", move || {
            read::read_planned(&shared.readers, &group, range, bytes_max, planned)
                .inspect_err(|error| shared.fail(error.clone()))
        })
        .await?
    }

    /// Runs `change` on the group's state, and queues the operation that it returns. Both happen under the same locks,
    /// so operations are written in the order of the changes.
    fn queue(
        &self,
        change: impl FnOnce(&mut crate::group::GroupState, Done, Arc<Group>) -> Result<Option<Op>, Error>,
    ) -> Result<Completion, Error> {
        let (done, completion) = completion_channel();
        let mut state = self.group.state.lock();
        let mut queue = self.handle.shared.queue.lock();
        queue.check_open()?;
        if state.removed {
            return Err(Error::Closed);
        }
        match change(&mut state, done, self.group.clone())? {
            Some(op) => {
                queue.push(op);
                drop(queue);
                drop(state);
                self.handle.shared.wake.wake();
                Ok(Completion(Some(completion)))
            }
            None => Ok(Completion(None)),
        }
    }
}

/// An append that was not queued. It gives the entries and the callback back, so that the caller can retry.
struct RejectedAppend {
    entries: Vec<LogEntry>,
    done: Done,
    error: Error,
}

/// Receives the result of a queued operation from the writer. It holds `None` if the call changed nothing, and so
/// queued nothing.
struct Completion(Option<oneshot::Receiver<Result<(), Error>>>);

impl Completion {
    async fn wait(self) -> Result<(), Error> {
        match self.0 {
            Some(completion) => completion.await.map_err(|_| Error::Closed)?,
            None => Ok(()),
        }
    }
}

fn completion_channel() -> (Done, oneshot::Receiver<Result<(), Error>>) {
    let (tx, rx) = oneshot::channel();
    // The caller may have dropped the receiver. The operation takes effect regardless.
    (Box::new(move |result| drop(tx.send(result))), rx)
}
