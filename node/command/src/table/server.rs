//! Rows of the node, the cluster and the command table itself.

use super::*;
use crate::parse::server;

const SERVER: &str = "server";
const CLUSTER: &str = "cluster";

pub(super) const ROWS: &[Row] = &[
    plain("info", -1, LOADING | STALE | DANGEROUS, server::info).doc(
        SERVER,
        "1.0.0",
        "O(1)",
        "Reports the state and statistics of this node, in sections.",
        "[section [section ...]]",
    ),
    plain("role", 1, NOSCRIPT | LOADING | STALE | FAST, server::role).doc(
        SERVER,
        "2.8.12",
        "O(1)",
        "Returns the role of the node, as CLUSTER NODES shows it.",
        "",
    ),
    plain("time", 1, LOADING | STALE | FAST, server::time).doc(
        SERVER,
        "2.6.0",
        "O(1)",
        "Returns the node's Unix time in seconds and microseconds.",
        "",
    ),
    plain("dbsize", 1, READONLY | FAST, server::dbsize).doc(
        SERVER,
        "1.0.0",
        "O(S), S being the shards that this node leads",
        "Returns the number of keys in the shards that this node leads.",
        "",
    ),
    plain("scan", -2, READONLY, server::scan).doc(
        "generic",
        "2.8.0",
        "O(N) per call, N being the keys of a slot",
        "Returns a page of keys from the shards that this node leads, and the cursor of the next page.",
        "cursor [MATCH pattern] [COUNT count] [TYPE type]",
    ),
    plain("keys", 2, READONLY | DANGEROUS, server::keys).doc(
        "generic",
        "1.0.0",
        "O(N), N being the keys of the shards that this node leads",
        "Lists the keys that match a pattern, in the shards that this node leads.",
        "pattern",
    ),
    plain("randomkey", 1, READONLY, server::randomkey).doc(
        "generic",
        "1.0.0",
        "O(N), N being the keys of a slot",
        "Returns a random key from the shards that this node leads.",
        "",
    ),
    plain("flushall", -1, WRITE | DANGEROUS, server::flush).doc(
        SERVER,
        "1.0.0",
        "O(S), S being the shards that this node leads; memory is freed afterwards",
        "Removes the keys of all databases; on the client port, from the shards that this node leads.",
        "[ASYNC|SYNC]",
    ),
    plain("flushdb", -1, WRITE | DANGEROUS, server::flushdb).doc(
        SERVER,
        "1.0.0",
        "O(S), S being the shards that this node leads; memory is freed afterwards",
        "Removes the selected database's keys; on the client port, from the shards that this node leads.",
        "[ASYNC|SYNC]",
    ),
    plain("wait", 3, BLOCKING, server::wait).doc(
        "generic",
        "3.0.0",
        "O(1)",
        "Waits until other voting replicas have this connection's writes, and returns how many do.",
        "numreplicas timeout",
    ),
    plain("waitaof", 4, BLOCKING, server::waitaof).doc(
        "generic",
        "7.2.0",
        "O(1)",
        "Waits until this node and others have this connection's writes on disk, and returns both counts.",
        "numlocal numreplicas timeout",
    ),
    container("config", CONFIG).doc(
        SERVER,
        "2.0.0",
        "depends on the subcommand",
        "Reads and changes settings.",
        "",
    ),
    plain("command", -1, LOADING | STALE, introspect::command).with(COMMAND).doc(
        SERVER,
        "2.8.13",
        "O(N), N being the commands",
        "Describes all commands.",
        "",
    ),
    container("cluster", CLUSTER_SUBS).doc(
        CLUSTER,
        "3.0.0",
        "depends on the subcommand",
        "Describes the cluster.",
        "",
    ),
    plain("readonly", 1, LOADING | STALE | FAST, server::readonly).doc(
        CLUSTER,
        "3.0.0",
        "O(1)",
        "Lets followers serve this connection's reads, which may then be slightly stale.",
        "",
    ),
    plain("readwrite", 1, LOADING | STALE | FAST, server::readwrite).doc(
        CLUSTER,
        "3.0.0",
        "O(1)",
        "Sends the reads of this connection to leaders again.",
        "",
    ),
    plain("asking", 1, FAST, server::asking).doc(
        CLUSTER,
        "3.0.0",
        "O(1)",
        "Marks the next command as sent here by an ASK redirect.",
        "",
    ),
];

