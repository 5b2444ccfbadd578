//! Imports from a running Redis, Valkey or Weir, a single server or a cluster.
//!
//! ```text
//! sync, scan or weir -> temporary file -> the two passes of a file import
//! feed -> spool -> replay -> parts -> rewrite -> follow -> ledger -> Loader::run   (--follow)
//! a broken stream -> resync
//! ```
#![expect(clippy::disallowed_types, reason = "the CLI keeps downloads in temporary files")]

mod entries_read;
mod feed;
mod follow;
mod ledger;
mod parts;
mod records;
mod replay;
mod resync;
mod rewrite;
mod scan;
mod server;
mod spool;
mod sync;
mod weir;

pub(super) use follow::Follower;
pub(super) use weir::WeirSource;

use super::file::{Download, Files, read_rdb};
use super::report::Report;
use super::streams::Strictness;
use super::{Request, Source};
use crate::endpoint::{Endpoint, TlsOptions};
use crate::flags::{option, switch};
use crate::terminal::note;
use crate::transfer::{Aspect, Throughput};
use crate::url::{Url, split_database};
use anyhow::{Result, anyhow, bail, ensure};
use clap::parser::ValueSource;
use clap::{Arg, ArgMatches, value_parser};
use feed::{Feed, Origin};
use futures_util::future::{select_ok, try_join_all};
use parking_lot::Mutex;
use replay::Replay;
use server::{PASSWORD, Primaries, Server};
use std::path::PathBuf;
use std::sync::Arc;
use tokio::sync::Notify;
use tokio::task::JoinSet;
use weir_stream::transfer::Following;

const DEFAULT_PORT: u16 = 6379;
/// Redis 6.2 keeps no stream counters, so they are estimated anew from each snapshot.
const IGNORED_FOR_REDIS_6: &[Aspect] = &[Aspect::Times, Aspect::Idempotence, Aspect::Counters];

/// A running source that has been reached.
#[derive(Clone)]
pub(super) struct Live {
    seed: Server,
    /// `None` for a single server.
    primaries: Option<Primaries>,
    scan: bool,
}

/// The replication streams of all primaries, from one full sync on.
pub(super) struct Replication {
    live: Live,
    replays: Vec<Replay>,
    arrivals: Arc<Notify>,
    /// The receivers and samplers. One ends only if it fails.
    tasks: JoinSet<Result<()>>,
    /// The first such failure, while the bytes that arrived before it are applied.
    failure: Option<anyhow::Error>,
}

impl Replication {
    /// Covers the databases that get keys from the snapshots in `report` or, if there are none, the default one.
    pub(super) fn following(&self, request: &Request, report: &Report) -> Following {
        let mut databases: Vec<_> = report.destinations().collect();
        if databases.is_empty() {
            databases.extend(request.databases.destination(request.databases.only().unwrap_or(0)));
        }
        databases.sort();
        // A replication ID is the same under every address of a server, and on its replicas.
        let source =
            self.replays.iter().filter_map(|replay| replay.feed.replication_id()).min().unwrap_or_default();
        Following { source, name: self.live.seed.address.clone(), databases }
    }
}

pub(super) fn args() -> Vec<Arg> {
    let file = |name, help| option(name, "FILE", help).value_parser(value_parser!(PathBuf));
    let flags = [
        switch("follow", "After the copy, apply the source's writes until Ctrl-C or SIGTERM cuts over")
            .conflicts_with_all(["verify", "scan"]),
        switch("scan", "Copy with SCAN and DUMP, which is otherwise the fallback if PSYNC is refused"),
        file("source-tls-ca-cert", "Use TLS, and trust this CA (PEM) instead of the system's"),
        file("source-tls-cert", "Client certificate (PEM)").requires("source-tls-key"),
        file("source-tls-key", "Private key of the client certificate (PEM)").requires("source-tls-cert"),
        option(
            "source-tls-server-name",
            "NAME",
            "Name to expect in the source's certificates, instead of its host",
        ),
        switch("source-tls-insecure", "Use TLS without verifying the source's certificates")
            .conflicts_with("source-tls-ca-cert"),
    ];
    flags.map(|flag| flag.help_heading("Running source")).into()
}

