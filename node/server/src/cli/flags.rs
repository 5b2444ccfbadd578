//! Subcommands, flags and help texts.

use clap::builder::styling::{AnsiColor, Styles};
use clap::{Arg, ArgAction, ArgMatches, Command};

const ABOUT: &str = "Weir: a replicated Redis Streams cluster.
By default, a write is acknowledged only after a majority of its shard's replicas have it on disk.";

const EXAMPLES: &str = "Examples:
  weir dev                              # run a local cluster on ports 7001, 7002 and 7003
  redis-cli -c -p 7001 XADD s '*' a 1   # connect with any Redis Cluster client
  weir streams                          # list the streams with the largest backlogs
  weir pending orders                   # list the jobs that run or wait for a retry
  weir job orders 1772357400000-0       # show what happened to one job
  weir config > weir.toml               # write a commented configuration file
  weir start --config weir.toml --name n1 --dir /var/lib/weir --bind 10.0.0.1 \\
      --cluster n1=10.0.0.1:7001,n2=10.0.0.2:7001,n3=10.0.0.3:7001
  weir status                           # show nodes, shards and warnings
  weir node remove n2                   # move its replicas elsewhere, then remove it";

const START_EXAMPLES: &str = "Examples:
  weir start --name n1 --dir data/n1 --port 7001 \\
      --cluster n1=127.0.0.1:7001,n2=127.0.0.1:7002,n3=127.0.0.1:7003
  weir start --config n2.toml
  WEIR_NAME=n3 WEIR_DIR=data/n3 weir start --config weir.toml
  weir start --name n4 --dir data/n4 --port 7004 --join 127.0.0.1:7001              # add a node
  weir start --name n2 --dir data/new --port 7002 --join 127.0.0.1:7001 --replace   # replace a dead one

Start each initial node with the same --cluster and its own --name and --dir. The cluster
bootstraps once all of them are running; with --replace, it waits for `weir init`.
Peers connect to --port + 10000, or to --peer-port. The admin endpoints (/healthz,
/readyz, /safe-to-stop, /metrics) are on --port + 20000, or on --admin-port.";

const DEV_EXAMPLES: &str = "Examples:
  weir dev                         # three nodes on ports 7001-7003; data is deleted on exit
  weir dev --dir data              # keep data across restarts
  weir dev --port 7101 --nodes 5   # five nodes on ports 7101-7105
  weir dev -- pytest tests/        # run a command against a temporary cluster
  weir dev --faults -- npm test    # the same, during failovers and with lost replies

The command gets the cluster's address in WEIR_URL, and its exit code becomes that of weir.
With a command and without --port, the cluster uses free ports.";

const CONFIG_EXAMPLES: &str = "Examples:
  weir config > weir.toml                           # start from the defaults
  weir config --check weir.toml                     # exit with 1 if a node would refuse it
  weir config --redis-conf redis.conf > weir.toml   # translate a Redis configuration";

/// Settings that identify or place one node, which `weir dev` decides itself.
const NOT_FOR_DEV: [&str; 5] = ["name", "cluster", "join", "replace", "advertise-port"];

/// Parses the command line, or exits with a help text or a usage error.
pub(crate) fn matches() -> ArgMatches {
    command().try_get_matches().unwrap_or_else(|error| {
        // A usage error quotes the argument, which may be a URL with a password.
        let redacted = std::env::args_os().map(|argument| weir_cli::url::redact(&argument.to_string_lossy()));
        command().try_get_matches_from(redacted).err().unwrap_or(error).exit()
    })
}

pub(crate) fn command() -> Command {
    let styles = Styles::styled()
        .header(AnsiColor::Yellow.on_default().bold())
        .usage(AnsiColor::Yellow.on_default().bold())
        .literal(AnsiColor::Cyan.on_default())
        .placeholder(AnsiColor::Green.on_default());
    let root = Command::new("weir")
        .about(ABOUT)
        .version(env!("CARGO_PKG_VERSION"))
        .styles(styles)
        .after_help(EXAMPLES)
        .subcommand_required(true)
        .arg_required_else_help(true)
        .disable_help_subcommand(true)
        .subcommand(
            with_settings(Command::new("dev").about("Run a local development cluster in one process"), true)
                .arg(
                    Arg::new("nodes")
                        .long("nodes")
                        .value_name("N")
                        .default_value("3")
                        .value_parser(clap::value_parser!(u16).range(1..=9))
                        .help("Number of nodes, on consecutive ports starting at --port"),
                )
                .args(dev_arguments())
                .after_help(DEV_EXAMPLES),
        )
        .subcommand(
            with_settings(Command::new("start").about("Start one node of a cluster"), false)
                .arg(
                    Arg::new("default-name")
                        .long("default-name")
                        .value_name("NAME")
                        .help("Name of this node if no flag, variable or file sets `name`"),
                )
                .after_help(START_EXAMPLES),
        )
        .subcommand(
            Command::new("config")
                .about("Print all settings with their defaults and descriptions, as TOML")
                .after_help(CONFIG_EXAMPLES)
                .arg(
                    Arg::new("check")
                        .long("check")
                        .value_name("FILE")
                        .conflicts_with("redis-conf")
                        .help("Validate a settings file and the certificates that its ports use"),
                )
                .arg(
                    Arg::new("redis-conf").long("redis-conf").value_name("FILE").help(
                        "Translate a redis.conf to TOML and list the directives that have no equivalent",
                    ),
                ),
        )
        .subcommands(weir_cli::commands());
    super::overview::with_sections(root)
}

