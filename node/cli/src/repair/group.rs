//! `weir group create`.

use super::change::{rehearse, report};
use super::syntax::{changing, given_settings, on_group, settings};
use super::target::Target;
use crate::flags::{option, switch};
use crate::link::{self, Link};
use crate::times::{self, TimeError};
use anyhow::{Error, Result, ensure};
use clap::{ArgMatches, Command};
use weir_admin::dlq::Connection;
use weir_admin::repair::{POLICY, Repair};
use weir_resp::ErrorKind;
use weir_types::EntryId;

const HELP: &str = "Examples:
  weir group create orders billing --ack-wait 30s --max-deliver 5 --dead-letter '{orders}:dead'
  weir group create orders refunds --ack-wait 30s --filter type=refund
  weir group create orders audit --from end --if-missing

Also creates the stream if it does not exist. `weir policy` changes the settings later, and
`weir streams STREAM` lists the groups. With any setting, the user also needs +eval.";

/// Creates a group with its policy in one step, so that no worker reads without the filter or the order of keys.
const CREATE: &str = "redis.call('XGROUP', 'CREATE', KEYS[1], ARGV[2], ARGV[1], 'MKSTREAM')
local reply = redis.pcall('XGROUP', 'POLICY', KEYS[1], unpack(ARGV, 2))
if reply.err then redis.call('XGROUP', 'DESTROY', KEYS[1], ARGV[2]) end
return reply";

/// The first entry that a new group receives.
#[derive(Clone, Copy)]
enum Start {
    At(EntryId),
    End,
}

pub(super) fn command() -> Command {
    let mut flags = vec![
        option("from", "start|end|ID|TIME", "The first entry to deliver; `end` skips all present entries")
            .value_parser(start)
            .default_value("start"),
        switch("if-missing", "Succeed without any change if the group exists"),
    ];
    flags.extend(settings(POLICY));
    let create = changing(on_group("create", "Create a consumer group, with its policy", HELP, flags));
    Command::new("group")
        .about("Create a consumer group")
        .subcommand_required(true)
        .arg_required_else_help(true)
        .subcommand(create.mut_arg("yes", |yes| yes.hide(true)))
        .after_help(HELP)
}

fn start(text: &str) -> Result<Start, TimeError> {
    match &*text.to_ascii_lowercase() {
        "start" => Ok(Start::At(EntryId::MIN)),
        "end" | "$" => Ok(Start::End),
        _ => times::first_id(text).map(Start::At),
    }
}

pub(super) async fn create(target: &mut Target, matches: &ArgMatches) -> Result<()> {
    let (stream, group) = (&target.stream.clone(), &target.group.clone());
    let policy =
        Repair::Policy { group: group.clone(), values: given_settings(POLICY, matches), reset: false };
    let set_policy = policy.plan(stream, None).map_err(Error::msg)?.command;
    let edit = target.suggestion("policy", &[stream, group], "");
    let exists = || {
        ensure!(
            matches.get_flag("if-missing"),
            "group {group} exists already: change it with `{edit}`, or pass --if-missing"
        );
        report(false, &format!("Group {group} exists already, and was not changed."), &[], None, matches)
    };
    let place = match target.groups().await {
        Ok(groups) if groups.contains(group) => return exists(),
        Ok(_) => "stream",
        Err(error) if Link::error_kind(&error) == ErrorKind::NoSuchKey => "the new stream",
        Err(error) => return Err(error),
    };
    // An invalid policy must not leave a group without one behind.
    if let Some(command) = &set_policy {
        rehearse(target, &policy, command.clone()).await?;
    }
    let (after, receives) = match matches.get_one("from") {
        Some(Start::End) => ("$".to_owned(), "only new entries".to_owned()),
        Some(Start::At(id)) if let Some(before) = id.prev() => {
            let first = times::with_time(&id.to_string());
            (
                before.to_string(),
                format!("the entries from {first}, and skips earlier ones, even if they are added later"),
            )
        }
        _ => ("0".to_owned(), "all entries".to_owned()),
    };
    let mut object = format!("group {group} on {place} {stream}. It receives {receives}.");
    if !matches.contains_id("ack-wait") {
        object += &format!(" For retries and XTAKE, it needs `{edit} --ack-wait 30s`.");
    }
    let create = match set_policy {
        None => link::write("XGROUP CREATE", stream, [group.into(), after.into(), "MKSTREAM".into()]),
        Some(policy) => {
            let mut script = link::write("EVAL", stream, [after.into()]);
            script.before = vec![CREATE.into(), "1".into()];
            script.after.extend(policy.after);
            script
        }
    };
    if matches.get_flag("dry-run") {
        target.link.rehearse(create).await?;
        return report(false, &format!("Creates {object}"), &[], None, matches);
    }
    match target.link.call(create).await {
        Err(error) if Link::error_kind(&error) == ErrorKind::GroupExists => return exists(),
        // The reply to the first attempt was lost, and the retry found the group.
        Err(error) if Link::rejection(&error) == Some(ErrorKind::GroupExists) => {}
        reply => drop(reply?),
    }
    report(true, &format!("Created {object}"), &[], None, matches)
}
