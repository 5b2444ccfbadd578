//! The syntax and output of `weir slots` and of `weir rebalance --shards`.

use crate::flags;
use crate::flags::InvalidValue;
use crate::table::Table;
use crate::terminal::rough_duration;
use clap::{Arg, ArgGroup, ArgMatches, Command, value_parser};
use indicatif::{HumanBytes, HumanCount};
use std::ffi::OsString;
use std::time::Duration;
use weir_admin::{
    GroupStatus, MoveOptions, Operation, Plan, Status, Task, abbreviate_slots, advised_shards, parse_slots,
};
use weir_stream::Database;

const CONSENT: &str = "accept-crossslot-errors";

/// Adds the arguments of `weir slots move`.
pub(crate) fn with_move_arguments(command: Command) -> Command {
    let range = Arg::new("range").value_name("RANGE").help("Slots, such as 866 or 0-99,200-299");
    let key = flags::option("key", "KEY", "Move the slot of this key in database 0, instead of RANGE");
    let database = flags::option("database", "N", "Move this database, from 1 to 15, with its home slot");
    let to = flags::option("to", "SHARD", "The destination: a number from `weir status`, or `new`");
    command
        .arg(range.value_parser(parse_slots))
        .arg(key.value_parser(value_parser!(OsString)).display_order(0))
        .arg(database.value_parser(home_slot).display_order(0))
        .group(ArgGroup::new("slots").args(["range", "key", "database"]).required(true))
        .arg(to.required(true).value_parser(destination).display_order(0))
        .args(move_flags())
}

/// The flags that `weir rebalance` has for slots and shards.
pub(crate) fn rebalance_flags() -> Vec<Arg> {
    let shards = flags::option(
        "shards",
        "N",
        "Also add or remove shards to reach N, and balance their data; `auto` adds enough to use all nodes",
    );
    let cancel =
        flags::switch("cancel", "Cancel all slot migrations; slots that have moved stay where they are");
    let mut all = vec![shards.value_parser(shard_goal).display_order(0)];
    all.extend(move_flags().map(|flag| flag.requires("shards")));
    all.push(cancel.conflicts_with_all(["shards", "replicas", "rate", CONSENT]).display_order(1));
    all
}

fn move_flags() -> [Arg; 2] {
    let rate = flags::option("rate", "BYTES", "Copy slots at most this fast per second, such as 50mb");
    let consent =
        flags::switch(CONSENT, "Allow going from one shard to several, which ends cross-slot commands");
    [rate.value_parser(bytes_per_second).display_order(1), consent.display_order(1)]
}

/// `None` is `auto`.
fn shard_goal(text: &str) -> Result<Option<u32>, InvalidValue> {
    match text.eq_ignore_ascii_case("auto") {
        true => Ok(None),
        false => text.parse().map(Some).or(Err(InvalidValue::ShardCount)),
    }
}

fn bytes_per_second(text: &str) -> Result<u64, InvalidValue> {
    let rate = weir_config::parse_bytes(text.strip_suffix("/s").unwrap_or(text));
    rate.filter(|rate| *rate > 0).ok_or(InvalidValue::Rate)
}

fn home_slot(text: &str) -> Result<u16, InvalidValue> {
    let slot = text.parse().ok().and_then(Database::new).and_then(Database::home_slot);
    slot.map(|slot| slot.0).ok_or(InvalidValue::NumberedDatabase)
}

/// `None` is a new shard.
fn destination(text: &str) -> Result<Option<u32>, InvalidValue> {
    match text.eq_ignore_ascii_case("new") {
        true => Ok(None),
        false => text.parse().map(Some).or(Err(InvalidValue::Shard)),
    }
}

pub(crate) fn parse_rebalance(matches: &ArgMatches, status: &Status) -> Operation {
    let replicas: Option<u32> = matches.get_one("replicas").copied();
    let reshard = |shards| Operation::Reshard { shards, replicas, options: options(matches) };
    match matches.get_one::<Option<u32>>("shards") {
        Some(Some(shards)) => reshard(*shards),
        Some(None) => {
            let (present, nodes) = (status.shards.len(), status.active_nodes());
            let replication = replicas.map_or(status.replication, |count| count as usize);
            // With consent, a single shard may be split too.
            let splits = present == 1 && nodes > replication && matches.get_flag(CONSENT);
            let is_unfinished = status.shards.iter().any(|shard| shard.slots.is_empty())
                || status.operations.iter().any(|running| matches!(running.task, Task::Migrate(_)));
            match advised_shards(present + usize::from(splits), nodes, replication) {
                shards if shards > present || is_unfinished => reshard(shards as u32),
                // Slots stay where an operator has put them.
                _ => Operation::Rebalance { replicas },
            }
        }
        None if matches.get_flag("cancel") => Operation::CancelMigrations { task: None },
        None => Operation::Rebalance { replicas },
    }
}

