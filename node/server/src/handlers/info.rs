//! INFO and ROLE. A node leads some shards and follows others. Where a Redis reply has room for only one role, the node
//! reports the role of its line in CLUSTER NODES (`cluster/lines.rs`).

pub use super::statistics::totals;

pub use super::host::{WEIR_VERSION, resident_bytes};

use super::cluster::{Caller, Replication};
use super::host;
use super::statistics::Statistics;
use crate::node::Node;
use bytes::Bytes;
use std::fmt::Write;
use std::path::Path;
use std::rc::Rc;
use weir_command::facts::REDIS_VERSION;
use weir_command::request::pubsub::SubscriptionKind;
use weir_shard::ShardHandle;
use weir_standby::LinkState;
use weir_stream::{Machine, Reply};

type Section = fn(&Node, &mut Fields);

/// The sections in the order in which they are printed. The flag says whether INFO without arguments includes the
/// section.
const SECTIONS: [(&str, bool, Section); 13] = [
    ("Server", true, server),
    ("Clients", true, clients),
    ("Memory", true, memory),
    ("Persistence", true, persistence),
    ("Stats", true, stats),
    ("Replication", true, replication),
    ("CPU", true, cpu),
    ("Commandstats", false, commandstats),
    ("Latencystats", false, latencystats),
    ("Errorstats", true, errorstats),
    ("Cluster", true, cluster),
    ("Keyspace", true, keyspace),
    ("Weir", true, weir),
];

/// INFO with the `wanted` sections, or with the default ones if there are none. Unknown names are ignored, as in Redis.
/// `whole` selects the reply for the plain port.
pub fn info(node: &Node, wanted: &[Bytes], whole: bool) -> String {
    info_for(node, wanted, whole, Caller::default())
}

/// As [`info`], with the role and the ports that `caller` sees.
pub(crate) fn info_for(node: &Node, wanted: &[Bytes], whole: bool, caller: Caller) -> String {
    let statistics = match whole {
        _ if !needs_statistics(wanted) => Statistics::default(),
        true => Statistics::for_sum(node),
        false => Statistics::of(node),
    };
    render(node, wanted, whole, caller, statistics)
}

/// Whether a wanted section shows [`Statistics`].
pub(super) fn needs_statistics(wanted: &[Bytes]) -> bool {
    let shows = |name| matches!(name, "Clients" | "Stats" | "Commandstats" | "Errorstats" | "Keyspace");
    SECTIONS.iter().any(|(name, by_default, _)| shows(name) && is_wanted(wanted, name, *by_default))
}

pub(super) fn is_wanted(wanted: &[Bytes], section: &str, by_default: bool) -> bool {
    let named = |name: &str| wanted.iter().any(|w| w.eq_ignore_ascii_case(name.as_bytes()));
    named("all")
        || named("everything")
        || named(section)
        || by_default && (wanted.is_empty() || named("default"))
}

/// As [`info`], with the statistics of this node or of several.
pub(super) fn render(
    node: &Node,
    wanted: &[Bytes],
    whole: bool,
    caller: Caller,
    statistics: Statistics,
) -> String {
    let mut fields = Fields { text: String::new(), whole, caller, statistics: Rc::new(statistics) };
    for (name, by_default, fill) in SECTIONS {
        if is_wanted(wanted, name, by_default) {
            if !fields.text.is_empty() {
                fields.text.push_str("\r\n");
            }
            let _ = write!(fields.text, "# {name}\r\n");
            fill(node, &mut fields);
        }
    }
    fields.text
}

struct Fields {
    text: String,
    /// Whether the reply is for the plain port.
    whole: bool,
    caller: Caller,
    statistics: Rc<Statistics>,
}

impl Fields {
    fn put(&mut self, name: impl std::fmt::Display, value: impl std::fmt::Display) {
        // Writing to a string cannot fail.
        let _ = write!(self.text, "{name}:{value}\r\n");
    }
}

