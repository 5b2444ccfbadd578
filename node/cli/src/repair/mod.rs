//! The subcommands that inspect and repair one stream or group. `weir_admin::repair` has their logic.

mod ack;
mod change;
mod commands;
mod find;
mod give_back;
mod group;
mod job;
mod keys;
mod pairs;
mod pending;
mod publish;
mod show;
mod syntax;
mod target;

pub(crate) use commands::commands;

use clap::ArgMatches;
use target::Target;
use weir_admin::Name;
use weir_admin::repair::{POLICY, RETENTION, Repair};

pub(crate) async fn run(subcommand: &str, matches: &ArgMatches) -> anyhow::Result<()> {
    let target = &mut Target::connect(matches).await?;
    if let Some(repair) = requested_change(subcommand, target.group.clone(), matches) {
        return change::run(target, &repair, matches).await;
    }
    match subcommand {
        "give-back" => give_back::run(target, matches).await,
        "ack" => ack::run(target, matches).await,
        "group" => group::create(target, matches).await,
        "job" => job::run(target, matches).await,
        "pending" => pending::run(target, matches).await,
        "publish" => publish::run(target, matches).await,
        "find" => find::run(target, matches).await,
        "keys" => keys::run(target, matches).await,
        "timers" => show::timers(target, matches).await,
        _ => show::settings(target, subcommand == "policy", matches).await,
    }
}

fn requested_change(subcommand: &str, group: Name, matches: &ArgMatches) -> Option<Repair> {
    let name = |flag: &str| matches.get_one::<Name>(flag).cloned();
    let values = |table| syntax::given_settings(table, matches);
    match subcommand {
        "policy" => {
            let (values, reset) = (values(POLICY), matches.get_flag("reset"));
            (reset || !values.is_empty()).then_some(Repair::Policy { group, values, reset })
        }
        "retention" => Some(values(RETENTION))
            .filter(|values| !values.is_empty())
            .map(|values| Repair::Retention { values }),
        "pause" => Some(Repair::Pause { group, key: name("key"), duration: matches.get_one("for").cloned() }),
        "resume" => Some(Repair::Resume { group, key: name("key") }),
        "timers" => Some(Repair::CancelTimer { token: name("cancel")? }),
        _ => None,
    }
}
