//! Snapshot files and their labels.
//!
//! A label holds the membership and the snapshot's origin. A received snapshot keeps the sender's origin, so two
//! files with the same origin have the same bytes, and a transfer can resume from either. The label of a linked
//! snapshot is followed by the list of its block files.

use bytes::Bytes;
use serde::{Deserialize, Serialize};
use weir_env::Env;
use weir_store::{
    BlockAddress, BlockFiles, Error, FileSet, LogPosition, RecordReader, SnapshotInfo, SnapshotReader,
    SnapshotStore, SnapshotWriter,
};

use crate::protocol::types::{SnapshotMeta, TypeConfig, position};
use crate::protocol::wire;
use crate::snapshot::codec::{Decoder, SnapshotSource, off_thread};

/// Chunks of a snapshot are gathered up to about this many bytes before they are written.
const CHUNK_BYTES: usize = 1 << 20;

/// The number and length of each block file of a snapshot.
pub(crate) type FileList = Vec<(u64, u64)>;

/// A state that is being encoded. `None` once it is complete.
pub(crate) type Source = Option<Box<dyn SnapshotSource>>;

/// Identifies the bytes of a snapshot: the node that built it, and a random number.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Origin {
    pub(crate) node: u64,
    pub(crate) draw: u64,
}

/// The metadata of a snapshot.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct Label {
    #[serde(with = "crate::protocol::wire::mirror")]
    pub(crate) meta: SnapshotMeta,
    pub(crate) origin: Origin,
}

/// The contents of a snapshot, as passed to and from openraft.
pub(crate) enum SnapshotData {
    /// Published on disk.
    Stored(SnapshotFile),
    /// Received in full. It is published only after openraft has truncated conflicting entries, so that a crash
    /// cannot leave both on disk. The decoder, if any, has seen all of its bytes.
    Received(Writing, Option<Decoder>),
    /// The result of a failed build when there is no earlier snapshot.
    NotTaken,
}

pub(crate) type Snapshot = openraft::alias::SnapshotOf<TypeConfig, SnapshotData>;

/// A complete snapshot on disk. Opening it can fail, because publishing a newer snapshot deletes it.
#[derive(Clone)]
pub(crate) struct SnapshotFile {
    store: SnapshotStore,
    info: SnapshotInfo,
    pub(crate) label: Label,
    pub(crate) list: FileList,
    /// Keeps the files of `list`, except in a store that is only inspected.
    pub(crate) files: FileSet,
}

impl SnapshotFile {
    /// The newest one, if there is any.
    pub(crate) async fn latest(store: &SnapshotStore) -> Result<Option<Self>, Error> {
        let Some(info) = store.latest().await? else { return Ok(None) };
        let decode = || {
            let (label, rest) = postcard::take_from_bytes(&info.meta)?;
            Ok((label, if rest.is_empty() { Vec::new() } else { postcard::from_bytes(rest)? }))
        };
        let (label, list) = decode().map_err(|error: crate::Malformed| Error::Corrupt {
            file: store.dir().to_owned(),
            offset: 0,
            what: format!("malformed snapshot label: {error}"),
        })?;
        Ok(Some(Self { store: store.clone(), info, label, list, files: FileSet::default() }))
    }

    /// Keeps its block files from now on.
    pub(crate) fn retaining_files(self) -> Self {
        Self { files: self.blocks().retain(&self.list), ..self }
    }

    pub(crate) fn blocks(&self) -> &BlockFiles {
        self.store.blocks()
    }

    /// Finds the block files that `source` refers to, and makes them durable.
    pub(crate) async fn seal_files(
        env: &Env,
        store: &SnapshotStore,
        source: &mut Source,
    ) -> Result<FileSet, Error> {
        let (blocks, mut taken) = (store.blocks().clone(), source.take());
        let seal = move || {
            let files = taken.as_mut().map(|source| source.files()).unwrap_or_default();
            let sealed = if files.is_empty() { Ok(()) } else { blocks.seal() };
            (taken, sealed.map(|()| files))
        };
        let files;
        (*source, files) = off_thread(env, seal).await?;
        files
    }

    /// Checks that a snapshot covers the log up to `purged`.
    pub(crate) async fn check(store: &SnapshotStore, purged: Option<LogPosition>) -> Result<(), Error> {
        let Some(purged) = purged else { return Ok(()) };
        match store.latest().await? {
            Some(newest) if newest.at.index >= purged.index => Ok(()),
            // The log is purged only up to a durable snapshot, so that snapshot must have been lost.
            _ => Err(Error::SnapshotMissing { dir: store.dir().to_owned(), index: purged.index }),
        }
    }

