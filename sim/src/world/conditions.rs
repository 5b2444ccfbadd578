//! Properties of the environment that hold for a whole run, and the time bounds that follow from them.
//!
//! Unlike a fault, a condition applies from bootstrap on and is never lifted. Nodes of a plan with conditions run with
//! default settings.

use std::time::Duration;

use serde::{Deserialize, Serialize};

pub(crate) const KIB: u64 = 1 << 10;
pub(crate) const MIB: u64 = 1 << 20;

/// Time that a shard has to serve again after a fault.
const FAILOVER_MAX: Duration = Duration::from_secs(15);

/// The machines and links of a run. Clients always have fast links to all nodes.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub(crate) struct Conditions {
    /// Round trip between nodes, before up to 10% of jitter. 0 keeps the LAN.
    pub(crate) round_trip_ms: u64,
    /// If set, only this node's links have that round trip.
    pub(crate) remote_node: Option<usize>,
    /// Bandwidth from one node to another, shared by their connections.
    pub(crate) link_bytes_per_s: Option<u64>,
    /// Duration of the name look-up before each connect.
    pub(crate) lookup_ms: u64,
    /// Duration of a WAL sync. 0 keeps the fast disk.
    pub(crate) sync_ms: u64,
    /// Size of each node's volume.
    pub(crate) disk_bytes: u64,
    /// Shards have five replicas, given five nodes or more.
    pub(crate) five_replicas: bool,
    pub(crate) load: Option<Load>,
}

/// Steady overwrites of a fixed set of keys: the log grows and the live data does not.
#[derive(Debug, Clone, Copy, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Load {
    pub(crate) writers: u64,
    /// The writers are spread over this many shards, starting at shard 0.
    pub(crate) hot_shards: u64,
    pub(crate) keys_per_writer: u64,
    /// Values have between three quarters and all of this size.
    pub(crate) value_bytes_max: u64,
    /// Target rate of all writers together.
    pub(crate) bytes_per_s: u64,
}

impl Default for Conditions {
    fn default() -> Self {
        Self {
            round_trip_ms: 0,
            remote_node: None,
            link_bytes_per_s: None,
            lookup_ms: 0,
            sync_ms: 0,
            disk_bytes: 32 * MIB,
            five_replicas: false,
            load: None,
        }
    }
}

impl Conditions {
    /// Upper bound of the data that the load keeps alive.
    pub(crate) fn live_bytes(&self) -> u64 {
        self.load.map_or(0, |load| load.writers * load.keys_per_writer * load.value_bytes_max)
    }

    /// Time for one value of every writer to cross a link.
    fn transfer_time(&self) -> Duration {
        let bytes = self.load.map_or(0, |load| load.writers * load.value_bytes_max);
        Duration::from_millis(self.link_bytes_per_s.map_or(0, |rate| bytes * 1000 / rate))
    }

    /// Time for a write under a stable leader. It may wait for an earlier batch, and each of the two batches takes a
    /// round trip, the sync in progress and its own sync.
    pub(crate) fn write_time(&self) -> Duration {
        2 * Duration::from_millis(self.round_trip_ms + 2 * self.sync_ms) + self.transfer_time()
    }

    /// Longest wait for a reply without a fault. It covers a leadership transfer: the vote, the new leader's first
    /// entry and the repeated write.
    pub(crate) fn stall_max(&self) -> Duration {
        Duration::from_millis(2000 + self.lookup_ms) + 3 * self.write_time()
    }

    /// Longest wait for a reply after a fault. A large value may be replicated by the new leader and then sent again.
    pub(crate) fn failover_max(&self) -> Duration {
        FAILOVER_MAX + 2 * self.transfer_time()
    }

    /// Time for a node to catch up after `downtime`: twice what the live data and the missed log need on the bandwidth
    /// that the load leaves free, after a possible failover.
    pub(crate) fn catch_up_max(&self, downtime: Duration) -> Duration {
        let load = self.load.map_or(0, |load| load.bytes_per_s);
        let backlog = self.live_bytes() + load * (downtime.as_secs() + 1);
        let spare = self.link_bytes_per_s.map(|rate| rate.saturating_sub(load).max(rate.div_ceil(10)));
        self.failover_max() + 2 * Duration::from_millis(spare.map_or(0, |rate| backlog * 1000 / rate))
    }

    /// Name, value, minimum and maximum of each number, for validating a plan file.
    pub(crate) fn ranges(&self) -> Vec<(&'static str, u64, u64, u64)> {
        let mut ranges = vec![
            ("round_trip_ms", self.round_trip_ms, 0, 60_000),
            ("lookup_ms", self.lookup_ms, 0, 60_000),
            ("sync_ms", self.sync_ms, 0, 60_000),
            ("disk_bytes", self.disk_bytes, MIB, 1 << 40),
        ];
        ranges.extend(self.link_bytes_per_s.map(|rate| ("link_bytes_per_s", rate, KIB, 1 << 40)));
        if let Some(load) = self.load {
            ranges.extend([
                ("writers", load.writers, 1, 64),
                ("hot_shards", load.hot_shards, 1, 64),
                ("keys_per_writer", load.keys_per_writer, 1, 100_000),
                ("value_bytes_max", load.value_bytes_max, 32, 512 * MIB),
                ("bytes_per_s", load.bytes_per_s, KIB, 1 << 32),
            ]);
        }
        ranges
    }
}
