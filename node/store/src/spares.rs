//! Spare files: future WAL segments whose disk space is allocated before any write needs it.

use std::collections::VecDeque;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex, MutexGuard};
use weir_env::{Disk, OpenMode};

use crate::error::{Error, is_no_space};
use crate::options::WalOptions;

const PREFIX: &str = "spare-";

#[derive(Debug, Clone)]
pub(crate) struct Spare {
    pub(crate) path: PathBuf,
    pub(crate) len: u64,
    /// Whether the file was a segment before. Otherwise its space is allocated, but has never been written.
    pub(crate) is_recycled: bool,
}

#[derive(Debug, Default)]
struct State {
    ready: VecDeque<Spare>,
    /// Whether a job that allocates spare files is running.
    busy: bool,
    /// Bytes of the segments that a job is dropping, or 0.
    dropping: u64,
    /// The number of snapshots that borrow the space of spare files.
    loans: usize,
    /// The disk had no space for a missing file.
    no_space: bool,
    /// Whether allocation is paused because the disk was full.
    paused: bool,
    next_id: u64,
}

/// Files that are ready to become segments.
#[derive(Debug, Default)]
pub(crate) struct Spares {
    inner: Arc<Inner>,
    /// The size of new files. It follows the available space.
    segment_bytes: AtomicU64,
}

#[derive(Debug, Default)]
struct Inner {
    /// Never held during I/O once the WAL is open, because async tasks take it.
    state: Mutex<State>,
    idle: Condvar,
}

/// The permit to run the single job that prepares spare files. Dropping it releases the permit, even if the job never
/// ran.
pub(crate) struct JobTurn(Arc<Inner>);

/// The permit to delete segment files. Dropping it releases the permit.
pub(crate) struct DropTurn(Arc<Inner>);

impl Drop for DropTurn {
    fn drop(&mut self) {
        self.0.state.lock().dropping = 0;
        self.0.idle.notify_all();
    }
}

impl Drop for JobTurn {
    fn drop(&mut self) {
        self.0.state.lock().busy = false;
        self.0.idle.notify_all();
    }
}

