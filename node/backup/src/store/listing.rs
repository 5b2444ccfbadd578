//! Lists objects. In S3, each page of up to 1,000 names is a request, which is retried on its own.

use super::retry::within;
use super::{Store, path};
use crate::{Error, Location};
use futures_util::{StreamExt, TryStreamExt};
use object_store::list::{PaginatedListOptions, PaginatedListStore};
use object_store::path::Path;
use object_store::{ObjectMeta, ObjectStore};

/// The end of the name of an S3 Express bucket, which cannot start a listing after a name.
const EXPRESS_SUFFIX: &str = "--x-s3";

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

/// A part of a directory.
#[derive(Clone, Copy)]
enum Scope<'a> {
    All,
    Children,
    After(&'a str),
    /// The listing may stop after this many objects.
    AtLeast(usize),
}

#[derive(Default)]
struct Found {
    directories: Vec<String>,
    objects: Vec<Listed>,
}

impl Found {
    fn extend(&mut self, root: &str, directories: &[Path], objects: &[ObjectMeta]) {
        let relative = |path: &Path| path.as_ref().strip_prefix(root).map(str::to_owned);
        self.directories.extend(directories.iter().filter_map(relative));
        self.objects.extend(objects.iter().filter_map(|meta| {
            let modified_ms = meta.last_modified.timestamp_millis().try_into().unwrap_or(0);
            Some(Listed { name: relative(&meta.location)?, bytes: meta.size, modified_ms })
        }));
    }
}

impl Store {
    /// All objects below a directory, in no particular order.
    pub async fn list(&self, directory: &str) -> Result<Vec<Listed>, Error> {
        Ok(self.find(directory, Scope::All).await?.objects)
    }

    /// The objects below a directory whose names sort after `name`.
    pub(crate) async fn list_after(&self, directory: &str, name: &str) -> Result<Vec<Listed>, Error> {
        let mut objects = self.find(directory, Scope::After(name)).await?.objects;
        objects.retain(|object| *object.name > *name);
        Ok(objects)
    }

    pub(crate) async fn has_at_least(&self, directory: &str, objects: usize) -> Result<bool, Error> {
        Ok(self.find(directory, Scope::AtLeast(objects)).await?.objects.len() >= objects)
    }

    /// The directories and the objects directly in a directory, each sorted by name.
    pub(crate) async fn children(&self, directory: &str) -> Result<(Vec<String>, Vec<Listed>), Error> {
        let Found { mut directories, mut objects } = self.find(directory, Scope::Children).await?;
        directories.sort();
        directories.dedup();
        objects.sort_by(|a, b| a.name.cmp(&b.name));
        Ok((directories, objects))
    }

    async fn find(&self, directory: &str, scope: Scope<'_>) -> Result<Found, Error> {
        let failed = |error| self.failed("list", directory, &error);
        let (Some(client), Location::S3 { bucket, prefix }) = (&self.bucket, &*self.location) else {
            return self.find_files(&path(directory)?, scope).await.map_err(failed);
        };
        let with_slash = |name: &str| if name.is_empty() { String::new() } else { format!("{name}/") };
        let root = with_slash(path(prefix)?.as_ref());
        let prefix = Some(format!("{root}{}", with_slash(directory))).filter(|prefix| !prefix.is_empty());
        let (mut found, mut options) = (Found::default(), PaginatedListOptions::default());
        match scope {
            Scope::Children => options.delimiter = Some("/".into()),
            Scope::After(name) if !bucket.ends_with(EXPRESS_SUFFIX) => {
                options.offset = Some(format!("{root}{name}"))
            }
            Scope::All | Scope::After(_) | Scope::AtLeast(_) => {}
        }
        loop {
            let (prefix, request) = (prefix.as_deref(), &options);
            let attempt =
                |stall| async move { within(stall, client.list_paginated(prefix, request.clone())).await? };
            let page = self.retry("list", directory, attempt).await.map_err(failed)?;
            found.extend(&root, &page.result.common_prefixes, &page.result.objects);
            options.page_token = page.page_token.filter(|token| !token.is_empty());
            if options.page_token.is_none() || matches!(scope, Scope::AtLeast(n) if found.objects.len() >= n)
            {
                return Ok(found);
            }
        }
    }

    async fn find_files(&self, directory: &Path, scope: Scope<'_>) -> object_store::Result<Found> {
        let (mut found, directory) = (Found::default(), Some(directory));
        let mut objects = match scope {
            Scope::All => self.objects.list(directory),
            Scope::After(name) => self.objects.list_with_offset(directory, &Path::parse(name)?),
            Scope::AtLeast(count) => self.objects.list(directory).take(count).boxed(),
            Scope::Children => {
                let children = self.objects.list_with_delimiter(directory).await?;
                found.extend("", &children.common_prefixes, &children.objects);
                return Ok(found);
            }
        };
        while let Some(object) = objects.try_next().await? {
            found.extend("", &[], &[object]);
        }
        Ok(found)
    }
}
