//! The snapshots of one group, in a directory of their own.
//!
//! A snapshot is written under a temporary name, synced, and then renamed. A file with a final name is therefore never
//! merely unfinished: it is complete or corrupt. Only the newest snapshot is used, and publishing it deletes the older
//! ones.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use bytes::{Buf, Bytes, BytesMut};
use parking_lot::{Mutex, RwLock};
use weir_env::{Disk, Env};

use crate::block_files::{BlockAddress, BlockFiles};
use crate::error::Error;
use crate::planted;
use crate::position::LogPosition;
use crate::read::off_thread;
use crate::record_reader::RecordReader;
use crate::recover::create_dir;
use crate::snapshot_file::{FileReader, FileWriter, chunk_bytes};

const PREFIX: &str = "snapshot-";
/// The temporary name of a snapshot that this node is building.
const TAKING: &str = "taking.tmp";
/// The temporary name of a snapshot that this node is receiving. It survives a restart, so that the transfer can
/// resume.
const RECEIVING: &str = "receiving.tmp";

/// Describes a complete snapshot.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SnapshotInfo {
    /// The last log entry that the snapshot covers.
    pub at: LogPosition,
    /// The metadata that was stored with the snapshot, such as the membership.
    pub meta: Bytes,
    /// Bytes of its contents.
    pub bytes: u64,
}

/// The snapshot directory of one group. Clones are handles to the same directory.
#[derive(Clone)]
pub struct SnapshotStore {
    inner: Arc<Inner>,
}

struct Inner {
    env: Env,
    dir: PathBuf,
    blocks: BlockFiles,
    taking: AtomicBool,
    receiving: AtomicBool,
    /// Serializes publishing. Two concurrent calls would try to delete the same older files.
    publishing: Mutex<()>,
    /// Every job that changes a snapshot file holds a read lock.
    is_closed: RwLock<bool>,
}

impl SnapshotStore {
    /// Opens or creates the directory, and deletes any snapshot that was being built when the process stopped.
    pub async fn open(env: &Env, dir: &Path) -> Result<Self, Error> {
        let store = Self::inspect(env, dir);
        store.run(|inner| inner.prepare()).await?;
        Ok(store)
    }

    /// A store for reading an existing directory, which is left as it is.
    pub fn inspect(env: &Env, dir: &Path) -> Self {
        let inner = Arc::new(Inner {
            env: env.clone(),
            dir: dir.to_owned(),
            blocks: BlockFiles::new(env.disk.clone(), dir),
            taking: AtomicBool::new(false),
            receiving: AtomicBool::new(false),
            publishing: Mutex::new(()),
            is_closed: RwLock::new(false),
        });
        Self { inner }
    }

    /// Waits for the changes in progress, and refuses all further ones, also to the block files. The directory may then be
    /// deleted or opened by another store. Blocks on the disk.
    pub fn close(&self) {
        *self.inner.is_closed.write() = true;
        self.inner.blocks.close();
    }

    /// The directory.
    pub fn dir(&self) -> &Path {
        &self.inner.dir
    }

    /// The block files that the snapshots may refer to.
    pub fn blocks(&self) -> &BlockFiles {
        &self.inner.blocks
    }

    /// Whether the directory is gone, or a snapshot in it is cut short, or it has none although one `is_expected`. An IO
    /// error is no evidence of that. Blocks on the disk.
    #[doc(hidden)]
    pub fn is_known_to_be_lost(&self, is_expected: bool) -> bool {
        match self.inner.list() {
            Ok(snapshots) => is_expected && snapshots.is_empty(),
            Err(Error::Corrupt { .. }) => true,
            Err(error) => error.is_not_found() && !self.inner.env.disk.exists(&self.inner.dir),
        }
    }

    /// Returns all complete snapshots, oldest first. Only the header and footer of each are verified.
    ///
    /// # Errors
    /// [`Error::Corrupt`], [`Error::Version`]: the node must not start.
    pub async fn list(&self) -> Result<Vec<SnapshotInfo>, Error> {
        self.run(|inner| inner.list()).await
    }

    /// Returns the newest complete snapshot.
    ///
    /// # Errors
    /// As [`Self::list`].
    pub async fn latest(&self) -> Result<Option<SnapshotInfo>, Error> {
        Ok(self.list().await?.pop())
    }

    /// Begins to take a snapshot of this node's state.
    ///
    /// # Errors
    /// [`Error::Busy`] while another one is being taken.
    pub async fn take(&self, at: LogPosition, meta: Bytes) -> Result<SnapshotWriter, Error> {
        self.write(TAKING, at, meta, false).await
    }

