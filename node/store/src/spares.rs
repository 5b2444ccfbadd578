//! Spare files: future WAL segments whose disk space is allocated before any write needs it.

use std::collections::VecDeque;
use std::io;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::{Condvar, Mutex, MutexGuard};
use weir_env::{Disk, OpenMode};

use crate::error::{Error, is_no_space};
use crate::options::WalOptions;

const PREFIX: &str = "spare-";
/// Each job fills this many bytes with zeros and syncs them. The amount is small because the WAL's own syncs wait for
/// it: four times as much is visible in the p99 latency of writes.
pub(crate) const FILL_BYTES: u64 = 64 << 10;

#[derive(Debug, Clone)]
pub(crate) struct Spare {
    path: PathBuf,
    len: u64,
    /// How many bytes at the start of the file have been written before.
    filled: u64,
}

#[derive(Debug, Default)]
struct State {
    ready: VecDeque<Spare>,
    /// The size of the file that a job is filling, or 0.
    filling: u64,
    /// Whether a job that allocates or fills spare files is running.
    busy: bool,
    /// Bytes of the segments that a job is dropping, or 0.
    dropping: u64,
    /// Whether spare files were deleted to lend their space to a snapshot.
    lent: bool,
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
        let mut state = self.0.state.lock();
        state.busy = false;
        state.filling = 0;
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
                state.ready.push_back(Spare { path, len: options.segment_bytes, filled: 0 });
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

    /// Deletes files to free `bytes` for a snapshot, and makes no new ones until [`Self::end_loan`]. One file stays as
    /// the reserve. Returns `false`, deleting nothing, if the others are too small.
    pub(crate) fn lend(&self, disk: &dyn Disk, dir: &Path, bytes: u64) -> Result<bool, Error> {
        let mut state = self.lock();
        let kept = usize::from(state.filling == 0);
        if state.ready.iter().skip(kept).map(|spare| spare.len).sum::<u64>() < bytes {
            return Ok(false);
        }
        state.lent = true;
        let lent = state.ready.split_off(kept);
        drop(state);
        for Spare { path, .. } in lent {
            disk.remove_file(&path).map_err(|e| Error::io("remove", &path, e))?;
        }
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        Ok(true)
    }

    pub(crate) fn end_loan(&self) {
        self.lock().lent = false;
    }

    pub(crate) fn segment_bytes(&self) -> u64 {
        self.segment_bytes.load(Ordering::Relaxed)
    }

    pub(crate) fn set_segment_bytes(&self, bytes: u64) {
        self.segment_bytes.store(bytes, Ordering::Relaxed);
    }

    /// The total size of the files.
    pub(crate) fn bytes(&self) -> u64 {
        let state = self.lock();
        state.ready.iter().map(|spare| spare.len).sum::<u64>() + state.filling
    }

    /// The number of spare files that are already allocated.
    pub(crate) fn count(&self) -> u64 {
        let state = self.lock();
        state.ready.len() as u64 + u64::from(state.filling > 0)
    }

    /// Whether the last attempt to allocate a missing spare file failed for lack of space.
    pub(crate) fn no_space(&self) -> bool {
        self.lock().no_space
    }

    /// Lets the next job try again after the disk had no space.
    pub(crate) fn ask_again(&self) {
        self.lock().paused = false;
    }

