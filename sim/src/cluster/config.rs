//! The size of a simulated cluster and the settings of its nodes.

use std::collections::BTreeMap;

use rand::{RngExt, SeedableRng, rngs::StdRng};
use serde::{Deserialize, Serialize};
use weir_config::{Config, ConfigError, Sources};

use super::{PLAIN_PORT, PORT, SEGMENT_BYTES};
use crate::world::conditions::{Conditions, KIB, MIB};

/// The machines of a cluster whose membership changes.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Layout {
    /// Machines after the initial members. They are stopped at first.
    pub(crate) spares: usize,
    /// The zone of each machine.
    pub(crate) zones: Vec<String>,
    /// The cluster bootstraps at format level 1.
    pub(crate) first_level: bool,
    /// The format level at which it bootstraps otherwise. The default is the newest.
    pub(crate) level: Option<u32>,
}

impl Layout {
    /// `None` means the newest level.
    pub(crate) fn bootstrap_level(&self) -> Option<u32> {
        self.first_level.then_some(1).or(self.level)
    }

    pub(crate) fn zone(&self, machine: usize) -> &str {
        self.zones.get(machine).map_or("", String::as_str)
    }
}

/// The memory and disk of each node.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Limits {
    pub(crate) maxmemory: u64,
    /// Replaces the reserve beyond `maxmemory`, which has many megabytes on a real node.
    pub(crate) reserve_bytes: u64,
    pub(crate) disk_bytes: u64,
}

impl Limits {
    /// Name, value, minimum and maximum of each number, for validating a plan file.
    pub(crate) fn ranges(&self) -> [(&'static str, u64, u64, u64); 3] {
        [
            ("maxmemory", self.maxmemory, KIB, 1 << 40),
            ("reserve_bytes", self.reserve_bytes, KIB, 1 << 40),
            ("disk_bytes", self.disk_bytes, MIB, 1 << 40),
        ]
    }
}

/// Everything needed to start a cluster.
#[derive(Clone)]
pub(crate) struct ClusterConfig {
    pub(crate) nodes: usize,
    pub(crate) shards: u32,
    /// Whether nodes also listen on [`PLAIN_PORT`].
    pub(crate) plain_port: bool,
    /// Overrides of node settings. The last value for a name wins.
    pub(crate) settings: Vec<(String, String)>,
    pub(crate) conditions: Option<Conditions>,
    pub(crate) limits: Option<Limits>,
    pub(crate) layout: Layout,
    /// Gives each node its own size of the stream cache. Without it, all have the default.
    pub(crate) cache_seed: Option<u64>,
}

impl ClusterConfig {
    /// A cluster on a LAN with fast disks and no overrides.
    pub(crate) fn new(nodes: usize, shards: u32) -> Self {
        Self {
            nodes,
            shards,
            plain_port: false,
            settings: Vec::new(),
            conditions: None,
            limits: None,
            layout: Layout::default(),
            cache_seed: None,
        }
    }

    /// Replicas per shard.
    pub(crate) fn replicas(&self) -> usize {
        let set = self.settings.iter().rfind(|(name, _)| name == "replicas");
        if let Some(replicas @ 1..) = set.and_then(|(_, value)| value.parse().ok()) {
            return replicas;
        }
        let five = self.nodes >= 5 && self.conditions.is_some_and(|conditions| conditions.five_replicas);
        match self.nodes {
            _ if five => 5,
            // Two replicas would survive no more failures than one.
            ..3 => 1,
            _ => 3,
        }
    }

    /// A machine's memory for stream entries: one block, a few blocks, many, or the default. Four consecutive machines
    /// all differ.
    pub(crate) fn stream_cache_bytes(&self, machine: usize) -> Option<u64> {
        let mut rng = StdRng::seed_from_u64(self.cache_seed? ^ 0x63_6163_6865);
        let (few, many) = (rng.random_range(1024..8192), rng.random_range(8192..65536));
        let sizes = [Some(0), Some(few + machine as u64), None, Some(many + machine as u64)];
        sizes[(rng.random_range(0..sizes.len()) + machine) % sizes.len()]
    }

    pub(crate) fn check_settings(&self) -> Result<(), ConfigError> {
        let members = Vec::from_iter((1..=self.nodes).map(|number| format!("n{number}=n{number}:{PORT}")));
        self.load_config(0, &[("name", "n1"), ("cluster", &members.join(","))])?.check_start()
    }

    /// Settings of a simulated node: the defaults, with small files unless there are conditions.
    pub(super) fn node_config(&self, machine: usize, own: &[(&str, &str)]) -> Config {
        match self.load_config(machine, own) {
            Ok(config) => Config {
                bootstrap_level: self.layout.bootstrap_level(),
                stream_cache_bytes: self.stream_cache_bytes(machine),
                memory_reserve_bytes: self.limits.map(|limits| limits.reserve_bytes),
                ..config
            },
            Err(error) => panic!("settings of the simulated nodes: {error}"),
        }
    }

    fn load_config(&self, machine: usize, own: &[(&str, &str)]) -> Result<Config, ConfigError> {
        let port = PORT.to_string();
        let shards = self.shards.to_string();
        let usual = [
            ("zone", self.layout.zone(machine)),
            ("dir", "/data"),
            ("port", &port),
            ("bind", "0.0.0.0"),
            ("protected-mode", "no"),
            ("shards", &shards),
        ];
        let mut flags: BTreeMap<String, String> =
            usual.iter().chain(own).map(|&(key, value)| (key.to_owned(), value.to_owned())).collect();
        if self.conditions.is_none() {
            flags.insert("wal-segment-bytes".to_owned(), SEGMENT_BYTES.to_string());
            flags.insert("snapshot-log-bytes".to_owned(), "32768".to_owned());
        }
        if self.replicas() > 3 {
            flags.insert("replicas".to_owned(), self.replicas().to_string());
        }
        if self.plain_port {
            flags.insert("plain-port".to_owned(), PLAIN_PORT.to_string());
        }
        flags.extend(self.limits.map(|limits| ("maxmemory".to_owned(), limits.maxmemory.to_string())));
        flags.extend(self.settings.iter().cloned());
        Config::load(&Sources { flags: flags.into_iter().collect(), ..Sources::default() })
    }
}