    /// Begins to write a snapshot of this node's machine. The files in `list` must be durable.
    pub(crate) async fn take(
        store: &SnapshotStore,
        label: Label,
        list: FileList,
        files: FileSet,
    ) -> Result<Writing, Error> {
        let writer = store.take(at(&label), meta(&label, &list)).await?;
        Ok(Writing { store: store.clone(), writer, label, list, files })
    }

    /// Begins or resumes writing a copy of another node's snapshot. `files` must be durable.
    pub(crate) async fn receive(
        store: &SnapshotStore,
        label: Label,
        files: FileSet,
    ) -> Result<Writing, Error> {
        let list = files.list();
        let writer = store.receive(at(&label), meta(&label, &list)).await?;
        Ok(Writing { store: store.clone(), writer, label, list, files })
    }

    /// The last entry that it covers.
    pub(crate) fn index(&self) -> u64 {
        self.info.at.index
    }

    /// Opens it for reading from the start.
    pub(crate) async fn open(&self) -> Result<SnapshotReader, Error> {
        let reader = self.store.read(self.info.at).await?;
        // A snapshot is rewritten at the same position when its block files have been compacted.
        let replaced = || Error::Order("the snapshot was replaced".to_owned());
        (*reader.meta()? == self.info.meta).then_some(reader).ok_or_else(replaced)
    }

    /// Reads records of its block files as one sequence of bytes, from `offset` on.
    pub(crate) fn read_records(&self, addresses: Vec<BlockAddress>, offset: u64) -> RecordReader {
        self.store.read_records(addresses, offset)
    }

    /// Bytes of the machine's state in it.
    pub(crate) fn bytes(&self) -> u64 {
        self.info.bytes
    }
}

fn meta(label: &Label, list: &FileList) -> Bytes {
    let list = if list.is_empty() { Bytes::new() } else { wire::to_bytes(list) };
    [wire::to_bytes(label), list].concat().into()
}

fn at(label: &Label) -> LogPosition {
    position(&label.meta.last_log_id.expect("a snapshot covers at least one entry"))
}

/// A snapshot being written.
pub(crate) struct Writing {
    store: SnapshotStore,
    writer: SnapshotWriter,
    pub(crate) label: Label,
    list: FileList,
    files: FileSet,
}

impl Writing {
    /// Bytes of the machine's state so far.
    pub(crate) fn bytes(&self) -> u64 {
        self.writer.bytes()
    }

    pub(crate) async fn push(&mut self, bytes: &Bytes) -> Result<(), Error> {
        self.writer.push(bytes).await
    }

    /// Writes and seals all of `source`. `wrote` gets the size of each chunk.
    pub(crate) async fn encode(
        &mut self,
        env: &Env,
        source: &mut Source,
        wrote: impl Fn(usize),
    ) -> Result<(), Error> {
        while let Some(mut taken) = source.take() {
            let out;
            (out, *source) = off_thread(env, move || {
                let mut out = Vec::new();
                let mut more = true;
                while more && out.len() < CHUNK_BYTES {
                    more = taken.next_chunk(&mut out);
                }
                // The view may be the last owner of much deleted data, so it is dropped here too.
                (Bytes::from(out), more.then_some(taken))
            })
            .await?;
            self.push(&out).await?;
            wrote(out.len());
        }
        self.seal().await
    }

    /// Syncs the snapshot without publishing it.
    pub(crate) async fn seal(&mut self) -> Result<(), Error> {
        self.writer.seal().await
    }

    /// Syncs and publishes the snapshot.
    pub(crate) async fn finish(self) -> Result<SnapshotFile, Error> {
        let Writing { store, writer, label, list, files } = self;
        let info = writer.finish().await.inspect_err(|_| store.blocks().keep_until_restart(&files))?;
        Ok(SnapshotFile { store, info, label, list, files })
    }
}

/// Deletes the block files that nothing refers to.
pub(crate) async fn sweep(env: &Env, blocks: &BlockFiles) {
    if blocks.needs_sweep() {
        let blocks = blocks.clone();
        // It fails only while the process ends.
        let _ = off_thread(env, move || blocks.sweep()).await;
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_label_keeps_the_bytes_of_format_level_1() {
        let bytes = [1, 4, 9, 0, 0, 0, 0, 7, 8];
        let label: Label = wire::from_bytes("label", &bytes).unwrap();
        assert_eq!((at(&label), label.origin), (LogPosition::new(4, 9), Origin { node: 7, draw: 8 }));
        assert_eq!(wire::to_bytes(&label)[..], bytes);
    }
}
