//! The steps of every change: show the plan, confirm, submit, follow.

use crate::flags::within_timeout;
use crate::operations;
use crate::progress::Meter;
use crate::resharding;
use crate::session::{POLL, Session};
use crate::table::Table;
use crate::terminal::{confirm, note, print, print_json, printable, unless_interrupted};
use anyhow::{Context, bail};
use clap::ArgMatches;
use indicatif::HumanBytes;
use serde::Serialize;
use std::time::Duration;
use weir_admin::{NodeChange, NodeState, Operation, Plan, Status, Step, group_name};
use weir_env::time::{Instant, sleep};

/// The command gives up when no node has replied for this long.
const SILENCE_MAX: Duration = Duration::from_secs(60);
/// How long a finished change waits for every running node to learn of it.
const PROPAGATION_MAX: Duration = Duration::from_secs(5);
const CONTINUES: &str = "The change continues in the cluster: see `weir status`, or run this command again";

/// The output of `--json`.
#[derive(Serialize)]
struct Outcome<'a> {
    #[serde(flatten)]
    plan: &'a Plan,
    dry_run: bool,
    done: bool,
}

pub(crate) async fn run(subcommand: &str, matches: &ArgMatches) -> anyhow::Result<()> {
    let mut session = Session::new(matches)?;
    // This also finds the other nodes, in case this one fails or is the one to be removed.
    let status = session.status().await?;
    let operation = operations::parse(subcommand, matches, &status)?;
    // Only a settled status is known to list the newest nodes.
    if let Operation::Remove(name) = &operation
        && matches.get_flag("if-exists")
        && status.is_settled()
        && status.node(name).is_none()
    {
        let summary = format!("the cluster has no node named {name}");
        let plan = Plan { summary, epoch: status.epoch, ..Plan::default() };
        return finish(&plan, Some(&plan.summary), matches);
    }
    if matches!(operation, Operation::Finalize { .. }) {
        check_one_version(&status)?;
    }
    let command = operation.command();
    let command: Vec<&str> = command.iter().map(String::as_str).collect();
    let mut plan = review(&mut session, &command, matches).await?;
    if matches.get_flag("dry-run") {
        return finish(&plan, None, matches);
    }
    if plan.changes {
        match session.request::<Plan>(&command).await {
            Ok(recorded) if recorded.changes => plan = recorded,
            Ok(repeated) => (plan.epoch, plan.migrations) = (repeated.epoch, repeated.migrations),
            Err(failure) if !session.in_doubt => return Err(failure.into()),
            // An earlier attempt may have removed the node, so that the last one did not find it.
            Err(failure) => match (&operation, session.status().await) {
                (Operation::Remove(name), Ok(now)) if now.node(name).is_none() => plan.epoch = now.epoch,
                _ => bail!(
                    "{failure}. The change may have been recorded: it is safe to run this command again"
                ),
            },
        }
    }
    if matches.get_flag("no-wait") {
        return finish(&plan, None, matches);
    }
    let followed =
        unless_interrupted(within_timeout(matches, Box::pin(follow(&mut session, &operation, &plan)))).await;
    let followed = followed
        .with_context(|| format!("interrupted. {CONTINUES}. {}", how_to_cancel(&operation, &status)))?;
    let status = followed.with_context(|| format!("timed out. {CONTINUES}"))??;
    finish(&plan, Some(&conclusion(&operation, &plan, &status)?), matches)
}

fn how_to_cancel(operation: &Operation, before: &Status) -> String {
    match operation {
        Operation::Drain(name) | Operation::Remove(name) => {
            format!("To cancel it, run `weir node undrain {name}`")
        }
        Operation::Undrain(name) => format!("To reverse it, run `weir node drain {name}`"),
        Operation::NoLead(name) => format!("To reverse it, run `weir node lead {name}`"),
        Operation::Lead(name) => format!("To reverse it, run `weir node no-lead {name}`"),
        Operation::Reshard { .. } | Operation::MoveSlots { .. } => {
            "To cancel it, run `weir rebalance --cancel`".to_owned()
        }
        Operation::Rebalance { replicas: Some(replicas) } if *replicas as usize != before.replication => {
            format!("To reverse it, run `weir rebalance --replicas {}`", before.replication)
        }
        _ => "It cannot be cancelled".to_owned(),
    }
}

