//! Facts about the node's machine and environment. `weir doctor` reads them from INFO.

use crate::node::Node;
use std::path::Path;
use weir_config::descriptors::Budget;
use weir_env::Env;
use x509_parser::parse_x509_certificate;

/// This program's version.
pub const WEIR_VERSION: &str = env!("CARGO_PKG_VERSION");
/// A container's memory limit, in cgroup v2 and v1.
const CGROUP_LIMITS: [&str; 2] = ["/sys/fs/cgroup/memory.max", "/sys/fs/cgroup/memory/memory.limit_in_bytes"];
/// Identifies the machine: all its containers read the same value.
const BOOT_ID: &str = "/proc/sys/kernel/random/boot_id";

fn read(env: &Env, path: &str) -> Option<String> {
    Some(String::from_utf8(env.disk.read(Path::new(path)).ok()?).ok()?.trim().to_owned())
}

/// The memory of the machine.
pub(super) fn memory_total(env: &Env) -> Option<u64> {
    read_size(env, "/proc/meminfo", "MemTotal:")
}

/// The resident memory of this process.
pub(super) fn memory_resident(env: &Env) -> Option<u64> {
    read_size(env, "/proc/self/status", "VmRSS:")
}

/// The resident memory of this process, if the operating system reports it.
pub fn resident_bytes(node: &Node) -> Option<u64> {
    memory_resident(&node.env)
}

fn read_size(env: &Env, path: &str, field: &str) -> Option<u64> {
    let text = read(env, path)?;
    let line = text.lines().find_map(|line| line.strip_prefix(field))?;
    let kib: u64 = line.trim().strip_suffix("kB")?.trim().parse().ok()?;
    Some(kib * 1024)
}

/// The least of the machine's memory and the limits of the process's cgroup and its ancestors.
pub(crate) fn memory_limit(env: &Env) -> Option<u64> {
    // Outside a container, such as under systemd, the process's cgroup is not the root.
    let own = read(env, "/proc/self/cgroup").unwrap_or_default();
    let own = Path::new(own.lines().find_map(|line| line.strip_prefix("0::/")).unwrap_or_default());
    let nested = own.ancestors().map(|group| format!("/sys/fs/cgroup/{}/memory.max", group.display()));
    let paths = nested.chain(CGROUP_LIMITS.map(str::to_owned));
    paths.filter_map(|path| read(env, &path)?.parse().ok()).chain(memory_total(env)).min()
}

/// Fields of INFO's Weir section. Those that the system does not report are left out.
pub(super) fn fields(node: &Node) -> Vec<(&'static str, String)> {
    let (disk, view) = (node.wal.disk_usage(), node.topology.view());
    let peers = view
        .map
        .nodes
        .iter()
        .map(|peer| peer.number)
        .filter(|peer| *peer != view.me && view.reachable(*peer));
    let round_trip = peers.map(|peer| node.peers.round_trip(peer)).max().unwrap_or_default();
    let mut fields = vec![
        ("login_required", u8::from(node.acl.wants_login()).to_string()),
        ("maxclients_configured", node.config.maxclients.to_string()),
        ("maxclients_possible", Budget::of(&node.config).clients.to_string()),
        ("disk_free_bytes", disk.free_bytes.to_string()),
        ("disk_capacity_bytes", disk.capacity_bytes.to_string()),
        ("peer_round_trip_us_max", round_trip.as_micros().to_string()),
    ];
    fields.extend(memory_limit(&node.env).map(|bytes| ("system_memory_limit_bytes", bytes.to_string())));
    fields.extend(read(&node.env, BOOT_ID).map(|id| ("boot_id", id)));
    fields.extend(certificate_expiry(node).map(|seconds| ("tls_certificate_expires_s", seconds.to_string())));
    fields
}

/// When the first certificate of the node's chain expires, in Unix seconds.
fn certificate_expiry(node: &Node) -> Option<i64> {
    let expiry = |der: &Vec<u8>| Some(parse_x509_certificate(der).ok()?.1.validity().not_after.timestamp());
    node.tls.as_ref()?.certificates().chain.iter().filter_map(expiry).min()
}
