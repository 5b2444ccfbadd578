//! Chooses between uploads with and without a checksum header. Buckets with Object Lock require the header, and some
//! other stores refuse it.

use crate::s3::transient::is_transient;
use bytes::Bytes;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreExt, Result};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

pub(super) struct Uploader {
    configured: Arc<dyn ObjectStore>,
    /// `None` for a folder, or if the user has chosen an algorithm.
    without_checksum: Option<Arc<dyn ObjectStore>>,
    omits_checksum: AtomicBool,
}

impl Uploader {
    pub(super) fn new(
        configured: Arc<dyn ObjectStore>,
        without_checksum: Option<Arc<dyn ObjectStore>>,
    ) -> Self {
        Self { configured, without_checksum, omits_checksum: AtomicBool::new(false) }
    }

    /// Starts with the way that worked last.
    pub(super) async fn put(&self, path: &Path, object: &Bytes) -> Result<()> {
        let omits = self.omits_checksum.load(Ordering::Relaxed);
        let (first, second) = match &self.without_checksum {
            Some(plain) if omits => (plain, Some(&self.configured)),
            plain => (&self.configured, plain.as_ref()),
        };
        let Err(refusal) = first.put(path, object.clone().into()).await else { return Ok(()) };
        let Some(second) = second.filter(|_| !is_transient(&refusal)) else { return Err(refusal) };
        let result = second.put(path, object.clone().into()).await;
        result.map_err(|error| if is_transient(&error) { error } else { refusal })?;
        self.omits_checksum.store(!omits, Ordering::Relaxed);
        Ok(())
    }
}