fn server(node: &Node, out: &mut Fields) {
    let uptime = node.uptime().as_secs();
    out.put("redis_version", REDIS_VERSION);
    out.put("weir_version", WEIR_VERSION);
    out.put("redis_mode", if out.whole { "standalone" } else { "cluster" });
    out.put("redis_git_sha1", "00000000");
    out.put("redis_git_dirty", 0);
    out.put("os", std::env::consts::OS);
    out.put("arch_bits", usize::BITS);
    out.put("monotonic_clock", "POSIX clock_gettime");
    out.put("multiplexing_api", if cfg!(target_os = "linux") { "epoll" } else { "kqueue" });
    out.put("process_supervised", "no");
    out.put("process_id", std::process::id());
    out.put("run_id", &node.run_id);
    out.put("tcp_port", if out.whole { node.config.plain_port } else { node.config.port });
    out.put("server_time_usec", node.env.clock.wall_ms() * 1000);
    out.put("uptime_in_seconds", uptime);
    out.put("uptime_in_days", uptime / 86_400);
    out.put("hz", 10);
    out.put("configured_hz", 10);
    out.put("config_file", "");
    let (bind, port, tls) = (&node.config.bind, node.config.port, node.config.tls_port);
    if tls != port {
        out.put("listener0", format_args!("name=tcp,bind={bind},port={port}"));
    }
    if tls != 0 {
        out.put("listener1", format_args!("name=tls,bind={bind},port={tls}"));
    }
}

fn clients(node: &Node, out: &mut Fields) {
    let statistics = out.statistics.clone();
    out.put("connected_clients", statistics.connected_clients);
    out.put("cluster_connections", 2 * node.topology.map().nodes.len().saturating_sub(1));
    out.put("maxclients", node.settings.maxclients.get());
    out.put("client_recent_max_output_buffer", statistics.largest_output_buffer);
    out.put("blocked_clients", statistics.blocked_clients);
    let [clients, items, prefixes] = node.tracking.table.counts();
    out.put("tracking_clients", clients);
    out.put("tracking_total_items", items);
    out.put("tracking_total_prefixes", prefixes);
    out.put("clients_in_timeout_table", statistics.blocked_clients);
    out.put("pubsub_clients", statistics.pubsub_clients);
    out.put("held_commands", statistics.held_commands);
}

fn memory(node: &Node, out: &mut Fields) {
    // Each size is read once, so that the fields add up while eviction runs.
    let stats: Vec<_> =
        node.shards.all().iter().map(|shard| shard.machine(|machine| machine.stats())).collect();
    let cached = node.shards.cache().cached_bytes();
    let data = stats.iter().map(|shard| shard.memory_bytes).sum::<u64>() + cached;
    let startup = startup_bytes(node);
    let standby = node.standby.memory_bytes();
    let used = startup + data + standby;
    let resident = resident_bytes(node).unwrap_or(used);
    node.metrics.memory_peak.raise(resident);
    let peak = node.metrics.memory_peak.get();
    let max = node.settings.maxmemory.get() as u64;
    let total = memory_total(node).unwrap_or(0);
    let waiting = node.clients.backlog_bytes();
    let sized = |out: &mut Fields, name: &str, bytes: u64| {
        out.put(name, bytes);
        out.put(format_args!("{name}_human"), human(bytes));
    };
    sized(out, "used_memory", used);
    sized(out, "used_memory_rss", resident);
    sized(out, "used_memory_peak", peak);
    out.put("used_memory_peak_perc", format_args!("{:.2}%", 100.0 * used as f64 / peak.max(1) as f64));
    out.put("used_memory_overhead", resident.saturating_sub(data));
    out.put("used_memory_startup", startup);
    out.put("used_memory_dataset", data);
    out.put("used_memory_dataset_perc", format_args!("{:.2}%", 100.0 * data as f64 / resident.max(1) as f64));
    sized(out, "used_memory_pinned", node.shards.pinned_bytes());
    sized(out, "used_memory_charged", node.shards.charged_bytes());
    sized(out, "used_memory_standby", standby);
    sized(out, "used_memory_wal_cache", node.wal.stats().cached_bytes);
    sized(
        out,
        "used_memory_catch_up",
        node.shards.all().iter().map(|shard| shard.group().buffered_bytes()).sum(),
    );
    sized(out, "used_memory_stream_cache", cached);
    sized(out, "stream_cache_limit", node.shards.cache().budget_bytes());
    sized(out, "used_disk_streams", stats.iter().map(|shard| shard.cold_bytes).sum());
    sized(
        out,
        "used_disk_block_files",
        node.shards.all().iter().map(|shard| shard.block_stats().file_bytes).sum(),
    );
    sized(out, "total_system_memory", total);
    sized(out, "maxmemory", max);
    out.put("maxmemory_policy", "noeviction");
    out.put("mem_fragmentation_ratio", format_args!("{:.2}", resident as f64 / used as f64));
    out.put("mem_fragmentation_bytes", resident.saturating_sub(used));
    out.put("mem_clients_normal", waiting);
    out.put("mem_allocator", "jemalloc");
    out.put("active_defrag_running", 0);
    let freeing = |shard: &ShardHandle| node.metrics.shard(shard.id()).freeing.get();
    out.put("lazyfree_pending_objects", node.shards.all().iter().map(freeing).sum::<u64>());
}

