//! `weir streams`.

use crate::connection::{Connection, Connector};
use crate::endpoint::{self, Endpoint};
use crate::flags::{self, option, switch};
use crate::table::Table;
use crate::terminal::{CheckFailed, note, print, print_json};
use anyhow::Context;
use clap::builder::PossibleValuesParser;
use clap::{Arg, ArgMatches, Command, value_parser};
use indicatif::{HumanBytes, HumanCount};
use std::collections::BTreeMap;
use std::time::Duration;
use weir_admin::{Name, StreamList, StreamOrder, StreamQuery, StreamRow};
use weir_resp::encode_command;

const HELP: &str = "Examples:
  weir streams                            # the largest backlogs of all databases
  weir streams orders                     # one stream and its consumer groups
  weir streams 'mail:*' --sort oldest     # the longest unacknowledged deliveries first
  weir streams --db 1 --groups
  weir streams --sort bytes --count 5 --json | jq -r '.streams[].key'

LAG counts the entries that a group has not received, and PENDING those that it has not
acknowledged. BACKLOG is their sum. OLDEST is the age of the oldest pending delivery.
Exits with 1 if a shard has no reachable leader, after listing the others.";

/// Covers the wait for other listings, and the walk.
const TIMEOUT: Duration = Duration::from_secs(90);

pub(crate) fn command() -> Command {
    let orders = PossibleValuesParser::new(StreamOrder::ALL.map(StreamOrder::name));
    let rows = || value_parser!(u16).range(0..=StreamQuery::ROWS_MAX as i64);
    let pattern = Arg::new("pattern")
        .value_name("PATTERN")
        .value_parser(|text: &str| Ok::<_, std::convert::Infallible>(glob(text)));
    Command::new("streams")
        .about("List streams and their backlogs")
        .args([
            pattern.help(r"Key or glob pattern; \xNN is a byte, and \\ a backslash"),
            option("key", "KEY", "Show this stream without a search; in database 0 unless --db is given")
                .value_parser(value_parser!(Name))
                .conflicts_with("pattern"),
            option("sort", "ORDER", "Largest first, except for name")
                .value_parser(orders)
                .default_value("backlog"),
            option("count", "N", "Number of streams to show").value_parser(rows()).default_value("50"),
            option("offset", "N", "Number of streams to skip").value_parser(rows()).default_value("0"),
            switch("groups", "Also show each stream's 5 groups with the largest backlog"),
            flags::database("Only this database [default: that of the URL, or all]"),
            flags::json(),
        ])
        .args(endpoint::flags())
        .after_help(HELP)
}

pub(crate) async fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let (endpoint, db) = Endpoint::with_database(matches)?;
    let number = |name| matches.get_one::<u16>(name).map_or(0, |number| usize::from(*number));
    let sort = matches.get_one::<String>("sort").and_then(|name| StreamOrder::named(name.as_bytes()));
    let query = StreamQuery {
        pattern: matches.get_one("pattern").cloned(),
        key: matches.get_one("key").cloned(),
        db,
        sort: sort.unwrap_or(StreamOrder::Backlog),
        offset: number("offset"),
        count: number("count"),
        ..StreamQuery::default()
    };
    let connector = Connector::new(endpoint)?;
    let mut connection = connector.connect(&connector.endpoint.address).await?;
    let mut list = fetch(&mut connection, &query).await?;
    let names_one = list.totals.streams == 1 && (query.pattern.is_some() || query.key.is_some());
    if let [row] = &list.streams[..]
        && names_one
        && query.key.is_none()
        && row.key_bytes.is_none()
    {
        let one = fetch(
            &mut connection,
            &StreamQuery { key: Some(row.key.clone()), db: Some(row.db), ..StreamQuery::default() },
        )
        .await?;
        if !one.streams.is_empty() {
            list = StreamList { missing_shards: list.missing_shards, ..one };
        }
    }

    if matches.get_flag("json") {
        print_json(&list)?;
    } else if list.totals.streams > 0 {
        print(&page(&list, names_one || matches.get_flag("groups")))?;
    } else if list.missing_shards.is_empty() {
        print("No streams match, among those that this user may read.")?;
    }
    if list.missing_shards.is_empty() {
        return Ok(());
    }
    let shards: Vec<_> = list.missing_shards.iter().map(u32::to_string).collect();
    note(&format!("shards without a reachable leader: {}", shards.join(", ")));
    Err(CheckFailed("the list is incomplete: see `weir status`").into())
}

pub(crate) async fn fetch(connection: &mut Connection, query: &StreamQuery) -> anyhow::Result<StreamList> {
    let mut request = Vec::new();
    encode_command(query.command(), &mut request);
    let reply = connection.request(&request, TIMEOUT).await?;
    let list = reply.bytes().and_then(|json| serde_json::from_slice::<StreamList>(json).ok());
    list.context("cannot read the reply: use the node's version of weir")
}

/// Turns the text form of a name into a glob pattern. A backslash escapes only the glob's special characters, so that a
/// key such as `App\Jobs` matches both as typed and as printed.
fn glob(text: &str) -> Name {
    let piece = |text: &str| {
        let Ok(Name(bytes)) = text.parse();
        let is_literal =
            |at: usize| bytes[at] == b'\\' && !bytes.get(at + 1).is_some_and(|next| b"*?[]".contains(next));
        (0..bytes.len()).flat_map(|at| [bytes[at]].repeat(1 + usize::from(is_literal(at)))).collect()
    };
    Name(text.split(r"\\").map(piece).collect::<Vec<Vec<u8>>>().join(&br"\\"[..]))
}

