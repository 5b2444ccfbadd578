//! The node's counters. Values that have an owner elsewhere, such as Raft terms, are read there on demand.

use super::settlements::Settlements;
use parking_lot::RwLock;
use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;
use weir_cluster::ShardId;
use weir_metrics::{Counter, Gauge, Histogram};
use weir_shard::ShardMetrics;

/// The statistics of one command.
#[derive(Debug)]
pub struct CommandMetrics {
    /// Time from the parsed command to its reply, waits of blocking commands included.
    pub latency: Histogram,
    /// Calls that got an error reply.
    pub failed: Counter,
    /// Calls that were rejected before their arguments were parsed. They count neither in `latency` nor in `failed`.
    pub rejected: Counter,
}

impl CommandMetrics {
    /// Records one call.
    pub fn record(&self, took: Duration, failed: bool) {
        self.latency.time(took);
        if failed {
            self.failed.inc();
        }
    }
}

/// The counters, gauges and histograms of one node.
#[derive(Debug, Default)]
pub struct Metrics {
    /// Client connections accepted.
    pub connections_accepted: Counter,
    /// Client connections refused at `maxclients`.
    pub connections_rejected: Counter,
    /// Logins that were refused.
    pub acl_denied_auth: Counter,
    /// Commands that ACL rules denied.
    pub acl_denied_cmd: Counter,
    /// Accesses to keys that ACL rules denied.
    pub acl_denied_key: Counter,
    /// Accesses to channels that ACL rules denied.
    pub acl_denied_channel: Counter,
    /// Messages that clients of this node published.
    pub pubsub_published: Counter,
    /// Pub/Sub messages that may not have reached another node.
    pub pubsub_dropped: Counter,
    /// Subscribers closed at `pubsub-output-buffer-limit`.
    pub pubsub_disconnected: Counter,
    /// Client connections open now.
    pub connections_open: Gauge,
    /// Clients that are currently blocked in a read.
    pub clients_blocked: Gauge,
    /// Bytes read from clients.
    pub input_bytes: Counter,
    /// Bytes written to clients.
    pub output_bytes: Counter,
    /// Commands that are currently waiting for their shard to have a leader.
    pub held: Gauge,
    /// Commands refused with `-CLUSTERDOWN`.
    pub cluster_down: Counter,
    /// Largest resident memory seen.
    pub memory_peak: Gauge,
    /// The results of XSETTLE and of guards.
    pub(crate) settlements: Settlements,
    commands: RwLock<BTreeMap<&'static str, Arc<CommandMetrics>>>,
    errors: RwLock<BTreeMap<String, u64>>,
    shards: RwLock<BTreeMap<ShardId, Arc<ShardMetrics>>>,
    /// [`Metrics::key_counts`] of the shards that have been removed.
    in_removed: [Counter; 3],
}

/// The most error codes that are counted separately. Further codes are counted as `other`.
const ERROR_KINDS_MAX: usize = 64;

impl Metrics {
    /// The statistics of a command, by its lower-case name, such as `xgroup|create`. Callers should keep the result,
    /// because each call looks it up under a lock.
    pub fn command(&self, name: &'static str) -> Arc<CommandMetrics> {
        if let Some(found) = self.commands.read().get(name) {
            return found.clone();
        }
        let fresh = || {
            Arc::new(CommandMetrics {
                latency: Histogram::of_time(),
                failed: Counter::default(),
                rejected: Counter::default(),
            })
        };
        self.commands.write().entry(name).or_insert_with(fresh).clone()
    }

    /// All commands called so far.
    pub fn commands(&self) -> Vec<(&'static str, Arc<CommandMetrics>)> {
        self.commands.read().iter().map(|(name, metrics)| (*name, metrics.clone())).collect()
    }

    /// The metrics of a shard.
    pub fn shard(&self, id: ShardId) -> Arc<ShardMetrics> {
        if let Some(found) = self.shards.read().get(&id) {
            return found.clone();
        }
        self.shards.write().entry(id).or_default().clone()
    }

    /// Expired keys, hits and misses on this node, including those of replicas that have since moved away.
    pub(crate) fn key_counts(&self) -> [u64; 3] {
        let shards = self.shards.read();
        let sum = |at: usize| shards.values().map(|shard| key_counts(shard)[at]).sum::<u64>();
        std::array::from_fn(|at| sum(at) + self.in_removed[at].get())
    }

    /// Drops the metrics of the shards that no longer exist.
    pub(crate) fn retain_shards(&self, exists: impl Fn(ShardId) -> bool) {
        for (_, shard) in self.shards.write().extract_if(.., |id, _| !exists(*id)) {
            self.in_removed.iter().zip(key_counts(&shard)).for_each(|(total, count)| total.add(count));
        }
    }

    /// Counts an error reply by the first word of its text.
    pub fn error(&self, text: &str) {
        self.settlements.count_error(text);
        // A script chooses the text. Escaping it here keeps one series per escaped prefix.
        let prefix = &*weir_admin::printable(text.split(' ').next().unwrap_or("ERR").as_bytes());
        let mut errors = self.errors.write();
        let known = errors.contains_key(prefix) || errors.len() < ERROR_KINDS_MAX;
        *errors.entry(if known { prefix } else { "other" }.to_owned()).or_default() += 1;
    }

    /// The number of error replies so far, by error code.
    pub fn errors(&self) -> BTreeMap<String, u64> {
        self.errors.read().clone()
    }
}

fn key_counts(shard: &ShardMetrics) -> [u64; 3] {
    [shard.expired.get(), shard.hits.get(), shard.misses.get()]
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_number_of_error_kinds_is_bounded() {
        let metrics = Metrics::default();
        for i in 0..1000 {
            metrics.error(&format!("E{i} text"));
        }
        assert_eq!(metrics.errors().len(), ERROR_KINDS_MAX + 1);
        assert_eq!(metrics.errors()["other"], 1000 - ERROR_KINDS_MAX as u64);
    }
}
