//! The queue of operations for the WAL writer, and the state that the writer shares with its callers.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use bytes::Bytes;
use parking_lot::Mutex;
use tokio::sync::{Notify, watch};
use weir_env::{Env, Wake, mark};

use crate::budget::Budget;
use crate::error::Error;
use crate::group::{Group, GroupState};
use crate::options::WalOptions;
use crate::position::{GroupId, LogEntry, LogPosition};
use crate::read::Readers;
use crate::record::{BATCH_HEADER_BYTES, FilePosition, record_bytes};
use crate::spares::Spares;
use crate::stats::WalStats;

/// The completion callback of a write. `Ok` means that the data is as durable as the [`Durability`](crate::Durability)
/// mode promises. It usually runs on the writer's thread, and must not block.
pub type Done = Box<dyn FnOnce(Result<(), Error>) + Send>;

pub(crate) enum Op {
    Append { group: Arc<Group>, entries: Vec<LogEntry>, ticket: u64, sync: bool, done: Done },
    Vote { group: Arc<Group>, vote: Bytes, done: Done },
    Truncate { group: Arc<Group>, last_kept: Option<u64>, done: Done },
    Purge { group: Arc<Group>, upto: LogPosition, done: Done },
    Sync { done: Done },
    Close { done: Done },
}

impl Op {
    /// The bytes that the operation's records will occupy in the WAL.
    pub(crate) fn bytes(&self) -> u64 {
        match self {
            Self::Append { entries, .. } => append_bytes(entries),
            Self::Vote { vote, .. } => record_bytes(vote.len()) as u64,
            Self::Truncate { .. } | Self::Purge { .. } | Self::Close { .. } => record_bytes(0) as u64,
            Self::Sync { .. } => 0,
        }
    }

    pub(crate) fn complete(self, result: Result<(), Error>) {
        match self {
            Self::Append { done, .. }
            | Self::Vote { done, .. }
            | Self::Truncate { done, .. }
            | Self::Purge { done, .. }
            | Self::Sync { done }
            | Self::Close { done } => done(result),
        }
    }
}

pub(crate) fn append_bytes(entries: &[LogEntry]) -> u64 {
    entries.iter().map(|entry| record_bytes(entry.data.len()) as u64).sum()
}

/// Whether the queue accepts new operations.
#[derive(Debug)]
pub(crate) enum Gate {
    Open,
    Closing,
    Failed(Error),
}

/// The request for a file by an append that is too large for the allocated ones.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum FileRequest {
    /// The append has this many bytes.
    Pending(u64),
    /// The file is ready, and the writer leaves it to the append.
    Provided,
    NoSpace,
}

pub(crate) struct Queue {
    pub(crate) gate: Gate,
    ops: VecDeque<Op>,
    bytes: u64,
    /// The latest commit hint of each group. Hints wait here until some operation causes a batch to be written.
    hints: BTreeMap<GroupId, (Arc<Group>, Bytes)>,
    next_ticket: u64,
    /// The bytes of the batch that the writer has taken, which `room` does not show yet.
    writing_bytes: u64,
    /// The bytes that fit into files that are already allocated, as last published by the writer.
    pub(crate) room: u64,
    /// The bytes that fit into one of those files, however they are batched, as last published by the writer.
    pub(crate) backlog_bytes_max: u64,
    /// The same behind an append for which a file was provided. That file may be any of the allocated ones.
    pub(crate) behind_provided_bytes_max: u64,
    /// The request of the append that has the [`AppendTurn`].
    pub(crate) file_request: Option<FileRequest>,
    /// The size of the append for which a file was provided, until it is written. No other append is ahead of it.
    provided_bytes: u64,
    /// Whether the writer has taken that append.
    is_writing_provided: bool,
    /// Whether the last attempt to allocate a file failed for lack of space.
    pub(crate) disk_full: bool,
}

impl Queue {
    pub(crate) fn check_open(&self) -> Result<(), Error> {
        match &self.gate {
            Gate::Open => Ok(()),
            Gate::Closing => Err(Error::Closed),
            Gate::Failed(e) => Err(e.clone()),
        }
    }

