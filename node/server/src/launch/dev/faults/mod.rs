//! `weir dev --faults`: injects the faults of production into the traffic of a local cluster. See `docs/testing.md`.
//!
//! The nodes run unchanged. Only the binary has this module, and only `weir dev` calls it. Each module uses those below it:
//!
//! | Module | Responsibility |
//! |---|---|
//! | [`report`] | the summary at the end |
//! | [`relay`] | one client's connection, on which the faults strike |
//! | [`injector`] | starting and recording the faults |
//! | [`ledger`] | the timeline, and the writes that lost their reply |
//! | [`jobs`] | the unfinished and dead jobs |
//! | [`cluster`] | the nodes, and crashing and freezing them |
//! | [`schedule`] | which command meets which fault |
//! | [`requests`] | what a client's commands mean |
//! | [`ports`], [`freezer`] | the parts of a node's `Env` that are replaced |

mod cluster;
mod freezer;
mod injector;
mod jobs;
mod ledger;
mod ports;
mod relay;
mod report;
mod requests;
mod schedule;

use super::session::Session;
use crate::cli::input::FAULT_SEED;
use crate::cli::signals::Signals;
use clap::ArgMatches;
use cluster::{Cluster, End};
use injector::Injector;
use ledger::Ledger;
use ports::{Accepted, Ports};
use relay::Relay;
use schedule::Schedule;
use std::process::ExitCode;
use std::sync::Arc;
use tokio::sync::mpsc;
use weir_config::Config;
use weir_env::Env;
use weir_env::hooks::Hooks;

/// A seed that was not given is below this, so that it is easy to type.
const RANDOM_SEEDS: u64 = 1_000_000;

#[derive(Clone, Copy)]
pub(super) struct Options {
    seed: u64,
    json: bool,
}

impl Options {
    /// `None` without `--faults`.
    pub(super) fn of(matches: &ArgMatches) -> anyhow::Result<Option<Options>> {
        if !matches.get_flag("faults") {
            return Ok(None);
        }
        let variable = std::env::var(FAULT_SEED).ok().filter(|text| !text.is_empty());
        let seed = match (matches.get_one("seed"), variable) {
            (Some(seed), _) => *seed,
            (None, Some(text)) => {
                text.parse().map_err(|_| anyhow::anyhow!("{FAULT_SEED} is not a seed: set it to a number"))?
            }
            (None, None) => Env::system().rng.u64() % RANDOM_SEEDS,
        };
        Ok(Some(Options { seed, json: matches.get_flag("json") }))
    }
}

/// Refuses the settings with which faults cannot be injected.
pub(super) fn check(config: &Config, nodes: u16) -> anyhow::Result<()> {
    anyhow::ensure!(nodes >= 3, "--faults needs at least three nodes for a failover: leave out --nodes");
    anyhow::ensure!(
        config.tls_port == 0 && config.tls_replica_port == 0 && !config.plain_port_tls,
        "--faults cannot read encrypted traffic: leave out tls-port, tls-replica-port and plain-port-tls"
    );
    anyhow::ensure!(config.peer_port == 0, "--faults needs the default peer ports: leave out peer-port");
    Ok(())
}

/// Returns the exit code and, if the cluster has started, the text of the report.
pub(super) async fn run(
    options: Options,
    configs: Vec<Config>,
    hooks: &Hooks,
    session: &Session,
    signals: &mut Signals,
) -> anyhow::Result<(ExitCode, Option<String>)> {
    let (ports, accepted) = Ports::new();
    let (cluster, mut ends) = Cluster::new(configs, hooks.clone(), ports);
    tokio::select! {
        started = cluster.start() => started?,
        () = signals.wait(&[]) => return Ok((session.interrupted(), None)),
    }
    let ledger = Ledger::new(!session.has_command() && !options.json);
    let injector = Arc::new(Injector::new(cluster.clone(), Schedule::new(options.seed), ledger));
    let result = {
        let first_nodes = cluster.nodes();
        let first_nodes: Vec<_> = first_nodes.iter().map(|node| &**node).collect();
        tokio::select! {
            result = session.run(&first_nodes, Some(options.seed), signals) => result,
            () = relay_connections(accepted, &injector) => unreachable!("the ports stay open"),
            Some(end) = ends.recv() => match end {
                End::Shutdown => session.shut_down(),
                End::Failed(error) => return Err(error),
            },
        }
    };
    cluster.heal().await;
    let mut text = None;
    if result.is_ok() {
        let jobs = jobs::survey(&cluster, None).await;
        injector.ledger.lock().jobs.add(jobs);
        let report = report::Report::new(options.seed, &injector.ledger.lock());
        text = Some(if options.json {
            serde_json::to_string(&report)?
        } else {
            report.to_string().trim_end().to_owned()
        });
    }
    cluster.stop().await?;
    Ok((result?, text))
}

async fn relay_connections(mut accepted: mpsc::Receiver<Accepted>, injector: &Arc<Injector>) {
    let env = Env::system();
    while let Some(client) = accepted.recv().await {
        // A connection to a node that is down is closed.
        if let Some(server) = injector.cluster.connect(client.listener, client.peer) {
            injector.ledger.lock().note_connection();
            env.spawn
                .spawn("relay", Box::pin(Relay::new(injector.clone(), &server).run(client.stream, server)));
        }
    }
}
