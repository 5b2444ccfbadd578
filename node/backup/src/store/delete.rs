//! Deletes objects: in bulk, or one by one in a bucket that refuses `DeleteObjects`.

use super::Store;
use super::retry::within;
use crate::s3::transient::is_transient;
use crate::{Error, Location};
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::aws::AmazonS3;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStoreExt, Result};
use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use weir_env::time::Duration;

const SINGLE_DELETES_IN_FLIGHT_MAX: usize = 16;

pub(super) struct SingleDeletes {
    objects: PrefixStore<AmazonS3>,
    /// Set once they have worked where a bulk delete was refused.
    are_needed: AtomicBool,
}

impl SingleDeletes {
    /// `objects` must have bulk deletes disabled.
    pub(super) fn new(objects: PrefixStore<AmazonS3>) -> Self {
        Self { objects, are_needed: AtomicBool::new(false) }
    }
}

impl Store {
    /// Deletes objects, in no particular order. One that does not exist is skipped.
    pub async fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        self.delete_objects(&names).await.map_err(|error| self.failed("delete", "objects", &error))?;
        let Location::Folder(root) = Location::clone(&self.location) else { return Ok(()) };
        let directories: BTreeSet<String> =
            names.iter().filter_map(|name| Some(name.rsplit_once('/')?.0.to_owned())).collect();
        self.compute(move || {
            for directory in &directories {
                // Fails unless it is empty. The top directories stay, because they keep other users out.
                let mut nested =
                    std::path::Path::new(directory).ancestors().filter(|dir| dir.iter().count() > 1);
                let _ = nested.try_for_each(|dir| std::fs::remove_dir(root.join(dir)));
            }
            Ok(())
        })
        .await
    }

    async fn delete_objects(&self, names: &[String]) -> Result<()> {
        let in_bulk = || self.retry("delete", "objects", |stall| self.delete_in_bulk(names.to_vec(), stall));
        let Some(single) = &self.single_deletes else { return in_bulk().await };
        if !single.are_needed.load(Ordering::Relaxed) {
            match in_bulk().await {
                // Stores refuse it with many different errors. If the cause is another, it is reported below.
                Err(refusal) if !is_transient(&refusal) => {}
                result => return result,
            }
        }
        let deletes = stream::iter(names.to_vec()).map(|name| self.delete_one(single, name));
        deletes.buffer_unordered(SINGLE_DELETES_IN_FLIGHT_MAX).try_collect::<()>().await?;
        single.are_needed.store(true, Ordering::Relaxed);
        Ok(())
    }

    async fn delete_in_bulk(&self, names: Vec<String>, stall: Duration) -> Result<()> {
        let paths = stream::iter(names).map(|name| Ok(Path::parse(name)?));
        let mut results = self.objects.delete_stream(paths.boxed());
        while let Some(result) = within(stall, results.next()).await? {
            match result {
                Ok(_) => {}
                // From S3, this error concerns the whole request, and nothing was deleted.
                Err(object_store::Error::NotFound { .. })
                    if matches!(*self.location, Location::Folder(_)) => {}
                Err(error) => return Err(error),
            }
        }
        Ok(())
    }

    async fn delete_one(&self, single: &SingleDeletes, name: String) -> Result<()> {
        let path = &Path::parse(&name)?;
        let attempt = |stall: Duration| async move { within(stall, single.objects.delete(path)).await? };
        match self.retry("delete", &name, attempt).await {
            // A gateway that does not route DELETE replies the same as a store that lacks the object.
            Err(refusal @ object_store::Error::NotFound { .. }) => {
                let look = |stall: Duration| async move { within(stall, single.objects.head(path)).await? };
                match self.retry("look up", &name, look).await {
                    Err(object_store::Error::NotFound { .. }) => Ok(()),
                    Err(error) => Err(error),
                    Ok(_) => Err(refusal),
                }
            }
            result => result,
        }
    }
}
