//! `weir dev`: a local cluster in one process.

mod faults;
mod session;

use super::process::{asked_to_stop, first_end, run_to_end, stop, worker_threads, world};
use crate::cli::input::sources;
use crate::cli::open_files;
use crate::cli::output::{report, start_logging};
use crate::cli::signals::Signals;
use clap::ArgMatches;
use session::Session;
use std::ffi::OsString;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;
use std::process::ExitCode;
use weir_config::Config;
use weir_config::address::{authority, local_host};
use weir_config::descriptors::{Budget, warn_if_short};
use weir_env::Env;
use weir_env::console::STDERR;
use weir_env::hooks::Hooks;
use weir_server::runtime::{RunningNode, start_node};

/// The first client port of a cluster for a command. Its peer and admin ports are then below the ephemeral ports.
const FREE_PORTS: Range<u16> = 2100..12_700;
const FREE_PORT_ATTEMPTS: usize = 100;

/// Each node preallocates three WAL segments. With the default size, a local cluster would take 600 MB before its first
/// write.
const DEV_SEGMENT_BYTES: u64 = 8 << 20;

pub(crate) fn run(matches: &ArgMatches, hooks: &Hooks) -> anyhow::Result<ExitCode> {
    let mut sources = sources(matches)?;
    let nodes = *matches.get_one::<u16>("nodes").unwrap_or(&3);
    let command: Vec<OsString> = matches.get_many("command").into_iter().flatten().cloned().collect();
    let faults = faults::Options::of(matches)?;
    if !command.is_empty() && !sources.sets("port") {
        sources.flags.insert("port".to_owned(), run_to_end(1, free_port(nodes))?.to_string());
    }
    if (!command.is_empty() || faults.is_some()) && !sources.sets("log") {
        sources.flags.insert("log".to_owned(), "error".to_owned());
    }
    let first = Config::load(&sources)?;
    if faults.is_some() {
        faults::check(&first, nodes)?;
    }
    let last = first.port.checked_add(nodes - 1).filter(|port| *port <= weir_config::PORT_MAX);
    anyhow::ensure!(
        last.is_some(),
        "--port {} is too high for {nodes} nodes: the highest client port is {}",
        first.port,
        weir_config::PORT_MAX
    );
    let temporary = match first.dir.as_os_str().is_empty() {
        true => Some(tempfile::Builder::new().prefix("weir-dev-").tempdir()?),
        false => None,
    };
    let dir = temporary.as_ref().map_or_else(|| first.dir.clone(), |t| t.path().to_owned());
    let names: Vec<(String, u16)> = (0..nodes).map(|i| (format!("n{}", i + 1), first.port + i)).collect();
    let host = local_host(&first.bind);
    let list: Vec<String> =
        names.iter().map(|(name, port)| format!("{name}={}", authority(&host, *port))).collect();
    let plain_port = sources.sets("plain-port").then_some(first.plain_port);
    // A host in the file or the environment is meant for a real node.
    sources.flags.entry("advertise".to_owned()).or_default();
    let descriptors_max = open_files::raise_limit().map(|free| free / usize::from(nodes));
    let mut configs = Vec::new();
    for (name, port) in &names {
        // These values are set as flags, so that they override the file and the environment.
        for (key, value) in [
            ("name", name.clone()),
            ("port", port.to_string()),
            ("dir", dir.join(name).display().to_string()),
            ("cluster", list.join(",")),
            ("join", String::new()),
            ("replace", "false".to_owned()),
            ("advertise-port", "0".to_owned()),
            ("advertise-plain-port", "0".to_owned()),
            ("advertise-sentinel-port", "0".to_owned()),
        ] {
            sources.flags.insert(key.to_owned(), value);
        }
        // The cluster needs only one plain port, which the first node opens.
        let at_first = plain_port.unwrap_or(first.port - 1);
        let here = if *port == first.port { at_first } else { 0 };
        sources.flags.insert("plain-port".to_owned(), here.to_string());
        for (key, base) in [
            ("tls-port", first.tls_port),
            ("admin-port", first.admin_port),
            ("peer-port", first.peer_port),
            ("sentinel-port", first.sentinel_port),
            ("replica-port", first.replica_port),
            ("tls-replica-port", first.tls_replica_port),
        ] {
            if base != 0 {
                let own = base.checked_add(port - first.port);
                let own = own.ok_or_else(|| {
                    anyhow::anyhow!("--{key} is too high for {nodes} nodes on consecutive ports")
                })?;
                sources.flags.insert(key.to_owned(), own.to_string());
            }
        }
        if !sources.sets("wal-segment-bytes") {
            sources.flags.insert("wal-segment-bytes".to_owned(), DEV_SEGMENT_BYTES.to_string());
        }
        configs.push(Config { descriptors_max, ..Config::load(&sources)? });
    }
    start_logging(&configs[0])?;
    fit_maxclients(&mut configs, sources.sets("maxclients"));
    let threads = worker_threads(&configs[0], configs.len());
    let ran = run_to_end(threads, async {
        if plain_port.is_none() {
            leave_out_taken_port(&mut configs[0]).await;
        }
        let session = Session::new(&configs, command, dir, temporary.is_some());
        let mut signals = Signals::new()?;
        tokio::select! {
            free = check_ports(&configs) => free?,
            () = signals.wait(&[]) => return Ok((session.interrupted(), None)),
        }
        match faults {
            Some(options) => faults::run(options, configs, hooks, &session, &mut signals).await,
            None => Ok((run_without_faults(configs, hooks, &session, &mut signals).await?, None)),
        }
    });
    if let Some(temporary) = temporary {
        let path = temporary.path().to_owned();
        if let Err(e) = temporary.close() {
            report(&format!("{} could not be removed: {e}", path.display()));
        }
    }
    let (code, fault_report) = ran?;
    if let Some(text) = fault_report {
        // Scripts read the report from the last line. A node may log until the process exits, and the command may have
        // left its last line unfinished.
        STDERR.write_last(&format!("\n{text}"));
    }
    Ok(code)
}