/// Returns `None` if the sources are files. Completes `request` from the server's version.
pub(super) async fn connect(
    sources: &[&PathBuf],
    matches: &ArgMatches,
    request: &mut Request,
) -> Result<Option<Source>> {
    let Some(text) = find_url(sources) else {
        let given =
            |flag: &Arg| matches.value_source(flag.get_id().as_str()) == Some(ValueSource::CommandLine);
        return match args().into_iter().find(given) {
            Some(flag) => Err(anyhow!("--{} needs a redis:// or rediss:// source", flag.get_id())),
            None => Ok(None),
        };
    };
    ensure!(sources.len() == 1, "pass one URL: the other primaries of a cluster are found through it");
    let (url, _) = parse_url(text)?;
    let tls = TlsOptions::from_flags(matches, "source-", url.tls)?;
    let password = url.password.or_else(|| std::env::var(PASSWORD).ok().filter(|text| !text.is_empty()));
    let endpoint = Endpoint { address: url.address, user: url.user, password, tls };
    let (seed, mut scan) = (Server::new(&endpoint)?, matches.get_flag("scan"));
    let info = seed.connect().await?.info("server").await?;
    ensure!(info.get("redis_mode").or_else(|| info.get("server_mode")) != Some("sentinel"), SENTINEL);
    if info.get("redis_version").is_some_and(|version| version.starts_with("6.")) {
        request.ignored = IGNORED_FOR_REDIS_6;
    }
    if let Some(version) = info.get("weir_version") {
        ensure!(
            !request.follow,
            "--follow needs replication, which Weir does not serve: stop the writers and omit --follow"
        );
        if !scan && let Some(source) = WeirSource::connect(&seed, endpoint, version).await? {
            request.strictness = Strictness::Exact;
            return Ok(Some(Source::Weir(source)));
        }
        note(&format!("warning: the source is copied with SCAN and DUMP. {}", scan::WEIR_OMISSION));
        scan = true;
    } else if request.verify {
        request.strictness = Strictness::Replica;
    }
    let primaries = seed.primaries().await?;
    if primaries.is_some() && info.get("weir_version").is_some() {
        note(
            "the client port of Weir has only database 0: to copy all databases, pass the source's plain port",
        );
    }
    Ok(Some(Source::Live(Live { primaries, seed, scan })))
}

impl Live {
    fn servers(&self) -> Vec<Server> {
        match &self.primaries {
            Some(primaries) => primaries.keys().map(|address| self.seed.at(address)).collect(),
            None => vec![self.seed.clone()],
        }
    }

    /// Finds the current primaries through any known node. Fails unless all of them can be copied now.
    async fn rediscover(&self) -> Result<Live> {
        let known = self.servers().into_iter().chain(self.primaries.is_some().then(|| self.seed.clone()));
        let ask =
            async |seed: Server| anyhow::Ok(Live { primaries: seed.primaries().await?, seed, scan: false });
        let (live, _) = select_ok(known.map(|seed| Box::pin(ask(seed)))).await?;
        for server in live.servers() {
            let persistence = server.connect().await?.info("persistence").await?;
            ensure!(
                persistence.get("loading") != Some("1"),
                "the source {} is loading its data",
                server.address
            );
            live.check_role(&server).await?;
        }
        Ok(live)
    }

    /// Copies every primary into a temporary file. For `--follow`, their streams are received from then on.
    pub(super) async fn download(self, request: &Request) -> Result<(Files, Option<Replication>)> {
        let servers = self.servers();
        let (tasks, arrivals) = (Mutex::new(JoinSet::new()), Arc::new(Notify::new()));
        let meter = Mutex::new(Throughput::new("downloading", None));
        let copies = servers.iter().map(|server| self.copy(server, request, &meter, &tasks, &arrivals));
        let (downloads, replays): (Vec<_>, Vec<_>) = try_join_all(copies).await?.into_iter().unzip();
        self.ensure_same_primaries().await?;
        let replication = request.follows().then(|| Replication {
            live: self,
            replays: replays.into_iter().flatten().collect(),
            arrivals,
            tasks: tasks.into_inner(),
            failure: None,
        });
        Ok((Files::downloaded(downloads)?, replication))
    }

