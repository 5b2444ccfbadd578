//! Buffers and checksums the file.

use super::spool::{Section, Spool};
use crc::{Digest, Table};
use std::io::{self, Write};
use weir_stream::dump::{CRC64, put_number};

const BUFFER_BYTES: usize = 256 << 10;

pub(super) struct Output<W> {
    sink: W,
    digest: Digest<'static, u64, Table<16>>,
    bytes: u64,
    buffer: Vec<u8>,
}

impl<W: Write> Output<W> {
    pub(super) fn new(sink: W) -> Output<W> {
        Output { sink, digest: CRC64.digest(), bytes: 0, buffer: Vec::new() }
    }

    pub(super) fn put(&mut self, write: impl FnOnce(&mut Vec<u8>)) -> io::Result<()> {
        write(&mut self.buffer);
        if self.buffer.len() >= BUFFER_BYTES { self.flush() } else { Ok(()) }
    }

    /// Writes the number of items in a section, and the items.
    pub(super) fn section(&mut self, spool: &Spool, section: Section) -> io::Result<()> {
        self.put(|out| put_number(out, spool.count(section)))?;
        self.items(spool, section)
    }

    pub(super) fn items(&mut self, spool: &Spool, section: Section) -> io::Result<()> {
        spool.replay(section, |items| self.put(|out| out.extend_from_slice(items)))
    }

    /// Appends the checksum. Returns the size of the file.
    pub(super) fn finish(mut self) -> io::Result<u64> {
        self.flush()?;
        self.sink.write_all(&self.digest.finalize().to_le_bytes())?;
        self.sink.flush()?;
        Ok(self.bytes + 8)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.digest.update(&self.buffer);
        self.sink.write_all(&self.buffer)?;
        self.bytes += self.buffer.len() as u64;
        self.buffer.clear();
        Ok(())
    }
}

/// The fragments are not those of a whole key.
pub(super) fn malformed(why: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("malformed fragments: {why}"))
}
