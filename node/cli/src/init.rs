//! `weir init`.

use crate::change::{finish, review};
use crate::progress::Meter;
use crate::session::{POLL, Session};
use crate::{endpoint, flags};
use anyhow::Context;
use clap::{ArgMatches, Command};
use weir_admin::{Plan, Status};
use weir_env::time::sleep;

const HELP: &str = "Examples:
  weir init --url redis://:secret@10.0.0.1:7001

Nodes started with --cluster and --replace never create a cluster on their own. Run this once,
when all of them are up. It changes nothing in a cluster that already exists.";

const INIT: &[&str] = &["WEIR", "INIT"];

pub(crate) fn command() -> Command {
    Command::new("init")
        .about("Create a cluster from nodes that were started with --replace")
        .args(flags::of_change())
        .args(endpoint::flags())
        .after_help(HELP)
}

pub(crate) async fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let mut session = Session::new(matches)?;
    let plan = review(&mut session, INIT, matches).await?;
    if matches.get_flag("dry-run") {
        return finish(&plan, None, matches);
    }
    if plan.changes {
        session.request::<Plan>(INIT).await?;
    }
    if matches.get_flag("no-wait") {
        return finish(&plan, None, matches);
    }
    let served = flags::within_timeout(matches, until_serving(&mut session, plan.changes)).await;
    let status =
        served.context("timed out before the cluster served: see `weir status` and the nodes' logs")??;
    finish(&plan, Some(&format!("cluster {} is serving", status.cluster_id)), matches)
}

/// A new cluster must be complete, while an existing one may have a node down.
async fn until_serving(session: &mut Session, new: bool) -> anyhow::Result<Status> {
    let mut meter = Meter::new(0);
    loop {
        match session.status().await {
            Ok(status) if status.healthy || !new && status.is_available() => return Ok(status),
            Ok(status) => match status.nodes.iter().find(|node| !node.up) {
                Some(node) => meter
                    .say(&format!("waiting for {} to start; if it is running, see `weir status`", node.name)),
                None => meter.say("waiting for the shards to elect leaders"),
            },
            Err(failure) if failure.is_transient() => {
                meter.say("waiting for the node to become a member; its log says what is missing")
            }
            Err(failure) => return Err(failure.into()),
        }
        sleep(POLL).await;
    }
}
