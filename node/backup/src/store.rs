//! Reads and writes the objects of one destination.

mod delete;
mod listing;
mod retry;
mod upload;

pub use listing::Listed;

use crate::object::{self, Kind, OBJECT_BYTES_MAX};
use crate::{Error, Fault, Location, s3};
use bytes::Bytes;
use delete::SingleDeletes;
use futures_util::StreamExt;
use object_store::aws::AmazonS3;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectStore, ObjectStoreExt};
use retry::{Notices, within};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::sync::Arc;
use tokio::sync::oneshot;
use upload::Uploader;
use weir_env::Env;
use weir_env::time::Duration;

const OWNER: &str = "weir-cluster";
/// An upload to S3 may take as long as a stall, plus its size at this rate.
const UPLOAD_BYTES_PER_S_MIN: u64 = 128 << 10;
const MESSAGE_CHARS_MAX: usize = 400;
/// An archive leaves this much of a folder's volume free, or a tenth if that is less. A node's data may share it.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// An open destination. Names are relative to it and separated by `/`. Clones share the connections.
#[derive(Clone)]
pub struct Store {
    env: Env,
    location: Arc<Location>,
    objects: Arc<dyn ObjectStore>,
    uploader: Arc<Uploader>,
    /// `None` for a folder.
    single_deletes: Option<Arc<SingleDeletes>>,
    /// The whole bucket, for listings by page.
    bucket: Option<AmazonS3>,
    secrets: Arc<[String]>,
    /// Set by [`Store::patient`].
    notices: Option<Arc<Notices>>,
}

impl Store {
    /// Opens an existing folder or a bucket, with S3 settings from the environment. Sends no request.
    pub async fn open(env: &Env, location: &Location) -> Result<Store, Error> {
        let (here, location) = (env.clone(), location.clone());
        blocking(env, move || {
            let variables = s3::variables();
            let mut without_checksum: Option<Arc<dyn ObjectStore>> = None;
            let mut single_deletes = None;
            let (objects, bucket, secrets): (Arc<dyn ObjectStore>, _, _) = match &location {
                Location::Folder(path) => {
                    let names = here.disk.read_dir(path);
                    names.map_err(|error| Error::Store(format!("cannot open {location}: {error}")))?;
                    let folder =
                        LocalFileSystem::new_with_prefix(path).map_err(|e| Error::Store(e.to_string()))?;
                    (Arc::new(folder.with_fsync(true)), None, Vec::new())
                }
                Location::S3 { bucket, prefix } => {
                    let client = s3::client(&here, bucket, &variables)?;
                    if let Some(variables) = s3::without_default_checksum(&variables) {
                        let client = s3::client(&here, bucket, &variables)?;
                        without_checksum = Some(Arc::new(PrefixStore::new(client, path(prefix)?)));
                    }
                    let single = s3::client(&here, bucket, &s3::without_bulk_delete(&variables))?;
                    single_deletes =
                        Some(Arc::new(SingleDeletes::new(PrefixStore::new(single, path(prefix)?))));
                    let objects = PrefixStore::new(client.clone(), path(prefix)?);
                    (Arc::new(objects), Some(client), s3::secrets(&variables))
                }
            };
            Ok(Store {
                env: here,
                location: Arc::new(location),
                uploader: Arc::new(Uploader::new(objects.clone(), without_checksum)),
                objects,
                single_deletes,
                bucket,
                secrets: secrets.into(),
                notices: None,
            })
        })
        .await
    }

    /// As [`Store::open`], but creates a missing folder.
    pub async fn create(env: &Env, location: &Location) -> Result<Store, Error> {
        if let Location::Folder(path) = location {
            create_private(env, path.clone()).await?;
        }
        Store::open(env, location).await
    }

    /// Where it is.
    pub fn location(&self) -> &Location {
        &self.location
    }

    /// Fails if another cluster writes here. Returns whether this one has claimed the destination.
    pub async fn is_claimed_by(&self, cluster_id: &str) -> Result<bool, Error> {
        match self.owner().await? {
            Some(owner) if owner != cluster_id => Err(Error::Refused(format!(
                "{} holds data of cluster {owner}, and this is cluster {cluster_id}: use another folder or prefix",
                self.location
            ))),
            owner => Ok(owner.is_some()),
        }
    }

