//! Appends to a log file with direct IO. This avoids the cost of the page cache: allocating a page, copying into it,
//! and writing it back.
//!
//! Direct IO can only write whole blocks. When an append starts in the middle of a block, the bytes already in that
//! block are therefore written again, unchanged. This is safe if a torn write leaves each sector with either its old or
//! its new contents. Write-back from the page cache also rewrites whole blocks, and relies on the same property of the
//! disk.

use std::io;
use std::path::Path;

use crate::{Disk, File, OpenMode};

/// Direct IO requires file offsets, lengths and buffer addresses to be multiples of this.
const BLOCK: usize = 4096;
/// The most bytes that one system call writes.
const CHUNK: usize = 1 << 20;

/// A file for [`Disk::open_log`] that writes whole blocks from aligned memory.
pub struct DirectLog {
    /// An ordinary handle of the file, used for everything except direct writes.
    buffered: Box<dyn File>,
    /// The handle for direct writes. It becomes `None` if the file system rejects the alignment of a write.
    direct: Option<Box<dyn File>>,
    /// The length of the file. Direct writes are padded to whole blocks, so they are used only where they cannot extend
    /// the file.
    len: u64,
    /// The write buffer, with room to align its start. Between writes, the aligned part begins with a copy of the last,
    /// partly filled block.
    memory: Vec<u8>,
    /// The file offset at which the data of that cached block ends. `None` means that no block is cached.
    end: Option<u64>,
}

impl DirectLog {
    /// Combines an ordinary handle and a direct IO handle of the same file.
    pub(crate) fn wrap(buffered: Box<dyn File>, direct: Box<dyn File>) -> io::Result<Box<dyn File>> {
        let len = buffered.len()?;
        Ok(Box::new(DirectLog { buffered, direct: Some(direct), len, memory: Vec::new(), end: None }))
    }

    /// Opens a log that makes the same block-aligned writes through an ordinary handle, so that a simulated disk can
    /// tear them.
    pub fn emulate(disk: &dyn Disk, path: &Path) -> io::Result<Box<dyn File>> {
        DirectLog::wrap(disk.open(path, OpenMode::ReadWrite)?, disk.open(path, OpenMode::ReadWrite)?)
    }

    /// `bytes` and `zeros` must fit into one chunk unless `zeros` is 0.
    fn write_direct(&mut self, mut bytes: &[u8], mut offset: u64, zeros: usize) -> io::Result<()> {
        let direct = self.direct.as_mut().ok_or(io::ErrorKind::InvalidInput)?;
        let wanted = (bytes.len() + zeros + BLOCK).next_power_of_two().min(CHUNK) + BLOCK;
        if self.memory.len() < wanted {
            (self.memory, self.end) = (vec![0; wanted], None);
        }
        let (start, size) = (self.memory.as_ptr().addr().wrapping_neg() % BLOCK, self.memory.len() - BLOCK);
        let blocks = &mut self.memory[start..start + size];
        let mut kept = (offset % BLOCK as u64) as usize;
        if self.end.take() != Some(offset) {
            self.buffered.read_exact_at(&mut blocks[..kept], offset - kept as u64)?;
        }
        while !bytes.is_empty() {
            let chunk;
            (chunk, bytes) = bytes.split_at(bytes.len().min(size - kept));
            let (filled, padded) = (kept + chunk.len(), (kept + chunk.len() + zeros).next_multiple_of(BLOCK));
            blocks[kept..filled].copy_from_slice(chunk);
            blocks[filled..padded].fill(0);
            direct.write_at(&blocks[..padded], offset - kept as u64)?;
            (offset, kept) = (offset + chunk.len() as u64, filled % BLOCK);
            blocks.copy_within(filled - kept..filled, 0);
        }
        self.end = Some(offset);
        Ok(())
    }
}

impl File for DirectLog {
    fn read_at(&self, out: &mut [u8], offset: u64) -> io::Result<usize> {
        self.buffered.read_at(out, offset)
    }

    fn write_at(&mut self, bytes: &[u8], offset: u64) -> io::Result<()> {
        self.write_padded(bytes, offset, 0)
    }

    /// Keeps the last block of `bytes` cached, so that the next append need not read it from the disk.
    fn write_padded(&mut self, bytes: &[u8], offset: u64, zeros: usize) -> io::Result<()> {
        let len = bytes.len() + zeros;
        let is_supported = zeros == 0 || !bytes.is_empty() && len + BLOCK <= CHUNK;
        if is_supported && (offset + len as u64).next_multiple_of(BLOCK as u64) <= self.len {
            match self.write_direct(bytes, offset, zeros) {
                // EINVAL means that this file system needs a different alignment. Use buffered writes from now on.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.direct = None,
                written => return written,
            }
        }
        self.end = None;
        self.buffered.write_padded(bytes, offset, zeros)
    }

