//! The syntax of `weir node`, `weir rebalance`, `weir slots` and `weir upgrade`.

use crate::flags::InvalidValue;
use crate::{endpoint, flags, resharding};
use clap::{Arg, ArgAction, ArgMatches, Command, value_parser};
use weir_admin::{Operation, Status};

const NODE_HELP: &str =
    "To add a node, run `weir start --join HOST:PORT` on it, then `weir rebalance --shards auto`.
To replace a dead node, run `weir start --replace` with its name and an empty --dir.";

const DRAIN_HELP: &str = "Examples:
  weir node drain n2 --dry-run   # show where its replicas would go
  weir node drain n2

The node stays a member. A restart needs no drain: see SAFE TO STOP in `weir status`.";

const UNDRAIN_HELP: &str = "Examples:
  weir node undrain n2 && weir rebalance";

const NO_LEAD_HELP: &str = "Examples:
  weir node no-lead n2   # before maintenance, or for a node that is far away
  weir node lead n2      # reverse it

The node hands over the shards that it leads. It keeps its replicas and its vote, and
still leads a shard if no other replica can. This lasts through restarts.";

const LEAD_HELP: &str = "Examples:
  weir node lead n2";

const REMOVE_HELP: &str = "Examples:
  weir node remove n2
  weir node remove n2 --url redis://:secret@10.0.0.1:7001 --yes --json

The node exits once it is removed, and its data directory cannot be used again.
The work continues if this command is interrupted. Run it again to follow the progress.";

const REBALANCE_HELP: &str = "Examples:
  weir rebalance --shards auto  # use the room of new nodes
  weir rebalance --dry-run      # show what would move
  weir rebalance                # move only replicas and leaders
  weir rebalance --replicas 5   # tolerate two failed nodes
  weir rebalance --shards 6 --rate 50mb   # add or remove shards, and balance their data
  weir rebalance --cancel       # stop moving slots

The work continues if this command is interrupted. Run it again to follow the progress.";

const MOVE_HELP: &str = "Examples:
  weir slots move --key orders --to new     # give a hot stream a shard of its own
  weir slots move --database 1 --to 2
  weir slots move 0-99,200 --to 2 --dry-run
  weir slots move 5000-5460 --to 1 --rate 20mb

The work continues if this command is interrupted. Run it again to follow the progress,
or stop it with `weir rebalance --cancel`.";

const FINALIZE_HELP: &str = "Examples:
  weir upgrade finalize
  weir upgrade finalize --without n3   # n3 is lost and will be replaced or removed

Run this once every node has the new binary. Afterwards no node can return to the old one.";

pub(crate) fn node() -> Command {
    let name = Arg::new("name").value_name("NAME").required(true).value_parser(node_name).help("Node name");
    let subcommands = [
        change("drain", "Move all replicas off a node", DRAIN_HELP),
        change("undrain", "Let a drained node hold replicas again, or cancel its removal", UNDRAIN_HELP),
        change("no-lead", "Move leadership off a node, which keeps its replicas", NO_LEAD_HELP),
        change("lead", "Let a node lead again after no-lead", LEAD_HELP),
        change("remove", "Drain a node, dead or alive, and remove it from the cluster", REMOVE_HELP).arg(
            flags::switch("if-exists", "Succeed if the cluster is healthy and has no such node")
                .display_order(0),
        ),
    ];
    container("node", "Drain or remove a node, or move leadership off it")
        .subcommands(subcommands.map(|command| command.arg(&name)))
        .after_help(NODE_HELP)
}

pub(crate) fn rebalance() -> Command {
    let replicas = flags::option("replicas", "N", "Also change the number of replicas per shard");
    change("rebalance", "Spread replicas and leaders evenly, or change the number of shards", REBALANCE_HELP)
        .arg(replicas.value_parser(value_parser!(u32)).display_order(0))
        .args(resharding::rebalance_flags())
}

pub(crate) fn slots() -> Command {
    let command = change("move", "Move slots to another shard", MOVE_HELP);
    container("slots", "Move slots between shards").subcommand(resharding::with_move_arguments(command))
}

pub(crate) fn upgrade() -> Command {
    let without = flags::option("without", "NAME", "Leave this dead node behind; may be repeated");
    let finalize =
        change("finalize", "Raise the cluster's format level to enable new features", FINALIZE_HELP)
            .arg(without.action(ArgAction::Append).value_parser(node_name).display_order(0));
    container("upgrade", "Finish a rolling upgrade").subcommand(finalize)
}

fn container(name: &'static str, about: &'static str) -> Command {
    Command::new(name).about(about).subcommand_required(true).arg_required_else_help(true)
}

fn change(name: &'static str, about: &'static str, help: &'static str) -> Command {
    Command::new(name).about(about).args(flags::of_change()).args(endpoint::flags()).after_help(help)
}

/// Rejects a misplaced URL, whose password the server would repeat in its error.
fn node_name(text: &str) -> Result<String, InvalidValue> {
    if text.is_empty() || text.contains("://") {
        return Err(InvalidValue::NodeName);
    }
    Ok(text.to_owned())
}

/// The operation of the innermost subcommand, for a cluster with this `status`.
pub(crate) fn parse(subcommand: &str, matches: &ArgMatches, status: &Status) -> anyhow::Result<Operation> {
    let name = || matches.get_one::<String>("name").cloned().unwrap_or_default();
    Ok(match subcommand {
        "drain" => Operation::Drain(name()),
        "undrain" => Operation::Undrain(name()),
        "no-lead" => Operation::NoLead(name()),
        "lead" => Operation::Lead(name()),
        "remove" => Operation::Remove(name()),
        "rebalance" => resharding::parse_rebalance(matches, status),
        "move" => resharding::parse_move(matches),
        "finalize" => Operation::Finalize {
            without: matches.get_many::<String>("without").unwrap_or_default().cloned().collect(),
        },
        other => anyhow::bail!("unknown command {other}: see `weir --help`"),
    })
}