    /// The ID of the cluster that writes here.
    pub async fn owner(&self) -> Result<Option<String>, Error> {
        match self.read(OWNER, Kind::Owner).await {
            Err(Error::Bad { fault: Fault::Missing, .. }) => Ok(None),
            owner => owner.map(Some),
        }
    }

    /// Reserves the destination for a cluster, and prepares `directory` for writing.
    pub async fn claim(&self, cluster_id: &str, directory: &str) -> Result<(), Error> {
        if !self.is_claimed_by(cluster_id).await? {
            self.write(OWNER, Kind::Owner, &cluster_id).await?;
            // Conditional writes are not portable. Reading back catches most races, and archivers keep checking.
            self.is_claimed_by(cluster_id).await?;
        }
        self.prepare(directory).await
    }

    /// In a folder, creates a directory that only its owner can enter.
    pub async fn prepare(&self, directory: &str) -> Result<(), Error> {
        match &*self.location {
            Location::Folder(root) => create_private(&self.env, root.join(directory)).await,
            Location::S3 { .. } => Ok(()),
        }
    }

    /// Fails if the destination is a folder on a nearly full volume.
    pub async fn check_space(&self) -> Result<(), Error> {
        let Location::Folder(path) = Location::clone(&self.location) else { return Ok(()) };
        let (disk, location) = (self.env.disk.clone(), self.location.clone());
        blocking(&self.env, move || match (disk.free_bytes(&path), disk.total_bytes(&path)) {
            (Ok(free), Ok(total)) if free < FREE_BYTES_MIN.min(total / 10) => Err(Error::Store(format!(
                "only {} MiB are free in {location}: run `weir backup prune` or enlarge the volume",
                free >> 20
            ))),
            _ => Ok(()),
        })
        .await
    }

    /// Encodes, seals and stores a value. Returns once it is durable.
    pub async fn write(&self, name: &str, kind: Kind, value: &impl Serialize) -> Result<(), Error> {
        let contents = object::encode(value);
        self.put(name, self.compute(move || Ok(object::seal(kind, &contents))).await?).await
    }

