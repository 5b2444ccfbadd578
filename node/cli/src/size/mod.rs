//! `weir size`: MAXLEN, memory and disk for a workload. `docs/internals/storage.md` explains the formulas.

mod measure;

use crate::flags::{self, InvalidValue, option};
use crate::table::Table;
use crate::terminal::{print, print_json};
use anyhow::ensure;
use clap::{ArgMatches, Command, value_parser};
use indicatif::{HumanBytes, HumanCount};
use measure::{Traffic, measure};
use serde::Serialize;
use std::time::Duration;
use weir_config::Config;

/// A volume should hold this many times the data that stays in memory; see `docs/disk.md`.
const VOLUME_FACTOR: u64 = 5;
/// And this many times the stream entries on disk.
const BLOCK_FILES_FACTOR: u64 = 2;
const VOLUME_BYTES_MIN: u64 = 256 << 20;
/// `maxmemory` should be at most this share of the memory of the machine or container.
pub(crate) const MAXMEMORY_PERCENT_MAX: u64 = 80;

/// `maxmemory` is this many times the data that cannot be evicted.
const DATA_HEADROOM: f64 = 1.25;
/// And this many times one stream's part of that, which should stay under half of it.
const STREAM_HEADROOM: f64 = 2.1;
/// The most that is added to `maxmemory` for the cache of stream entries.
const CACHE_BYTES_MAX: f64 = (256u64 << 20) as f64;
/// Memory for the program, its queues and its connections.
const PROCESS_BYTES: u64 = 128 << 20;
/// Results are rounded up to a multiple of this.
const STEP_BYTES: u64 = 64 << 20;
const ENTRY_BYTES_MAX: u64 = 16 << 20;
/// Keeps the arithmetic exact.
const TOTAL_BYTES_MAX: f64 = (1u64 << 53) as f64;

const HELP: &str = "Examples:
  weir size --rate 5000 --entry-bytes 200 --outage 10m
  weir size --rate 20 --entry-bytes 1kb --fields 8 --outage 1d --streams 50 --nodes 6 --json

Needs no cluster. It runs a sample of the entries through the server's state machine.";

pub(crate) fn command() -> Command {
    let number = |name, help, range: std::ops::RangeInclusive<u64>| {
        option(name, "COUNT", help).value_parser(value_parser!(u64).range(range))
    };
    let at_least = |least: f64| {
        move |text: &str| {
            let number = text.parse::<f64>().ok().filter(|number| number.is_finite() && *number >= least);
            number.ok_or(InvalidValue::Number { least })
        }
    };
    let entry_bytes = |text: &str| {
        let bytes = weir_config::parse_bytes(text).filter(|bytes| (1..=ENTRY_BYTES_MAX).contains(bytes));
        bytes.ok_or(InvalidValue::EntrySize)
    };
    Command::new("size")
        .about("Calculate MAXLEN, memory and disk space for a workload")
        .args([
            option("rate", "PER_SECOND", "Peak entries per second, per stream")
                .value_parser(at_least(0.00001))
                .required(true),
            option("entry-bytes", "SIZE", "Size of all values of one entry together")
                .value_parser(entry_bytes)
                .required(true),
            option(
                "outage",
                "DURATION",
                "Longest time for which consumers may be down or behind, such as 30m",
            )
            .value_parser(flags::duration)
            .required(true),
            number("fields", "Fields per entry, with the same names in every entry", 1..=10_000)
                .default_value("1"),
            option("safety", "FACTOR", "Multiplies MAXLEN").value_parser(at_least(1.0)).default_value("2"),
            number("streams", "Streams with this traffic", 1..=1_000_000_000).default_value("1"),
            number("groups", "Consumer groups per stream", 0..=1_000_000).default_value("1"),
            number("pending", "Most pending entries per group [default: 1000, at most MAXLEN]", 0..=1 << 40),
            option("replicas", "COUNT", "Replicas per shard")
                .value_parser(["1", "3", "5"])
                .default_value("3"),
            number("nodes", "Nodes, with one shard per node [default: as many as replicas]", 1..=1024),
            flags::json(),
            flags::yes().hide(true),
        ])
        .after_help(HELP)
}

/// The result, which `--json` prints.
#[derive(Serialize)]
struct Sizing {
    maxlen: u64,
    bytes_per_entry: f64,
    /// The memory that remains of an entry on disk.
    bytes_per_cold_entry: f64,
    bytes_per_pending_entry: f64,
    stream_bytes: u64,
    /// One copy of all streams.
    total_bytes: u64,
    /// The data of the fullest node.
    node_data_bytes: u64,
    /// The same after it has taken over from another node.
    node_takeover_bytes: u64,
    /// The part of that which has to stay in memory.
    node_pinned_bytes: u64,
    maxmemory_bytes: u64,
    memory_bytes: u64,
    volume_bytes: u64,
}

pub(crate) fn run(matches: &ArgMatches) -> anyhow::Result<()> {
    let sizing = calculate(matches)?;
    if matches.get_flag("json") {
        print_json(&sizing)
    } else {
        print(&format!("{}\n\n{}", describe_load(matches), render(&sizing)))
    }
}

/// The flags with units, as they were understood.
fn describe_load(matches: &ArgMatches) -> String {
    let rate: f64 = matches.get_one("rate").copied().unwrap_or_default();
    let bytes = HumanCount(matches.get_one("entry-bytes").copied().unwrap_or_default());
    let outage = humantime::format_duration(matches.get_one("outage").copied().unwrap_or_default());
    format!("For {rate} entries of {bytes} bytes per second, and an outage of {outage}:")
}

