//! A backup: all keys, users, functions and cluster settings at one moment.
//!
//! ```text
//! backups/<id>/part-000000 ...   the keys, as fragments
//! backups/<id>/manifest          written last
//! ```
//!
//! The order of fields in the stored types is permanent.

use crate::object::Kind;
use crate::parts::{self, PART_BYTES, Part};
use crate::settings::{self, Settings};
use crate::{Error, Fault, Listed, Store, time};
use bytes::Bytes;
use futures_util::StreamExt;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;
use weir_stream::transfer::{self, Change, Fragment};

const DIRECTORY: &str = "backups";
const MANIFEST: &str = "manifest";

/// The users and functions of a cluster.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Catalog {
    /// The rules of each user as `ACL LIST` shows them, with password hashes.
    pub users: BTreeMap<Vec<u8>, Vec<u8>>,
    /// The source code of each function library.
    pub libraries: BTreeMap<String, Bytes>,
}

/// Describes a complete backup.
#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
pub struct Manifest {
    /// The cluster that it was taken from.
    pub cluster_id: String,
    /// The moment that it shows, in Unix milliseconds.
    pub at_ms: u64,
    /// The number of keys.
    pub keys: u64,
    /// The parts, in order.
    pub parts: Vec<Part>,
    /// The users and functions.
    pub catalog: Catalog,
}

/// Writes a backup in constant memory.
pub struct Writer {
    store: Store,
    id: String,
    parts: parts::Writer,
    pending: Vec<u8>,
    manifest: Manifest,
}

impl Writer {
    /// Claims the destination. `random` keeps the IDs of simultaneous backups apart.
    pub async fn start(store: &Store, cluster_id: &str, at_ms: u64, random: u16) -> Result<Writer, Error> {
        Writer::start_with_log_time(store, cluster_id, at_ms, at_ms, random).await
    }

    /// As [`Writer::start`], but the ID shows `log_ms`, which is `at_ms` in the time of the cluster's archive.
    #[doc(hidden)]
    pub async fn start_with_log_time(
        store: &Store,
        cluster_id: &str,
        at_ms: u64,
        log_ms: u64,
        random: u16,
    ) -> Result<Writer, Error> {
        store.claim(cluster_id, DIRECTORY).await?;
        let id = format!("{}-{random:04x}", id_prefix(log_ms));
        let parts = parts::Writer::new(store, format!("{DIRECTORY}/{id}/"), Kind::Keys);
        let manifest = Manifest {
            cluster_id: cluster_id.to_owned(),
            at_ms,
            keys: 0,
            parts: Vec::new(),
            catalog: Catalog::default(),
        };
        Ok(Writer { store: store.clone(), id, parts, pending: Vec::new(), manifest })
    }

    /// The backup's ID. IDs sort by time.
    pub fn id(&self) -> &str {
        &self.id
    }

    /// Appends fragments. Those of one key must be consecutive. Returns their encoded size.
    pub async fn push(&mut self, fragments: &[Fragment]) -> Result<u64, Error> {
        self.manifest.keys += count_keys(fragments);
        let chunk = transfer::encode(fragments);
        let length = u32::try_from(chunk.len())
            .map_err(|_| Error::Refused("a key's fragment exceeds 4 GiB".into()))?;
        self.pending.extend(length.to_le_bytes());
        self.pending.extend(chunk);
        if self.pending.len() >= PART_BYTES {
            self.parts.push(std::mem::take(&mut self.pending)).await?;
        }
        Ok(length.into())
    }

    /// Completes the backup. Returns once it is durable.
    pub async fn finish(&mut self, catalog: Catalog) -> Result<Manifest, Error> {
        self.finish_with_settings(catalog, &Settings::new()).await
    }

    /// As [`Writer::finish`], and also stores the cluster's settings.
    pub async fn finish_with_settings(
        &mut self,
        catalog: Catalog,
        settings: &Settings,
    ) -> Result<Manifest, Error> {
        if !self.pending.is_empty() {
            self.parts.push(std::mem::take(&mut self.pending)).await?;
        }
        let manifest = Manifest { parts: self.parts.finish().await?, catalog, ..self.manifest.clone() };
        let name = format!("{DIRECTORY}/{}/{MANIFEST}", self.id);
        settings::write(&self.store, &name, Kind::Manifest, &manifest, settings).await?;
        Ok(manifest)
    }

    /// Deletes what was written.
    pub async fn abandon(self) -> Result<(), Error> {
        self.parts.abandon().await
    }
}

fn count_keys(fragments: &[Fragment]) -> u64 {
    fragments.iter().filter(|fragment| matches!(fragment.changes.first(), Some(Change::Create(..)))).count()
        as u64
}

/// A backup that a destination lists. It may be incomplete or damaged.
#[derive(Debug, Clone)]
pub struct Backup {
    /// The name of its directory, or `.` if the destination is that directory.
    pub id: String,
    /// Its objects. Foreign files in its directory are left out.
    pub objects: Vec<Listed>,
    /// Empty, or ends with `/`.
    directory: String,
}

