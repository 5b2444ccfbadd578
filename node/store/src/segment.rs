//! The names of segment files, and the tail segment to which the writer appends.

use std::path::{Path, PathBuf};

use weir_env::{Disk, File, OpenMode};

use crate::error::Error;
use crate::options::{Durability, WalOptions};
use crate::record::{
    BATCH_HEADER_BYTES, FilePosition, RECORD_HEADER_BYTES, SEGMENT_HEADER_BYTES, SegmentHeader,
};
use crate::spares::Spare;

/// The space that is reserved at the end of a segment for its seal record.
pub(crate) const SEAL_BYTES: u64 = (BATCH_HEADER_BYTES + RECORD_HEADER_BYTES) as u64;

const PREFIX: &str = "wal-";

/// How many zeros follow a batch that reaches unwritten space. Its clients wait for them, so more would raise the p99
/// latency of writes.
pub(crate) const FILL_BYTES: u64 = 96 << 10;
/// No zeros follow a batch of this size. For larger batches, filling costs more than it saves in sync time.
const LARGE_BATCH_BYTES: u64 = 24 << 10;

/// The name of a segment's file.
pub(crate) fn name(number: u64) -> String {
    format!("{PREFIX}{number:016x}")
}

/// The number in the name of a segment's file.
pub(crate) fn number(name: &str) -> Option<u64> {
    let digits = name.strip_prefix(PREFIX)?;
    (digits.len() == 16).then(|| u64::from_str_radix(digits, 16).ok())?
}

/// The segment that is being written.
pub(crate) struct Tail {
    pub(crate) number: u64,
    pub(crate) capacity: u64,
    /// Where the next batch goes.
    pub(crate) offset: u64,
    pub(crate) file: Box<dyn File>,
    pub(crate) path: PathBuf,
    /// Whether it holds no batch yet, so that the next one begins with the groups' states.
    pub(crate) fresh: bool,
    /// The space before this offset needs no filling. See [`Tail::claim_fill`].
    filled: u64,
}

impl Tail {
    /// Turns the spare file `spare` into segment `number`. On return, the new name is synced, and the header is written
    /// but not synced.
    pub(crate) fn create(
        disk: &dyn Disk,
        dir: &Path,
        spare: &Spare,
        number: u64,
        previous: FilePosition,
        options: &WalOptions,
    ) -> Result<Self, Error> {
        let (path, capacity) = (dir.join(name(number)), spare.len);
        disk.rename(&spare.path, &path).map_err(|e| Error::io("rename", &spare.path, e))?;
        let file = match options.durability {
            Durability::Always => disk.open_log(&path),
            Durability::EverySec | Durability::Os => disk.open(&path, OpenMode::ReadWrite),
        };
        let mut file = file.map_err(|e| Error::io("open", &path, e))?;
        let header = SegmentHeader { number, previous, capacity };
        file.write_at(&header.encode(), 0).map_err(|e| Error::io("write", &path, e))?;
        disk.sync_dir(dir).map_err(|e| Error::io("sync", dir, e))?;
        // The other durability modes rarely sync.
        let fills = options.prefill && options.durability == Durability::Always && !spare.is_recycled;
        Ok(Self {
            number,
            capacity,
            offset: SEGMENT_HEADER_BYTES,
            file,
            path,
            fresh: true,
            filled: if fills { 0 } else { capacity },
        })
    }

    /// Returns how many zeros to write after the next batch, which has `bytes` and fits.
    ///
    /// The first write to allocated space changes the file's metadata, which makes its sync much slower. The zeros let
    /// one sync pay that cost for the following batches too.
    pub(crate) fn claim_fill(&mut self, bytes: u64) -> u64 {
        let end = self.offset + bytes;
        if end <= self.filled || bytes >= LARGE_BATCH_BYTES {
            return 0;
        }
        self.filled = self.capacity.min(end + FILL_BYTES);
        self.filled.saturating_sub(end)
    }

    pub(crate) fn end(&self) -> FilePosition {
        FilePosition { segment: self.number, offset: self.offset }
    }

    /// Whether a batch of `bytes` fits and leaves room for the seal.
    pub(crate) fn fits(&self, bytes: u64) -> bool {
        self.offset + bytes + SEAL_BYTES <= self.capacity
    }

    /// Bytes of batches that still fit.
    pub(crate) fn room(&self) -> u64 {
        self.capacity.saturating_sub(self.offset + SEAL_BYTES)
    }
}

/// The capacity for a segment that has to hold a batch of `bytes`.
pub(crate) fn capacity_for(bytes: u64, segment_bytes: u64) -> u64 {
    segment_bytes.max(SEGMENT_HEADER_BYTES + bytes + SEAL_BYTES)
}
