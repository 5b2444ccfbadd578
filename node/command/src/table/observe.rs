//! The diagnostic, snapshot and shutdown commands in the command table.

use super::*;
use crate::parse::{keys, observe};

const SERVER: &str = "server";
const OPERATOR: Flags = ADMIN | LOADING | STALE;

pub(super) const ROWS: &[Row] = &[
    container("slowlog", SLOWLOG).doc(
        SERVER,
        "2.2.12",
        "depends on the subcommand",
        "Inspects this node's log of slow commands.",
        "",
    ),
    container("latency", LATENCY).doc(
        SERVER,
        "2.8.13",
        "depends on the subcommand",
        "Inspects this node's latency spikes.",
        "",
    ),
    container("memory", MEMORY).doc(
        SERVER,
        "4.0.0",
        "depends on the subcommand",
        "Inspects memory usage.",
        "",
    ),
    plain("monitor", 1, ADMIN | NOSCRIPT | LOADING | STALE, observe::monitor).doc(
        SERVER,
        "1.0.0",
        "O(1) for each command shown",
        "Streams every command that this node receives, with passwords hidden, until the connection closes.",
        "",
    ),
    plain("lastsave", 1, LOADING | STALE | FAST, observe::lastsave).doc(
        SERVER,
        "1.0.0",
        "O(1)",
        "Returns the Unix time in seconds at which this node last saved a snapshot.",
        "",
    ),
    plain("bgsave", -1, ADMIN | NOSCRIPT, observe::bgsave).doc(
        SERVER,
        "1.0.0",
        "O(1)",
        "Starts a snapshot of every replica on this node.",
        "[SCHEDULE]",
    ),
    plain("save", 1, ADMIN | NOSCRIPT | NO_MULTI, observe::save).doc(
        SERVER,
        "1.0.0",
        "O(N), N being the keys; other clients are served meanwhile",
        "Takes a snapshot of every replica on this node, and replies when all are on disk.",
        "",
    ),
    plain("debug", -2, ADMIN | NOSCRIPT | LOADING | STALE, observe::debug).doc(
        SERVER,
        "1.0.0",
        "depends on the subcommand",
        "Pauses this connection with DEBUG SLEEP. Requires enable-debug-command.",
        "subcommand [argument [argument ...]]",
    ),
    plain("shutdown", -1, ADMIN | NOSCRIPT | LOADING | STALE | NO_MULTI, observe::shutdown).doc(
        SERVER,
        "1.0.0",
        "O(1); with SAVE, the same as the SAVE command",
        "Stops this node cleanly, after transferring leadership and syncing all acknowledged writes to disk.",
        "[NOSAVE|SAVE] [NOW] [FORCE] [ABORT]",
    ),
];

const SLOWLOG: &[Row] = &[
    plain("slowlog|get", -2, OPERATOR, observe::slowlog_get).doc(
        SERVER,
        "2.2.12",
        "O(N), N being the entries returned",
        "Returns the most recent slow commands.",
        "[count]",
    ),
    plain("slowlog|len", 2, OPERATOR, observe::slowlog_len).doc(
        SERVER,
        "2.2.12",
        "O(1)",
        "Counts the commands in the slow log.",
        "",
    ),
    plain("slowlog|reset", 2, OPERATOR, observe::slowlog_reset).doc(
        SERVER,
        "2.2.12",
        "O(N), N being the entries",
        "Empties the slow log.",
        "",
    ),
    plain("slowlog|help", 2, LOADING | STALE, observe::slowlog_help).doc(
        SERVER,
        "6.2.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];

const LATENCY_FLAGS: Flags = OPERATOR | NOSCRIPT;

const LATENCY: &[Row] = &[
    plain("latency|doctor", 2, LATENCY_FLAGS, observe::latency_doctor).doc(
        SERVER,
        "2.8.13",
        "O(1)",
        "Describes the recorded latency spikes in plain text.",
        "",
    ),
    plain("latency|graph", 3, LATENCY_FLAGS, observe::latency_graph).doc(
        SERVER,
        "2.8.13",
        "O(1)",
        "Plots the latency spikes of an event as text.",
        "event",
    ),
    plain("latency|histogram", -2, LATENCY_FLAGS, observe::latency_histogram).doc(
        SERVER,
        "7.0.0",
        "O(N), N being the commands",
        "Returns a cumulative latency histogram for each command.",
        "[command [command ...]]",
    ),
    plain("latency|history", 3, LATENCY_FLAGS, observe::latency_history).doc(
        SERVER,
        "2.8.13",
        "O(1)",
        "Lists the recorded latency spikes of an event.",
        "event",
    ),
    plain("latency|latest", 2, LATENCY_FLAGS, observe::latency_latest).doc(
        SERVER,
        "2.8.13",
        "O(1)",
        "Returns the most recent latency spike of each event.",
        "",
    ),
    plain("latency|reset", -2, LATENCY_FLAGS, observe::latency_reset).doc(
        SERVER,
        "2.8.13",
        "O(1)",
        "Clears the recorded latency spikes.",
        "[event [event ...]]",
    ),
    plain("latency|help", 2, LOADING | STALE, observe::latency_help).doc(
        SERVER,
        "2.8.13",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];

const MEMORY: &[Row] = &[
    row("memory|usage", -3, READONLY, SECOND, KeyUse::Read, keys::memory_usage).doc(
        SERVER,
        "4.0.0",
        "O(N), N being the blocks of entries",
        "Estimates the memory of a key and its value in bytes; with DISK, the size of a stream's entries on disk.",
        "key [SAMPLES count] [DISK]",
    ),
    plain("memory|stats", 2, 0, observe::memory_stats).doc(
        SERVER,
        "4.0.0",
        "O(1)",
        "Returns a breakdown of this node's memory usage.",
        "",
    ),
    plain("memory|doctor", 2, 0, observe::memory_doctor).doc(
        SERVER,
        "4.0.0",
        "O(1)",
        "Describes this node's memory problems in plain text.",
        "",
    ),
    plain("memory|purge", 2, 0, observe::memory_purge).doc(
        SERVER,
        "4.0.0",
        "O(1)",
        "Has no effect, because the allocator releases memory automatically.",
        "",
    ),
    plain("memory|malloc-stats", 2, 0, observe::memory_malloc_stats).doc(
        SERVER,
        "4.0.0",
        "O(1)",
        "Replies that allocator statistics are not available.",
        "",
    ),
    plain("memory|help", 2, LOADING | STALE, keys::memory_help).doc(
        SERVER,
        "4.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
];