pub(crate) fn parse_move(matches: &ArgMatches) -> Operation {
    let slot = matches.get_one::<OsString>("key").map(|key| weir_client::key_slot(key.as_encoded_bytes()));
    let slot = slot.or_else(|| matches.get_one("database").copied());
    let slots = slot.map(|slot| vec![(slot, slot)]).or_else(|| matches.get_one("range").cloned());
    let to = matches.get_one::<Option<u32>>("to").copied().flatten();
    Operation::MoveSlots { slots: slots.unwrap_or_default(), to, options: options(matches) }
}

fn options(matches: &ArgMatches) -> MoveOptions {
    let rate = matches.get_one("rate").copied().unwrap_or(0);
    MoveOptions { rate, accept_crossslot_errors: matches.get_flag(CONSENT), task: None }
}

/// The server checks this too, but only after the operator has confirmed the plan.
pub(crate) fn check_consent(plan: &Plan, matches: &ArgMatches) -> anyhow::Result<()> {
    anyhow::ensure!(
        !plan.ends_cross_slot_commands || matches.get_flag(CONSENT),
        "nothing was changed: a second shard ends cross-slot commands in database 0. If no client needs them, pass \
         --{CONSENT}"
    );
    Ok(())
}

pub(crate) fn migration_table(plan: &Plan) -> Option<String> {
    let mut table = Table::new(&["FROM", "TO", ">SLOTS", ">DATA", "RANGES"]);
    for migration in &plan.migrations {
        table.row([
            format!("shard {}", migration.source),
            format!("shard {}", migration.destination),
            migration.slots.iter().map(|(first, last)| u32::from(last - first) + 1).sum::<u32>().to_string(),
            migration.bytes.map_or_else(|| "-".to_owned(), |bytes| HumanBytes(bytes).to_string()),
            abbreviate_slots(&migration.slots),
        ]);
    }
    (!plan.migrations.is_empty()).then(|| table.to_string())
}

/// `--rate` as it was understood, if the command has it.
pub(crate) fn describe_rate(plan: &Plan, matches: &ArgMatches) -> Option<String> {
    let rate = *matches.try_get_one::<u64>("rate").ok()??;
    let limit = format!("Rate: at most {}/s ({} bytes per second)", HumanBytes(rate), HumanCount(rate));
    Some(match plan.migrations.iter().filter_map(|migration| migration.bytes).max().unwrap_or(0) / rate {
        0 => limit,
        seconds => {
            format!("{limit}; the largest move takes about {}", rough_duration(Duration::from_secs(seconds)))
        }
    })
}

/// Whether the slots of every planned migration are at their destination.
pub(crate) fn have_moved(plan: &Plan, status: &Status) -> bool {
    plan.migrations.iter().all(|migration| {
        owner(&migration.slots, status).is_some_and(|owner| owner.shard == Some(migration.destination))
    })
}

pub(crate) fn describe_owner(slots: &[(u16, u16)], status: &Status) -> String {
    match owner(slots, status) {
        Some(GroupStatus { shard: Some(shard), leader: Some(leader), .. }) => {
            format!("shard {shard}, led by {leader}, has slots {}", abbreviate_slots(slots))
        }
        _ => "the slots have moved".to_owned(),
    }
}

pub(crate) fn shard_count(status: &Status) -> String {
    format!("{} {}", status.shards.len(), if status.shards.len() == 1 { "shard" } else { "shards" })
}

/// The shard that has all of `slots`.
fn owner<'a>(slots: &[(u16, u16)], status: &'a Status) -> Option<&'a GroupStatus> {
    let has = |shard: &GroupStatus, (first, last): (u16, u16)| {
        shard.slots.iter().any(|owned| owned.0 <= first && last <= owned.1)
    };
    status.shards.iter().find(|shard| slots.iter().all(|range| has(shard, *range)))
}
