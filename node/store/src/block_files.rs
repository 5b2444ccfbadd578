//! The files that hold a group's cold data, in `blocks/` beside its snapshots.
//!
//! A file is a sequence of records without framing: whoever refers to a record keeps its [`BlockAddress`], which includes
//! the checksum. Files are only appended to, and never again once a snapshot refers to them. A file is deleted when no
//! [`BlockRecord`] and no [`FileSet`] refers to it.
//!
//! Methods that touch the disk block.

use std::collections::{BTreeMap, BTreeSet};
use std::io::ErrorKind;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::atomic::{AtomicBool, AtomicU64};

use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use weir_env::mark;
use weir_env::{Disk, File, OpenMode};

use crate::error::Error;
use crate::planted;
use crate::snapshot_file::SYNC_BYTES;

const DIRECTORY: &str = "blocks";
/// Files are copied in pieces of this size.
const COPY_BYTES: u64 = 1 << 20;

/// Where a record is. The order of fields is part of format level 5.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct BlockAddress {
    /// The number of its file.
    pub file: u64,
    /// Its offset there.
    pub offset: u64,
    /// Its length.
    pub len: u32,
    /// The CRC-32C of its bytes.
    pub crc32c: u32,
}

impl BlockAddress {
    /// Whether these are the record's bytes.
    pub fn matches(&self, bytes: &[u8]) -> bool {
        bytes.len() == self.len as usize && crc32c::crc32c(bytes) == self.crc32c
    }
}

#[derive(Debug, Default)]
struct BlockFile {
    number: u64,
    len: AtomicU64,
    /// The total length of its [`BlockRecord`]s.
    referenced: AtomicU64,
    damaged: AtomicBool,
    /// See [`FileUsage::vacated`].
    vacated: AtomicBool,
}

/// A record. Its file exists for as long as this does.
#[derive(Debug)]
pub struct BlockRecord {
    file: Arc<BlockFile>,
    address: BlockAddress,
}

impl BlockRecord {
    fn new(file: Arc<BlockFile>, address: BlockAddress) -> Self {
        file.referenced.fetch_add(address.len.into(), Relaxed);
        BlockRecord { file, address }
    }

    /// Where it is.
    pub fn address(&self) -> BlockAddress {
        self.address
    }

    /// Whether any damage has been found in its file.
    pub fn is_suspect(&self) -> bool {
        self.file.damaged.load(Relaxed)
    }
}

impl Drop for BlockRecord {
    fn drop(&mut self) {
        self.file.referenced.fetch_sub(self.address.len.into(), Relaxed);
    }
}

/// A record whose file is open for reading parts of it.
#[doc(hidden)]
pub struct OpenRecord {
    file: Box<dyn File>,
    address: BlockAddress,
}

impl OpenRecord {
    /// Reads a part, which the caller must verify. After `None` or wrong bytes, [`BlockFiles::read`] finds the cause.
    pub fn read(&self, part: Range<usize>) -> Option<Vec<u8>> {
        if part.end > self.address.len as usize {
            return None;
        }
        let mut bytes = vec![0; part.len()];
        self.file.read_exact_at(&mut bytes, self.address.offset + part.start as u64).ok()?;
        Some(bytes)
    }
}

/// The files that one snapshot refers to. They exist for as long as this does.
#[derive(Debug, Clone, Default)]
pub struct FileSet(Arc<[Arc<BlockFile>]>);

