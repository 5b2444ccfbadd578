//! Generates `docs/reference/commands.md`, which lists every Redis command and whether Weir supports it, from the
//! command table and the metadata recorded from Redis. For differences in replies, the page refers to
//! `docs/compatibility.md`.

use crate::{facts, table};
use std::fmt::Write;
use std::path::Path;
use weir_env::Env;

const HEAD: &str = "# Command reference

<!-- Generated from the command table by `just reference`. Do not edit. -->

This page lists every Redis 8.10 command and whether Weir supports it. Supported commands behave as in Redis,
except as described in [Compatibility](../compatibility.md). Weir adds [`WEIR`](../operations.md#the-weir-command),
[`XGROUP POLICY`, `XINFO POLICY` and `XSCHEDULE`](../retries.md),
[`XTAKE`, `XSETTLE` and `XINFO ENTRY`](../receipts.md), [`XGROUP REPLAY`](queues.md),
[`XSUBMIT`, `XJOB`, `XCANCEL`, `XPROMOTE` and `XINFO JOBS`](job-records.md),
[`CLIENT SESSION`, `CLIENT REVOKE`](consistency.md#sessions), [`CLIENT ADOPT`](consistency.md#wait-and-waitaof), and
[`XGROUP PAUSE`, `XGROUP RESUME`, `XINFO FLOW` and `XINFO KEYS`](../keys.md).
";

/// Families of Redis in the order of the page.
const FAMILIES: [(&str, &str); 18] = [
    ("stream", "Streams"),
    ("string", "Strings"),
    ("generic", "Keys"),
    ("hash", "Hashes"),
    ("list", "Lists"),
    ("set", "Sets"),
    ("sorted-set", "Sorted sets"),
    ("pubsub", "Pub/Sub"),
    ("transactions", "Transactions"),
    ("scripting", "Scripts and functions"),
    ("bitmap", "Bitmaps"),
    ("hyperloglog", "HyperLogLog"),
    ("geo", "Geospatial"),
    ("connection", "Connections"),
    ("server", "Server"),
    ("cluster", "Cluster"),
    ("array", "Arrays"),
    ("module", "Vector sets"),
];

/// Why Weir lacks a command, or what to use instead. The key is the name of the command, its container or its family.
const ABSENT: [(&str, &str); 24] = [
    ("array", "use a list, or a string with SETRANGE and GETRANGE"),
    ("backup", "use `weir backup`"),
    ("bgrewriteaof", "the log is truncated after each snapshot"),
    ("client|no-evict", "there is no client eviction"),
    ("client|no-touch", "access times are not tracked"),
    ("cluster", "use CLUSTER SHARDS and `/metrics`"),
    ("failover", "a node transfers its leadership on SIGTERM"),
    ("geo", "use a sorted set of geohashes computed by the client"),
    ("hotkeys", "use `/metrics`"),
    ("hyperloglog", "use PFCOUNT, or GET for the registers"),
    ("list", "use LRANGE"),
    ("lolwut", "use INFO for the server version"),
    ("memory|malloc-stats", "use MEMORY STATS"),
    ("module", "modules cannot be loaded"),
    ("psync", "replication uses Raft"),
    ("replconf", "replication uses Raft"),
    ("replicaof", "replication uses Raft"),
    ("restore-asking", "use RESTORE"),
    ("set", "use SMEMBERS"),
    ("slaveof", "replication uses Raft"),
    ("sorted-set", "use ZRANGE"),
    ("sync", "replication uses Raft"),
    ("trimslots", "a migration deletes the keys that it has moved"),
    ("vector", "there is no vector type"),
];

fn absent(name: &str, group: &str) -> Option<&'static str> {
    // In Redis, the group `module` holds the vector set commands. MODULE itself is in the group `server`.
    let group = if group == "module" { "vector" } else { group };
    let holder = name.split('|').next().unwrap_or(name);
    let find = |wanted: &str| ABSENT.iter().find(|(key, _)| *key == wanted).map(|(_, text)| *text);
    find(name).or_else(|| find(holder)).or_else(|| find(group))
}

/// Whether the table of rejected commands in `docs/compatibility.md` names the command, with all its words. A row
/// that starts with a container lists that container's subcommands.
fn is_listed(refusals: &[&str], name: &str) -> bool {
    let words = |row: &str| {
        let row = row.split(" inside ").next().unwrap_or_default().to_lowercase();
        row.split(|c: char| !c.is_alphanumeric() && c != '-' && c != '_')
            .map(str::to_owned)
            .collect::<Vec<_>>()
    };
    refusals.iter().map(|row| words(row)).any(|row| {
        let of_a_holder = facts::has_subcommands(&row[0]);
        of_a_holder == name.contains('|') && name.split('|').all(|word| row.iter().any(|other| other == word))
    })
}

/// Describes Weir's support for a command.
fn support(name: &str, group: &str, refusals: &[&str]) -> String {
    let told = "[Compatibility](../compatibility.md#what-weir-does-not-do)";
    let Some(row) = table::find_full(name.as_bytes()) else {
        return format!("no: {}", absent(name, group).unwrap_or_else(|| panic!("ABSENT lacks {name}")));
    };
    let why = row.summary.trim_end_matches('.').split_once(": ");
    match (why, is_listed(refusals, name)) {
        (Some(("Not supported", why)), _) => format!("returns an error: {why}"),
        _ if row.summary.starts_with("Not supported") => format!("returns an error; see {told}"),
        (_, true) => format!("yes, with restrictions; see {told}"),
        (_, false) => "yes".to_owned(),
    }
}

fn page(compatibility: &str) -> String {
    let section = compatibility.split("\n## ").find(|section| section.starts_with("What Weir does not do"));
    let section = section.expect("a section in compatibility.md");
    let refusals: Vec<&str> =
        section.lines().filter_map(|line| line.strip_prefix("| ")?.split(" | ").next()).collect();
    let mut page = HEAD.to_owned();
    for (group, title) in FAMILIES {
        let _ = write!(page, "\n## {title}\n\n| Command | Since Redis | Supported |\n|---|---|---|\n");
        for (name, fact) in facts::all().iter().filter(|(_, fact)| fact.group == group) {
            // A pure container is covered by the rows of its subcommands.
            if !facts::has_subcommands(name) || *name == "command" {
                let shown = name.to_uppercase().replace('|', " ");
                let _ = writeln!(page, "| {shown} | {} | {} |", fact.since, support(name, group, &refusals));
            }
        }
    }
    page
}

#[test]
fn the_page_of_commands_is_what_the_table_says() {
    let docs = Path::new(env!("CARGO_MANIFEST_DIR")).join("../../docs");
    let disk = Env::system().disk;
    let read = |name: &str| String::from_utf8(disk.read(&docs.join(name)).unwrap_or_default()).unwrap();
    let wanted = page(&read("compatibility.md"));
    if std::env::var_os("WEIR_WRITE_PAGES").is_some() {
        disk.write_atomic(&docs.join("reference/commands.md"), wanted.as_bytes()).unwrap();
    }
    assert!(
        read("reference/commands.md") == wanted,
        "docs/reference/commands.md is out of date: run `just reference`"
    );
}

#[test]
fn every_family_of_redis_has_its_place() {
    for (name, fact) in facts::all() {
        assert!(FAMILIES.iter().any(|(group, _)| *group == fact.group), "{name}: {}", fact.group);
    }
}
