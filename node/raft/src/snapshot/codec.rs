//! Encodes and decodes snapshots in chunks, off the runtime's threads.

use std::any::Any;
use std::io;

use bytes::Bytes;
use weir_env::Env;
use weir_store::{BlockAddress, BlockRecord, FileSet};

/// Encodes an immutable view of a state as a snapshot.
pub trait SnapshotSource: Send {
    /// Appends the next piece to `out`; `false` when that was the last. A piece is small enough not to
    /// hold up other tasks.
    fn next_chunk(&mut self, out: &mut Vec<u8>) -> bool;

    /// The block files that the snapshot refers to. Called before the first piece, off the runtime's threads.
    fn files(&mut self) -> FileSet {
        FileSet::default()
    }
}

/// Decodes a snapshot into a state.
pub trait SnapshotSink: Send + Any {
    /// Decodes the next piece. Its boundaries may differ from those of the pieces that were encoded.
    ///
    /// # Errors
    /// The bytes are not a snapshot that this version can read.
    fn chunk(&mut self, bytes: &[u8]) -> Result<(), String>;

    /// For a sink from [`Offload::begin_receive`](crate::Offload::begin_receive), after the last piece: the sender's
    /// records that this replica has no copy of.
    ///
    /// # Errors
    /// The pieces do not form a complete state.
    fn missing(&mut self) -> Result<Vec<BlockAddress>, String> {
        Ok(Vec::new())
    }

    /// Takes the local copy of one of the [`SnapshotSink::missing`] records.
    fn supply(&mut self, _sender: BlockAddress, _local: BlockRecord) {}

    /// The received state, once all missing records are supplied.
    fn snapshot(&mut self) -> Option<Box<dyn SnapshotSource>> {
        None
    }
}

/// Runs CPU-heavy work without holding up the runtime's thread.
pub(crate) async fn off_thread<R: Send + 'static>(
    env: &Env,
    work: impl FnOnce() -> R + Send + 'static,
) -> Result<R, weir_store::Error> {
    let result = env.spawn.compute("snapshot codec", work);
    // Without threads the work is already done, and other tasks need their turn.
    tokio::task::yield_now().await;
    result.await.map_err(|_| weir_store::Error::Closed)
}

/// Why a snapshot cannot be restored.
#[derive(Debug, thiserror::Error)]
pub(crate) enum RestoreError {
    /// The [`SnapshotSink`] rejected the snapshot's bytes, with this message.
    #[error("{0}")]
    Decode(String),
    #[error("received a corrupt record")]
    CorruptRecord,
    /// A received record could not be written to a block file.
    #[error(transparent)]
    StoreRecord(#[from] weir_store::Error),
}

/// Feeds a [`SnapshotSink`]. Dropping it frees the decoded state without stalling other tasks.
pub(crate) struct Decoder(Option<Box<dyn SnapshotSink>>);

impl Decoder {
    pub(crate) fn new(sink: Box<dyn SnapshotSink>) -> Self {
        Self(Some(sink))
    }

    /// Decodes the next chunk.
    pub(crate) async fn push(self, env: &Env, chunk: Bytes) -> io::Result<Self> {
        Ok(self.run(env, move |sink| sink.chunk(&chunk).map_err(RestoreError::Decode)).await?.0)
    }

    /// Calls the sink off the runtime's threads.
    pub(crate) async fn run<R: Send + 'static>(
        self,
        env: &Env,
        call: impl FnOnce(&mut dyn SnapshotSink) -> Result<R, RestoreError> + Send + 'static,
    ) -> io::Result<(Self, R)> {
        let mut sink = self.into_sink();
        let called = off_thread(env, move || call(&mut *sink).map(|result| (Self::new(sink), result))).await;
        called
            .map_err(io::Error::other)?
            .map_err(|error| io::Error::new(io::ErrorKind::InvalidData, error.to_string()))
    }

    pub(crate) fn into_sink(mut self) -> Box<dyn SnapshotSink> {
        self.0.take().expect("only this method and drop take the sink")
    }
}

impl Drop for Decoder {
    fn drop(&mut self) {
        if let Some(sink) = self.0.take() {
            weir_env::in_place(|| drop(sink));
        }
    }
}
