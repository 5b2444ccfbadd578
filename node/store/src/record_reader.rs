//! Reads records of block files in pieces, to send them to another replica.

use std::collections::VecDeque;

use bytes::Bytes;
use weir_env::Env;

use crate::block_files::{BlockAddress, BlockFiles};
use crate::error::Error;
use crate::read::off_thread;
use crate::snapshot_file::{CHUNK_BYTES, chunk_bytes};

/// One job reads about this much.
const READ_BYTES: usize = 4 * CHUNK_BYTES;

/// The concatenation of some records. Each is verified before any of its bytes is returned.
pub struct RecordReader {
    env: Env,
    files: BlockFiles,
    addresses: VecDeque<BlockAddress>,
    /// The bytes to leave out of the first record.
    skip: usize,
    read: Bytes,
}

impl RecordReader {
    pub(crate) fn new(env: Env, files: BlockFiles, addresses: Vec<BlockAddress>, mut offset: u64) -> Self {
        let mut addresses = VecDeque::from(addresses);
        while let Some(first) = addresses.pop_front_if(|first| u64::from(first.len) <= offset) {
            offset -= u64::from(first.len);
        }
        RecordReader { env, files, addresses, skip: offset as usize, read: Bytes::new() }
    }

    /// The next bytes, or `None` after the last. Not cancel safe.
    ///
    /// # Errors
    /// A record is damaged, or its file is gone.
    pub async fn next_chunk(&mut self) -> Result<Option<Bytes>, Error> {
        if self.read.is_empty() && !self.addresses.is_empty() {
            let (files, mut batch, mut bytes) = (self.files.clone(), Vec::new(), 0);
            while bytes < READ_BYTES
                && let Some(address) = self.addresses.pop_front()
            {
                bytes += address.len as usize;
                batch.push(address);
            }
            let read = move || {
                let mut all = Vec::with_capacity(bytes);
                for address in batch {
                    let gone = || Error::Order(format!("block file {} is not in the snapshot", address.file));
                    all.extend_from_slice(&files.read(&files.record(address).ok_or_else(gone)?)?);
                }
                Ok::<_, Error>(Bytes::from(all))
            };
            self.read =
                off_thread(&self.env, "blocks", read).await??.split_off(std::mem::take(&mut self.skip));
        }
        Ok(Some(self.read.split_to(self.read.len().min(chunk_bytes()))).filter(|chunk| !chunk.is_empty()))
    }
}