impl FileSet {
    /// The files of these records. The state may have come to use a vacated file again, so they no longer count as such.
    pub fn of<'a>(records: impl Iterator<Item = &'a BlockRecord>) -> FileSet {
        let mut files = BTreeMap::new();
        records.for_each(|record| _ = files.entry(record.file.number).or_insert_with(|| record.file.clone()));
        files.values().for_each(|file| file.vacated.store(false, Relaxed));
        FileSet(files.into_values().collect())
    }

    /// Whether there are none.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// The number and length of each.
    pub fn list(&self) -> Vec<(u64, u64)> {
        self.0.iter().map(|file| (file.number, file.len.load(Relaxed))).collect()
    }

    /// Their total length.
    pub fn bytes(&self) -> u64 {
        self.0.iter().map(|file| file.len.load(Relaxed)).sum()
    }

    /// The length of those that no record refers to any more. A newer snapshot would free them.
    pub fn obsolete_bytes(&self) -> u64 {
        self.obsolete().map(|file| file.len.load(Relaxed)).sum()
    }

    /// Whether a file that the state no longer needs is damaged, so that this snapshot cannot be sent but a newer one could.
    pub fn has_obsolete_damage(&self) -> bool {
        self.obsolete().any(|file| file.damaged.load(Relaxed))
            || self.0.iter().any(|file| file.vacated.load(Relaxed))
    }

    fn obsolete(&self) -> impl Iterator<Item = &Arc<BlockFile>> {
        self.0.iter().filter(|file| file.referenced.load(Relaxed) == 0)
    }
}

/// The state of one file.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
#[non_exhaustive]
pub struct FileUsage {
    /// Its number.
    pub number: u64,
    /// Its length.
    pub bytes: u64,
    /// The total length of the records that are still referred to.
    pub referenced_bytes: u64,
    /// Whether damage has been found in it.
    pub damaged: bool,
    /// Whether it is damaged, and the state had no blocks in it at the last survey. An export's clone may still have some.
    pub vacated: bool,
}

/// The directory of block files. Clones share it.
#[derive(Clone)]
pub struct BlockFiles(Arc<Inner>);

struct Inner {
    disk: Arc<dyn Disk>,
    dir: PathBuf,
    files: Mutex<BTreeMap<u64, Arc<BlockFile>>>,
    next_number: AtomicU64,
    /// Held for every change to the directory.
    writer: Mutex<Writer>,
    damaged_files: AtomicU64,
    written_bytes: AtomicU64,
}

#[derive(Default)]
struct Writer {
    open: Option<(Arc<BlockFile>, Box<dyn File>)>,
    unsynced_bytes: u64,
    /// The directory's own name is durable.
    has_directory: bool,
    has_unsynced_names: bool,
    /// Set by a failed sync, after which records may be lost, and by [`BlockFiles::close`].
    failed: Option<Error>,
}

impl BlockFiles {
    /// The directory below `parent`, which is created by the first append. Does not touch the disk.
    pub(crate) fn new(disk: Arc<dyn Disk>, parent: &Path) -> Self {
        BlockFiles(Arc::new(Inner {
            disk,
            dir: parent.join(DIRECTORY),
            files: Mutex::default(),
            next_number: AtomicU64::new(1),
            writer: Mutex::default(),
            damaged_files: AtomicU64::new(0),
            written_bytes: AtomicU64::new(0),
        }))
    }

    /// Registers the files that are on disk.
    pub(crate) fn scan(&self) -> Result<(), Error> {
        let Inner { disk, dir, .. } = &*self.0;
        if !disk.exists(dir) {
            return Ok(());
        }
        let names = disk.read_dir(dir).map_err(|e| Error::io("list", dir, e))?;
        for number in names.iter().filter_map(|name| name.strip_suffix(".zst")?.parse().ok()) {
            let path = self.path(number);
            let len = disk.open(&path, OpenMode::Read).and_then(|file| file.len());
            self.register(number, len.map_err(|e| Error::io("read", &path, e))?);
        }
        Ok(())
    }

    fn register(&self, number: u64, len: u64) -> Arc<BlockFile> {
        self.0.next_number.fetch_max(number.saturating_add(1), Relaxed);
        let new = || Arc::new(BlockFile { number, len: len.into(), ..BlockFile::default() });
        self.0.files.lock().entry(number).or_insert_with(new).clone()
    }

    fn path(&self, number: u64) -> PathBuf {
        self.0.dir.join(format!("{number:012}.zst"))
    }

    /// Keeps the files of a stored snapshot's [`FileSet::list`]. One that is missing or too short counts as damaged.
    pub fn retain(&self, list: &[(u64, u64)]) -> FileSet {
        let retain = |&(number, len): &(u64, u64)| {
            let file = self.register(number, 0);
            if file.len.load(Relaxed) < len {
                self.report_damage(&file, "the file is missing or too short");
            }
            file
        };
        FileSet(list.iter().map(retain).collect())
    }

