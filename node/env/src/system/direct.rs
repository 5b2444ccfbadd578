//! Appends to a log with direct IO, which saves allocating a page, copying to it and writing it back.
//!
//! Direct IO takes whole blocks, so each write repeats the start of the last one, byte for byte. Write-back from the page
//! cache does the same, and so relies on the same property of the disk: a torn write leaves each sector old or new.

use std::fs::OpenOptions;
use std::io;
use std::os::unix::fs::{FileExt, OpenOptionsExt};
use std::path::Path;

use rustix::fs::OFlags;

use crate::File;

/// The alignment of offsets, lengths and memory.
const BLOCK: usize = 4096;
/// The most bytes in one system call.
const CHUNK: usize = 1 << 20;

/// Returns `buffered`, the same file, if the file system has no direct IO.
pub(super) fn open(path: &Path, buffered: Box<dyn File>) -> io::Result<Box<dyn File>> {
    let direct = OpenOptions::new().write(true).custom_flags(OFlags::DIRECT.bits().cast_signed()).open(path);
    let Ok(direct) = direct else { return Ok(buffered) };
    let len = buffered.len()?;
    Ok(Box::new(DirectLog { buffered, direct: Some(direct), len, memory: Vec::new(), end: None }))
}

struct DirectLog {
    /// For everything but direct writes.
    buffered: Box<dyn File>,
    /// `None` once the file system has refused a write.
    direct: Option<std::fs::File>,
    /// A direct write must not extend the file.
    len: u64,
    /// Its aligned part starts with the last partial block.
    memory: Vec<u8>,
    /// Where that block's contents end in the file.
    end: Option<u64>,
}

impl DirectLog {
    fn write_direct(&mut self, mut bytes: &[u8], mut offset: u64) -> io::Result<()> {
        let direct = self.direct.as_ref().ok_or(io::ErrorKind::InvalidInput)?;
        let wanted = (bytes.len() + BLOCK).next_power_of_two().min(CHUNK) + BLOCK;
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
            let (filled, padded) = (kept + chunk.len(), (kept + chunk.len()).next_multiple_of(BLOCK));
            blocks[kept..filled].copy_from_slice(chunk);
            blocks[filled..padded].fill(0);
            direct.write_all_at(&blocks[..padded], offset - kept as u64)?;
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
        if (offset + bytes.len() as u64).next_multiple_of(BLOCK as u64) <= self.len {
            match self.write_direct(bytes, offset) {
                // EINVAL: this file system needs another alignment.
                Err(error) if error.kind() == io::ErrorKind::InvalidInput => self.direct = None,
                written => return written,
            }
        }
        self.end = None;
        self.buffered.write_at(bytes, offset)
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
}
