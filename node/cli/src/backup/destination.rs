//! The argument that names a destination, and what the destination holds.

use crate::terminal::{note, printable};
use anyhow::{Context, Result, ensure};
use clap::{Arg, ArgMatches};
use weir_backup::archive::{Inventory, Overview};
use weir_backup::backup::{self, Backup};
use weir_backup::{Error, Location, Store};
use weir_env::Env;

/// Printed before data is copied to or from a destination.
pub(super) const LEFT_OUT: &str = "Not included: the settings of single nodes, and cached scripts.";

pub(super) fn argument(name: &'static str) -> Arg {
    Arg::new("destination")
        .value_name(name)
        .required(true)
        .help("A folder, file:///PATH or s3://BUCKET/PREFIX")
}

pub(super) fn location(matches: &ArgMatches) -> Result<Location> {
    Ok(Location::parse(matches.get_one::<String>("destination").context("a destination is required")?)?)
}

pub(super) async fn open(matches: &ArgMatches) -> Result<Store> {
    let location = location(matches)?;
    ensure!(
        !matches!(&location, Location::Folder(path) if path.is_file()),
        "{location} is a file: pass the folder of a backup, or load an RDB file with `weir import`"
    );
    Ok(Store::open(&Env::system(), &location).await?.patient(note))
}

/// A way to open an archive: by its index, or by a listing of all objects.
pub(super) trait Archive: Sized {
    /// `None` if the destination has no archive.
    async fn find(store: &Store) -> Result<Option<Self>, Error>;
}

impl Archive for Overview {
    async fn find(store: &Store) -> Result<Option<Self>, Error> {
        Ok(Some(Box::pin(Overview::load(store)).await?).filter(|archive| archive.size().0 > 0))
    }
}

impl Archive for Inventory {
    async fn find(store: &Store) -> Result<Option<Self>, Error> {
        Ok(Some(Inventory::load(store).await?).filter(|archive| !archive.objects.is_empty()))
    }
}

pub(super) struct Contents<A> {
    /// Oldest first.
    pub(super) backups: Vec<Backup>,
    pub(super) archive: Option<A>,
}

impl<A: Archive> Contents<A> {
    pub(super) async fn list(store: &Store) -> Result<Self> {
        let archive = A::find(store).await?;
        let backups =
            if archive.is_some() { backup::list_nested(store).await? } else { backup::list(store).await? };
        Ok(Contents { backups, archive })
    }

    /// Fails if the destination is empty. With `--backup`, keeps only that backup.
    pub(super) async fn select(store: &Store, matches: &ArgMatches) -> Result<Self> {
        let location = store.location();
        let Some(id) = matches.get_one::<String>("backup") else {
            let all = Self::list(store).await?;
            ensure!(
                !all.backups.is_empty() || all.archive.is_some(),
                "{location} has no backup and no archive"
            );
            return Ok(all);
        };
        let backups: Vec<_> =
            backup::list(store).await?.into_iter().filter(|backup| backup.id == *id).collect();
        ensure!(
            !backups.is_empty(),
            "{location} has no backup {}: see `weir backup list`",
            printable(id.as_bytes())
        );
        Ok(Contents { backups, archive: None })
    }
}

/// `1 key` or `1,000 keys`.
pub(super) fn count(number: u64, noun: &str) -> String {
    format!("{} {noun}{}", indicatif::HumanCount(number), if number == 1 { "" } else { "s" })
}
