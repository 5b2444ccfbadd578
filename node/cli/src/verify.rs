//! `weir verify`.

use crate::progress::Meter;
use crate::session::Session;
use crate::table::Table;
use crate::terminal::{CheckFailed, print, print_json, printable};
use crate::{endpoint, flags};
use anyhow::Context;
use clap::{ArgMatches, Command};
use std::time::Duration;
use weir_admin::Verdict;

const HELP: &str = "Examples:
  weir verify
  weir verify --json --timeout 10m

Every replica hashes its data while it keeps serving. Stream entries on disk count by their
stored hashes; the background scrub reads the files. Exits with 0 only if all replicas
of all shards were compared and are identical.";

pub(crate) fn command() -> Command {
    Command::new("verify")
        .about("Compare the checksums of all replicas now")
        .args([flags::timeout(), flags::json(), flags::yes().hide(true)])
        .args(endpoint::flags())
        .after_help(HELP)
}

pub(crate) async fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let mut session = Session::new(matches)?;
    let compare = async {
        session.status().await?;
        let mut meter = Meter::new(0);
        meter.say("computing checksums");
        session.attempt::<Vec<Verdict>>(&["WEIR", "VERIFY"], Duration::MAX).await
    };
    let verdicts = flags::within_timeout(matches, compare).await.context("timed out: raise --timeout")??;
    let failure = if verdicts.iter().any(|verdict| verdict.alarm.is_some()) {
        Some("replicas differ")
    } else {
        (!verdicts.iter().all(is_complete)).then_some("some replicas were not compared: see `weir status`")
    };
    match matches.get_flag("json") {
        true => print_json(&serde_json::json!({ "verified": failure.is_none(), "shards": verdicts }))?,
        false => print(&describe(&verdicts))?,
    }
    failure.map_or(Ok(()), |failure| Err(CheckFailed(failure).into()))
}

fn is_complete(verdict: &Verdict) -> bool {
    verdict.error.is_none() && verdict.skipped.is_empty()
}

fn describe(verdicts: &[Verdict]) -> String {
    let mut table = Table::new(&["SHARD", ">INDEX", "COMPARED", "RESULT"]);
    for verdict in verdicts {
        let result = match (&verdict.alarm, &verdict.error) {
            (Some(alarm), _) => format!("MISMATCH on {}", alarm.nodes.join(", ")),
            (None, Some(error)) => error.clone(),
            (None, None) if verdict.skipped.is_empty() => "identical".to_owned(),
            (None, None) => format!("no checksum from {}", verdict.skipped.join(", ")),
        };
        table.row([
            verdict.shard.to_string(),
            verdict.index.to_string(),
            verdict.compared.join(", "),
            result,
        ]);
    }
    let alarms = verdicts.iter().filter_map(|verdict| verdict.alarm.as_ref());
    alarms.fold(table.to_string(), |text, alarm| format!("{text}\n\n{}", printable(alarm.message.as_bytes())))
}
