//! `weir start`: one node of a cluster.

use super::hints::hints;
use super::process::{asked_to_stop, first_end, run_to_end, stop, worker_threads, world};
use crate::cli::input::sources;
use crate::cli::open_files;
use crate::cli::output::{announce, report, start_logging};
use crate::cli::signals::Signals;
use clap::ArgMatches;
use std::time::Duration;
use weir_cluster::Error;
use weir_config::Config;
use weir_config::address::authority;
use weir_env::hooks::Hooks;
use weir_server::handlers::info::info;
use weir_server::runtime::{RunningNode, start_node};

/// Limits the rate of restarts if a failure keeps coming back.
const RESTART_PAUSE: Duration = Duration::from_millis(500);

pub(crate) fn run(matches: &ArgMatches, hooks: &Hooks) -> anyhow::Result<()> {
    let mut config = load_config(matches)?;
    config.check_node()?;
    start_logging(&config)?;
    config.descriptors_max = open_files::raise_limit();
    run_to_end(worker_threads(&config, 1), serve(&config, hooks)).or_else(|error| {
        let Some(Error::Removed(message)) = error.downcast_ref() else { return Err(error) };
        report(message);
        Ok(())
    })
}

fn load_config(matches: &ArgMatches) -> anyhow::Result<Config> {
    let mut sources = sources(matches)?;
    let config = Config::load(&sources)?;
    let Some(name) = matches.get_one::<String>("default-name").filter(|_| config.name.is_empty()) else {
        return Ok(config);
    };
    // Other settings depend on the name.
    sources.flags.insert("name".to_owned(), name.clone());
    Ok(Config::load(&sources)?)
}

async fn serve(config: &Config, hooks: &Hooks) -> anyhow::Result<()> {
    let config = &Config { stream_cache_bytes: hooks.stream_cache_bytes(), ..config.clone() };
    let (mut signals, env) = (Signals::new()?, world(hooks));
    loop {
        let running = tokio::select! {
            started = start_node(env.clone(), config.clone()) => started?,
            () = signals.wait(&[]) => return Ok(()),
        };
        warn_of_risks(&running);
        let nodes = [&running];
        let ready = async {
            running.ready().await;
            announce(&format!("{}\n{}", ready_line(&running), hints(&running)));
            weir_server::admin::record_history(running.node()).await;
            std::future::pending().await
        };
        let failure = tokio::select! {
            never = ready => never,
            why = first_end(&nodes) => Some(why),
            () = signals.wait(&nodes) => None,
            () = asked_to_stop(&nodes) => None,
        };
        let Some(why) = failure else {
            stop(&nodes).await?;
            return Ok(running.check_fence()?);
        };
        if !running.wants_repair() {
            running.check_fence()?;
            anyhow::bail!(why);
        }
        tracing::warn!(cause = why, "--replace is set: restarting this node to repair it");
        running.try_release().await?;
        tokio::time::sleep(RESTART_PAUSE).await;
    }
}

/// Logs the findings of `weir doctor` that this node can see alone.
fn warn_of_risks(running: &RunningNode) {
    let node = running.node();
    let (info, replication) = (info(node, &[], false), node.topology.map().replication());
    for (code, message) in weir_cli::startup_warnings(&node.config, &info, replication) {
        tracing::warn!(code, "{message}");
    }
}

/// Scripts read this line, so its words and their order are fixed.
fn ready_line(running: &RunningNode) -> String {
    let node = running.node();
    let map = node.topology.map();
    let members: Vec<_> =
        map.nodes.iter().map(|n| format!("{}={}", n.name, authority(&n.peer_host, n.port))).collect();
    format!(
        "ready {} serves clients on port {}, its cluster is {}",
        node.config.name,
        node.config.port,
        members.join(",")
    )
}
