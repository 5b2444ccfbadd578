//! Parameters of Redis that are not settings of Weir, but that libraries, test suites and monitors read.
//!
//! Each value describes what Weir does, and CONFIG SET accepts only that value. Parameters of mechanisms that Weir lacks,
//! such as `dbfilename` and `maxmemory-samples`, are left out.

use weir_config::{Config, Durability};

const IMMUTABLE: &str = "can't set immutable config";
const ENCODING: &str = "encodings follow the default limits of Redis";
const LAZY_FREE: &str = "large values are always freed in the background";
const SLOW_LOG: &str = "the size of slow log entries is fixed";

/// The name, the only value, and the reason why it cannot change.
pub(super) const FIXED: &[(&str, &str, &str)] = &[
    ("aclfile", "", IMMUTABLE),
    ("activedefrag", "no", "there is no active defragmentation"),
    ("appendonly", "yes", "every write goes through a log"),
    ("cluster-allow-reads-when-down", "no", "a shard serves reads only while it has a leader"),
    ("cluster-enabled", "yes", IMMUTABLE),
    ("cluster-require-full-coverage", "no", "each shard serves its slots independently of the others"),
    ("daemonize", "no", IMMUTABLE),
    ("databases", "1", IMMUTABLE),
    ("enable-module-command", "no", IMMUTABLE),
    ("hash-max-listpack-entries", "512", ENCODING),
    ("hash-max-listpack-value", "64", ENCODING),
    ("hash-max-template-entries", "0", ENCODING),
    ("hash-min-template-entries", "0", ENCODING),
    ("hll-sparse-max-bytes", "3000", ENCODING),
    ("hz", "10", "background work runs when it is due"),
    ("latency-tracking", "yes", "latency is always tracked"),
    ("latency-tracking-info-percentiles", "50 99 99.9", "the percentiles in INFO are fixed"),
    ("lazyfree-lazy-eviction", "no", "keys are never evicted"),
    ("lazyfree-lazy-expire", "yes", LAZY_FREE),
    ("lazyfree-lazy-server-del", "yes", LAZY_FREE),
    ("lazyfree-lazy-user-del", "yes", LAZY_FREE),
    ("lazyfree-lazy-user-flush", "yes", LAZY_FREE),
    ("list-compress-depth", "0", "lists are never compressed"),
    ("list-max-listpack-size", "-2", "the size of list nodes is fixed"),
    ("logfile", "", IMMUTABLE),
    (
        "maxmemory-policy",
        "noeviction",
        "keys are never evicted: writes that add data are refused at maxmemory",
    ),
    ("no-appendfsync-on-rewrite", "no", "compaction never suspends syncing"),
    ("pidfile", "", IMMUTABLE),
    ("replica-read-only", "yes", "followers never write"),
    ("replica-serve-stale-data", "no", "follower reads are limited by follower-read-staleness-ms-max"),
    ("save", "", "snapshots follow from snapshot-log-bytes"),
    ("set-max-intset-entries", "512", ENCODING),
    ("set-max-listpack-entries", "128", ENCODING),
    ("set-max-listpack-value", "64", ENCODING),
    ("slowlog-entry-max-argc", "32", SLOW_LOG),
    ("slowlog-entry-max-string-len", "128", SLOW_LOG),
    ("stop-writes-on-bgsave-error", "no", "writes depend on the log, not on snapshots"),
    ("supervised", "no", IMMUTABLE),
    ("syslog-enabled", "no", IMMUTABLE),
    ("tcp-backlog", "1024", IMMUTABLE),
    ("unixsocket", "", IMMUTABLE),
    ("zset-max-listpack-entries", "128", ENCODING),
    ("zset-max-listpack-value", "64", ENCODING),
];

/// Older names, each with the current one.
pub(super) const ALIASES: &[(&str, &str)] = &[
    ("hash-max-ziplist-entries", "hash-max-listpack-entries"),
    ("hash-max-ziplist-value", "hash-max-listpack-value"),
    ("list-max-ziplist-size", "list-max-listpack-size"),
    ("lua-time-limit", "busy-reply-threshold"),
    ("slave-read-only", "replica-read-only"),
    ("slave-serve-stale-data", "replica-serve-stale-data"),
    ("zset-max-ziplist-entries", "zset-max-listpack-entries"),
    ("zset-max-ziplist-value", "zset-max-listpack-value"),
];

/// The parameters that show a setting which is fixed when the node starts.
pub(super) fn derived(config: &Config) -> [(&'static str, String); 5] {
    let appendfsync = match config.durability {
        Durability::Always => "always",
        Durability::EverySec => "everysec",
        Durability::Os => "no",
    };
    [
        ("appendfsync", appendfsync.to_owned()),
        ("auto-aof-rewrite-min-size", config.snapshot_log_bytes.to_string()),
        ("cluster-node-timeout", config.election_timeout_ms_max.to_string()),
        ("repl-backlog-size", config.wal_cache_bytes.to_string()),
        ("tls-replication", if config.tls_cluster { "yes" } else { "no" }.to_owned()),
    ]
}