    /// Begins to receive a snapshot. If an earlier attempt left part of a snapshot with the same position and metadata,
    /// the transfer resumes after that part, at the offset that [`SnapshotWriter::bytes`] returns.
    ///
    /// # Errors
    /// [`Error::Busy`] while another one is being received.
    pub async fn receive(&self, at: LogPosition, meta: Bytes) -> Result<SnapshotWriter, Error> {
        self.write(RECEIVING, at, meta, true).await
    }

    /// Removes a partly received snapshot, if there is one.
    ///
    /// # Errors
    /// [`Error::Busy`] while it is being received.
    pub async fn discard_received(&self) -> Result<(), Error> {
        Turn::claim(&self.inner, RECEIVING)?.run(|inner, temp| inner.remove(temp)).await
    }

    /// Opens a snapshot for reading from its start. It stays readable when a newer one replaces it.
    pub async fn read(&self, at: LogPosition) -> Result<SnapshotReader, Error> {
        let file =
            self.run(move |inner| FileReader::open(&*inner.env.disk, &inner.dir.join(name(at)))).await?;
        Ok(SnapshotReader { env: self.inner.env.clone(), file: Some(file), rest: Bytes::new() })
    }

    /// Reads records of the block files as one sequence of bytes, from `offset` on.
    pub fn read_records(&self, addresses: Vec<BlockAddress>, offset: u64) -> RecordReader {
        RecordReader::new(self.inner.env.clone(), self.inner.blocks.clone(), addresses, offset)
    }

    /// Reads a whole snapshot and checks all of it.
    ///
    /// # Errors
    /// [`Error::Corrupt`] says where it is damaged.
    pub async fn verify(&self, at: LogPosition) -> Result<(), Error> {
        self.run(move |inner| {
            let mut file = FileReader::open(&*inner.env.disk, &inner.dir.join(name(at)))?;
            while file.next_chunk()?.is_some() {}
            Ok(())
        })
        .await
    }

    async fn write(
        &self,
        temp: &'static str,
        at: LogPosition,
        meta: Bytes,
        resume: bool,
    ) -> Result<SnapshotWriter, Error> {
        let turn = Turn::claim(&self.inner, temp)?;
        let header = meta.clone();
        let file = turn
            .run(move |inner, temp| {
                let disk = &*inner.env.disk;
                let path = inner.dir.join(temp);
                if resume && let Some(file) = FileWriter::resume(disk, &path, at, &header)? {
                    return Ok(file);
                }
                FileWriter::create(disk, &path, at, &header).map_err(|error| inner.give_up(temp, error))
            })
            .await?;
        let written = file.data_bytes();
        Ok(SnapshotWriter {
            turn,
            at,
            meta,
            file: Some(file),
            gathered: BytesMut::new(),
            written,
            sealed: None,
        })
    }

    async fn run<R: Send + 'static>(
        &self,
        job: impl FnOnce(&Inner) -> Result<R, Error> + Send + 'static,
    ) -> Result<R, Error> {
        let inner = self.inner.clone();
        off_thread(&self.inner.env, "snapshot", move || job(&inner)).await?
    }
}

impl Inner {
    fn prepare(&self) -> Result<(), Error> {
        let disk = &*self.env.disk;
        create_dir(disk, &self.dir)?;
        self.remove(TAKING)?;
        self.blocks.scan()?;
        // A process that crashed while publishing may have left a snapshot whose name is not synced yet. The log will
        // be purged because of that snapshot, so it must survive a power loss.
        disk.sync_dir(&self.dir).map_err(|e| Error::io("sync", &self.dir, e))
    }

    /// Deletes a file. It is no error if the file does not exist.
    fn remove(&self, name: &str) -> Result<(), Error> {
        let path = self.dir.join(name);
        match self.env.disk.remove_file(&path) {
            Err(e) if e.kind() != io::ErrorKind::NotFound => Err(Error::io("remove", &path, e)),
            _ => Ok(()),
        }
    }

    /// Cleans up after a failed write, and returns `error`. The unfinished file is deleted so that it does not hold the
    /// remaining disk space. A partly received snapshot is kept unless the disk is full, because its transfer can
    /// resume.
    fn give_up(&self, temp: &str, error: Error) -> Error {
        if (temp == TAKING || error.is_full())
            && let Err(error) = self.remove(temp)
        {
            tracing::warn!(%error, "cannot remove an incomplete snapshot");
        }
        error
    }

