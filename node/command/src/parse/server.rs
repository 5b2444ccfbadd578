//! The node, the cluster and the command table.

use super::*;
use crate::request::{Control, ScanCall};

fn control(control: Control) -> Parsed {
    Ok(Request::Control(control))
}

pub(crate) fn info(args: &[Bytes]) -> Parsed {
    control(Control::Info(args[1..].to_vec()))
}

pub(crate) fn role(_: &[Bytes]) -> Parsed {
    control(Control::Role)
}

pub(crate) fn time(_: &[Bytes]) -> Parsed {
    control(Control::Time)
}

pub(crate) fn scan(args: &[Bytes]) -> Parsed {
    let cursor = weir_stream::parse_u64(&args[1]).map_err(|_| Refused::from("ERR invalid cursor"))?;
    let mut call = ScanCall { cursor, pattern: None, count: 10, type_name: None };
    for option in args[2..].chunks(2) {
        match option {
            [word, count] if is(word, "COUNT") => {
                let count = u64::try_from(int(count)?).ok().filter(|count| *count > 0);
                call.count = count.ok_or_else(|| Refused::from(SYNTAX))?;
            }
            [word, pattern] if is(word, "MATCH") => call.pattern = Some(pattern.clone()),
            [word, name] if is(word, "TYPE") => call.type_name = Some(name.clone()),
            _ => return Err(Refused::from(SYNTAX)),
        }
    }
    Ok(Request::Control(Control::Scan(call)))
}

pub(crate) fn keys(args: &[Bytes]) -> Parsed {
    Ok(Request::Control(Control::Keys(args[1].clone())))
}

pub(crate) fn randomkey(_: &[Bytes]) -> Parsed {
    Ok(Request::Control(Control::RandomKey))
}

pub(crate) fn dbsize(_: &[Bytes]) -> Parsed {
    control(Control::DbSize)
}

pub(crate) fn flush(args: &[Bytes]) -> Parsed {
    match &args[1..] {
        [] => control(Control::Flush),
        [word] if is(word, "ASYNC") || is(word, "SYNC") => control(Control::Flush),
        _ => Err(Refused::from(SYNTAX)),
    }
}

pub(crate) fn flushdb(args: &[Bytes]) -> Parsed {
    flush(args).and(control(Control::FlushDb))
}

pub(crate) fn wait(args: &[Bytes]) -> Parsed {
    let replicas = not_negative(int(&args[1])?) as usize;
    control(Control::Wait { replicas, timeout: timeout_ms(&args[2])? })
}

pub(crate) fn waitaof(args: &[Bytes]) -> Parsed {
    let local = match int(&args[1])? {
        n @ (0 | 1) => n as usize,
        _ => return Err(Refused::from("ERR value is out of range, must be between 0 and 1")),
    };
    let replicas = match int(&args[2])? {
        n if n >= 0 => n as usize,
        _ => return Err(Refused::from("ERR value is out of range, must be positive")),
    };
    control(Control::WaitAof { local, replicas, timeout: timeout_ms(&args[3])? })
}

pub(crate) fn cluster(args: &[Bytes]) -> Parsed {
    control(Control::Cluster(args.to_vec()))
}

pub(crate) fn readonly(_: &[Bytes]) -> Parsed {
    control(Control::ReadOnly(true))
}

pub(crate) fn readwrite(_: &[Bytes]) -> Parsed {
    control(Control::ReadOnly(false))
}

pub(crate) fn asking(_: &[Bytes]) -> Parsed {
    control(Control::Asking)
}

pub(crate) fn config_get(args: &[Bytes]) -> Parsed {
    control(Control::ConfigGet(args[2..].to_vec()))
}

pub(crate) fn config_set(args: &[Bytes]) -> Parsed {
    if !args.len().is_multiple_of(2) {
        return Err(Refused::from(SYNTAX));
    }
    control(Control::ConfigSet(args[2..].chunks(2).map(|pair| (pair[0].clone(), pair[1].clone())).collect()))
}

pub(crate) fn config_resetstat(_: &[Bytes]) -> Parsed {
    control(Control::ConfigResetStat)
}

pub(crate) fn config_rewrite(_: &[Bytes]) -> Parsed {
    control(Control::ConfigRewrite)
}

pub(crate) fn config_help(_: &[Bytes]) -> Parsed {
    super::help(
        "CONFIG <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "GET <pattern>",
            "    Return the settings whose names match <pattern>.",
            "SET <directive> <value>",
            "    Change a setting of this node until it restarts.",
            "RESETSTAT",
            "    Reset the counters of INFO. Prometheus metrics are not affected.",
            "REWRITE",
            "    Save the changes made by CONFIG SET to this node's configuration file.",
            "HELP",
            "    Print this help.",
        ],
    )
}

pub(crate) fn command_help(_: &[Bytes]) -> Parsed {
    super::help(
        "COMMAND <subcommand> [<arg> [value] [opt] ...]. Subcommands are:",
        &[
            "(no subcommand)",
            "    Describe all commands.",
            "COUNT",
            "    Return the number of commands.",
            "DOCS [<command-name> [<command-name> ...]]",
            "    Return the documentation of the given commands, or of all commands.",
            "GETKEYS <full-command>",
            "    Return the arguments of a command that are keys.",
            "GETKEYSANDFLAGS <full-command>",
            "    Return the arguments of a command that are keys, and how it accesses each.",
            "INFO [<command-name> ...]",
            "    Describe commands, all by default.",
            "LIST [FILTERBY (MODULE <module-name>|ACLCAT <category>|PATTERN <pattern>)]",
            "    Return the names of the commands.",
            "HELP",
            "    Print this help.",
        ],
    )
}