    /// Reads and checks what [`Store::write`] stored.
    pub async fn read<T: DeserializeOwned + Send + 'static>(
        &self,
        name: &str,
        kind: Kind,
    ) -> Result<T, Error> {
        let (bytes, name) = (self.get(name).await?, name.to_owned());
        let decode = move || object::open(kind, &bytes).and_then(|contents| object::decode(&contents));
        self.compute(move || decode().map_err(|fault| fault.of(&name))).await
    }

    /// As [`Store::read`], for an object that readers can do without.
    pub(crate) async fn read_if_intact<T: DeserializeOwned + Send + 'static>(
        &self,
        name: &str,
        kind: Kind,
    ) -> Result<Option<T>, Error> {
        match self.read(name, kind).await {
            Err(Error::Bad { .. }) => Ok(None),
            value => value.map(Some),
        }
    }

    pub(crate) async fn put(&self, name: &str, object: Vec<u8>) -> Result<(), Error> {
        let transfer = Duration::from_secs(object.len() as u64 / UPLOAD_BYTES_PER_S_MIN);
        let (path, object) = (&path(name)?, &Bytes::from(object));
        let attempt = |stall: Duration| async move {
            within(stall.saturating_add(transfer), self.uploader.put(path, object)).await?
        };
        self.retry("write", name, attempt).await.map_err(|error| self.failed("write", name, &error))?;
        if let Location::Folder(root) = &*self.location {
            let (disk, file) = (self.env.disk.clone(), root.join(name));
            // Some network file systems have no permissions to change.
            self.compute(move || Ok(disk.make_private(&file).is_ok())).await?;
        }
        Ok(())
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Bytes, Error> {
        let path = &path(name)?;
        match self.retry("read", name, |stall| self.download(path, stall)).await {
            Ok(object) => object.ok_or_else(|| Fault::damaged("it is too large").of(name)),
            Err(error) if s3::element(&error.to_string(), "Code") == Some("NoSuchBucket") => {
                Err(self.failed("read", name, &error))
            }
            Err(object_store::Error::NotFound { .. }) => Err(Fault::Missing.of(name)),
            Err(error) => Err(self.failed("read", name, &error)),
        }
    }

    /// `None` if the object is too large.
    async fn download(&self, path: &Path, stall: Duration) -> object_store::Result<Option<Bytes>> {
        let found = within(stall, self.objects.get(path)).await??;
        if found.meta.size > OBJECT_BYTES_MAX {
            return Ok(None);
        }
        if self.bucket.is_none() {
            return found.bytes().await.map(Some);
        }
        let (mut object, mut chunks) = (Vec::with_capacity(found.meta.size as usize), found.into_stream());
        while let Some(chunk) = within(stall, chunks.next()).await? {
            object.extend_from_slice(&chunk?);
        }
        Ok(Some(object.into()))
    }

    /// Runs work that blocks or takes long off the runtime's threads.
    pub async fn compute<T: Send + 'static>(
        &self,
        work: impl FnOnce() -> Result<T, Error> + Send + 'static,
    ) -> Result<T, Error> {
        blocking(&self.env, work).await
    }

    /// Starts `work` as a task, so that it proceeds while the caller does something else. Dropping the result cancels it.
    pub(crate) fn start<T: Send + 'static, F: Future<Output = Result<T, Error>> + Send + 'static>(
        &self,
        work: F,
    ) -> weir_env::BoxFuture<'static, Result<T, Error>> {
        let (mut done, result) = oneshot::channel();
        let task = async move {
            tokio::select! {
                result = work => drop(done.send(result)),
                () = done.closed() => {}
            }
        };
        self.env.spawn.spawn("backup transfer", Box::pin(task));
        Box::pin(async move { result.await.unwrap_or_else(|_| Err(interrupted())) })
    }

    /// Starts `work` as a task that outlives the caller.
    pub(crate) fn detach(&self, work: impl Future<Output = ()> + Send + 'static) {
        self.env.spawn.spawn("backup cleanup", Box::pin(work));
    }

    fn failed(&self, verb: &str, name: &str, error: &object_store::Error) -> Error {
        let remedy = match s3::transient::is_bad_certificate(error) {
            true => "; for a private certificate authority, set AWS_CA_BUNDLE to its PEM file",
            false => "",
        };
        let error: &(dyn std::error::Error + 'static) = error;
        let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
        Error::Store(format!(
            "cannot {verb} {name} in {}: {}{remedy}",
            self.location,
            explain(&cause.to_string(), &self.secrets)
        ))
    }
}

/// Reduces an S3 error document to its code and message, and removes secrets.
fn explain(error: &str, secrets: &[String]) -> String {
    let mut text = match (s3::element(error, "Code"), s3::element(error, "Message")) {
        (Some(code), message) => format!("{code}: {}", message.unwrap_or_default()),
        _ => error.to_owned(),
    };
    for secret in secrets {
        text = text.replace(secret, "(redacted)");
    }
    text.chars().map(|c| if c.is_control() { ' ' } else { c }).take(MESSAGE_CHARS_MAX).collect()
}

fn path(name: &str) -> Result<Path, Error> {
    Path::parse(name).map_err(|error| Error::Refused(error.to_string()))
}

async fn create_private(env: &Env, path: std::path::PathBuf) -> Result<(), Error> {
    let disk = env.disk.clone();
    blocking(env, move || {
        let new: Vec<_> = path.ancestors().take_while(|dir| !disk.exists(dir)).collect();
        let sync_parents =
            |()| new.iter().filter_map(|dir| dir.parent()).try_for_each(|dir| disk.sync_dir(dir));
        let created = disk.create_dir_all(&path).and_then(sync_parents);
        created.map_err(|error| Error::Store(format!("cannot create {}: {error}", path.display())))
    })
    .await
}

async fn blocking<T: Send + 'static>(
    env: &Env,
    work: impl FnOnce() -> Result<T, Error> + Send + 'static,
) -> Result<T, Error> {
    env.spawn.compute("backup", work).await.unwrap_or_else(|_| Err(interrupted()))
}

fn interrupted() -> Error {
    Error::Store("a background job was interrupted".to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn errors_of_s3_lose_their_secrets() {
        let reply =
            "403: <Error><Code>Denied</Code><Message>No AKIA1\n</Message><Token>t0k3n</Token></Error>";
        assert_eq!(explain(reply, &["AKIA1".to_owned()]), "Denied: No (redacted) ");
    }
}
