//! `weir consumers`: who works for a group of a running cluster, and taking one out that holds nothing.

use crate::endpoint::{self, Endpoint};
use crate::flags::{self, option};
use crate::read_only::ReadOnlyWatch;
use crate::table::Table;
use crate::terminal::{print, print_json, printable, rough_duration};
use clap::{Arg, ArgMatches, Command};
use std::time::Duration;
use weir_client::ConsumerInfo;

const EXAMPLES: &str = "Examples:
  weir consumers orders billing                     # list the consumers of group billing on stream orders
  weir consumers orders billing --delete worker-7   # delete a retired consumer
  weir consumers orders billing --db 1              # a stream in database 1
  weir consumers orders billing --url redis://ops:secret@10.0.0.1:7001 --json";

/// The subcommand and its flags.
pub fn command() -> Command {
    Command::new("consumers")
        .about("List the consumers of a group, or delete one that has no pending entries")
        .arg(Arg::new("stream").value_name("STREAM").required(true).help("Stream key"))
        .arg(Arg::new("group").value_name("GROUP").required(true).help("Consumer group name"))
        .arg(option("delete", "CONSUMER", "Delete this consumer, unless it has pending entries"))
        .arg(flags::database("Database of the stream [default: that of the URL, or 0]"))
        .args([flags::json(), flags::yes().hide(true)])
        .args(endpoint::flags())
        .arg(
            option("at", "HOST:PORT", "Address of any node, instead of a URL")
                .conflicts_with("url")
                .help_heading("Connection"),
        )
        .after_help(EXAMPLES)
}

/// Runs the subcommand.
///
/// # Errors
/// The cluster is unreachable, or it refused the request.
pub fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build()?;
    runtime.block_on(async {
        let text = |name| matches.get_one::<String>(name).map_or("", String::as_str);
        let (endpoint, database) = Endpoint::with_database(matches)?;
        let mut read_only = ReadOnlyWatch::new(&endpoint)?;
        let options = endpoint.client_options().name("weir-consumers").observer(read_only.observer());
        let client = crate::database::connect(endpoint, database.unwrap_or(0), options).await?;
        let (stream, group, json) = (text("stream"), text("group"), matches.get_flag("json"));
        let Some(consumer) = matches.get_one::<String>("delete") else {
            let consumers = client.xinfo_consumers(stream, group).await?;
            return if json { print_json(&as_json(&consumers)) } else { print(&as_table(&consumers)) };
        };
        match read_only.guard(client.remove_consumer(stream, group, consumer)).await?? {
            Some(0) if json => print_json(&serde_json::json!({ "deleted": consumer })),
            Some(0) => print(&format!("{} is deleted", printable(consumer.as_bytes()))),
            Some(pending) => anyhow::bail!(
                "{consumer} has {pending} pending entries: run `weir give-back` for it, or claim them for another consumer first \
                 (XAUTOCLAIM {stream} {group} ...)"
            ),
            None => anyhow::bail!("group {group} of stream {stream} has no consumer {consumer}"),
        }
    })
}

fn as_json(consumers: &[ConsumerInfo]) -> serde_json::Value {
    let ms = |time: Duration| time.as_millis() as u64;
    let row = |consumer: &ConsumerInfo| {
        serde_json::json!({
            "name": String::from_utf8_lossy(&consumer.name),
            "pending": consumer.pending,
            "idle_ms": ms(consumer.idle),
            "inactive_ms": consumer.inactive.map(ms),
        })
    };
    consumers.iter().map(row).collect()
}

fn as_table(consumers: &[ConsumerInfo]) -> String {
    let mut table = Table::new(&["CONSUMER", ">  PENDING", ">  LAST ASKED", ">    LAST GOT"]);
    for consumer in consumers {
        let got = consumer.inactive.map_or_else(|| "never".to_owned(), ago);
        table.row([printable(&consumer.name), consumer.pending.to_string(), ago(consumer.idle), got]);
    }
    table.to_string()
}

fn ago(time: Duration) -> String {
    if time.as_secs() == 0 { "now".to_owned() } else { format!("{} ago", rough_duration(time)) }
}