fn calculate(matches: &ArgMatches) -> anyhow::Result<Sizing> {
    let count = |name| matches.get_one::<u64>(name).copied();
    let factor = |name| matches.get_one::<f64>(name).copied().unwrap_or(1.0);
    let replicas: u64 = matches.get_one::<String>("replicas").map_or(Ok(3), |text| text.parse())?;
    let (nodes, streams) = (count("nodes").unwrap_or(replicas), count("streams").unwrap_or(1));
    ensure!(
        nodes >= replicas,
        "{replicas} replicas need at least {replicas} nodes: raise --nodes or lower --replicas"
    );
    let outage: Duration = matches.get_one("outage").copied().unwrap_or_default();
    ensure!(!outage.is_zero(), "--outage must be longer than 0, such as 30m");
    // The subtraction keeps a rounding error from adding an entry.
    let maxlen = (factor("rate") * outage.as_secs_f64() * factor("safety") - 1e-6).ceil().max(1.0) as u64;
    let sizes = measure(&Traffic {
        rate: factor("rate"),
        entry_bytes: count("entry-bytes").unwrap_or(1),
        fields: count("fields").unwrap_or(1),
        maxlen,
        groups: count("groups").unwrap_or(1),
        pending: count("pending").unwrap_or_else(|| maxlen.min(1000)),
    })?;
    let total = sizes.stream * streams as f64;
    ensure!(total < TOTAL_BYTES_MAX, "the data would exceed 8 PiB: lower --rate, --outage or --streams");

    let streams_of = |shards: u64| streams_in(streams, shards, nodes);
    // As in `weir status`, a node may receive every shard that it lacks from the node that leaves.
    let takeover = streams_of(2 * replicas) * sizes.stream;
    let pinned = streams_of(2 * replicas) * sizes.pinned;
    let (evictable, with_headroom) =
        (takeover - pinned, (pinned * DATA_HEADROOM).max(sizes.pinned * STREAM_HEADROOM));
    let maxmemory = round_up((with_headroom + evictable.min(CACHE_BYTES_MAX)) as u64);
    let defaults = Config::default();
    let buffers = (defaults.wal_cache_bytes + defaults.client_output_buffer_limit) as u64 + PROCESS_BYTES;
    // A node holds a second copy of a shard's pinned data while it installs a snapshot.
    let needed = maxmemory + (streams_of(1) * sizes.pinned) as u64 + buffers;
    let rounded = |bytes: f64| (bytes * 10.0).round() / 10.0;
    Ok(Sizing {
        maxlen,
        bytes_per_entry: rounded(sizes.per_entry),
        bytes_per_cold_entry: rounded(sizes.per_cold_entry),
        bytes_per_pending_entry: rounded(sizes.per_pending_entry),
        stream_bytes: sizes.stream as u64,
        total_bytes: total as u64,
        node_data_bytes: (streams_of(replicas) * sizes.stream) as u64,
        node_takeover_bytes: takeover as u64,
        node_pinned_bytes: pinned as u64,
        maxmemory_bytes: maxmemory,
        memory_bytes: round_up(needed.max(maxmemory.div_ceil(MAXMEMORY_PERCENT_MAX) * 100)),
        volume_bytes: round_up(volume_bytes(maxmemory, evictable as u64)),
    })
}

/// The volume for `memory_bytes` of data that stays in memory, and `block_bytes` of stream entries on disk.
pub(crate) fn volume_bytes(memory_bytes: u64, block_bytes: u64) -> u64 {
    let blocks = block_bytes.saturating_mul(BLOCK_FILES_FACTOR);
    memory_bytes.saturating_mul(VOLUME_FACTOR).saturating_add(blocks).max(VOLUME_BYTES_MIN)
}

/// The number of streams that hash to `some` of `all` shards: the mean plus three standard deviations.
fn streams_in(streams: u64, some: u64, all: u64) -> f64 {
    let (streams, share) = (streams as f64, some.min(all) as f64 / all as f64);
    (streams * share + 3.0 * (streams * share * (1.0 - share)).sqrt()).ceil().min(streams)
}

fn round_up(bytes: u64) -> u64 {
    bytes.next_multiple_of(STEP_BYTES)
}

fn render(sizing: &Sizing) -> String {
    let size = |bytes| HumanBytes(bytes).to_string();
    let mut table = Table::new(&["ITEM", ">VALUE", "BASIS"]);
    for (item, value, basis) in [
        ("MAXLEN", HumanCount(sizing.maxlen).to_string(), "rate x outage x safety"),
        ("Entry", format!("{} B", sizing.bytes_per_entry), "measured"),
        ("Index of an entry", format!("{} B", sizing.bytes_per_cold_entry), "stays in memory; estimated"),
        ("Pending entry", format!("{} B", sizing.bytes_per_pending_entry), "measured"),
        ("Full stream", size(sizing.stream_bytes), "with its groups and pending entries"),
        ("All streams", size(sizing.total_bytes), "one copy"),
        ("Data per node", size(sizing.node_data_bytes), "on the fullest node"),
        ("After a takeover", size(sizing.node_takeover_bytes), "the worst case when a node is removed"),
        ("Pinned memory", size(sizing.node_pinned_bytes), "its indexes, newest blocks and pending entries"),
        ("maxmemory per node", size(sizing.maxmemory_bytes), "adds headroom and a cache"),
        ("Memory per node", size(sizing.memory_bytes), "adds buffers and room to receive a snapshot"),
        ("Volume per node", size(sizing.volume_bytes), "twice the entries and five times maxmemory"),
    ] {
        table.row([item.to_owned(), value, basis.to_owned()]);
    }
    let (mib, maxlen) = (sizing.maxmemory_bytes >> 20, sizing.maxlen);
    format!(
        "{table}\n\nOn each node:    maxmemory = \"{mib}mb\"\nFor each stream: XCFGSET KEY RETAIN-MAXLEN {maxlen}"
    )
}