/// The memory of the node's own structures and of its empty shards. Monitors divide by `used_memory`, which includes it.
fn startup_bytes(node: &Node) -> u64 {
    (size_of::<Node>() + node.shards.all().len() * size_of::<Machine>()) as u64
}

/// The memory of this machine, if the operating system reports it.
pub fn memory_total(node: &Node) -> Option<u64> {
    super::host::memory_total(&node.env)
}

/// MEMORY STATS, with those fields of Redis that Weir has values for.
pub fn memory_stats(node: &Node) -> Reply {
    let bulk = |text: &str| Reply::Bulk(Bytes::copy_from_slice(text.as_bytes()));
    let (startup, data) = (startup_bytes(node), node.shards.data_bytes());
    let standby = node.standby.memory_bytes();
    let used = startup + data + standby;
    let resident = resident_bytes(node).unwrap_or(used);
    node.metrics.memory_peak.raise(resident);
    let peak = node.metrics.memory_peak.get();
    let keys: u64 = node.shards.all().iter().map(|s| s.machine(|m| m.stats().keys)).sum();
    let number = |name: &str, n: u64| (bulk(name), Reply::Int(n as i64));
    let ratio = |name: &str, of: u64, whole: u64, unit: f64| {
        (bulk(name), Reply::Double(unit * of as f64 / whole.max(1) as f64))
    };
    Reply::Map(vec![
        number("peak.allocated", peak),
        number("total.allocated", used),
        number("startup.allocated", startup),
        number("clients.normal", node.clients.backlog_bytes() as u64),
        number("overhead.total", resident.saturating_sub(data)),
        number("keys.count", keys),
        number("keys.bytes-per-key", data / keys.max(1)),
        number("dataset.bytes", data),
        ratio("dataset.percentage", data, resident, 100.0),
        ratio("peak.percentage", used, peak, 100.0),
        number("allocator.resident", resident),
        ratio("fragmentation", resident, used, 1.0),
        number("fragmentation.bytes", resident.saturating_sub(used)),
    ])
}

fn human(bytes: u64) -> String {
    const UNITS: [(u64, &str); 3] = [(1 << 30, "G"), (1 << 20, "M"), (1 << 10, "K")];
    match UNITS.iter().find(|(unit, _)| bytes >= *unit) {
        Some((unit, name)) => format!("{:.2}{name}", bytes as f64 / *unit as f64),
        None => format!("{bytes}B"),
    }
}

/// The user and system CPU time of this process, in seconds.
fn cpu_seconds(node: &Node) -> Option<(f64, f64)> {
    let text = String::from_utf8(node.env.disk.read(Path::new("/proc/self/stat")).ok()?).ok()?;
    // The name in parentheses may hold spaces.
    let mut fields = text.rsplit_once(')')?.1.split_whitespace().skip(11);
    let mut ticks = || fields.next()?.parse::<f64>().ok();
    Some((ticks()? / 100.0, ticks()? / 100.0))
}

