//! The argument that names a destination, and what the destination holds.

use crate::terminal::printable;
use anyhow::{Context, Result, ensure};
use clap::{Arg, ArgMatches};
use weir_backup::archive::Inventory;
use weir_backup::backup::{self, Backup};
use weir_backup::{Location, Store};
use weir_env::Env;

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
    Ok(Store::open(&Env::system(), &location).await?)
}

pub(super) struct Contents {
    /// Oldest first.
    pub(super) backups: Vec<Backup>,
    pub(super) archive: Option<Inventory>,
}

impl Contents {
    pub(super) async fn list(store: &Store) -> Result<Contents> {
        let backups = backup::list(store).await?;
        let archive = Some(Inventory::load(store).await?).filter(|archive| !archive.objects.is_empty());
        Ok(Contents { backups, archive })
    }

    /// Fails if the destination is empty. With `--backup`, keeps only that backup.
    pub(super) async fn select(store: &Store, matches: &ArgMatches) -> Result<Contents> {
        let location = store.location();
        let Some(id) = matches.get_one::<String>("backup") else {
            let all = Contents::list(store).await?;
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