/// The meta leader checks this too, but if it is the outdated node, it knows no higher level and reports success.
fn check_one_version(status: &Status) -> anyhow::Result<()> {
    let levels = || status.nodes.iter().filter_map(|node| Some((node.level_max?, &node.name)));
    match (levels().min(), levels().max()) {
        (Some((oldest, name)), Some((newest, _))) if oldest < newest => {
            bail!("{name} supports only format level {oldest}: upgrade it first")
        }
        _ => Ok(()),
    }
}

/// Shows what `command` would do. Unless this is a dry run, returns only if the operator agrees.
pub(crate) async fn review(
    session: &mut Session,
    command: &[&str],
    matches: &ArgMatches,
) -> anyhow::Result<Plan> {
    let plan: Plan = session.request(&[command, &["DRYRUN"]].concat()).await?;
    match (matches.get_flag("dry-run"), matches.get_flag("json")) {
        (true, true) => {}
        (true, false) => print(&describe(&plan, matches))?,
        (false, _) => {
            note(&describe(&plan, matches));
            resharding::check_consent(&plan, matches)?;
            confirm("Proceed?", matches.get_flag("yes") || !plan.changes)?;
        }
    }
    Ok(plan)
}

/// Prints the result. There is a `conclusion` if the work is done.
pub(crate) fn finish(plan: &Plan, conclusion: Option<&str>, matches: &ArgMatches) -> anyhow::Result<()> {
    let dry_run = matches.get_flag("dry-run");
    match conclusion {
        _ if matches.get_flag("json") => print_json(&Outcome { plan, dry_run, done: conclusion.is_some() }),
        Some(text) => print(&format!("Done: {}.", printable(text.as_bytes()))),
        None if dry_run => print("Dry run: nothing was changed."),
        None => print("Accepted. Follow it with `weir status --wait`."),
    }
}

fn describe(plan: &Plan, matches: &ArgMatches) -> String {
    let heading = match (
        plan.changes,
        plan.steps.is_empty() && plan.migrations.is_empty() && plan.removed_shards.is_empty(),
    ) {
        (true, _) => "Plan",
        (false, false) => "In progress",
        (false, true) => "Nothing to change",
    };
    let mut text = format!("{heading}: {}", printable(plan.summary.as_bytes()));
    let mut tables = Vec::new();
    if !(plan.steps.is_empty() && plan.added_shards.is_empty() && plan.removed_shards.is_empty()) {
        let mut table = Table::new(&["GROUP", "FROM", "TO", "CHANGE"]);
        for step in &plan.steps {
            table.row([group_name(step.shard), step.from.join(", "), step.to.join(", "), difference(step)]);
        }
        for added in &plan.added_shards {
            table.row([
                group_name(Some(added.shard)),
                "-".into(),
                added.nodes.join(", "),
                "new shard".into(),
            ]);
        }
        for shard in &plan.removed_shards {
            table.row([group_name(Some(*shard)), "-".into(), "-".into(), "remove once empty".into()]);
        }
        tables.push(table.to_string());
    }
    tables.extend(resharding::migration_table(plan));
    tables.extend(resharding::describe_rate(plan, matches));
    if !tables.is_empty() {
        tables.extend(node_table(plan));
        text += &format!("\n\n{}\n", tables.join("\n\n"));
    }
    for warning in &plan.warnings {
        text += &format!("\nWarning: {}", printable(warning.as_bytes()));
    }
    text
}

fn node_table(plan: &Plan) -> Option<String> {
    let mut table =
        Table::new(&["NODE", ">REPLICAS", ">MEMORY", ">AFTER", ">LIMIT", ">DISK", ">AFTER", ">VOLUME"]);
    let size = |bytes: u64| HumanBytes(bytes).to_string();
    let limit = |bytes: Option<u64>| bytes.map_or_else(|| "-".to_owned(), size);
    for NodeChange { node, before, after, memory_limit_bytes, disk_capacity_bytes } in &plan.nodes {
        table.row([
            node.clone(),
            format!("{} -> {}", before.replicas, after.replicas),
            size(before.memory_bytes),
            size(after.memory_bytes),
            limit(*memory_limit_bytes),
            size(before.disk_bytes),
            size(after.disk_bytes),
            limit(*disk_capacity_bytes),
        ]);
    }
    (!plan.nodes.is_empty()).then(|| table.to_string())
}

