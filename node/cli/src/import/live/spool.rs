//! Temporary files. They have no name, so they disappear with the process.

use anyhow::{Result, anyhow};
use bytes::BytesMut;
use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

/// A file is closed, and its space freed, once it is this long and has been read.
const SEGMENT_BYTES: u64 = if cfg!(test) { 10 } else { 64 << 20 };

/// A queue of bytes on disk.
#[derive(Default)]
pub(super) struct Spool {
    /// Each file and its length.
    segments: VecDeque<(File, u64)>,
    /// The position in the first file.
    read: u64,
}

impl Spool {
    pub(super) fn len(&self) -> u64 {
        self.segments.iter().map(|(_, length)| length).sum::<u64>() - self.read
    }

    pub(super) fn push(&mut self, bytes: &[u8]) -> Result<()> {
        if self.segments.back().is_none_or(|(_, length)| *length >= SEGMENT_BYTES) {
            self.segments.push_back((temporary_file()?, 0));
        }
        if let Some((file, length)) = self.segments.back_mut() {
            file.write_all_at(bytes, *length).map_err(disk_error)?;
            *length += bytes.len() as u64;
        }
        Ok(())
    }

    /// Moves up to `bytes_max` bytes to the end of `out`, and returns their number. It is 0 only if the queue is empty.
    pub(super) fn pop(&mut self, out: &mut BytesMut, bytes_max: usize) -> Result<usize> {
        let Some((file, length)) = self.segments.front() else { return Ok(0) };
        let (start, count) = (out.len(), (length - self.read).min(bytes_max as u64) as usize);
        out.resize(start + count, 0);
        file.read_exact_at(&mut out[start..], self.read).map_err(disk_error)?;
        self.read += count as u64;
        if self.read == *length && *length >= SEGMENT_BYTES {
            self.segments.pop_front();
            self.read = 0;
        }
        Ok(count)
    }
}

pub(super) fn temporary_file() -> Result<File> {
    tempfile::tempfile().map_err(disk_error)
}

pub(super) fn disk_error(error: io::Error) -> anyhow::Error {
    anyhow!(
        "cannot use a temporary file in {} ({error}): set TMPDIR to a directory with room for the source's data",
        std::env::temp_dir().display()
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bytes_come_out_in_order_and_read_segments_are_freed() {
        let (mut spool, mut out) = (Spool::default(), BytesMut::new());
        let all: Vec<u8> = (0..=255).collect();
        for piece in all.chunks(7) {
            spool.push(piece).unwrap();
            spool.pop(&mut out, 4).unwrap();
        }
        assert_eq!(spool.len(), (all.len() - out.len()) as u64);
        while spool.pop(&mut out, 5).unwrap() > 0 {}
        assert_eq!(out, all);
        assert!(spool.segments.len() <= 1);
    }
}