fn page(list: &StreamList, with_groups: bool) -> String {
    let mut table = Table::new(&[
        "STREAM", ">DB", ">SHARD", ">LENGTH", ">GROUPS", ">LAG", ">PENDING", ">BACKLOG", ">OLDEST",
        ">MEMORY", ">DISK",
    ]);
    for row in &list.streams {
        table.row([
            name(&row.key, row.key_bytes),
            row.db.to_string(),
            row.shard.to_string(),
            count(row.length),
            count(row.group_count),
            count(row.lag),
            count(row.pending),
            count(row.backlog),
            age(row.oldest_pending_ms),
            HumanBytes(row.memory_bytes).to_string(),
            HumanBytes(row.disk_bytes).to_string(),
        ]);
    }
    let totals = &list.totals;
    table.row([
        format!("total of {}", count(totals.streams)),
        String::new(),
        String::new(),
        count(totals.length),
        String::new(),
        count(totals.lag),
        count(totals.pending),
        count(totals.lag.saturating_add(totals.pending)),
        String::new(),
        HumanBytes(totals.memory_bytes).to_string(),
        HumanBytes(totals.disk_bytes).to_string(),
    ]);
    let mut sections = vec![table.to_string()];
    if with_groups && list.streams.iter().any(|row| row.group_count > 0) {
        sections.push(groups(&list.streams));
    }
    if list.streams.iter().any(|row| !row.dead_letters.is_empty()) {
        sections.push(dead_letters(&list.streams));
    }
    let (shown, all) = (list.streams.len() as u64, totals.streams);
    if shown < all {
        sections.push(format!(
            "Showing {} of {} streams; see --count and --offset.",
            count(shown),
            count(all)
        ));
    }
    sections.join("\n\n")
}

/// One row per dead-letter stream, so that the letters of a shared one are counted once.
fn dead_letters(streams: &[StreamRow]) -> String {
    let mut table = Table::new(&["STREAM", ">DB", ">DEAD LETTERS", "IN"]);
    let pairs = || streams.iter().flat_map(|row| row.dead_letters.iter().map(move |target| (row, target)));
    let mut sources = BTreeMap::<_, u64>::new();
    for (row, target) in pairs() {
        *sources.entry((row.db, &target.key)).or_default() += 1;
    }
    for (row, target) in pairs() {
        let first = name(&row.key, row.key_bytes);
        let names = match sources.remove(&(row.db, &target.key)) {
            None => continue,
            Some(1) => first,
            Some(all) => format!("{first} and {} more", count(all - 1)),
        };
        table.row([names, row.db.to_string(), count(target.length), name(&target.key, None)]);
    }
    table.to_string()
}

fn groups(streams: &[StreamRow]) -> String {
    let mut table = Table::new(&[
        "STREAM",
        ">DB",
        "GROUP",
        ">CONSUMERS",
        ">LAG",
        ">PENDING",
        ">OLDEST",
        "LAST DELIVERED",
    ]);
    for row in streams {
        for group in &row.groups {
            table.row([
                name(&row.key, row.key_bytes),
                row.db.to_string(),
                name(&group.name, group.name_bytes),
                count(group.consumers),
                format!("{}{}", if group.lag_exact { "" } else { "<=" }, count(group.lag)),
                count(group.pending),
                age(group.oldest_pending_ms),
                crate::times::with_time(&group.last_delivered_id),
            ]);
        }
    }
    match streams.iter().map(|row| row.group_count.saturating_sub(row.groups.len() as u64)).sum() {
        0 => table.to_string(),
        omitted => format!("{table}\nGroups with smaller backlogs, not shown: {}", count(omitted)),
    }
}

/// `full_bytes` is set if the server cut the name.
fn name(name: &Name, full_bytes: Option<u64>) -> String {
    match full_bytes {
        Some(bytes) => format!("{name}... ({})", HumanBytes(bytes)),
        None if name.0.is_empty() => "\"\"".to_owned(),
        None => name.to_string(),
    }
}

fn count(number: u64) -> String {
    HumanCount(number).to_string()
}

fn age(ms: Option<u64>) -> String {
    ms.map_or_else(|| "-".to_owned(), |ms| crate::terminal::rough_duration(Duration::from_millis(ms)))
}

#[cfg(test)]
mod tests {
    use super::*;
    use weir_stream::glob::fits_key;

    #[test]
    fn a_shared_dead_letter_stream_is_counted_once() {
        let row = |key: &str| StreamRow {
            key: Name(key.into()),
            dead_letters: vec![weir_admin::DeadLetterStream { key: Name(b"dead".to_vec()), length: 7 }],
            ..StreamRow::default()
        };
        let table = dead_letters(&[row("a"), row("b")]);
        assert!(table.contains("a and 1 more") && table.matches('7').count() == 1, "{table}");
    }

    #[test]
    fn a_pattern_matches_keys_as_they_are_printed() {
        let cases: [(&str, &[u8], bool); 6] = [
            (r"App\Jobs", br"App\Jobs", true),
            (r"App\\Jobs", br"App\Jobs", true),
            (r"App\\*", br"App\Jobs", true),
            (r"\xff?", b"\xffa", true),
            (r"a\*", b"a*", true),
            (r"a\*", b"ab", false),
        ];
        for (text, key, matches) in cases {
            assert_eq!(fits_key(&glob(text).0, key), matches, "{text}");
        }
    }
}