fn difference(Step { shard, from, to }: &Step) -> String {
    let added = to.iter().filter(|node| !from.contains(node)).map(|node| format!("add {node}"));
    let removed = from.iter().filter(|node| !to.contains(node)).map(|node| format!("remove {node}"));
    let leader = to.first().filter(|_| shard.is_some() && to.first() != from.first());
    added.chain(removed).chain(leader.map(|node| format!("{node} leads"))).collect::<Vec<_>>().join(", ")
}

/// Polls until the work is done and the running nodes know it, and returns the last status.
async fn follow(session: &mut Session, operation: &Operation, plan: &Plan) -> anyhow::Result<Status> {
    let mut meter = Meter::new(plan.steps.len() + plan.migrations.len());
    let moves_replicas =
        !matches!(operation, Operation::Finalize { .. } | Operation::NoLead(_) | Operation::Lead(_));
    let (mut heard, mut done_since) = (Instant::now(), None);
    loop {
        match session.status().await {
            Ok(status) => {
                heard = Instant::now();
                if status.epoch < plan.epoch {
                    meter.say("waiting for the new cluster map");
                } else if moves_replicas && !status.operations.is_empty() {
                    meter.show(&status.operations);
                } else if has_propagated(&status) && !is_handing_over(operation, &status)
                    || done_since.get_or_insert(heard).elapsed() > PROPAGATION_MAX
                {
                    return Ok(status);
                }
                // This node may be cut off from the others.
                if status.epoch < plan.epoch || status.metadata.leader.is_none() {
                    session.switch_node();
                }
            }
            Err(failure) if heard.elapsed() > SILENCE_MAX => bail!("{failure}. {CONTINUES}"),
            Err(failure) => meter.say(&format!("retrying: {failure}")),
        }
        sleep(POLL).await;
    }
}

/// Whether the node of a `no-lead` still leads a group, and another node is there to take over.
fn is_handing_over(operation: &Operation, status: &Status) -> bool {
    status.nodes.iter().any(|node| node.up && !node.no_lead)
        && matches!(operation, Operation::NoLead(name) if status.groups().any(|group| group.leader.as_ref() == Some(name)))
}

fn has_propagated(status: &Status) -> bool {
    status.is_available()
        && status.nodes.iter().filter_map(|node| node.epoch).all(|epoch| epoch >= status.epoch)
}

/// Checks that the operation reached its goal, since another operator may have reversed it.
fn conclusion(operation: &Operation, plan: &Plan, status: &Status) -> anyhow::Result<String> {
    let state = |name| status.node(name).map(|node| node.state);
    Ok(match operation {
        Operation::Remove(name) | Operation::Drain(name) if state(name).is_none() => {
            format!("{name} is removed")
        }
        Operation::Drain(name) if state(name) == Some(NodeState::Drained) => format!("{name} is drained"),
        Operation::Undrain(name) if state(name) == Some(NodeState::Active) => format!("{name} is active"),
        Operation::Rebalance { replicas } if replicas.is_none_or(|n| n as usize == status.replication) => {
            format!("the replicas are in place, with a replication factor of {}", status.replication)
        }
        Operation::NoLead(name) if let Some(node) = status.node(name).filter(|node| node.no_lead) => {
            match node.leaders {
                0 => format!("{name} leads no shard"),
                count => {
                    format!("{name} still leads {count} of the shards, until another replica can take over")
                }
            }
        }
        Operation::Lead(name) if status.node(name).is_some_and(|node| !node.no_lead) => {
            format!("{name} may lead, and gets its shards back shortly unless `weir status` warns about it")
        }
        Operation::Finalize { .. } => format!("the cluster is at format level {}", status.level),
        Operation::Reshard { shards, .. }
            if *shards as usize == status.shards.len() && resharding::have_moved(plan, status) =>
        {
            format!("the cluster has {}", resharding::shard_count(status))
        }
        Operation::MoveSlots { slots, .. } if resharding::have_moved(plan, status) => {
            resharding::describe_owner(slots, status)
        }
        Operation::CancelMigrations { .. } => {
            format!("no slots are moving, and the cluster has {}", resharding::shard_count(status))
        }
        _ => bail!("a later change cancelled this one: see `weir status`"),
    })
}
