//! Chooses what to restore from, and reads it.

use super::destination::{Archive, Contents};
use crate::transfer::{Throughput, starts_key};
use anyhow::{Context, Result, anyhow, bail, ensure};
use clap::ArgMatches;
use std::cell::RefCell;
use weir_backup::archive::{Overview, RestorePoint};
use weir_backup::backup::{Backup, Catalog, Manifest};
use weir_backup::{Error, Settings, Store, time};
use weir_stream::Database;
use weir_stream::glob::fits_key;
use weir_stream::transfer::Fragment;

/// A selection up to this weight is kept in memory, which spares reading the source a second time.
const CACHE_WEIGHT_MAX: usize = 16 << 20;

/// The remedy for a damaged source.
pub(super) const ALTERNATIVES: &str = "`weir backup list` shows what else --backup or --at can restore";

pub(super) struct Source {
    store: Store,
    origin: Origin,
    /// Empty for all keys.
    patterns: Vec<String>,
    /// `None` for all databases.
    database: Option<Database>,
    cache: Option<Vec<(Fragment, u64)>>,
    /// The moment that it shows, in Unix milliseconds.
    pub(super) at_ms: u64,
    pub(super) cluster_id: Option<String>,
    pub(super) catalog: Catalog,
    pub(super) settings: Settings,
}

enum Origin {
    Backup(Backup, Manifest),
    Archive(RestorePoint),
}

impl Source {
    /// Follows `--at` or `--backup`, or else takes the latest moment in the destination.
    pub(super) async fn open(store: Store, matches: &ArgMatches) -> Result<Source> {
        let at_ms = matches.get_one::<u64>("at");
        let origin = if let Some(at_ms) = at_ms
            && let Some(archive) = Overview::find(&store).await?
        {
            Origin::Archive(archive.restore_point(&store, *at_ms).await?)
        } else {
            let contents = Contents::select(&store, matches).await?;
            ensure!(
                at_ms.is_none(),
                "--at needs the archive of `weir backup start`, and {} has only backups: choose one with --backup",
                store.location()
            );
            latest(&store, contents).await?
        };
        let (at_ms, cluster_id, catalog) = match &origin {
            Origin::Backup(_, manifest) => {
                (manifest.at_ms, Some(manifest.cluster_id.clone()), manifest.catalog.clone())
            }
            Origin::Archive(point) => (point.at_ms, store.owner().await?, point.catalog(&store).await?),
        };
        let settings = match &origin {
            Origin::Backup(backup, _) => backup.settings(&store).await?,
            Origin::Archive(point) => point.settings(&store).await?,
        };
        let patterns = matches.get_many("keys").into_iter().flatten().cloned().collect();
        let database = matches.get_one("database").copied().and_then(Database::new);
        Ok(Source { store, origin, patterns, database, cache: None, at_ms, cluster_id, catalog, settings })
    }

    /// The ID of the backup, or `None` for the archive.
    pub(super) fn backup_id(&self) -> Option<&str> {
        match &self.origin {
            Origin::Backup(backup, _) => Some(&backup.id),
            Origin::Archive(_) => None,
        }
    }

    /// Whether `--keys` or `--database` selects a part.
    pub(super) fn is_partial(&self) -> bool {
        !self.patterns.is_empty() || self.database.is_some()
    }

    /// Passes the selected keys to `visit`, with the time that their deadlines go by. Checks all of the source,
    /// whatever is selected.
    pub(super) async fn read(
        &mut self,
        meter: Throughput,
        mut visit: impl AsyncFnMut(Fragment, u64) -> Result<()>,
    ) -> Result<()> {
        let meter = RefCell::new(meter);
        let wanted = |fragment: &Fragment| {
            let matches = |pattern: &String| fits_key(pattern.as_bytes(), &fragment.key);
            self.database.is_none_or(|only| only == fragment.database())
                && (self.patterns.is_empty() || self.patterns.iter().any(matches))
        };
        let (mut cache, mut weight) = (Some(Vec::new()), 0);
        let mut select = async |fragments: Vec<Fragment>, time_ms: u64| -> Result<()> {
            for fragment in fragments {
                let (bytes, selected) = (fragment.weight(), wanted(&fragment));
                meter.borrow_mut().advance(bytes as u64, u64::from(selected && starts_key(&fragment)));
                if selected {
                    weight += bytes;
                    cache.take_if(|_| weight > CACHE_WEIGHT_MAX);
                    cache.iter_mut().for_each(|cache| cache.push((fragment.clone(), time_ms)));
                    visit(fragment, time_ms).await?;
                }
            }
            Ok(())
        };
        match (self.cache.take(), &self.origin) {
            (Some(cached), _) => {
                for (fragment, time_ms) in cached {
                    select(vec![fragment], time_ms).await?;
                }
            }
            (None, Origin::Backup(backup, manifest)) => {
                backup.read(&self.store, manifest, async |chunk| select(chunk, manifest.at_ms).await).await?;
            }
            (None, Origin::Archive(point)) => {
                point.read(&self.store, |bytes| meter.borrow_mut().advance(bytes, 0), select).await?;
            }
        }
        self.cache = cache;
        Ok(())
    }
}

/// Never falls back to an earlier moment because the latest is unusable: the operator has to choose that.
async fn latest(store: &Store, mut contents: Contents<Overview>) -> Result<Origin> {
    let archived_ms = contents.archive.as_ref().and_then(|archive| Some(archive.windows().last()?.until_ms));
    let newest =
        contents.backups.pop().filter(|backup| archived_ms.is_none_or(|ms| backup.is_later_than(ms)));
    let Some(backup) = newest else {
        let archive = contents.archive.context("there is no backup and no archive")?;
        let point = archive.restore_point(store, archived_ms.unwrap_or(0)).await?;
        if let Some(hole) = archive.holes_after(point.at_ms).first() {
            bail!(
                "{hole}. The archive can be restored until {}: pass that time with --at",
                time::format(point.at_ms)
            );
        }
        return Ok(Origin::Archive(point));
    };
    match backup.manifest(store).await {
        Ok(manifest) => Ok(Origin::Backup(backup, manifest)),
        Err(fault @ Error::Bad { .. }) if !contents.backups.is_empty() || archived_ms.is_some() => {
            Err(anyhow!("{fault}. {ALTERNATIVES}"))
        }
        Err(error) => Err(error.into()),
    }
}