    fn sync_data(&mut self) -> io::Result<()> {
        self.buffered.sync_data()
    }

    fn len(&self) -> io::Result<u64> {
        self.buffered.len()
    }

    fn set_len(&mut self, len: u64) -> io::Result<()> {
        (self.len, self.end) = (self.len.min(len), None);
        self.buffered.set_len(len)
    }

    fn allocate(&mut self, len: u64) -> io::Result<()> {
        self.buffered.allocate(len)
    }

    fn is_direct(&self) -> bool {
        self.direct.is_some()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::Env;

    #[test]
    fn appends_of_any_size_keep_the_earlier_bytes_and_the_length() {
        let sizes = [64, 1, 4031, 4096, 300, 300, 5000, 5000, 0, CHUNK * 2 + 7, 48, 5000, 300, BLOCK * 3, 9];
        let expected: Vec<u8> = (0..sizes.iter().sum()).map(|at: usize| (at % 251 + 1) as u8).collect();
        let (dir, disk) = (tempfile::tempdir().unwrap(), Env::system().disk);
        let path = dir.path().join("log");
        for reopens in [false, true] {
            std::fs::write(&path, vec![0xff; expected.len()]).unwrap();
            let (mut log, mut end) = (disk.open_log(&path).unwrap(), 0);
            for size in sizes {
                if reopens {
                    log = disk.open_log(&path).unwrap();
                }
                log.write_at(&expected[end..end + size], end as u64).unwrap();
                end += size;
                let stored = disk.read(&path).unwrap();
                assert!(
                    stored.len() == expected.len() && stored[..end] == expected[..end],
                    "after {end} bytes"
                );
            }
        }
    }

    /// A file that could be opened for direct IO, but fails every operation with the given error.
    struct Refusing(io::ErrorKind);

    impl File for Refusing {
        fn read_at(&self, _: &mut [u8], _: u64) -> io::Result<usize> {
            Err(self.0.into())
        }

        fn write_at(&mut self, _: &[u8], _: u64) -> io::Result<()> {
            Err(self.0.into())
        }

        fn sync_data(&mut self) -> io::Result<()> {
            Err(self.0.into())
        }

        fn len(&self) -> io::Result<u64> {
            Err(self.0.into())
        }

        fn set_len(&mut self, _: u64) -> io::Result<()> {
            Err(self.0.into())
        }

        fn allocate(&mut self, _: u64) -> io::Result<()> {
            Err(self.0.into())
        }
    }

    #[test]
    fn an_append_after_a_padded_write_reads_nothing() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), Env::system().disk);
        let path = dir.path().join("log");
        std::fs::write(&path, [0xff; 4 * BLOCK]).unwrap();
        let (buffered, direct) =
            (Box::new(Refusing(io::ErrorKind::Other)), disk.open(&path, OpenMode::ReadWrite).ok());
        let mut log = DirectLog { buffered, direct, len: 4 * BLOCK as u64, memory: Vec::new(), end: None };
        log.write_padded(b"one", 0, 2 * BLOCK).unwrap();
        log.write_at(b"two", 3).unwrap();
        assert!(disk.read(&path).unwrap() == [&b"onetwo"[..], &[0; 3 * BLOCK - 6], &[0xff; BLOCK]].concat());
    }

    #[test]
    fn only_a_refused_alignment_falls_back_to_buffered_writes() {
        let (dir, disk) = (tempfile::tempdir().unwrap(), Env::system().disk);
        let path = dir.path().join("log");
        for (error, falls_back) in [(io::ErrorKind::InvalidInput, true), (io::ErrorKind::Other, false)] {
            std::fs::write(&path, [0; BLOCK]).unwrap();
            let buffered = disk.open(&path, OpenMode::ReadWrite).unwrap();
            let mut log = DirectLog::wrap(buffered, Box::new(Refusing(error))).unwrap();
            let written = log.write_at(b"one", 0).and_then(|()| log.write_at(b"two", 3));
            assert_eq!((written.is_ok(), log.is_direct()), (falls_back, !falls_back));
            assert_eq!(disk.read(&path).unwrap().starts_with(b"onetwo"), falls_back);
        }
    }
}