const CONFIG: &[Row] = &[
    plain("config|get", -3, ADMIN | NOSCRIPT | LOADING | STALE, server::config_get).doc(
        SERVER,
        "2.0.0",
        "O(N), N being the settings",
        "Returns the settings that match the patterns.",
        "parameter [parameter ...]",
    ),
    plain("config|set", -4, ADMIN | NOSCRIPT | LOADING | STALE, server::config_set).doc(
        SERVER,
        "2.0.0",
        "O(N), N being the settings",
        "Changes this node's settings atomically, until it restarts. Cannot change settings that the cluster has fixed.",
        "parameter value [parameter value ...]",
    ),
    plain("config|resetstat", 2, ADMIN | NOSCRIPT | LOADING | STALE, server::config_resetstat).doc(
        SERVER,
        "2.0.0",
        "O(1)",
        "Resets the counters of INFO. Prometheus metrics are not affected.",
        "",
    ),
    plain("config|rewrite", 2, ADMIN | NOSCRIPT | LOADING | STALE, server::config_rewrite).doc(
        SERVER,
        "2.8.0",
        "O(1)",
        "Saves the changes made by CONFIG SET to this node's configuration file.",
        "",
    ),
    plain("config|help", 2, LOADING | STALE, server::config_help).doc(
        SERVER,
        "5.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];

const COMMAND: &[Row] = &[
    plain("command|count", 2, LOADING | STALE, introspect::command_count).doc(
        SERVER,
        "2.8.13",
        "O(1)",
        "Returns the number of commands.",
        "",
    ),
    plain("command|docs", -2, LOADING | STALE, introspect::command_docs).doc(
        SERVER,
        "7.0.0",
        "O(N), N being the commands requested",
        "Returns the documentation of commands.",
        "[command-name [command-name ...]]",
    ),
    plain("command|getkeys", -3, LOADING | STALE, introspect::command_getkeys).doc(
        SERVER,
        "2.8.13",
        "O(N), N being the arguments",
        "Returns the arguments of a command that are keys.",
        "command [arg ...]",
    ),
    plain("command|getkeysandflags", -3, LOADING | STALE, introspect::command_getkeysandflags).doc(
        SERVER,
        "7.0.0",
        "O(N), N being the arguments",
        "Returns the arguments of a command that are keys, and how it accesses each.",
        "command [arg ...]",
    ),
    plain("command|info", -2, LOADING | STALE, introspect::command_info).doc(
        SERVER,
        "2.8.13",
        "O(N), N being the commands requested",
        "Returns the arity, flags and key positions of commands.",
        "[command-name [command-name ...]]",
    ),
    plain("command|list", -2, LOADING | STALE, introspect::command_list).doc(
        SERVER,
        "7.0.0",
        "O(N), N being the commands",
        "Returns the names of the commands.",
        "[FILTERBY (MODULE module-name | ACLCAT category | PATTERN pattern)]",
    ),
    plain("command|help", 2, LOADING | STALE, server::command_help).doc(
        SERVER,
        "5.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];

const CLUSTER_SUBS: &[Row] = &[
    cluster("cluster|countkeysinslot", 3, "3.0.0", "Counts the keys in a slot that this node leads.", "slot"),
    cluster("cluster|getkeysinslot", 4, "3.0.0", "Lists keys in a slot that this node leads.", "slot count"),
    cluster("cluster|help", 2, "5.0.0", "Lists the subcommands.", ""),
    cluster("cluster|info", 2, "3.0.0", "Describes the cluster as this node sees it.", ""),
    cluster("cluster|keyslot", 3, "3.0.0", "Computes the hash slot that a key belongs to.", "key-name"),
    cluster("cluster|links", 2, "7.0.0", "Lists the connections to other nodes.", ""),
    cluster("cluster|myid", 2, "3.0.0", "Returns the ID of this node.", ""),
    cluster("cluster|myshardid", 2, "7.2.0", "Returns the ID of this node's shard.", ""),
    cluster("cluster|nodes", 2, "3.0.0", "Lists the nodes, one per line.", ""),
    operate("cluster|replicas", 3, "5.0.0", "Lists the replicas of a node.", "node-id"),
    cluster("cluster|shards", 2, "7.0.0", "Lists the shards with their slots and nodes.", ""),
    operate("cluster|slaves", 3, "3.0.0", "Lists the replicas of a node.", "node-id"),
    cluster(
        "cluster|slot-stats",
        -4,
        "8.2.0",
        "Returns the number of keys in each slot that this node leads.",
        "SLOTSRANGE start-slot end-slot|ORDERBY metric [LIMIT limit] [ASC|DESC]",
    ),
    operate("cluster|bumpepoch", 2, "3.0.0", "Returns the current epoch without changing it.", ""),
    operate(
        "cluster|saveconfig",
        2,
        "3.0.0",
        "Has no effect, because the cluster map is always saved to disk.",
        "",
    ),
    operate(
        "cluster|count-failure-reports",
        3,
        "3.0.0",
        "Returns 1 if this node cannot reach the given node, and 0 otherwise.",
        "node-id",
    ),
    operate("cluster|addslots", -3, "3.0.0", REFUSED, "slot [slot ...]"),
    operate("cluster|addslotsrange", -4, "7.0.0", REFUSED, "start-slot end-slot [start-slot end-slot ...]"),
    operate("cluster|delslots", -3, "3.0.0", REFUSED, "slot [slot ...]"),
    operate("cluster|delslotsrange", -4, "7.0.0", REFUSED, "start-slot end-slot [start-slot end-slot ...]"),
    operate("cluster|failover", -2, "3.0.0", REFUSED, "[FORCE|TAKEOVER]"),
    operate("cluster|flushslots", 2, "3.0.0", REFUSED, ""),
    operate("cluster|forget", 3, "3.0.0", REFUSED, "node-id"),
    operate("cluster|meet", -4, "3.0.0", REFUSED, "ip port [cluster-bus-port]"),
    operate(
        "cluster|migration",
        -4,
        "8.4.0",
        "Starts, lists or cancels slot migrations.",
        "subcommand argument [argument ...]",
    ),
    operate("cluster|replicate", 3, "3.0.0", REFUSED, "node-id"),
    Row { flags: ADMIN | STALE | NOSCRIPT, ..operate("cluster|reset", -2, "3.0.0", REFUSED, "[HARD|SOFT]") },
    operate("cluster|set-config-epoch", 3, "3.0.0", REFUSED, "config-epoch"),
    operate("cluster|setslot", -4, "3.0.0", REFUSED, "slot state [node-id]"),
    operate("cluster|syncslots", -3, "8.4.0", REFUSED, "argument [argument ...]"),
    cluster("cluster|slots", 2, "3.0.0", "Lists the slot ranges with their nodes.", ""),
];

const REFUSED: &str = "Not supported. The error reply gives the reason.";

/// For operators.
const fn operate(
    name: &'static str,
    arity: i32,
    since: &'static str,
    summary: &'static str,
    syntax: &'static str,
) -> Row {
    plain(name, arity, ADMIN | STALE, server::cluster).doc(CLUSTER, since, "O(1)", summary, syntax)
}

const fn cluster(
    name: &'static str,
    arity: i32,
    since: &'static str,
    summary: &'static str,
    syntax: &'static str,
) -> Row {
    plain(name, arity, LOADING | STALE, server::cluster).doc(
        CLUSTER,
        since,
        "O(N), N being the size of the reply",
        summary,
        syntax,
    )
}