    fn positions(&self) -> Result<Vec<LogPosition>, Error> {
        let names = self.env.disk.read_dir(&self.dir).map_err(|e| Error::io("list", &self.dir, e))?;
        let mut positions: Vec<_> = names.iter().filter_map(|name| position(name)).collect();
        positions.sort_unstable_by_key(|at| (at.index, at.term));
        Ok(positions)
    }

    fn list(&self) -> Result<Vec<SnapshotInfo>, Error> {
        self.positions()?
            .into_iter()
            .map(|at| {
                let path = self.dir.join(name(at));
                let file = FileReader::open(&*self.env.disk, &path)?;
                if file.at != at {
                    return Err(Error::corrupt(
                        &path,
                        16,
                        "the file name does not match the snapshot's log position",
                    ));
                }
                Ok(SnapshotInfo { at, bytes: file.promised_bytes()?, meta: file.meta })
            })
            .collect()
    }

    /// Renames a synced temporary file to its final name, and deletes the older snapshots.
    fn publish(&self, temp: &str, at: LogPosition) -> Result<(), Error> {
        let disk: &dyn Disk = &*self.env.disk;
        let _publishing = self.publishing.lock();
        let from = self.dir.join(temp);
        disk.rename(&from, &self.dir.join(name(at))).map_err(|e| Error::io("rename", &from, e))?;
        if !planted::skips_snapshot_dir_sync() {
            disk.sync_dir(&self.dir).map_err(|e| Error::io("sync", &self.dir, e))?;
        }
        let mut older = self.positions()?;
        older.pop();
        for at in older {
            self.remove(&name(at))?;
        }
        Ok(())
    }

    fn flag(&self, temp: &str) -> &AtomicBool {
        if temp == TAKING { &self.taking } else { &self.receiving }
    }
}

/// The right to write under one of the two temporary names.
struct Turn {
    inner: Arc<Inner>,
    temp: &'static str,
}

impl Turn {
    fn claim(inner: &Arc<Inner>, temp: &'static str) -> Result<Arc<Self>, Error> {
        if inner.flag(temp).swap(true, Ordering::AcqRel) {
            return Err(Error::Busy { file: inner.dir.join(temp) });
        }
        Ok(Arc::new(Self { inner: inner.clone(), temp }))
    }

    /// Runs `job` with the temporary name. A job goes on if its caller is cancelled, so it holds the turn until it ends.
    /// Otherwise it could truncate, delete or publish the file of the next writer.
    async fn run<R: Send + 'static>(
        self: &Arc<Self>,
        job: impl FnOnce(&Inner, &str) -> Result<R, Error> + Send + 'static,
    ) -> Result<R, Error> {
        let turn = self.clone();
        let guarded = move || {
            let is_closed = turn.inner.is_closed.read();
            if *is_closed { Err(Error::Closed) } else { job(&turn.inner, turn.temp) }
        };
        off_thread(&self.inner.env, "snapshot", guarded).await?
    }
}

impl Drop for Turn {
    fn drop(&mut self) {
        self.inner.flag(self.temp).store(false, Ordering::Release);
    }
}

/// A snapshot that is being written.
///
/// Dropping the writer publishes nothing, but a partly received snapshot can be resumed. After an error the file is
/// deleted, unless it was being received and the disk is not full.
pub struct SnapshotWriter {
    turn: Arc<Turn>,
    at: LogPosition,
    meta: Bytes,
    /// `None` after a call failed or its future was dropped.
    file: Option<FileWriter>,
    gathered: BytesMut,
    written: u64,
    /// The size of the contents, once the file is sealed.
    sealed: Option<u64>,
}

impl SnapshotWriter {
    /// The last log entry that the snapshot covers.
    pub fn at(&self) -> LogPosition {
        self.at
    }

    /// Bytes of contents so far.
    pub fn bytes(&self) -> u64 {
        self.written + self.gathered.len() as u64
    }

    /// Adds to the contents.
    ///
    /// # Errors
    /// [`Error::Full`] if the disk has no space. After any error, the writer cannot be used again.
    pub async fn push(&mut self, data: &[u8]) -> Result<(), Error> {
        self.gathered.extend_from_slice(data);
        if self.gathered.len() < chunk_bytes() {
            return Ok(());
        }
        let whole = self.gathered.len() / chunk_bytes() * chunk_bytes();
        let chunks = self.gathered.split_to(whole).freeze();
        self.write(chunks).await
    }