fn dev_arguments() -> [Arg; 4] {
    let switch = |name: &'static str| Arg::new(name).long(name).action(ArgAction::SetTrue);
    [
        switch("faults")
            .help("Inject failovers, frozen nodes, lost and late replies, and repeated deliveries"),
        Arg::new("seed")
            .long("seed")
            .value_name("N")
            .requires("faults")
            .value_parser(clap::value_parser!(u64))
            .help("Repeat the choices of an earlier run with --faults, though not its timing [env: WEIR_FAULT_SEED]"),
        switch("json").requires("faults").help("Print the report of --faults as one line of JSON"),
        Arg::new("command")
            .value_name("COMMAND")
            .num_args(1..)
            .last(true)
            .value_parser(clap::value_parser!(std::ffi::OsString))
            .help("Run this once the cluster is ready, and stop the cluster when it exits"),
    ]
}

/// Adds one flag per setting. The short help shows the settings that a new user needs, and `--help` shows all.
fn with_settings(mut command: Command, dev: bool) -> Command {
    command = command.args_override_self(true).arg(
        Arg::new("config")
            .long("config")
            .value_name("FILE")
            .help("TOML configuration file; flags and WEIR_* variables override it [env: WEIR_CONFIG]"),
    );
    for setting in weir_config::manual() {
        if dev && NOT_FOR_DEV.contains(&setting.key) {
            continue;
        }
        let basic = [
            "name",
            "dir",
            "port",
            "cluster",
            "join",
            "replace",
            "zone",
            "bind",
            "advertise",
            "shards",
            "durability",
            "log",
            "log-json",
        ];
        let default = setting.default.trim_matches('"').to_owned();
        let first = setting.help.lines().next().unwrap_or_default().to_owned();
        let help = match (dev, setting.key) {
            (true, "dir") => "Data directory [default: a temporary directory, deleted on exit]".to_owned(),
            (true, "port") => {
                "Client port of the first node; the other nodes use the following ports".to_owned()
            }
            _ if default.is_empty() || default == "false" => first,
            _ => format!("{first} [default: {default}]"),
        };
        let variable = weir_config::env_name(setting.key);
        let default_line = if default.is_empty() { String::new() } else { format!("\n[default: {default}]") };
        let mut arg = Arg::new(setting.key)
            .long(setting.key)
            .long_help(format!("{}{default_line} [env: {variable}]", setting.help))
            .help(help)
            .help_heading(setting.section)
            .hide_short_help(!basic.contains(&setting.key))
            .allow_negative_numbers(true)
            .value_name(setting.value_name());
        if matches!(setting.default, "true" | "false") {
            arg = arg.num_args(0..=1).default_missing_value("true");
        }
        if setting.key.ends_with("bind") {
            arg = arg.num_args(1..);
        }
        command = command.arg(arg.action(ArgAction::Set));
    }
    command
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::cli::input::sources;
    use std::collections::BTreeMap;
    use weir_config::{Config, Sources};

    #[test]
    fn the_command_definition_is_valid_and_every_setting_has_a_flag() {
        command().debug_assert();
        let start = command().find_subcommand("start").unwrap().clone();
        for setting in weir_config::manual() {
            assert!(start.get_arguments().any(|a| a.get_long() == Some(setting.key)), "{}", setting.key);
        }
    }

    #[test]
    fn flags_arrive_as_settings() {
        let line = "weir start --name n1 --dir d --port 7009 --cluster n1=h:7009 --durability os --log-json --shards 2";
        let matches = command().get_matches_from(line.split(' '));
        let sources = sources(matches.subcommand_matches("start").unwrap()).unwrap();
        let config = Config::load(&Sources { environment: BTreeMap::new(), ..sources }).unwrap();
        assert_eq!((config.port, config.shards, config.log_json), (7009, 2, true));
        assert_eq!(config.durability, weir_config::Durability::Os);
    }
}