fn persistence(node: &Node, out: &mut Fields) {
    let wal = node.wal.stats();
    out.put("loading", 0);
    let catching_up = node.shards.all().iter().any(|shard| !shard.group().is_caught_up());
    out.put("async_loading", u8::from(catching_up));
    let saves = &node.observe.saves;
    let snapshots: Vec<_> = node.shards.all().iter().map(|shard| shard.group().snapshot_stats()).collect();
    let building = snapshots.iter().filter_map(|s| s.building_since).min().map(|since| since.elapsed());
    let status = |failed: bool| if failed { "err" } else { "ok" };
    let snapshot_status = status(snapshots.iter().any(|s| s.last_failed));
    let seconds = |time: Option<std::time::Duration>| time.map_or(-1, |time| time.as_secs() as i64);
    out.put("rdb_changes_since_last_save", unsaved(node));
    out.put("rdb_bgsave_in_progress", u8::from(saves.running() || building.is_some()));
    out.put("rdb_last_save_time", saves.last_s().max(node.started_s()));
    out.put("rdb_last_bgsave_status", snapshot_status);
    out.put("rdb_last_bgsave_time_sec", seconds(snapshots.iter().filter_map(|s| s.last_duration).max()));
    out.put("rdb_current_bgsave_time_sec", seconds(building));
    out.put("rdb_saves", snapshots.iter().map(|s| s.completed).sum::<u64>());
    out.put("aof_enabled", 1);
    out.put("aof_rewrite_in_progress", u8::from(node.wal.disk_usage().compacting));
    out.put("aof_rewrite_scheduled", 0);
    out.put("aof_last_bgrewrite_status", snapshot_status);
    let refusing = *node.wal.space_low().borrow() || node.wal.failed().borrow().is_some();
    out.put("aof_last_write_status", status(refusing));
    out.put("aof_current_size", wal.segment_bytes);
    out.put("wal_durability", node.config.durability.name());
    out.put("wal_direct_io", u8::from(node.wal.uses_direct_io()));
    out.put("wal_volatile", u8::from(node.wal.is_volatile()));
    out.put("wal_segments", wal.segments);
    out.put("wal_live_bytes", wal.live_bytes);
    out.put("wal_batches", wal.batches);
    out.put("wal_entries", wal.entries);
    out.put("wal_syncs", wal.sync.count);
    out.put("wal_sync_us_p50", wal.sync.quantile_us(0.5));
    out.put("wal_sync_us_p99", wal.sync.quantile_us(0.99));
    out.put("wal_sync_us_max", wal.sync.max_us);
}

/// The number of log entries that no snapshot covers yet.
fn unsaved(node: &Node) -> u64 {
    let each = |shard: &ShardHandle| {
        let status = shard.group().status();
        let status = status.borrow();
        status.applied.saturating_sub(status.snapshot)
    };
    node.shards.all().iter().map(each).sum()
}

fn stats(node: &Node, out: &mut Fields) {
    let statistics = out.statistics.clone();
    for (name, total) in &statistics.totals {
        out.put(name, total);
    }
    let [commands, input, output] = statistics.rates;
    out.put("instantaneous_ops_per_sec", commands.round() as u64);
    out.put("instantaneous_input_kbps", format_args!("{:.2}", input / 1024.0));
    out.put("instantaneous_output_kbps", format_args!("{:.2}", output / 1024.0));
    out.put("evicted_keys", 0);
    out.put("evicted_clients", 0);
    out.put("pubsub_channels", statistics.names(SubscriptionKind::Channel));
    out.put("pubsub_patterns", statistics.names(SubscriptionKind::Pattern));
    out.put("pubsubshard_channels", statistics.names(SubscriptionKind::ShardChannel));
    out.put("latest_fork_usec", 0);
    out.put("total_forks", 0);
    let (calls, us, us_max) = statistics.slow;
    out.put("slowlog_commands_count", calls);
    out.put("slowlog_commands_time_ms_max", format_args!("{:.2}", us_max as f64 / 1000.0));
    out.put("slowlog_commands_time_ms_sum", format_args!("{:.2}", us as f64 / 1000.0));
    if out.whole {
        let map = node.topology.map();
        out.put("nodes_not_counted", map.nodes.len().saturating_sub(statistics.nodes));
        let in_handover = usize::from(statistics.overlaps_handover(&map));
        out.put("shards_not_counted", statistics.shards_missing(&map) + in_handover);
    }
}