    /// Completes and syncs the file without publishing it. After this, nothing can be added, and no further disk space
    /// is needed.
    ///
    /// # Errors
    /// As [`Self::push`].
    pub async fn seal(&mut self) -> Result<(), Error> {
        if self.sealed.is_some() {
            return Ok(());
        }
        let last = self.gathered.split().freeze();
        self.write(last).await?;
        let file = self.file.take().ok_or(Error::Closed)?;
        let bytes =
            self.turn.run(|inner, temp| file.finish().map_err(|error| inner.give_up(temp, error))).await?;
        self.sealed = Some(bytes);
        Ok(())
    }

    /// Publishes the snapshot. On return it is durable and older snapshots are deleted. It is the
    /// [`SnapshotStore::latest`], unless a newer one exists.
    pub async fn finish(mut self) -> Result<SnapshotInfo, Error> {
        self.seal().await?;
        let bytes = self.sealed.ok_or(Error::Closed)?;
        let at = self.at;
        self.turn
            .run(move |inner, temp| inner.publish(temp, at).map_err(|error| inner.give_up(temp, error)))
            .await?;
        Ok(SnapshotInfo { at, meta: self.meta.clone(), bytes })
    }

    async fn write(&mut self, data: Bytes) -> Result<(), Error> {
        let mut file = self.file.take().ok_or(Error::Closed)?;
        let written = data.len() as u64;
        let append = move |inner: &Inner, temp: &str| {
            let added = data.chunks(chunk_bytes()).try_for_each(|chunk| file.chunk(chunk));
            if let Err(error) = added {
                drop(file);
                return Err(inner.give_up(temp, error));
            }
            Ok(file)
        };
        let file = self.turn.run(append).await?;
        self.file = Some(file);
        self.written += written;
        Ok(())
    }
}

/// A snapshot being read.
pub struct SnapshotReader {
    env: Env,
    /// `None` after a call failed or its future was dropped.
    file: Option<FileReader>,
    /// The end of a chunk whose start was skipped.
    rest: Bytes,
}

impl Drop for SnapshotReader {
    fn drop(&mut self) {
        // Closing a file that was replaced meanwhile frees its blocks, which takes long for a large one.
        weir_env::in_place(|| self.file = None);
    }
}

impl SnapshotReader {
    /// Skips forward to byte `offset` of the contents.
    ///
    /// # Errors
    /// [`Error::Order`] if `offset` is before the current position or beyond the end.
    pub async fn skip_to(&mut self, offset: u64) -> Result<(), Error> {
        let behind =
            |at: u64| Error::Order(format!("cannot seek from byte {at} of the snapshot to {offset}"));
        let mut at = self.offset()?;
        if at > offset {
            return Err(behind(at));
        }
        while at < offset {
            let mut chunk = self.next_chunk().await?.ok_or_else(|| behind(at))?;
            let skipped = (chunk.len() as u64).min(offset - at);
            chunk.advance(skipped as usize);
            self.rest = chunk;
            at += skipped;
        }
        Ok(())
    }

    /// The metadata that was stored with the snapshot.
    pub fn meta(&self) -> Result<&Bytes, Error> {
        Ok(&self.file.as_ref().ok_or(Error::Closed)?.meta)
    }

    /// The offset in the contents at which the next read starts.
    pub fn offset(&self) -> Result<u64, Error> {
        let file = self.file.as_ref().ok_or(Error::Closed)?;
        Ok(file.data_bytes() - self.rest.len() as u64)
    }

    /// Returns the next chunk, or `None` at the end.
    ///
    /// # Errors
    /// [`Error::Corrupt`]: the file is damaged, also when it ends too early.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        if !self.rest.is_empty() {
            return Ok(Some(std::mem::take(&mut self.rest)));
        }
        let mut file = self.file.take().ok_or(Error::Closed)?;
        let (file, chunk) = off_thread(&self.env, "snapshot", move || {
            let chunk = file.next_chunk()?;
            Ok::<_, Error>((file, chunk))
        })
        .await??;
        self.file = Some(file);
        Ok(chunk)
    }
}

fn name(at: LogPosition) -> String {
    format!("{PREFIX}{:020}-{:020}", at.index, at.term)
}

fn position(name: &str) -> Option<LogPosition> {
    let (index, term) = name.strip_prefix(PREFIX)?.split_once('-')?;
    Some(LogPosition::new(term.parse().ok()?, index.parse().ok()?))
}