    /// Whether an append of `bytes` can be accepted. On a full disk, it must leave `reserve` bytes of allocated space
    /// for the operations that cannot be rejected, such as votes.
    pub(crate) fn check_room(&self, bytes: u64, reserve: u64) -> bool {
        let needed = self.writing_bytes + self.bytes + bytes + BATCH_HEADER_BYTES as u64 + reserve;
        !self.disk_full || self.room >= needed
    }

    /// Whether an append of `bytes` has to wait for the writer. Only the writer notices a full disk, so the queue must stay
    /// within the space that is already allocated.
    fn is_backlogged(&self, bytes: u64) -> bool {
        let backlog = self.writing_bytes + self.bytes;
        let max =
            if self.provided_bytes > 0 { self.behind_provided_bytes_max } else { self.backlog_bytes_max };
        backlog > 0 && backlog - self.provided_bytes + bytes > max
    }

    /// Whether a file was provided for an append that the writer has not taken yet.
    pub(crate) fn holds_file(&self) -> bool {
        self.file_request == Some(FileRequest::Provided)
            || self.provided_bytes > 0 && !self.is_writing_provided
    }

    pub(crate) fn ticket(&mut self) -> u64 {
        self.next_ticket += 1;
        self.next_ticket
    }

    pub(crate) fn push(&mut self, op: Op) {
        if matches!(op, Op::Append { .. }) && self.file_request == Some(FileRequest::Provided) {
            self.provided_bytes = op.bytes();
        }
        self.bytes += op.bytes();
        self.ops.push_back(op);
    }

    pub(crate) fn hint(&mut self, group: &Arc<Group>, hint: Bytes) {
        self.hints.insert(group.id, (group.clone(), hint));
    }

    /// Moves operations from the front of the queue into `into`, up to `bytes_max` but at least one. If there were any,
    /// it also takes all commit hints.
    pub(crate) fn take(&mut self, bytes_max: u64, into: &mut Vec<Op>, hints: &mut Vec<(Arc<Group>, Bytes)>) {
        let mut bytes = 0;
        while let Some(op) = self.ops.front() {
            let more = op.bytes();
            if !into.is_empty() && bytes + more > bytes_max {
                break;
            }
            bytes += more;
            self.is_writing_provided = self.provided_bytes > 0 && matches!(op, Op::Append { .. });
            into.extend(self.ops.pop_front());
            // Its file may have no room for more.
            if self.is_writing_provided {
                break;
            }
        }
        self.bytes -= bytes;
        self.writing_bytes = bytes;
        if !into.is_empty() {
            hints.extend(std::mem::take(&mut self.hints).into_values());
        }
    }

    /// The operations that the writer took last are written.
    pub(crate) fn finish_batch(&mut self) {
        self.writing_bytes = 0;
        if std::mem::take(&mut self.is_writing_provided) {
            self.provided_bytes = 0;
        }
    }

    pub(crate) fn take_all(&mut self) -> VecDeque<Op> {
        (self.bytes, self.provided_bytes) = (0, 0);
        std::mem::take(&mut self.ops)
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.ops.is_empty()
    }

    pub(crate) fn bytes(&self) -> u64 {
        self.bytes
    }
}

/// The files that the WAL needs. See `inventory.rs`.
#[derive(Debug, Clone, Default)]
pub(crate) struct Inventory {
    /// The file length of each segment, which never changes. The last one is the tail.
    pub(crate) segments: BTreeMap<u64, u64>,
    /// Distinguishes the tail from a copy of it.
    pub(crate) tail_id: Option<(u64, u64)>,
    /// Whether the file that names the log's node was ever there.
    pub(crate) has_owner: bool,
}