fn replication(node: &Node, out: &mut Fields) {
    let view = node.topology.view();
    let replication = Replication::new(node, &view, out.caller);
    let status = &replication.status;
    if out.whole && view.map.pairing.is_secondary() {
        let link = node.standby.link_state();
        out.put("role", "slave");
        out.put("master_host", "?");
        out.put("master_port", 0);
        out.put("master_link_status", if link == LinkState::Up { "up" } else { "down" });
        out.put("master_sync_in_progress", u8::from(link == LinkState::Syncing));
        out.put("slave_read_only", 1);
        out.put("connected_slaves", 0);
    } else if out.whole
        && let Some(master) = super::primary::followed(node)
    {
        out.put("role", "slave");
        out.put("master_host", master.host);
        out.put("master_port", master.port);
        out.put("master_link_status", "up");
        out.put("master_sync_in_progress", 0);
        out.put("slave_repl_offset", status.committed);
        out.put("slave_read_only", 0);
        // Writes are still replicated, and Redisson waits for this many acknowledgements.
        replication.plain_replicas(|name, value| out.put(name, value));
    } else if out.whole {
        out.put("role", "master");
        replication.plain_replicas(|name, value| out.put(name, value));
    } else {
        replication.fields(node, |name, value| out.put(name, value));
    }
    out.put("master_failover_state", "no-failover");
    out.put("master_replid", replication.shard_hex());
    out.put("master_replid2", "0".repeat(40));
    out.put("master_repl_offset", status.committed);
    out.put("second_repl_offset", -1);
    out.put("repl_backlog_active", 1);
    out.put("repl_backlog_size", node.config.wal_cache_bytes);
    out.put("repl_backlog_first_byte_offset", status.snapshot);
    out.put("repl_backlog_histlen", status.committed.saturating_sub(status.snapshot));
}

fn cpu(node: &Node, out: &mut Fields) {
    let (user, system) = cpu_seconds(node).unwrap_or_default();
    out.put("used_cpu_sys", format_args!("{system:.6}"));
    out.put("used_cpu_user", format_args!("{user:.6}"));
    out.put("used_cpu_sys_children", "0.000000");
    out.put("used_cpu_user_children", "0.000000");
}

fn commandstats(_: &Node, out: &mut Fields) {
    for (name, [calls, us, failed, rejected]) in out.statistics.commands.clone() {
        let each = us as f64 / calls.max(1) as f64;
        out.put(
            format_args!("cmdstat_{name}"),
            format_args!(
                "calls={calls},usec={us},usec_per_call={each:.2},rejected_calls={rejected},failed_calls={failed}"
            ),
        );
    }
}

/// The percentiles come from the histograms, so each is the upper bound of a bucket.
fn latencystats(node: &Node, out: &mut Fields) {
    for (name, command) in node.metrics.commands() {
        if command.latency.count() > 0 {
            let [p50, p99, p999] = [0.5, 0.99, 0.999].map(|share| command.latency.quantile(share));
            out.put(
                format_args!("latency_percentiles_usec_{name}"),
                format_args!("p50={p50}.000,p99={p99}.000,p99.9={p999}.000"),
            );
        }
    }
}

fn errorstats(_: &Node, out: &mut Fields) {
    for (kind, count) in out.statistics.errors.clone() {
        out.put(format_args!("errorstat_{kind}"), format_args!("count={count}"));
    }
}

fn cluster(_: &Node, out: &mut Fields) {
    out.put("cluster_enabled", u8::from(!out.whole));
}

/// The client port has only database 0.
fn keyspace(node: &Node, out: &mut Fields) {
    for (number, [keys, ending, in_part]) in out.statistics.databases(&node.topology.map()) {
        let is_zero = number == out.caller.zero.number();
        if is_zero || out.whole && number != 0 {
            let number = if is_zero { 0 } else { number };
            let counts = format_args!("keys={keys},expires={ending},avg_ttl=0,subexpiry={in_part}");
            out.put(format_args!("db{number}"), counts);
        }
    }
}

