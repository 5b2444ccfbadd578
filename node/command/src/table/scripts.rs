//! Rows of scripts.

use super::KeyUse::{Read, Update};
use super::*;
use crate::parse::{functions, scripts};

const SCRIPTING: &str = "scripting";
const RUNS: Flags = NOSCRIPT | STALE | MOVABLEKEYS;
/// The keys follow the script (or its name) and `numkeys`.
const KEYS: Keys = Keys::Counted { count: 2, target: false };
const COST: &str = "depends on the script";
const BY_TEXT: &str = "script numkeys [key ...] [arg ...]";
const BY_FUNCTION: &str = "function numkeys [key ...] [arg ...]";
const BY_NAME: &str = "sha1 numkeys [key ...] [arg ...]";

pub(super) const ROWS: &[Row] = &[
    row("eval", -3, RUNS, KEYS, Update, scripts::eval).doc(
        SCRIPTING,
        "2.6.0",
        COST,
        "Runs a Lua script. All that it writes is one log entry.",
        BY_TEXT,
    ),
    row("evalsha", -3, RUNS, KEYS, Update, scripts::evalsha).doc(
        SCRIPTING,
        "2.6.0",
        COST,
        "Runs a Lua script by the SHA-1 of its text.",
        BY_NAME,
    ),
    row("eval_ro", -3, RUNS | READONLY, KEYS, Read, scripts::eval_ro).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Runs a Lua script that writes nothing.",
        BY_TEXT,
    ),
    row("evalsha_ro", -3, RUNS | READONLY, KEYS, Read, scripts::evalsha_ro).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Runs a Lua script that writes nothing by the SHA-1 of its text.",
        BY_NAME,
    ),
    row("fcall", -3, RUNS, KEYS, Update, scripts::fcall).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Calls a function of a library. All that it writes is one log entry.",
        BY_FUNCTION,
    ),
    row("fcall_ro", -3, RUNS | READONLY, KEYS, Read, scripts::fcall_ro).doc(
        SCRIPTING,
        "7.0.0",
        COST,
        "Calls a function of a library that writes nothing.",
        BY_FUNCTION,
    ),
    container("function", FUNCTION).doc(
        SCRIPTING,
        "7.0.0",
        "depends on the subcommand",
        "Manages the libraries of functions of the cluster.",
        "",
    ),
    container("script", SCRIPT).doc(
        SCRIPTING,
        "2.6.0",
        "depends on the subcommand",
        "Manages the scripts that the cluster knows.",
        "",
    ),
];

const FUNCTION: &[Row] = &[
    plain("function|delete", 3, WRITE | NOSCRIPT, functions::delete).doc(
        SCRIPTING,
        "7.0.0",
        "O(1) and a round among the nodes",
        "Deletes a library.",
        "library-name",
    ),
    plain("function|dump", 2, NOSCRIPT, functions::dump).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the bytes of all libraries",
        "Answers all libraries as a payload for FUNCTION RESTORE.",
        "",
    ),
    plain("function|flush", -2, WRITE | NOSCRIPT, functions::flush).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the libraries, and a round among the nodes",
        "Deletes all libraries.",
        "[ASYNC|SYNC]",
    ),
    plain("function|help", 2, LOADING | STALE, functions::help).doc(
        SCRIPTING,
        "7.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
    plain("function|kill", 2, NOSCRIPT, functions::kill).doc(
        SCRIPTING,
        "7.0.0",
        "O(1)",
        "Ends the long scripts and functions that run on this node, without a trace.",
        "",
    ),
    plain("function|list", -2, NOSCRIPT, functions::list).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the functions",
        "Tells of all libraries.",
        "[LIBRARYNAME library-name-pattern] [WITHCODE]",
    ),
    plain("function|load", -3, WRITE | DENYOOM | NOSCRIPT, functions::load).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the bytes of the library, and a round among the nodes",
        "Makes a library of functions known to the cluster, and answers its name.",
        "[REPLACE] function-code",
    ),
    plain("function|restore", -3, WRITE | DENYOOM | NOSCRIPT, functions::restore).doc(
        SCRIPTING,
        "7.0.0",
        "O(N), N being the bytes of the payload, and a round among the nodes",
        "Makes the libraries of a payload known to the cluster.",
        "serialized-value [FLUSH|APPEND|REPLACE]",
    ),
    plain("function|stats", 2, NOSCRIPT, functions::stats).doc(
        SCRIPTING,
        "7.0.0",
        "O(1)",
        "Tells which function runs long on this node, and how many there are.",
        "",
    ),
];

const SCRIPT: &[Row] = &[
    plain("script|debug", 3, NOSCRIPT, scripts::debug).doc(
        SCRIPTING,
        "3.2.0",
        "O(1)",
        "There is no debugger: refused but for NO.",
        "YES|SYNC|NO",
    ),
    plain("script|exists", -3, NOSCRIPT, scripts::exists).doc(
        SCRIPTING,
        "2.6.0",
        "O(N), N being the names",
        "Answers for each name whether its script is known.",
        "sha1 [sha1 ...]",
    ),
    plain("script|flush", -2, NOSCRIPT, scripts::flush).doc(
        SCRIPTING,
        "2.6.0",
        "O(N), N being the scripts, and a round among the nodes",
        "Forgets all scripts.",
        "[ASYNC|SYNC]",
    ),
    plain("script|help", 2, LOADING | STALE, scripts::help).doc(
        SCRIPTING,
        "5.0.0",
        "O(1)",
        "Lists the subcommands.",
        "",
    ),
    plain("script|kill", 2, NOSCRIPT, scripts::kill).doc(
        SCRIPTING,
        "2.6.0",
        "O(1)",
        "Ends the long scripts that run on this node, without a trace.",
        "",
    ),
    plain("script|load", 3, NOSCRIPT | STALE, scripts::load).doc(
        SCRIPTING,
        "2.6.0",
        "O(N), N being the length of the script, and a round among the nodes",
        "Lets the cluster know a script, and answers its name.",
        "script",
    ),
];
