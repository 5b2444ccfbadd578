//! Receives a linked snapshot (`snapshot/offload.rs`).
//!
//! The snapshot is decoded but not stored, because its addresses mean nothing here. The machine then names the records
//! that it has no copy of, and those follow in the same sequence of pieces. Finally the decoded state is written as a
//! snapshot of this replica. An interrupted transfer resumes only within the same process.

use std::io;
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use weir_env::Env;
use weir_store::{BlockAddress, SnapshotStore};

use crate::snapshot::codec::{Decoder, RestoreError};
use crate::snapshot::file::{Label, Origin, SnapshotFile, Writing};
use crate::snapshot::offload::Offload;
use crate::snapshot::policy::Compaction;

/// The most addresses in one reply.
const WANTED_PAGE: usize = 32 << 10;

/// An unfinished transfer. Each step consumes it, so that a failed one leaves nothing behind.
pub(crate) struct Linked {
    pub(crate) label: Label,
    /// The bytes received: those of the snapshot, and then those of the records.
    pub(crate) bytes: u64,
    decoder: Decoder,
    file_bytes: u64,
    /// Known once the snapshot is complete.
    records: Option<Records>,
}

struct Records {
    wanted: Vec<BlockAddress>,
    stored: usize,
    /// The start of the next record.
    partial: BytesMut,
}

fn invalid(what: &str) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, what)
}

impl Linked {
    pub(crate) fn new(label: Label, offload: &dyn Offload) -> Self {
        let decoder = Decoder::new(offload.begin_receive());
        Linked { label, bytes: 0, decoder, file_bytes: offload.file_bytes(), records: None }
    }

    pub(crate) async fn push(mut self, env: &Env, store: &SnapshotStore, data: Bytes) -> io::Result<Self> {
        self.bytes += data.len() as u64;
        let Some(mut records) = self.records.take() else {
            return Ok(Linked { decoder: self.decoder.push(env, data).await?, ..self });
        };
        let (files, file_bytes) = (store.blocks().clone(), self.file_bytes);
        let stored = self.decoder.run(env, move |sink| {
            records.partial.extend_from_slice(&data);
            while let Some(address) = records.wanted.get(records.stored)
                && records.partial.len() >= address.len as usize
            {
                let bytes = records.partial.split_to(address.len as usize);
                if !address.matches(&bytes) {
                    return Err(RestoreError::CorruptRecord);
                }
                sink.supply(*address, files.append(&bytes, file_bytes)?);
                records.stored += 1;
            }
            Ok(records)
        });
        let (decoder, records) = stored.await?;
        Ok(Linked { decoder, records: Some(records), ..self })
    }

    /// Returns a page of the wanted addresses from position `from` on. It is empty after the last.
    pub(crate) async fn wanted(mut self, env: &Env, from: u64) -> io::Result<(Self, Vec<BlockAddress>)> {
        if self.records.is_none() {
            let (decoder, wanted) =
                self.decoder.run(env, |sink| sink.missing().map_err(RestoreError::Decode)).await?;
            self.decoder = decoder;
            self.records = Some(Records { wanted, stored: 0, partial: BytesMut::new() });
        }
        let wanted = self.records.iter().flat_map(|records| &records.wanted);
        let page = wanted.skip(from as usize).take(WANTED_PAGE).copied().collect();
        Ok((self, page))
    }

    /// Writes the received state as a snapshot of this replica, which is not published yet.
    pub(crate) async fn finish(
        self,
        env: &Env,
        store: &SnapshotStore,
        origin: Origin,
        compaction: &Arc<Compaction>,
    ) -> io::Result<(Writing, Decoder)> {
        if !self.records.is_some_and(|all| all.stored == all.wanted.len() && all.partial.is_empty()) {
            return Err(invalid("snapshot transfer is incomplete"));
        }
        let (decoder, source) = self.decoder.run(env, |sink| Ok(sink.snapshot())).await?;
        let mut source = Some(source.ok_or_else(|| invalid("this group has no linked snapshots"))?);
        let mut label = self.label;
        label.origin = origin;
        let written = async {
            let files = SnapshotFile::seal_files(env, store, &mut source).await?;
            let mut writing = SnapshotFile::receive(store, label, files).await?;
            writing.encode(env, &mut source, |bytes| compaction.restored(bytes)).await?;
            Ok::<_, weir_store::Error>(writing)
        };
        Ok((written.await.map_err(io::Error::other)?, decoder))
    }
}
