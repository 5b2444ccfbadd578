//! Keeps the stream entries of a replayed shard in a temporary file, so that the shard need not fit in memory.

use crate::Error;
use bytes::Bytes;
use std::io;
use std::sync::Arc;
use weir_stream::cold::{Access, Payload, Store};

/// Blocks are moved to the file after this many bytes of snapshot or log.
const INTERVAL_BYTES: usize = if cfg!(test) { 4 << 10 } else { 64 << 20 };
const PAYLOAD_BYTES: u64 = 128 << 10;

#[expect(clippy::disallowed_types, reason = "replays run in the CLI, outside the simulated world")]
type File = std::fs::File;

/// The file is created on first use, has no name, and is deleted when the last payload in it is dropped.
#[derive(Default)]
pub(super) struct Spill {
    file: Option<Arc<File>>,
    file_bytes: u64,
    unspilled_bytes: usize,
}

struct Spilled {
    file: Arc<File>,
    offset: u64,
    stored_len: usize,
    len: usize,
}

impl Spill {
    /// Counts `bytes` of input, and calls `offload` if enough has accumulated.
    pub(super) fn after(
        &mut self,
        bytes: usize,
        offload: impl FnOnce(u64, Store<'_, io::Error>) -> io::Result<()>,
    ) -> Result<(), Error> {
        self.unspilled_bytes += bytes;
        if self.unspilled_bytes < INTERVAL_BYTES {
            return Ok(());
        }
        self.unspilled_bytes = 0;
        offload(PAYLOAD_BYTES, &mut |bytes| self.store(&bytes)).map_err(|error| {
            Error::Refused(format!(
                "cannot write a temporary file ({error}): set TMPDIR to a directory with room for one shard's streams"
            ))
        })
    }

    fn store(&mut self, bytes: &[u8]) -> io::Result<Arc<dyn Payload>> {
        let file = match &self.file {
            Some(file) => file.clone(),
            None => self.file.insert(Arc::new(tempfile::tempfile()?)).clone(),
        };
        let mut compressor = zstd::bulk::Compressor::new(1)?;
        compressor.include_checksum(true)?;
        let (frame, offset) = (compressor.compress(bytes)?, self.file_bytes);
        std::os::unix::fs::FileExt::write_all_at(&*file, &frame, offset)?;
        self.file_bytes += frame.len() as u64;
        Ok(Arc::new(Spilled { file, offset, stored_len: frame.len(), len: bytes.len() }))
    }
}

impl Payload for Spilled {
    fn read(&self, _: Access) -> Option<Bytes> {
        let mut frame = vec![0; self.stored_len];
        std::os::unix::fs::FileExt::read_exact_at(&*self.file, &mut frame, self.offset).ok()?;
        zstd::bulk::decompress(&frame, self.len).ok().map(Bytes::from)
    }
}
