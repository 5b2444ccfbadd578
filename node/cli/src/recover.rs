//! `weir recover`, which works on the data directories of stopped nodes.

use crate::flags;
use crate::table::Table;
use crate::terminal::{confirm, note, print, print_json, printable};
use anyhow::{Result, anyhow, ensure};
use clap::{ArgAction, ArgMatches, Command, value_parser};
use indicatif::{BinaryBytes, ProgressBar, ProgressFinish, ProgressStyle};
use std::collections::BTreeSet;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use weir_env::Env;
use weir_membership::recover::{Condition, Recovery, Report, State};

const HELP: &str = "Use this only when a majority of a shard or of the nodes is lost for good: it can lose acknowledged \
    writes. Otherwise, start a new node with --replace.\n\nStop all nodes first. The first --dir becomes a cluster of \
    one node, and keeps its old files in a subdirectory. Further directories are only read.";

pub(crate) fn command() -> Command {
    let dir =
        flags::option("dir", "DIR", "The survivor's data directory. Repeat it to use other nodes' data too");
    Command::new("recover")
        .about("Make a stopped node a new cluster after a lost majority")
        .after_help(HELP)
        .args([
            dir.required(true).action(ArgAction::Append).value_parser(value_parser!(PathBuf)),
            flags::switch("accept-lost-slots", "Continue although some shards have no complete copy"),
            flags::dry_run(),
            flags::yes().help("Confirm that all other nodes are stopped, without being asked"),
            flags::json(),
            // For scripts that pass it to every operator command.
            flags::option("url", "URL", "Ignored").hide(true),
        ])
}

pub(crate) async fn run(matches: &ArgMatches) -> Result<()> {
    let dirs: Vec<PathBuf> = matches.get_many("dir").into_iter().flatten().cloned().collect();
    let [json, dry_run, accept] = ["json", "dry-run", "accept-lost-slots"].map(|name| matches.get_flag(name));
    let (target, others) = dirs.split_first().expect("--dir is required");
    check_distinct(&dirs)?;
    check_user(target)?;
    let env = Env::system();
    let reading = |dir: &Path| note(&format!("Reading {}", escape(dir.display())));
    let recovery = Recovery::prepare(&env, target, others, &reading).await.map_err(|e| anyhow!(escape(e)))?;
    let planned = recovery.report();
    let plan = describe(planned, target);
    if json {
        note(&plan)
    } else {
        print(&plan)?
    }
    recovery.check_loss(accept)?;
    if dry_run {
        return if json { print_json(planned) } else { print("\nDry run: nothing was changed.") };
    }
    if planned.state != State::Unchanged {
        confirm(
            "\nAre all other nodes of the old cluster stopped, and will they stay stopped?",
            matches.get_flag("yes"),
        )?;
    }
    let style = ProgressStyle::with_template("{bar:40.cyan} {binary_bytes}/{binary_total_bytes} {elapsed}")?;
    let bar = ProgressBar::new(planned.bytes).with_style(style).with_finish(ProgressFinish::AndClear);
    if planned.state == State::Planned {
        note(&format!("Copying {}", BinaryBytes(planned.bytes)));
    }
    let report = recovery.run(accept, &move |bytes| bar.inc(bytes)).await.map_err(|e| anyhow!(escape(e)))?;
    if json {
        return print_json(&report);
    }
    let (node, cluster) = (escape(&report.node), escape(&report.cluster_id));
    print(&format!(
        "\n{node} is the only node of cluster {cluster}. Next:\n  1. Start {node} with its usual command line.\n  \
         2. Start each other node with an empty --dir and --join HOST:PORT.\n  3. Run `weir rebalance --replicas 3`."
    ))
}

fn check_distinct(dirs: &[PathBuf]) -> Result<()> {
    let mut seen = BTreeSet::new();
    for dir in dirs.iter().filter_map(|dir| dir.canonicalize().ok()) {
        ensure!(seen.insert(dir.clone()), "--dir {} is given twice", escape(dir.display()));
    }
    Ok(())
}

/// The new files are private to their creator, so a node that runs as another user could not open them.
fn check_user(dir: &Path) -> Result<()> {
    let Ok(owner) = dir.join("node.json").metadata().map(|file| file.uid()) else { return Ok(()) };
    ensure!(
        owner == rustix::process::geteuid().as_raw(),
        "the files in {} belong to user {owner}: run this command as that user, such as with `sudo -u '#{owner}'`",
        escape(dir.display())
    );
    Ok(())
}

fn describe(report: &Report, target: &Path) -> String {
    let (node, backup) = (escape(&report.node), escape(target.join(&report.backup).display()));
    let heading = match report.state {
        State::Unchanged => {
            return format!(
                "{node} is already recovered, so nothing changes. To recover again with other directories, start from \
                 its old files in {backup}."
            );
        }
        State::Interrupted => format!("Finish the interrupted recovery of {node}, as it was planned then."),
        State::Planned | State::Recovered => format!("Make {node} a new cluster of one node."),
    };
    let mut table = Table::new(&[">SHARD", "SLOTS", "COPY", ">LAST INDEX", "FROM"]);
    for shard in &report.shards {
        let condition = match shard.condition {
            Condition::Complete => "complete",
            Condition::Partial => "PARTIAL: only an earlier state",
            Condition::Lost => "LOST: starts empty",
        };
        let last = shard.last_index.map(|index| index.to_string()).unwrap_or_default();
        let source = shard.source.clone().unwrap_or_default();
        table.row([shard.shard.to_string(), shard.slots_text(), condition.to_owned(), last, source]);
    }
    let mut lines = vec![
        format!("{heading}\n\n{}\n", table.to_string().trim_end()),
        format!("Users, scripts and functions come from {}.", escape(&report.metadata_source)),
        format!("The old files move to {backup}."),
    ];
    if !report.former_nodes.is_empty() {
        let names = escape(report.former_nodes.join(", "));
        lines.push(format!(
            "These nodes must stay stopped, or they could serve as a second cluster: {names}."
        ));
    }
    lines.extend(report.warnings.iter().map(|warning| format!("Warning: {}.", escape(warning))));
    lines.join("\n")
}

fn escape(text: impl ToString) -> String {
    printable(text.to_string().as_bytes())
}