fn weir(node: &Node, out: &mut Fields) {
    let view = node.topology.view();
    let durability = node.config.durability;
    out.put("weir_version", WEIR_VERSION);
    out.put("node_name", &node.identity.name);
    out.put("node_id", &node.identity.id);
    out.put("node_number", node.number());
    out.put("cluster_id", node.identity.cluster_id());
    out.put("map_epoch", view.map.epoch);
    out.put("format_level", view.map.level());
    out.put("durability", durability.name());
    out.put("durability_can_lose", durability.can_lose());
    let wait = match durability {
        weir_config::Durability::Always => "replicas with the write on disk",
        _ => "replicas with the write in memory",
    };
    out.put("wait_counts", wait);
    out.put("clock_offset_ms", node.stamp_clock.median_offset_ms());
    out.put("cluster_time_offset_ms", node.stamp_clock.time_offset_ms());
    out.put("clock_refused_step_ms", node.stamp_clock.refused_step_ms());
    for (name, value) in host::fields(node) {
        out.put(name, value);
    }
    out.put("pubsub_published", node.metrics.pubsub_published.get());
    out.put("pubsub_dropped", node.metrics.pubsub_dropped.get());
    out.put("pubsub_peer_bytes", node.pubsub.outbox_bytes());
    let timers = |shard: &ShardHandle| shard.machine(|machine| machine.stats().timers);
    out.put("timers_waiting", node.shards.all().iter().map(timers).sum::<u64>());
    out.put("shards_led", node.shards.led().len());
    for shard in node.shards.all() {
        let status = shard.group().status().borrow().clone();
        let leader = status.leader.and_then(|n| view.map.node(n)).map_or("?", |n| n.name.as_str());
        let role = match (status.is_leader, status.voters.contains(&view.me)) {
            (true, _) => "leader",
            (false, true) => "follower",
            (false, false) => "learner",
        };
        out.put(
            format_args!("shard{}", shard.id().0),
            format_args!(
                "role={role},serving={},term={},leader={leader},last={},committed={},applied={},durable={},snapshot={}",
                u8::from(shard.serving()),
                status.term,
                status.last_index,
                status.committed,
                status.applied,
                shard.group().durable_index(),
                status.snapshot,
            ),
        );
    }
    let meta = node.meta.status().borrow().clone();
    let leader = meta.leader.and_then(|n| view.map.node(n)).map_or("?", |n| n.name.as_str());
    out.put("meta", format_args!("term={},leader={leader},applied={}", meta.term, meta.applied));
}

/// The role in the reply to HELLO: `master` or `replica`.
pub fn role_name(node: &Node) -> &'static str {
    role_name_for(node, Caller::default())
}

pub(crate) fn role_name_for(node: &Node, caller: Caller) -> &'static str {
    if Replication::new(node, &node.topology.view(), caller).is_master() { "master" } else { "replica" }
}

/// ROLE as a standalone master replies to it, for the plain port.
pub fn whole_role() -> Reply {
    Reply::Array(vec![Reply::Bulk(Bytes::from_static(b"master")), Reply::Int(0), Reply::Array(Vec::new())])
}

/// ROLE on the plain port of a cluster that accepts writes.
pub(crate) fn plain_role(node: &Node) -> Reply {
    let Some(master) = super::primary::followed(node) else { return whole_role() };
    let (host, port) = (super::bulk(master.host), Reply::Int(master.port.into()));
    Reply::Array(vec![super::bulk("slave"), host, port, super::bulk("connected"), Reply::Int(0)])
}

/// ROLE on the plain port of a standby, which does not reveal its primary's address.
pub(crate) fn secondary_role(node: &Node) -> Reply {
    let state = match node.standby.link_state() {
        LinkState::Down => "connect",
        LinkState::Syncing => "sync",
        LinkState::Up => "connected",
    };
    let text = |text: &'static str| Reply::Bulk(Bytes::from_static(text.as_bytes()));
    Reply::Array(vec![text("slave"), text("?"), Reply::Int(0), text(state), Reply::Int(0)])
}

/// ROLE.
pub fn role(node: &Node) -> Reply {
    role_for(node, Caller::default())
}

pub(crate) fn role_for(node: &Node, caller: Caller) -> Reply {
    Replication::new(node, &node.topology.view(), caller).role()
}

#[cfg(test)]
mod tests {
    #[test]
    fn sizes_are_shown_as_redis_shows_them() {
        assert_eq!(super::human(512), "512B");
        assert_eq!(super::human(1536), "1.50K");
        assert_eq!(super::human(3 << 30), "3.00G");
    }
}