    async fn copy(
        &self,
        server: &Server,
        request: &Request,
        meter: &Mutex<Throughput>,
        tasks: &Mutex<JoinSet<Result<()>>>,
        arrivals: &Arc<Notify>,
    ) -> Result<(Download, Option<Replay>)> {
        let name = server.address.clone();
        self.check_role(server).await?;
        if !self.scan {
            let feed = match request.follows() {
                true => {
                    let origin = Origin::of(server, self.primaries.as_ref()).await?;
                    Some(Feed::new(server.clone(), origin, arrivals.clone()))
                }
                false => None,
            };
            if let Some(feed) = &feed {
                tasks.lock().spawn(feed.clone().sample());
            }
            match sync::download(server, feed.is_some(), meter).await? {
                Ok(sync::Snapshot { file, position, wire }) => {
                    let selected = sync::selected_database(&file)?;
                    let replay = feed.map(|feed| {
                        tasks.lock().spawn(feed.clone().receive(wire, position));
                        Replay::new(feed, selected)
                    });
                    return Ok((Download { name, file, reader: read_rdb }, replay));
                }
                Err(refusal) if request.follow => {
                    bail!(
                        "--follow needs replication, but {refusal}; otherwise stop the writers and omit --follow"
                    )
                }
                Err(_) => note(&format!(
                    "{name} does not allow PSYNC, so it is copied with SCAN and DUMP, which may miss concurrent writes"
                )),
            }
        }
        let file = scan::download(server, &request.databases, !request.no_functions, meter).await?;
        Ok((Download { name, file, reader: records::read }, None))
    }

    async fn ensure_same_primaries(&self) -> Result<()> {
        ensure!(
            self.primaries.is_none() || self.seed.primaries().await? == self.primaries,
            "the source had a failover or moved slots during the import, so it has to be copied again"
        );
        Ok(())
    }

    async fn check_role(&self, server: &Server) -> Result<()> {
        let (mut wire, address) = (server.connect().await?, &server.address);
        if self.primaries.is_some() {
            // A key that moves between two snapshots would be in neither.
            let nodes: String = wire.call(&["CLUSTER", "NODES"]).await?;
            let moving = nodes.contains("->-") || nodes.contains("-<-");
            ensure!(!moving, "the source {address} is moving slots, and can be copied when it has finished");
        } else if wire.info("replication").await?.get("role") == Some("slave") {
            note(&format!("{address} is a replica, so it may lack its primary's latest writes"));
        }
        Ok(())
    }
}

const SENTINEL: &str =
    "the source is a Sentinel: pass the address of the primary, which SENTINEL MASTERS shows";

fn find_url<'a>(sources: &[&'a PathBuf]) -> Option<&'a str> {
    let is_url =
        |text: &&str| ["redis://", "rediss://"].iter().any(|scheme| text.to_lowercase().starts_with(scheme));
    sources.iter().find_map(|source| source.to_str().filter(is_url))
}

/// The only database to import, if the source's URL or `--database` names one.
pub(super) fn selected_database(sources: &[&PathBuf], by_flag: Option<u64>) -> Result<Option<u64>> {
    let by_url = find_url(sources).map(parse_url).transpose()?.and_then(|(_, database)| database);
    ensure!(
        by_url.zip(by_flag).is_none_or(|(by_url, by_flag)| by_url == by_flag),
        "the URL and --database name different databases"
    );
    Ok(by_url.or(by_flag))
}

/// Also returns the database that the path names.
fn parse_url(text: &str) -> Result<(Url, Option<u64>)> {
    let (text, database) = split_database(text);
    let url = Url::parse_with_port(text, DEFAULT_PORT).map_err(|why| {
        anyhow!("the source URL: {why}; the form is redis[s]://USER:PASSWORD@HOST:PORT/DATABASE")
    })?;
    Ok((url, database))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_url_has_the_port_of_redis_and_may_name_a_database() {
        for (text, address, database) in [
            ("redis://old", "old:6379", None),
            ("redis://:a/1@old:7/", "old:7", None),
            ("rediss://old/3", "old:6379", Some(3)),
        ] {
            let (url, parsed) = parse_url(text).unwrap();
            assert_eq!((&*url.address, parsed), (address, database));
        }
        assert!(parse_url("redis://old/first").is_err());
    }
}
