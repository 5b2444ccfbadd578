//! Writes a snapshot from a frozen view of the state, while apply continues.

use std::io;
use std::sync::Arc;

use openraft::RaftSnapshotBuilder;
use parking_lot::Mutex;
use weir_env::Env;
use weir_env::mark;
use weir_store::SnapshotStore;

use crate::protocol::types::{SnapshotMeta, TypeConfig};
use crate::snapshot::file::{Label, Snapshot, SnapshotData, SnapshotFile, Source};
use crate::snapshot::policy::Compaction;

/// Builds one snapshot.
pub(crate) struct Builder {
    pub(crate) env: Env,
    /// Bytes of applied log that the view covers.
    pub(crate) covered: u64,
    /// The build takes the source out. The lock exists only so that the builder can be shared between threads.
    pub(crate) source: Mutex<Source>,
    pub(crate) label: Label,
    pub(crate) snapshots: SnapshotStore,
    pub(crate) current: Arc<Mutex<Option<SnapshotFile>>>,
    pub(crate) compaction: Arc<Compaction>,
}

impl Builder {
    async fn write(&mut self) -> Result<SnapshotFile, weir_store::Error> {
        let (source, space) = (self.source.get_mut(), &self.compaction.space);
        let files = SnapshotFile::seal_files(&self.env, &self.snapshots, source).await?;
        let mut writer = SnapshotFile::take(&self.snapshots, self.label.clone(), files.list(), files).await?;
        writer.encode(&self.env, source, |bytes| space.snapshot_wrote(bytes as u64)).await?;
        self.compaction.space.snapshot_publishing(writer.bytes());
        writer.finish().await
    }
}

impl RaftSnapshotBuilder<TypeConfig> for Builder {
    type SnapshotData = SnapshotData;

    async fn build_snapshot(&mut self) -> Result<Snapshot, io::Error> {
        let written = self.write().await;
        if let Ok(file) = &written {
            replace_current(&self.current, &self.compaction, file.clone());
        }
        self.compaction.build_ended(self.covered, written.as_ref().ok().map(SnapshotFile::bytes));
        match written {
            Ok(file) => Ok(stored(file)),
            Err(error) => {
                let view = self.source.get_mut().take();
                self.env.spawn.blocking("snapshot codec", Box::new(move || drop(view)));
                if !error.is_full() && !error.is_not_found() {
                    return Err(io::Error::other(error));
                }
                // A full disk is not fatal: the previous snapshot or the whole log still exists. Nor is a removed directory,
                // since memory may then be the last copy. openraft ignores a snapshot that is not newer than its current one.
                mark!("snapshot failed");
                tracing::warn!(%error, "cannot take a snapshot");
                let standing = self.current.lock().clone();
                Ok(standing.map_or_else(not_taken, stored))
            }
        }
    }
}

pub(crate) fn stored(file: SnapshotFile) -> Snapshot {
    Snapshot { meta: file.label.meta.clone(), snapshot: SnapshotData::Stored(file) }
}

fn not_taken() -> Snapshot {
    Snapshot { meta: SnapshotMeta::default(), snapshot: SnapshotData::NotTaken }
}

/// A snapshot that finishes after a newer one was installed does not replace it.
pub(crate) fn replace_current(
    current: &Mutex<Option<SnapshotFile>>,
    compaction: &Compaction,
    file: SnapshotFile,
) {
    let mut current = current.lock();
    if current.as_ref().is_none_or(|old| old.label.meta.last_log_id <= file.label.meta.last_log_id) {
        *compaction.files.lock() = file.files.clone();
        *current = Some(file);
    }
}