    /// The record at an address in a retained file.
    pub fn record(&self, address: BlockAddress) -> Option<BlockRecord> {
        self.0.files.lock().get(&address.file).map(|file| BlockRecord::new(file.clone(), address))
    }

    /// Reads a record.
    ///
    /// # Errors
    /// It is unreadable or damaged. Damage also marks the file; see [`FileUsage::damaged`].
    pub fn read(&self, record: &BlockRecord) -> Result<Vec<u8>, Error> {
        let (address, path) = (record.address, self.path(record.address.file));
        let mut bytes = vec![0; address.len as usize];
        let what = match self.0.disk.open(&path, OpenMode::Read) {
            Ok(file) => match file.read_exact_at(&mut bytes, address.offset) {
                Ok(()) if address.matches(&bytes) => return Ok(bytes),
                Ok(()) => format!("checksum mismatch at byte {}", address.offset),
                Err(e) => format!("cannot read byte {}: {e}", address.offset),
            },
            Err(e) if e.kind() == ErrorKind::NotFound => "the file is missing".to_owned(),
            // Such as a lack of file descriptors.
            Err(e) => return Err(Error::io("open", &path, e)),
        };
        self.report_damage(&record.file, &what);
        Err(Error::io("use", &path, std::io::Error::new(ErrorKind::InvalidData, what)))
    }

    /// Opens a record for reading parts of it. After `None`, [`BlockFiles::read`] finds the cause.
    #[doc(hidden)]
    pub fn open(&self, record: &BlockRecord) -> Option<OpenRecord> {
        let file = self.0.disk.open(&self.path(record.address.file), OpenMode::Read).ok()?;
        Some(OpenRecord { file, address: record.address })
    }

    /// Marks the files that were removed as damaged, without waiting for a read to find that out.
    #[doc(hidden)]
    pub fn report_missing(&self) {
        let Some(mut writer) = self.0.writer.try_lock().filter(|writer| writer.failed.is_none()) else {
            return;
        };
        let files: Vec<_> =
            self.0.files.lock().values().filter(|file| file.len.load(Relaxed) > 0).cloned().collect();
        if files.is_empty() {
            return;
        }
        let names = match self.0.disk.read_dir(&self.0.dir) {
            Ok(names) => names,
            Err(error) if error.kind() == ErrorKind::NotFound => {
                writer.has_directory = false;
                Vec::new()
            }
            Err(_) => return,
        };
        let present: BTreeSet<u64> =
            names.iter().filter_map(|name| name.strip_suffix(".zst")?.parse().ok()).collect();
        for file in files.iter().filter(|file| !present.contains(&file.number)) {
            self.report_damage(file, "the file is missing");
        }
    }

    fn report_damage(&self, file: &BlockFile, what: &str) {
        if !file.damaged.swap(true, Relaxed) {
            self.0.damaged_files.fetch_add(1, Relaxed);
            mark!("block file is damaged");
            tracing::error!(file = %self.path(file.number).display(), what, "a block file is damaged; check the disk");
        }
    }