impl Spares {
    fn lock(&self) -> MutexGuard<'_, State> {
        self.inner.state.lock()
    }

    /// Adopts the spare files that an earlier process left. Files of the wrong size, and surplus ones, are deleted.
    pub(crate) fn adopt(
        disk: &dyn Disk,
        dir: &Path,
        names: &[String],
        options: &WalOptions,
    ) -> Result<Self, Error> {
        let spares = Self::default();
        spares.set_segment_bytes(options.segment_bytes);
        let mut state = spares.lock();
        for name in names {
            let Some(digits) = name.strip_prefix(PREFIX) else { continue };
            let path = dir.join(name);
            state.next_id = state.next_id.max(u64::from_str_radix(digits, 16).map_or(0, |id| id + 1));
            let mut file = disk.open(&path, OpenMode::ReadWrite).map_err(|e| Error::io("open", &path, e))?;
            let fits = file.len().map_err(|e| Error::io("read", &path, e))? == options.segment_bytes
                && state.ready.len() <= options.spare_segments;
            if fits {
                // The earlier process may have crashed before it synced the file's length.
                file.sync_data().map_err(|e| Error::io("sync", &path, e))?;
            }
            drop(file);
            if fits {
                state.ready.push_back(Spare { path, len: options.segment_bytes, is_recycled: false });
            } else {
                disk.remove_file(&path).map_err(|e| Error::io("remove", &path, e))?;
                disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
            }
        }
        drop(state);
        Ok(spares)
    }

    /// Runs `act`, which needs a little disk space. If the disk is full, deletes one spare file and runs `act` again.
    /// The rest of the freed space is left for the next segment.
    pub(crate) fn with_room<T>(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        act: impl Fn() -> Result<T, Error>,
    ) -> Result<T, Error> {
        let full = match act() {
            Err(error) if error.is_full() => error,
            done => return done,
        };
        let Some(Spare { path, .. }) = self.lock().ready.pop_front() else { return Err(full) };
        disk.remove_file(&path).map_err(|e| Error::io("remove", &path, e))?;
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        act()
    }

    /// Deletes files to free `bytes` for a snapshot. One file stays as the reserve, but gives up a quarter if that is needed.
    /// Returns `false`, changing nothing, if that frees too little.
    pub(crate) fn lend(&self, disk: &dyn Disk, dir: &Path, bytes: u64) -> Result<bool, Error> {
        let mut state = self.lock();
        let kept = state.ready.len().min(1);
        let missing = bytes.saturating_sub(state.ready.iter().skip(kept).map(|spare| spare.len).sum());
        // The queued entries can need half of a segment.
        let least = self.segment_bytes() / 4 * 3;
        if missing > state.ready.front().map_or(0, |reserve| reserve.len.saturating_sub(least)) {
            return Ok(false);
        }
        let lent = state.ready.split_off(kept);
        let reserve = if missing > 0 { state.ready.pop_front() } else { None };
        // The writer waits for a job's files instead of failing to allocate its own.
        let _turn = (reserve.is_some() && !std::mem::replace(&mut state.busy, true))
            .then(|| JobTurn(self.inner.clone()));
        drop(state);
        if let Some(reserve) = reserve {
            cut(disk, &reserve.path, least).map_err(|e| Error::io("truncate", &reserve.path, e))?;
            self.lock().ready.push_front(Spare { len: least, ..reserve });
        }
        for Spare { path, .. } in lent {
            disk.remove_file(&path).map_err(|e| Error::io("remove", &path, e))?;
        }
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        Ok(true)
    }

    /// No new files are made until [`Self::end_loan`].
    pub(crate) fn begin_loan(&self) {
        self.lock().loans += 1;
    }

    pub(crate) fn end_loan(&self) {
        self.lock().loans -= 1;
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_segment_bytes(&self, bytes: u64) {
        self.segment_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The total size of the files.
    pub(crate) fn bytes(&self) -> u64 {
        self.lock().ready.iter().map(|spare| spare.len).sum()
    }

    /// The size of the smallest file, or 0 if there is none.
    pub(crate) fn smallest_bytes(&self) -> u64 {
        self.lock().ready.iter().map(|spare| spare.len).min().unwrap_or(0)
    }

    /// The number of spare files that are already allocated.
    pub(crate) fn count(&self) -> u64 {
        self.lock().ready.len() as u64
    }

    /// Whether the last attempt to allocate a missing spare file failed for lack of space.
    pub(crate) fn no_space(&self) -> bool {
        self.lock().no_space
    }

    /// Lets the next job try again after the disk had no space.
    pub(crate) fn ask_again(&self) {
        self.lock().paused = false;
    }

    /// Returns the permit to run [`Self::make_missing`], if there is work to do and no job is running.
    pub(crate) fn claim_job(&self, wanted: usize) -> Option<JobTurn> {
        let mut state = self.lock();
        let missing = state.ready.len() < wanted && !state.paused && state.loans == 0;
        if state.busy || !missing {
            return None;
        }
        state.busy = true;
        Some(JobTurn(self.inner.clone()))
    }

    /// Bytes of the segments that a job is dropping, or 0.
    pub(crate) fn dropping_bytes(&self) -> u64 {
        self.lock().dropping
    }

    /// The right to run a job that calls [`Self::recycle`]. One at a time.
    pub(crate) fn claim_drop(&self, bytes: u64) -> DropTurn {
        let mut state = self.lock();
        assert_eq!(state.dropping, 0, "one job drops, in order");
        state.dropping = bytes;
        DropTurn(self.inner.clone())
    }

    /// Waits until no job touches the directory.
    pub(crate) fn wait_idle(&self) {
        let mut state = self.lock();
        self.inner.idle.wait_while(&mut state, |state| state.busy || state.dropping > 0);
    }

    /// Allocates files until there are enough spares.
    pub(crate) fn make_missing(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        options: &WalOptions,
    ) -> Result<(), Error> {
        loop {
            let path = {
                let mut state = self.lock();
                if state.ready.len() >= options.spare_segments {
                    state.no_space = false;
                    return Ok(());
                }
                if state.loans > 0 {
                    return Ok(());
                }
                state.fresh_path(dir)
            };
            let len = self.segment_bytes();
            match make(disk, &path, len) {
                Ok(()) => self.lock().ready.push_back(Spare { path, len, is_recycled: false }),
                Err(e) if is_no_space(&e) => {
                    let mut state = self.lock();
                    state.no_space = true;
                    state.paused = true;
                    return Ok(());
                }
                // The directory was removed, which the node reports by itself.
                Err(e) if e.kind() == io::ErrorKind::NotFound => {
                    self.lock().paused = true;
                    return Ok(());
                }
                Err(e) => return Err(Error::io("prepare", &path, e)),
            }
        }
    }

    /// Returns a file for the next segment: a spare if there is one, or else a new file of
    /// `capacity` bytes. If a job is allocating the only spare, waits for it. On a full disk the file may be smaller,
    /// but not below `least`.
    pub(crate) fn take(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        mut capacity: u64,
        least: u64,
    ) -> io::Result<Spare> {
        let mut state = self.lock();
        if state.ready.is_empty() {
            self.inner.idle.wait_while(&mut state, |state| state.busy);
        }
        let fits = |at: &usize| state.ready[*at].len >= least;
        // Files of an outdated size are used up first.
        let mut fitting = (0..state.ready.len()).filter(fits);
        let outdated = fitting.clone().find(|at| state.ready[*at].len != self.segment_bytes());
        let recycled = fitting.clone().find(|at| state.ready[*at].is_recycled);
        let next = outdated.or(recycled).or_else(|| fitting.next());
        if let Some(spare) = next.and_then(|next| state.ready.remove(next)) {
            return Ok(spare);
        }
        drop(state);
        loop {
            let path = self.lock().fresh_path(dir);
            match make(disk, &path, capacity) {
                Ok(()) => return Ok(Spare { path, len: capacity, is_recycled: false }),
                Err(e) if is_no_space(&e) && capacity > least => capacity = (capacity / 2).max(least),
                Err(e) => return Err(e),
            }
        }
    }

    /// Returns an unused file that [`Self::take`] has returned.
    pub(crate) fn put_back(&self, spare: Spare, options: &WalOptions) {
        let mut state = self.lock();
        state.ready.push_front(spare);
        // As in `recycle`: with enough spares, nothing else would clear the flag.
        state.no_space &= state.ready.len() < options.spare_segments;
        state.paused &= state.no_space;
    }

    /// Turns an obsolete segment into a spare file if one is needed and the size is right, and otherwise deletes it.
    /// The change is durable on return.
    pub(crate) fn recycle(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        path: &Path,
        capacity: u64,
        options: &WalOptions,
    ) -> Result<(), Error> {
        let spare = {
            let mut state = self.lock();
            (capacity == self.segment_bytes() && state.ready.len() <= options.spare_segments)
                .then(|| state.fresh_path(dir))
        };
        match &spare {
            Some(spare) => disk.rename(path, spare).map_err(|e| Error::io("rename", path, e))?,
            None => disk.remove_file(path).map_err(|e| Error::io("remove", path, e))?,
        }
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        let mut state = self.lock();
        if let Some(path) = spare {
            state.ready.push_back(Spare { path, len: capacity, is_recycled: true });
            // No allocation is attempted while there are enough spares, so nothing else would clear the flag.
            state.no_space &= state.ready.len() < options.spare_segments;
        }
        // Either way there is more space now.
        state.paused = false;
        Ok(())
    }
}

impl State {
    fn fresh_path(&mut self, dir: &Path) -> PathBuf {
        let id = self.next_id;
        self.next_id += 1;
        dir.join(format!("{PREFIX}{id:016x}"))
    }
}

fn make(disk: &dyn Disk, path: &Path, capacity: u64) -> io::Result<()> {
    let mut file = disk.open(path, OpenMode::CreateNew)?;
    let made = file.allocate(capacity).and_then(|()| file.sync_data());
    drop(file);
    if made.is_err() {
        // If this fails, the next start deletes the file because it is too short.
        let _ = disk.remove_file(path);
    }
    made
}

fn cut(disk: &dyn Disk, path: &Path, len: u64) -> io::Result<()> {
    let mut file = disk.open(path, OpenMode::ReadWrite)?;
    file.set_len(len)?;
    file.sync_data()
}