/// The state shared by the WAL's handles, its writer and its background jobs.
pub(crate) struct Shared {
    pub(crate) env: Env,
    pub(crate) dir: PathBuf,
    pub(crate) options: WalOptions,
    pub(crate) queue: Mutex<Queue>,
    pub(crate) wake: Arc<Wake>,
    /// Notified after each step of the writer, and when it ends.
    pub(crate) stepped: Notify,
    /// Makes the appends that wait for the writer do so in order of arrival, so that a large one does not starve.
    append_turn: Arc<tokio::sync::Mutex<()>>,
    groups: Mutex<BTreeMap<GroupId, Arc<Group>>>,
    /// The IDs of removed groups. Lock `groups` before this. Old segments may still describe these groups, so a new
    /// group with the same ID would contradict them in the next replay.
    removed: Mutex<BTreeSet<GroupId>>,
    /// The end of the last batch that is known to be on disk.
    pub(crate) synced: Mutex<FilePosition>,
    /// Bytes of written entries that one group may keep in memory.
    cache_share: AtomicUsize,
    pub(crate) inventory: Mutex<Inventory>,
    pub(crate) readers: Readers,
    pub(crate) spares: Spares,
    /// Lock this before the state of any group.
    pub(crate) budget: Mutex<Budget>,
    pub(crate) budget_changed: Notify,
    /// Makes the entries that wait for disk space do so in order of arrival.
    pub(crate) admission: tokio::sync::Mutex<()>,
    pub(crate) stats: Mutex<WalStats>,
    /// Whether the tail is written with direct IO.
    pub(crate) is_direct: AtomicBool,
    /// Whether `dir` is on a file system in memory.
    pub(crate) is_volatile: bool,
    pub(crate) failed: watch::Sender<Option<Error>>,
    /// Whether the writer has ended and unlocked the directory.
    pub(crate) released: watch::Sender<bool>,
    pub(crate) space_low: watch::Sender<bool>,
}

impl Shared {
    pub(crate) fn new(
        env: &Env,
        dir: PathBuf,
        options: WalOptions,
        groups: BTreeMap<GroupId, Arc<Group>>,
        spares: Spares,
        end: FilePosition,
    ) -> Self {
        let shared = Self {
            env: env.clone(),
            readers: Readers::new(env.clone(), dir.clone()),
            inventory: Mutex::default(),
            is_direct: AtomicBool::new(false),
            is_volatile: env.disk.is_volatile(&dir),
            dir,
            queue: Mutex::new(Queue {
                gate: Gate::Open,
                ops: VecDeque::new(),
                bytes: 0,
                hints: BTreeMap::new(),
                next_ticket: 0,
                writing_bytes: 0,
                room: 0,
                backlog_bytes_max: 0,
                behind_provided_bytes_max: 0,
                file_request: None,
                provided_bytes: 0,
                is_writing_provided: false,
                disk_full: false,
            }),
            wake: Wake::new(),
            stepped: Notify::new(),
            released: watch::Sender::new(false),
            append_turn: Arc::default(),
            cache_share: AtomicUsize::new(options.cache_bytes),
            groups: Mutex::new(groups),
            removed: Mutex::default(),
            synced: Mutex::new(end),
            spares,
            budget: Mutex::default(),
            budget_changed: Notify::new(),
            admission: tokio::sync::Mutex::new(()),
            stats: Mutex::default(),
            failed: watch::Sender::new(None),
            space_low: watch::Sender::new(false),
            options,
        };
        shared.divide_cache();
        shared
    }

    /// Returns the group `id`, creating it on first use.
    pub(crate) fn group(&self, id: GroupId) -> Arc<Group> {
        let empty = |removed| {
            Arc::new(Group { id, state: Mutex::new(GroupState { removed, ..GroupState::default() }) })
        };
        let mut groups = self.groups.lock();
        if self.removed.lock().contains(&id) {
            return empty(true);
        }
        let group = groups.entry(id).or_insert_with(|| empty(false)).clone();
        drop(groups);
        self.divide_cache();
        group
    }

    /// Omits the group from the heads of future segments. The purge of its entries must already be synced.
    pub(crate) fn drop_group(&self, id: GroupId) {
        let mut groups = self.groups.lock();
        groups.remove(&id);
        self.removed.lock().insert(id);
        drop(groups);
        self.divide_cache();
    }

    pub(crate) fn groups(&self) -> Vec<Arc<Group>> {
        self.groups.lock().values().cloned().collect()
    }