    /// Appends a record, in a new file if the current one has reached `file_bytes_max`. It is durable after
    /// [`BlockFiles::seal`].
    ///
    /// # Errors
    /// The write failed, and earlier records are unaffected; or a sync has failed, which is final.
    pub fn append(&self, bytes: &[u8], file_bytes_max: u64) -> Result<BlockRecord, Error> {
        let too_large = |_| Error::TooLarge { bytes: bytes.len() as u64, max: u32::MAX.into() };
        let (len, crc32c) = (u32::try_from(bytes.len()).map_err(too_large)?, crc32c::crc32c(bytes));
        let mut writer = self.0.writer.lock();
        writer.failed.clone().map_or(Ok(()), Err)?;
        let is_full = |(file, _): &(Arc<BlockFile>, _)| {
            file.len.load(Relaxed) >= file_bytes_max || file.damaged.load(Relaxed)
        };
        if writer.open.as_ref().is_some_and(is_full) {
            self.sync(&mut writer)?;
            writer.open = None;
        } else if writer.unsynced_bytes >= SYNC_BYTES {
            self.sync(&mut writer)?;
        }
        let (file, mut handle) = writer.open.take().map_or_else(|| self.create(&mut writer), Ok)?;
        let offset = file.len.load(Relaxed);
        let written = handle.write_at(bytes, offset);
        if written.is_err() {
            // Only frees the space: nothing refers to a partial record.
            let _ = handle.set_len(offset);
        }
        writer.open = Some((file.clone(), handle));
        written.map_err(|e| Error::io("write", &self.path(file.number), e))?;
        writer.unsynced_bytes += u64::from(len);
        file.len.fetch_add(len.into(), Relaxed);
        self.0.written_bytes.fetch_add(len.into(), Relaxed);
        Ok(BlockRecord::new(file.clone(), BlockAddress { file: file.number, offset, len, crc32c }))
    }

    fn create(&self, writer: &mut Writer) -> Result<(Arc<BlockFile>, Box<dyn File>), Error> {
        let number = self.0.next_number.fetch_add(1, Relaxed);
        let handle = self.create_file(writer, number)?;
        Ok((self.register(number, 0), handle))
    }

    fn create_file(&self, writer: &mut Writer, number: u64) -> Result<Box<dyn File>, Error> {
        let (Inner { disk, dir, .. }, path) = (&*self.0, self.path(number));
        if !writer.has_directory {
            disk.create_dir_durable(dir).map_err(|e| Error::io("create", dir, e))?;
        }
        (writer.has_directory, writer.has_unsynced_names) = (true, true);
        disk.open(&path, OpenMode::CreateNew).map_err(|e| Error::io("create", &path, e))
    }

    fn sync(&self, writer: &mut Writer) -> Result<(), Error> {
        if let Some((file, handle)) = writer.open.as_mut().filter(|_| writer.unsynced_bytes > 0)
            && let Err(error) = handle.sync_data()
        {
            // Without its cause, which could pass for a full disk that is worth a retry.
            let lost = std::io::Error::other(format!("{}; restart the node", error.kind()));
            writer.failed = Some(Error::io("sync", &self.path(file.number), lost));
        }
        writer.unsynced_bytes = 0;
        writer.failed.clone().map_or(Ok(()), Err)
    }

    /// Makes all records so far durable. Later ones go to a new file.
    ///
    /// # Errors
    /// A sync has failed, now or earlier. The records must be rebuilt from the log by a restart.
    pub fn seal(&self) -> Result<(), Error> {
        let mut writer = self.0.writer.lock();
        self.sync(&mut writer)?;
        writer.open = None;
        if writer.has_unsynced_names {
            self.0.disk.sync_dir(&self.0.dir).map_err(|e| Error::io("sync", &self.0.dir, e))?;
            writer.has_unsynced_names = false;
        }
        Ok(())
    }

    /// The error of a failed sync, unless a change is in progress. Does not block.
    pub fn sync_failure(&self) -> Option<Error> {
        self.0.writer.try_lock()?.failed.clone().filter(|error| !matches!(error, Error::Closed))
    }

    /// Whether the file has the right bytes at `address`. For a directory that is only inspected.
    pub fn is_intact(&self, address: BlockAddress) -> bool {
        let (file, mut bytes) =
            (self.0.disk.open(&self.path(address.file), OpenMode::Read), vec![0; address.len as usize]);
        file.and_then(|file| file.read_exact_at(&mut bytes, address.offset)).is_ok()
            && address.matches(&bytes)
    }

    /// Keeps files until the process ends, for a snapshot that may or may not have been published.
    pub fn keep_until_restart(&self, files: &FileSet) {
        std::mem::forget(files.clone());
    }