/// Lowers `maxclients` to each node's share of the open files, so that the nodes do not each warn of it. There is one
/// warning if the user chose the value, or if few connections are left.
fn fit_maxclients(configs: &mut [Config], is_chosen: bool) {
    const ENOUGH_CLIENTS: usize = 100;
    if is_chosen || Budget::of(&configs[0]).clients < ENOUGH_CLIENTS {
        warn_if_short(&configs[0]);
    }
    for config in configs {
        config.maxclients = config.maxclients.min(Budget::of(config).clients);
    }
}

/// Turns the plain port off if its default number is in use. The user did not ask for that port, so this is not an
/// error.
async fn leave_out_taken_port(first: &mut Config) {
    let ip = local_host(&first.bind).parse().unwrap_or_else(|_| Ipv4Addr::LOCALHOST.into());
    let address = SocketAddr::new(ip, first.plain_port);
    if first.plain_port != 0 && Env::system().net.bind(address).await.is_err() {
        tracing::warn!(
            port = first.plain_port,
            "the default plain port is in use; starting without one (set --plain-port)"
        );
        first.plain_port = 0;
    }
}

/// Returns a first client port for which all default ports of `nodes` nodes are free.
async fn free_port(nodes: u16) -> anyhow::Result<u16> {
    let env = Env::system();
    'attempts: for _ in 0..FREE_PORT_ATTEMPTS {
        let first = FREE_PORTS.start + (env.rng.u64() % FREE_PORTS.len() as u64) as u16;
        for port in (first - 1..first + nodes).flat_map(|port| [port, port + 10_000, port + 20_000]) {
            if env.net.bind((Ipv4Addr::LOCALHOST, port).into()).await.is_err() {
                continue 'attempts;
            }
        }
        return Ok(first);
    }
    anyhow::bail!("found no free ports on 127.0.0.1: choose one with --port")
}

/// Without this check, a node whose ports are free would take another cluster's nodes for its peers.
async fn check_ports(configs: &[Config]) -> anyhow::Result<()> {
    for config in configs {
        weir_server::net::check_ports(&Env::system(), config).await?;
    }
    Ok(())
}

async fn run_without_faults(
    configs: Vec<Config>,
    hooks: &Hooks,
    session: &Session,
    signals: &mut Signals,
) -> anyhow::Result<ExitCode> {
    let starting = configs.into_iter().map(|config| {
        start_node(world(hooks), Config { stream_cache_bytes: hooks.stream_cache_bytes(), ..config })
    });
    let running = tokio::select! {
        started = futures_util::future::try_join_all(starting) => started?,
        () = signals.wait(&[]) => return Ok(session.interrupted()),
    };
    let nodes: Vec<&RunningNode> = running.iter().collect();
    let record_history = async {
        for node in &nodes {
            node.ready().await;
        }
        futures_util::future::join_all(
            nodes.iter().map(|node| weir_server::admin::record_history(node.node())),
        )
        .await;
        std::future::pending().await
    };
    let result = tokio::select! {
        result = session.run(&nodes, None, signals) => result,
        ended = first_end(&nodes) => return Err(anyhow::Error::msg(ended)),
        () = asked_to_stop(&nodes) => session.shut_down(),
        never = record_history => never,
    };
    stop(&nodes).await?;
    result
}
