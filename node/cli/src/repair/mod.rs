//! The subcommands that inspect and repair one stream or group. `weir_admin::repair` has their logic.

mod change;
mod find;
mod give_back;
mod keys;
mod show;
mod syntax;
mod target;

pub(crate) use syntax::commands;

use clap::ArgMatches;
use target::Target;
use weir_admin::Name;
use weir_admin::repair::{POLICY, RETENTION, Repair, Setting};

pub(crate) async fn run(subcommand: &str, matches: &ArgMatches) -> anyhow::Result<()> {
    let target = &mut Target::connect(matches).await?;
    if let Some(repair) = requested_change(subcommand, target.group.clone(), matches) {
        return change::run(target, &repair, matches).await;
    }
    match subcommand {
        "give-back" => give_back::run(target, matches).await,
        "find" => find::run(target, matches).await,
        "keys" => keys::run(target, matches).await,
        "timers" => show::timers(target, matches).await,
        _ => show::settings(target, subcommand == "policy", matches).await,
    }
}

fn requested_change(subcommand: &str, group: Name, matches: &ArgMatches) -> Option<Repair> {
    let name = |flag: &str| matches.get_one::<Name>(flag).cloned();
    let values = |table: &[Setting]| -> Vec<(String, String)> {
        let given = |setting: &Setting| {
            Some((setting.name.to_owned(), matches.get_one::<String>(setting.name)?.clone()))
        };
        table.iter().filter_map(given).collect()
    };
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
        "publish" => {
            Some(Repair::Publish { fields: syntax::pairs(matches), create: matches.get_flag("create") })
        }
        "timers" => Some(Repair::CancelTimer { token: name("cancel")? }),
        _ => None,
    }
}