/// The backups in a destination, oldest first. The destination may also be the directory of one backup.
pub async fn list(store: &Store) -> Result<Vec<Backup>, Error> {
    let nested = list_nested(store).await?;
    if !nested.is_empty() {
        return Ok(nested);
    }
    let objects: Vec<_> =
        store.children("").await?.1.into_iter().filter(|object| is_own(&object.name)).collect();
    let single = Backup { id: ".".to_owned(), objects, directory: String::new() };
    Ok(if single.objects.is_empty() { Vec::new() } else { vec![single] })
}

fn is_own(file: &str) -> bool {
    file == MANIFEST || parts::is_name(file)
}

/// As [`list`], for a destination that is known not to be the directory of one backup.
pub async fn list_nested(store: &Store) -> Result<Vec<Backup>, Error> {
    let mut found: BTreeMap<String, Vec<Listed>> = BTreeMap::new();
    for object in store.list(DIRECTORY).await? {
        if let [_, id, file] = object.name.split('/').collect::<Vec<_>>()[..]
            && is_id(id)
            && is_own(file)
        {
            found.entry(id.to_owned()).or_default().push(object.clone());
        }
    }
    Ok(found
        .into_iter()
        .map(|(id, objects)| Backup { directory: format!("{DIRECTORY}/{id}/"), id, objects })
        .collect())
}

fn id_prefix(at_ms: u64) -> String {
    time::format(at_ms).replace(['-', ':', '.'], "")
}

fn is_id(id: &str) -> bool {
    const SHAPE: &str = "00000000T000000000Z-0000";
    let fits = |(c, shape): (char, char)| if shape == '0' { c.is_ascii_hexdigit() } else { c == shape };
    id.len() == SHAPE.len() && id.chars().zip(SHAPE.chars()).all(fits)
}

impl Backup {
    /// Its stored size.
    pub fn bytes(&self) -> u64 {
        self.objects.iter().map(|object| object.bytes).sum()
    }

    /// Whether its ID shows this time or a later one.
    pub fn is_later_than(&self, ms: u64) -> bool {
        self.id > id_prefix(ms)
    }

    /// Whether it is one of several that a destination can hold, and not the destination itself.
    pub(crate) fn is_nested(&self) -> bool {
        !self.directory.is_empty()
    }

    pub(crate) fn manifest_name(&self) -> String {
        format!("{}{MANIFEST}", self.directory)
    }

    /// Reads the manifest, and checks that all parts are listed at their sizes.
    pub async fn manifest(&self, store: &Store) -> Result<Manifest, Error> {
        let name = self.manifest_name();
        if !self.objects.iter().any(|object| object.name == name) {
            return Err(Fault::Incomplete.of(&format!("backup {}", self.id)));
        }
        let manifest: Manifest = store.read(&name, Kind::Manifest).await?;
        parts::check_sizes(&self.directory, &manifest.parts, &self.objects)?;
        Ok(manifest)
    }

    /// Reads the cluster's settings. Backups of releases up to 0.1.3 have none.
    pub async fn settings(&self, store: &Store) -> Result<Settings, Error> {
        settings::read(store, &self.manifest_name(), Kind::Manifest).await
    }

    /// Reads and checks all keys in constant memory, and passes them to `visit` in chunks.
    pub async fn read<E: From<Error>>(
        &self,
        store: &Store,
        manifest: &Manifest,
        mut visit: impl AsyncFnMut(Vec<Fragment>) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut parts = parts::read(store, self.directory.clone(), Kind::Keys, manifest.parts.clone());
        let mut keys = 0;
        while let Some(part) = parts.next().await {
            let (name, contents) = part?;
            for chunk in chunks(&contents) {
                let fragments = chunk.map_err(|fault| fault.of(&name))?;
                keys += count_keys(&fragments);
                visit(fragments).await?;
            }
        }
        if keys != manifest.keys {
            let why = format!("it lists {} keys, but the parts have {keys}", manifest.keys);
            return Err(Fault::Damaged(why).of(&self.manifest_name()).into());
        }
        Ok(())
    }
}

/// Decodes the contents of a part.
pub fn chunks(mut contents: &[u8]) -> impl Iterator<Item = Result<Vec<Fragment>, Fault>> {
    std::iter::from_fn(move || {
        let all = Some(std::mem::take(&mut contents)).filter(|all| !all.is_empty())?;
        let split = all
            .split_first_chunk()
            .and_then(|(n, rest)| rest.split_at_checked(u32::from_le_bytes(*n) as usize));
        let Some((chunk, rest)) = split else { return Some(Err(Fault::damaged("malformed contents"))) };
        contents = rest;
        Some(transfer::decode(chunk).map_err(Fault::damaged))
    })
}