    /// Whether [`BlockFiles::sweep`] may find something to delete. Does not block.
    pub fn needs_sweep(&self) -> bool {
        let open = self.0.writer.try_lock().and_then(|writer| Some(writer.open.as_ref()?.0.number));
        let files = self.0.files.lock();
        files.values().any(|file| is_unused(file, 1 + usize::from(open == Some(file.number))))
    }

    /// Deletes the files that nothing refers to.
    pub fn sweep(&self) {
        let mut writer = self.0.writer.lock();
        if writer.failed.is_some() {
            return;
        }
        if writer.open.take_if(|(file, _)| is_unused(file, 2)).is_some() {
            writer.unsynced_bytes = 0;
        }
        let unused: Vec<_> = self.0.files.lock().extract_if(.., |_, file| is_unused(file, 1)).collect();
        for (number, _) in unused {
            let path = self.path(number);
            if let Some(error) =
                self.0.disk.remove_file(&path).err().filter(|e| e.kind() != ErrorKind::NotFound)
            {
                tracing::warn!(file = %path.display(), %error, "cannot delete a block file until the next start");
            }
        }
    }

    /// Waits for the change in progress, and refuses all further ones. Records stay readable.
    pub fn close(&self) {
        let mut writer = self.0.writer.lock();
        (writer.open, writer.failed) = (None, Some(Error::Closed));
    }

    /// Durably copies the files of a [`FileSet::list`] from another directory, as far as they exist. `copied` gets the
    /// size of each piece.
    ///
    /// # Errors
    /// A read or write failed.
    pub fn copy_from(
        &self,
        from: &BlockFiles,
        list: &[(u64, u64)],
        copied: &dyn Fn(u64),
    ) -> Result<(), Error> {
        for &(number, len) in list.iter().filter(|(number, _)| from.0.disk.exists(&from.path(*number))) {
            let (source_path, path) = (from.path(number), self.path(number));
            let unreadable = |e| Error::io("read", &source_path, e);
            let source = from.0.disk.open(&source_path, OpenMode::Read).map_err(unreadable)?;
            let len = len.min(source.len().map_err(unreadable)?);
            let mut target = self.create_file(&mut self.0.writer.lock(), number)?;
            for offset in (0..len).step_by(COPY_BYTES as usize) {
                let mut piece = vec![0; COPY_BYTES.min(len - offset) as usize];
                source.read_exact_at(&mut piece, offset).map_err(unreadable)?;
                target.write_at(&piece, offset).map_err(|e| Error::io("write", &path, e))?;
                copied(piece.len() as u64);
            }
            target.sync_data().map_err(|e| Error::io("sync", &path, e))?;
        }
        self.seal()
    }

    /// Records whether the current state has no more blocks in the damaged file `number`. Does not block.
    #[doc(hidden)]
    pub fn set_vacated(&self, number: u64, vacated: bool) {
        if let Some(file) = self.0.files.lock().get(&number) {
            file.vacated.store(vacated, Relaxed);
        }
    }

    /// The state of every file. Does not block.
    pub fn usage(&self) -> Vec<FileUsage> {
        let usage = |file: &Arc<BlockFile>| FileUsage {
            number: file.number,
            bytes: file.len.load(Relaxed),
            referenced_bytes: file.referenced.load(Relaxed),
            damaged: file.damaged.load(Relaxed),
            vacated: file.vacated.load(Relaxed),
        };
        self.0.files.lock().values().map(usage).collect()
    }

    /// The total length of the files. Does not block.
    pub fn bytes(&self) -> u64 {
        self.0.files.lock().values().map(|file| file.len.load(Relaxed)).sum()
    }

    /// The files found damaged since the start.
    pub fn damaged_total(&self) -> u64 {
        self.0.damaged_files.load(Relaxed)
    }

    /// The bytes appended since the start.
    pub fn written_bytes(&self) -> u64 {
        self.0.written_bytes.load(Relaxed)
    }
}

/// Whether nothing but `owners` parts of [`BlockFiles`] refers to the file.
fn is_unused(file: &Arc<BlockFile>, owners: usize) -> bool {
    if planted::ignores_snapshot_references() && file.referenced.load(Relaxed) == 0 {
        return true;
    }
    Arc::strong_count(file) == owners
}
