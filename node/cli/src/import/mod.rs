//! `weir import`.

mod append_only;
mod databases;
mod file;
mod functions;
mod live;
mod plan;
mod report;
mod streams;

use crate::flags::{self, option, switch};
use crate::terminal::printable;
use crate::transfer::{Aspect, Target};
use crate::{endpoint, terminal};
use anyhow::Result;
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use databases::{DatabaseMap, Mapping};
use file::Files;
use live::{Live, WeirSource};
use std::path::PathBuf;
use streams::Strictness;

const HELP: &str = "Examples:
  weir import dump.rdb --dry-run
  weir import dump.rdb
  weir import dump.rdb --verify
  weir import primary-1.rdb primary-2.rdb primary-3.rdb
  weir import dump.rdb --map-db 0=1
  weir import dump.rdb --database 2 --skip-unsupported
  weir import redis://old.example:6379 --dry-run
  weir import redis://old.example:6379 --follow
  REDISCLI_AUTH=secret weir import rediss://app@managed.example:6380

Each database keeps its number, unless --map-db or --database says otherwise.
The whole source is checked before anything changes. An interrupted import can be run again.";

/// What the operator asked for, whatever the source.
pub(crate) struct Request {
    pub(crate) dry_run: bool,
    pub(crate) replace: bool,
    pub(crate) verify: bool,
    pub(crate) skip_unsupported: bool,
    pub(crate) no_functions: bool,
    pub(crate) databases: DatabaseMap,
    pub(crate) json: bool,
    pub(crate) follow: bool,
    /// What comparisons leave out.
    pub(crate) ignored: &'static [Aspect],
    pub(crate) strictness: Strictness,
}

impl Request {
    fn follows(&self) -> bool {
        self.follow && !self.dry_run
    }
}

enum Source {
    Files(Files),
    Live(Live),
    Weir(WeirSource),
}

pub(crate) fn command() -> Command {
    let sources = Arg::new("source")
        .value_name("SOURCE")
        .help(
            "A running Redis, Valkey or Weir as redis[s]://USER:PASSWORD@HOST:PORT (any node of a cluster),\n\
             or an RDB file (for a cluster, one file per primary)",
        )
        .value_parser(value_parser!(PathBuf))
        .num_args(1..)
        .required(true);
    Command::new("import")
        .about("Copy the data of Redis, Valkey or another Weir into the cluster")
        .args([
            sources,
            switch("dry-run", "Show what would be imported and what cannot be, and change nothing"),
            switch("verify", "Only compare the source with the cluster; exit with 1 if they differ")
                .conflicts_with_all(["dry-run", "replace"]),
            switch("replace", "Overwrite keys and function libraries that exist with other contents"),
            switch("skip-unsupported", "Leave behind the keys that cannot be imported, instead of refusing"),
            switch("no-functions", "Leave behind the function libraries"),
            option("database", "N", "Import only this database, into database 0 unless --map-db names it")
                .value_parser(value_parser!(u64)),
            option(
                "map-db",
                "FROM=TO",
                "Import the source's database FROM into database TO; may be repeated",
            )
            .value_parser(databases::parse_mapping)
            .action(ArgAction::Append),
            flags::json(),
            flags::yes().hide(true),
        ])
        .args(live::args())
        .args(endpoint::flags())
        .after_help(HELP)
}

pub(crate) async fn run(matches: &ArgMatches) -> Result<()> {
    let sources: Vec<&PathBuf> = matches.get_many("source").into_iter().flatten().collect();
    let mappings: Vec<Mapping> = matches.get_many("map-db").into_iter().flatten().copied().collect();
    let only = live::selected_database(&sources, matches.get_one("database").copied())?;
    let mut request = Request {
        dry_run: matches.get_flag("dry-run"),
        replace: matches.get_flag("replace"),
        verify: matches.get_flag("verify"),
        skip_unsupported: matches.get_flag("skip-unsupported"),
        no_functions: matches.get_flag("no-functions"),
        databases: DatabaseMap::new(only, &mappings)?,
        json: matches.get_flag("json"),
        follow: matches.get_flag("follow"),
        ignored: Aspect::VOLATILE,
        strictness: Strictness::Digest,
    };
    let source = match live::connect(&sources, matches, &mut request).await? {
        Some(source) => source,
        None => Source::Files(Files::open(&sources)?),
    };
    let target = Target::connect(matches).await;
    if let Ok(target) = &target {
        request.databases.limit_to(target.level(), &mappings)?;
    }
    // A download starts only when the cluster is known to be there.
    let fetch = async || match source {
        Source::Live(live) => live.download(&request).await,
        Source::Weir(weir) => Ok((weir.download().await?, None)),
        Source::Files(files) => Ok((files, None)),
    };
    match target {
        Ok(target) => {
            let import = async {
                if !request.dry_run && !request.verify {
                    target.ensure_primary().await?;
                }
                let (files, replication) = fetch().await?;
                plan::run(&request, files, replication, &target).await
            };
            target.guard(Box::pin(import)).await
        }
        // A file can be assessed before there is a cluster.
        Err(error) if request.dry_run && !endpoint::is_given(matches) => {
            let error = printable(error.to_string().as_bytes());
            terminal::note(&format!("not checking for conflicts with existing keys: {error}"));
            plan::assess(&request, &fetch().await?.0).await
        }
        Err(error) => Err(error),
    }
}
