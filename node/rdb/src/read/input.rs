//! Reads bytes while counting and checksumming them.

use crc::{Digest, Table};
use std::cell::Cell;
use std::io::{self, Read};
use std::rc::Rc;
use weir_stream::DumpError;
use weir_stream::dump::{CRC64, Input};

/// A longer string is never held in memory. Redis keeps its listpacks below this size.
pub(super) const STRING_BYTES_MAX: u64 = 1 << 30;
/// A buffer grows by at most this much ahead of the bytes that have arrived.
const STEP: usize = 64 << 10;

pub(super) struct Source<R> {
    input: R,
    digest: Digest<'static, u64, Table<16>>,
    pub(super) offset: u64,
    /// The cause of the last [`DumpError::Value`], if it was not the data.
    pub(super) failure: Option<io::Error>,
    /// The size of a string that was too long to hold, and was read as an empty one.
    pub(super) oversized: Rc<Cell<Option<u64>>>,
}

impl<R: Read> Source<R> {
    pub(super) fn new(input: R) -> Source<R> {
        Source { input, digest: CRC64.digest(), offset: 0, failure: None, oversized: Rc::default() }
    }

    /// The checksum of everything read so far.
    pub(super) fn checksum(&self) -> u64 {
        self.digest.clone().finalize()
    }
}

impl<R: Read> Input for Source<R> {
    fn fill(&mut self, buffer: &mut [u8]) -> Result<(), DumpError> {
        if let Err(error) = self.input.read_exact(buffer) {
            self.failure = Some(error);
            return Err(DumpError::Value);
        }
        self.digest.update(buffer);
        self.offset += buffer.len() as u64;
        Ok(())
    }

    fn bytes(&mut self, len: u64) -> Result<Vec<u8>, DumpError> {
        let keep = len <= STRING_BYTES_MAX;
        let (mut bytes, mut left) = (Vec::new(), len);
        while left > 0 {
            let (start, step) = (bytes.len(), left.min(STEP as u64) as usize);
            bytes.resize(start + step, 0);
            self.fill(&mut bytes[start..])?;
            left -= step as u64;
            if !keep {
                bytes.clear();
            }
        }
        if !keep {
            self.oversized.set(Some(len));
        }
        Ok(bytes)
    }

    fn allow_expansion(&mut self, len: u64) -> Result<bool, DumpError> {
        if len > STRING_BYTES_MAX {
            self.oversized.set(Some(len));
        }
        Ok(len <= STRING_BYTES_MAX)
    }
}
