//! Reads and writes the objects of one destination.

use crate::object::{self, Kind, OBJECT_BYTES_MAX};
use crate::{Error, Fault, Location, s3};
use bytes::Bytes;
use futures_util::{StreamExt, TryStreamExt, stream};
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::prefix::PrefixStore;
use object_store::{ObjectMeta, ObjectStore, ObjectStoreExt};
use serde::Serialize;
use serde::de::DeserializeOwned;
use std::collections::BTreeSet;
use std::sync::Arc;
use tokio::sync::oneshot;
use weir_env::Env;
use weir_env::time::{Duration, timeout};

const OWNER: &str = "weir-cluster";
/// An upload to S3 may take this long, plus its size at [`UPLOAD_BYTES_PER_S_MIN`].
const UPLOAD_TIMEOUT: Duration = Duration::from_secs(20);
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
    secrets: Arc<[String]>,
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Listed {
    /// Its name.
    pub name: String,
    /// Its stored size.
    pub bytes: u64,
    /// When it was written, in Unix milliseconds by the store's clock.
    pub modified_ms: u64,
}

impl Listed {
    fn of(meta: ObjectMeta) -> Listed {
        let modified_ms = meta.last_modified.timestamp_millis().try_into().unwrap_or(0);
        Listed { name: meta.location.into(), bytes: meta.size, modified_ms }
    }
}

impl Store {
    /// Opens an existing folder or a bucket, with S3 settings from the environment. Sends no request.
    pub async fn open(env: &Env, location: &Location) -> Result<Store, Error> {
        let (here, location) = (env.clone(), location.clone());
        blocking(env, move || {
            let variables = s3::variables();
            let (objects, secrets): (Arc<dyn ObjectStore>, _) = match &location {
                Location::Folder(path) => {
                    let names = here.disk.read_dir(path);
                    names.map_err(|error| Error::Store(format!("cannot open {location}: {error}")))?;
                    let folder =
                        LocalFileSystem::new_with_prefix(path).map_err(|e| Error::Store(e.to_string()))?;
                    (Arc::new(folder.with_fsync(true)), Vec::new())
                }
                Location::S3 { bucket, prefix } => {
                    let objects = PrefixStore::new(s3::client(bucket, &variables)?, path(prefix)?);
                    (Arc::new(objects), s3::secrets(&variables))
                }
            };
            Ok(Store { env: here, location: Arc::new(location), objects, secrets: secrets.into() })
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

    pub(crate) async fn put(&self, name: &str, object: Vec<u8>) -> Result<(), Error> {
        let limit = match *self.location {
            // A blocked write to a file cannot be cancelled, and another attempt would only block another thread.
            Location::Folder(_) => Duration::MAX,
            Location::S3 { .. } => {
                UPLOAD_TIMEOUT + Duration::from_secs(object.len() as u64 / UPLOAD_BYTES_PER_S_MIN)
            }
        };
        let stored = timeout(limit, self.objects.put(&path(name)?, object.into())).await;
        stored.map_err(|e| self.failed("write", name, &e))?.map_err(|e| self.failed("write", name, &e))?;
        if let Location::Folder(root) = &*self.location {
            let (disk, file) = (self.env.disk.clone(), root.join(name));
            // Some network file systems have no permissions to change.
            self.compute(move || Ok(disk.make_private(&file).is_ok())).await?;
        }
        Ok(())
    }

    pub(crate) async fn get(&self, name: &str) -> Result<Bytes, Error> {
        match self.objects.get(&path(name)?).await {
            Ok(found) if found.meta.size > OBJECT_BYTES_MAX => {
                Err(Fault::damaged("it is too large").of(name))
            }
            Ok(found) => found.bytes().await.map_err(|error| self.failed("read", name, &error)),
            Err(error) if error.to_string().contains("NoSuchBucket") => {
                Err(self.failed("read", name, &error))
            }
            Err(object_store::Error::NotFound { .. }) => Err(Fault::Missing.of(name)),
            Err(error) => Err(self.failed("read", name, &error)),
        }
    }

    /// All objects below a directory, in no particular order.
    pub async fn list(&self, directory: &str) -> Result<Vec<Listed>, Error> {
        let objects = self.objects.list(Some(&path(directory)?)).map_ok(Listed::of);
        objects.try_collect().await.map_err(|error| self.failed("list", directory, &error))
    }

    /// The directories and the objects directly in a directory, each sorted by name.
    pub(crate) async fn children(&self, directory: &str) -> Result<(Vec<String>, Vec<Listed>), Error> {
        let found = self.objects.list_with_delimiter(Some(&path(directory)?)).await;
        let found = found.map_err(|error| self.failed("list", directory, &error))?;
        let mut directories: Vec<String> = found.common_prefixes.into_iter().map(String::from).collect();
        let mut objects: Vec<Listed> = found.objects.into_iter().map(Listed::of).collect();
        directories.sort();
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        Ok((directories, objects))
    }

    /// Deletes objects, in no particular order. One that does not exist is skipped.
    pub async fn delete(&self, names: Vec<String>) -> Result<(), Error> {
        let directories: BTreeSet<String> =
            names.iter().filter_map(|name| Some(name.rsplit_once('/')?.0.to_owned())).collect();
        let paths = stream::iter(names).map(|name| Ok(Path::parse(name)?));
        let mut results = self.objects.delete_stream(paths.boxed());
        while let Some(result) = results.next().await {
            match result {
                Ok(_) | Err(object_store::Error::NotFound { .. }) => {}
                Err(error) => return Err(self.failed("delete", "objects", &error)),
            }
        }
        let Location::Folder(root) = Location::clone(&self.location) else { return Ok(()) };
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

    fn failed(&self, verb: &str, name: &str, error: &(dyn std::error::Error + 'static)) -> Error {
        let cause = std::iter::successors(Some(error), |error| error.source()).last().unwrap_or(error);
        Error::Store(format!(
            "cannot {verb} {name} in {}: {}",
            self.location,
            explain(&cause.to_string(), &self.secrets)
        ))
    }
}

/// Reduces an S3 error document to its code and message, and removes secrets.
fn explain(error: &str, secrets: &[String]) -> String {
    let element = |tag: &str| Some(error.split_once(&format!("<{tag}>"))?.1.split_once('<')?.0);
    let mut text = match (element("Code"), element("Message")) {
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
    let (done, result) = oneshot::channel();
    env.spawn.blocking("backup", Box::new(move || drop(done.send(work()))));
    result.await.unwrap_or_else(|_| Err(interrupted()))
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