    fn divide_cache(&self) {
        let groups = self.groups.lock().len().max(1);
        self.cache_share.store(self.options.cache_bytes / groups, Ordering::Relaxed);
    }

    pub(crate) fn cache_share(&self) -> usize {
        self.cache_share.load(Ordering::Relaxed)
    }

    /// Fails the WAL permanently. Queued operations complete with `error`, and later calls get the first error that was
    /// passed here.
    pub(crate) fn fail(&self, error: Error) {
        let queued = {
            let mut queue = self.queue.lock();
            if !matches!(queue.gate, Gate::Failed(_)) {
                queue.gate = Gate::Failed(error.clone());
            }
            queue.take_all()
        };
        for op in queued {
            op.complete(Err(error.clone()));
        }
        self.failed.send_if_modified(|failed| {
            let first = failed.is_none();
            if first {
                *failed = Some(error);
            }
            first
        });
        self.stepped.notify_waiters();
        self.wake.wake();
    }

    /// The allocated space that appends must leave on a full disk.
    pub(crate) fn reserve_bytes(&self) -> u64 {
        self.spares.segment_bytes() / 4 * 5
    }

    /// Waits while the queue [is backlogged](Queue::is_backlogged), and for a new file if the append needs one. The writer
    /// could only fail if it found the disk full with the append already queued. Queue the append before dropping the result.
    pub(crate) async fn await_writer(&self, bytes: u64) -> AppendTurn<'_> {
        let mut turn = AppendTurn {
            shared: self,
            _lock: self.append_turn.lock().await,
            has_requested_file: false,
            is_refused: false,
        };
        loop {
            let stepped = self.stepped.notified();
            {
                let mut queue = self.queue.lock();
                match queue.file_request {
                    _ if !matches!(queue.gate, Gate::Open) => return turn,
                    Some(FileRequest::Pending(_)) => {}
                    Some(_) => return turn,
                    None if queue.is_backlogged(bytes) => mark!("append waits for the WAL writer"),
                    // An append that will be refused anyway must not take the last free space. It is refused even if
                    // there is room a moment later, because it has no file.
                    None if bytes > queue.backlog_bytes_max
                        && !queue.check_room(bytes, self.reserve_bytes()) =>
                    {
                        turn.is_refused = true;
                        return turn;
                    }
                    None if bytes > queue.backlog_bytes_max => {
                        mark!("append waits for a new file");
                        (queue.file_request, turn.has_requested_file) =
                            (Some(FileRequest::Pending(bytes)), true);
                        drop(queue);
                        self.wake.wake();
                    }
                    None => return turn,
                }
            }
            stepped.await;
        }
    }

    /// Waits until no append relies on a file that was provided for it, and holds back further appends until the result is
    /// dropped. Spare files may then be removed or shortened.
    pub(crate) async fn pause_appends(&self) -> tokio::sync::OwnedMutexGuard<()> {
        let turn = self.append_turn.clone().lock_owned().await;
        loop {
            let stepped = self.stepped.notified();
            {
                let mut queue = self.queue.lock();
                if queue.provided_bytes == 0 || !matches!(queue.gate, Gate::Open) {
                    // The writer publishes it again when it provides the next file.
                    queue.behind_provided_bytes_max = 0;
                    return turn;
                }
            }
            stepped.await;
        }
    }
}

/// The right to queue the next append.
pub(crate) struct AppendTurn<'a> {
    shared: &'a Shared,
    _lock: tokio::sync::MutexGuard<'a, ()>,
    has_requested_file: bool,
    is_refused: bool,
}

impl AppendTurn<'_> {
    /// Whether the disk had no space for the file that the append needs.
    pub(crate) fn lacks_file(&self) -> bool {
        self.is_refused
            || self.has_requested_file && self.shared.queue.lock().file_request == Some(FileRequest::NoSpace)
    }
}

impl Drop for AppendTurn<'_> {
    fn drop(&mut self) {
        if self.has_requested_file {
            self.shared.queue.lock().file_request = None;
            self.shared.wake.wake();
        }
    }
}