    /// Returns the permit to run [`Self::run_job`], if there is work to do and no job is running.
    pub(crate) fn claim_job(&self, wanted: usize, fill_upto: u64) -> Option<JobTurn> {
        let mut state = self.lock();
        let missing = state.ready.len() < wanted && !state.paused && !state.lent;
        if state.busy || !(missing || state.to_fill(fill_upto).is_some()) {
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

    /// Allocates files until there are enough spares. Then fills another piece of the next one with zeros, unless
    /// `fill_upto` bytes of it are already filled.
    pub(crate) fn run_job(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        options: &WalOptions,
        fill_upto: u64,
    ) -> Result<(), Error> {
        self.make_missing(disk, dir, options)?;
        self.fill_piece(disk, options, fill_upto)
    }

    fn make_missing(&self, disk: &dyn Disk, dir: &Path, options: &WalOptions) -> Result<(), Error> {
        loop {
            let path = {
                let mut state = self.lock();
                if state.ready.len() >= options.spare_segments {
                    state.no_space = false;
                    return Ok(());
                }
                if state.lent {
                    return Ok(());
                }
                state.fresh_path(dir)
            };
            let len = self.segment_bytes();
            match make(disk, &path, len) {
                Ok(()) => self.lock().ready.push_back(Spare { path, len, filled: 0 }),
                Err(e) if is_no_space(&e) => {
                    let mut state = self.lock();
                    state.no_space = true;
                    state.paused = true;
                    return Ok(());
                }
                Err(e) => return Err(Error::io("prepare", &path, e)),
            }
        }
    }

    fn fill_piece(&self, disk: &dyn Disk, options: &WalOptions, upto: u64) -> Result<(), Error> {
        let Some(mut spare) = self.begin_filling(upto) else { return Ok(()) };
        let filled = fill(disk, &spare.path, spare.filled..spare.filled + FILL_BYTES);
        let filled = filled.map_err(|e| Error::io("fill", &spare.path, e));
        if filled.is_ok() {
            spare.filled += FILL_BYTES;
        }
        self.end_filling(spare, options.spare_segments);
        filled
    }

    /// Takes the next spare file out of the list for filling, if fewer than `upto` of its bytes are filled.
    pub(crate) fn begin_filling(&self, upto: u64) -> Option<Spare> {
        let mut state = self.lock();
        let at = state.to_fill(upto)?;
        state.filling = state.ready[at].len;
        state.ready.remove(at)
    }

    /// Returns the file from [`Self::begin_filling`] to the list.
    pub(crate) fn end_filling(&self, spare: Spare, wanted: usize) {
        let mut state = self.lock();
        state.filling = 0;
        state.ready.push_front(spare);
        state.clear_no_space_if_complete(wanted);
    }

    /// Returns the path and size of a file for the next segment: a spare if there is one, or else a new file of
    /// `capacity` bytes. If a job is working on the only spare, waits for it. On a full disk the file may be smaller,
    /// but not below `least`.
    pub(crate) fn take(
        &self,
        disk: &dyn Disk,
        dir: &Path,
        mut capacity: u64,
        least: u64,
    ) -> io::Result<(PathBuf, u64)> {
        let mut state = self.lock();
        if state.ready.is_empty() {
            self.inner.idle.wait_while(&mut state, |state| state.busy);
        }
        let fits = |at: &usize| state.ready[*at].len >= least;
        // Files of an outdated size are used up first.
        let mut fitting = (0..state.ready.len()).filter(fits);
        let outdated = fitting.clone().find(|at| state.ready[*at].len != self.segment_bytes());
        let next = outdated.or_else(|| state.next().filter(fits)).or_else(|| fitting.next());
        if let Some(spare) = next.and_then(|next| state.ready.remove(next)) {
            return Ok((spare.path, spare.len));
        }
        loop {
            let path = state.fresh_path(dir);
            match make(disk, &path, capacity) {
                Ok(()) => return Ok((path, capacity)),
                Err(e) if is_no_space(&e) && capacity > least => capacity = (capacity / 2).max(least),
                Err(e) => return Err(e),
            }
        }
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
            state.ready.push_back(Spare { path, len: capacity, filled: capacity });
            state.clear_no_space_if_complete(options.spare_segments);
        }
        // Either way there is more space now.
        state.paused = false;
        Ok(())
    }
}

impl State {
    /// The spare file that becomes the next segment: the one with the most bytes filled.
    fn next(&self) -> Option<usize> {
        (0..self.ready.len()).rev().max_by_key(|&at| self.ready[at].filled)
    }

    /// Returns [`State::next`] if another piece of it can be filled without exceeding `upto`.
    fn to_fill(&self, upto: u64) -> Option<usize> {
        self.next().filter(|&at| self.ready[at].filled + FILL_BYTES <= upto.min(self.ready[at].len))
    }

    /// Clears `no_space` if no spare file is missing. Call this whenever a file is added. No allocation is attempted
    /// while there are enough spares, so nothing else would clear the flag.
    fn clear_no_space_if_complete(&mut self, wanted: usize) {
        self.no_space &= self.ready.len() + usize::from(self.filling > 0) < wanted;
    }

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

fn fill(disk: &dyn Disk, path: &Path, range: Range<u64>) -> io::Result<()> {
    let mut file = disk.open_log(path)?;
    let zeros = vec![0; FILL_BYTES as usize];
    for offset in range.clone().step_by(zeros.len()) {
        let len = FILL_BYTES.min(range.end - offset);
        file.write_at(&zeros[..len as usize], offset)?;
    }
    file.sync_data()
}

/// Fills the first bytes of a file that is about to become the tail, so that its first syncs are cheap too.
pub(crate) fn fill_start(disk: &dyn Disk, path: &Path, capacity: u64) -> io::Result<()> {
    fill(disk, path, 0..capacity.min(8 << 20))
}
